#include "sim/workloads/feed.h"

#include "base/array.h"
#include "sim/checkers/commit_log.h"
#include "sim/checkers/feed_copy.h"
#include "sim/workloads/client.h"
#include "sim/workloads/feed_commands.h"
#include "sim/workloads/feed_ends.h"
#include "sim/workloads/reply.h"

#define HOT_STRINGS        8 /* the first keys; most writes of strings go to them */
#define HOT_HASHES         4 /* the next keys */
#define EVICT_BYTES        1200
#define CONSUMERS          3
#define RESTARTS_MAX       3 /* after this many gaps, a consumer chooses a long retention */
#define CLOCK_ERROR_MS_MAX 30000
#define FEED_NAME_BYTES    24
#define READ_COUNT         200
#define COMMAND_WORDS      (READ_COUNT + 3)

enum consumer_step {
    STEP_CREATE,
    STEP_CREATE_GROUP,
    STEP_READ,
    STEP_READ_PENDING,
    STEP_ACKNOWLEDGE,
    STEP_AUDIT,
    STEP_DROP,
    STEP_FINISHED
};

struct consumer {
    enum consumer_step step;
    bool snapshot, by_group, pauses;
    bool stopped_by_disk; /* a leader has ended the current feed because of a full disk */
    uint32_t restarts, max_entries, max_value;
    uint32_t backlog_bytes; /* 0 for the default */
    uint32_t audited;       /* the number of keys that were found equal to the database */
    uint64_t wake_at;
    uint64_t last[2];          /* the id of the last entry that was applied */
    struct buf unacknowledged; /* ids, each preceded by a space */
    struct feed_copy copy;
};

struct writers {
    struct client_pool pool;
    struct feeds *all;
    uint32_t requests;                 /* the number of requests begun */
    bool configured;                   /* the database has its limit, or needs none */
    uint32_t serial[POOL_CLIENTS_MAX]; /* of each client's current request; 0 for CONFIG SET */
};

struct feeds {
    struct writers writers[FEED_SIM_DBS];
    struct client_pool readers;
    struct consumer consumer[CONSUMERS];
    struct feed_traces traces;
    struct feed_commands *commands;
    struct feed_ends *ends;
    bool writing, quiet, flushes, flushes_all;
};

/* Appends the commands in `text`, which are separated by '|' and consist of words. */
static void put_commands(struct sim_client *c, struct buf *text)
{
    const char *word[COMMAND_WORDS];
    uint32_t count = 1;
    buf_u8(text, '|');
    word[0] = (char *)text->data;
    for (char *at = (char *)text->data; at < (char *)text->data + text->size; at++) {
        char separator = *at;
        if (separator != ' ' && separator != '|') continue;
        *at = 0;
        if (separator == '|') {
            sim_client_put_head(c, count);
            for (uint32_t i = 0; i < count; i++) sim_client_put_arg(c, word[i]);
            sim_client_put_end(c);
            count = 0;
        }
        ASSERT(count < COMMAND_WORDS);
        word[count++] = at + 1;
    }
    buf_deinit(text);
}

/* ---- writers ---- */

/* The placeholders are:
 *
 *   @  the next traced key     $  the traced value      ~  a long value
 *   #  a string's key          %  a hash's key          ?  any key
 *   &  a field                 ^  a short TTL in ms     !  the other database */
static const struct {
    uint32_t weight;
    const char *text;
} writes[] = {
    {6, "SET @ $"},
    {3, "SET @ $ PX ^"},
    {1, "SET @ $ EX 100000"},
    {1, "IDEMPOTENT t$ SET @ $"},
    {12, "INCR #"},
    {8, "HINCRBY % & 1"},
    {4, "MSET @ $ @ $"},
    {4, "MULTI|SET @ $|HSET % & 5|SET @ $|DECRBY # 7|EXEC"},
    {2, "MULTI|HSET % & 6|DEL %|HSET % & 7 & 8|HDEL % &|EXEC"},
    {2, "BEGIN|GET ?|SET @ $|SET @ $|COMMIT"},
    {3, "EVAL redis.call('SET',KEYS[1],ARGV[1]);redis.call('SET',ARGV[2],ARGV[1]) 1 @ $ @"},
    {1, "EVAL redis.call('SET',KEYS[1],9);return(redis.call('HSET',KEYS[2],'f1',9)) 2 # %"},
    {1, "EVAL for\ti=0,ARGV[1]-1\tdo\tredis.call('HSET',KEYS[1],'f'..i,i)end 1 % 400"},
    /* The events of this script exceed a small BACKLOG at once. */
    {1, "EVAL for\ti=1,4\tdo\tredis.call('SET',KEYS[i],string.rep('x',3000))end 4 # # # #"},
    /* A session, whose value a later PEXPIRE moves into a chunk. */
    {1, "EVAL redis.call('SETEX',KEYS[1],1,string.rep('s',600)) 1 #"},
    {5, "HSET % & 3 & ~"},
    {2, "HSETEX % PX ^ FIELDS 2 & 1 & 2"},
    {1, "HPEXPIRE % ^ FIELDS 2 & &"},
    {2, "HDEL % & &"},
    {2, "SET # ~"},
    {1, "APPEND # ~"},
    {1, "SETRANGE # ^ ~"},
    {1, "SET other ~"},
    {2, "DEL ? ?"},
    {2, "PEXPIRE ? ^"},
    {1, "PERSIST ?"},
    {2, "GET ?"},
    {2, "RENAME ? ?"},
    {2, "COPY ? ? REPLACE"},
    {1, "COPY ? ? DB ! REPLACE"},
    {1, "MOVE ? !"},
};

static uint64_t draw_key(struct client_pool *pool, char kind)
{
    if (!client_pool_draw(pool, 0, 15)) return client_pool_draw(pool, 0, FEED_SIM_KEYS - 1);
    return client_pool_draw(pool, kind == '%' ? HOT_STRINGS : 0,
                            HOT_STRINGS - 1 + (kind == '%' || kind == '?' ? HOT_HASHES : 0));
}

static void expand(struct writers *w, const char *text, uint32_t serial, struct buf *out)
{
    struct client_pool *pool = &w->pool;
    struct feed_trace *t = &w->all->traces.item[serial];
    for (; *text; text++) {
        unsigned key = strchr("@#%?", *text) ? (unsigned)draw_key(pool, *text) : 0;
        /* A transaction reports only the final state of a key, which must be the traced value. */
        while (memchr(t->key, (int)key, t->keys)) key = (key + 1) % FEED_SIM_KEYS;
        if (*text == '@') t->key[t->keys++] = (uint8_t)key;
        switch (*text) {
        case '@':
        case '#':
        case '%':
        case '?': buf_printf(out, "fed:%u", key); break;
        case '$': buf_printf(out, "%lld", (long long)serial * FEED_SERIAL_STEP); break;
        case '~': buf_printf(out, "x%0*u", (int)client_pool_draw(pool, 1, 150), serial); break;
        case '&': buf_printf(out, "f%u", (unsigned)client_pool_draw(pool, 0, 5)); break;
        case '^': buf_printf(out, "%u", (unsigned)client_pool_draw(pool, 1, 1500)); break;
        case '!': buf_printf(out, "%u", 2 * FEED_SIM_DB + 1 - pool->db); break;
        default: buf_u8(out, (uint8_t)*text);
        }
    }
}

static const char *draw_write(struct writers *w)
{
    static const char *const flushes[] = {"FLUSHDB", "MULTI|FLUSHDB|SET @ $|EXEC", "SWAPDB 13 14",
                                          "DELMATCH fed:1*", "FLUSHALL"};
    uint64_t total = 0, i = 0;
    if (w->all->flushes && !client_pool_draw(&w->pool, 0, 150))
        return flushes[client_pool_draw(&w->pool, 0, 3 + w->all->flushes_all)];
    for (size_t k = 0; k < COUNT_OF(writes); k++) total += writes[k].weight;
    for (uint64_t roll = client_pool_draw(&w->pool, 0, total - 1); roll >= writes[i].weight; i++)
        roll -= writes[i].weight;
    return writes[i].text;
}

static uint32_t add_trace(struct feed_traces *all, uint32_t db)
{
    all->item = mem_realloc(all->item, (all->count + 1) * sizeof *all->item);
    all->item[all->count] = (struct feed_trace){.db = (uint8_t)(db - FEED_SIM_DB)};
    return all->count++;
}

/* The first requests write the keys that seldom change, which test the initial data. */
static bool next_write(void *ctx, struct sim_client *c)
{
    struct writers *w = ctx;
    struct buf text = {0};
    if (!w->all->writing || w->all->quiet) return false;
    bool configures = !w->configured && c->id == 0 && w->requests % 4 == 0;
    uint32_t serial = w->serial[c->id] = configures ? 0 : add_trace(&w->all->traces, w->pool.db);
    if (configures) {
        buf_printf(&text, "CONFIG SET maxmemory-db%u %u maxmemory-policy-db%u allkeys-lru",
                   w->pool.db, EVICT_BYTES, w->pool.db);
    } else if (w->requests < FEED_SIM_KEYS / 2) {
        buf_printf(&text, w->requests % 2 ? "SET fed:%u 1" : "HSET fed:%u f0 1 f1 2",
                   FEED_SIM_KEYS / 2 + w->requests);
    } else {
        expand(w, draw_write(w), serial, &text);
    }
    w->requests++;
    bool interactive = bytes_starts_with(buf_bytes(&text), "BEGIN");
    (interactive ? sim_client_begin_interactive : sim_client_begin)(c, "a write for the feeds");
    world_log(w->pool.s->w, w->pool.s->clients_host, "feed write %u in database %u: %.*s", serial,
              w->pool.db, (int)text.size, (const char *)text.data);
    put_commands(c, &text);
    if (interactive && !client_pool_draw(&w->pool, 0, 2)) { /* so that a feed may begin meanwhile */
        c->pause_after = (uint32_t)client_pool_draw(&w->pool, 3, 4);
        c->pause_ns = client_pool_draw(&w->pool, 1, 1000) * MILLISECOND;
    }
    return true;
}

static void on_written(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct writers *w = ctx;
    struct feed_trace *t = &w->all->traces.item[w->serial[c->id]];
    bool done = how == SEEN_DONE && !reply_is_error(raw);
    if (!w->serial[c->id])
        w->configured |= done;
    else if (how == SEEN_REJECTED)
        t->outcome = FEED_TRACE_REJECTED;
    else if (done && !reply_find(raw, "-OOM").data) /* EXEC reports that for each command */
        t->outcome = FEED_TRACE_DONE;
}

static bool writer_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    static const char *const prefixes[] = {
        "WRONGTYPE",        "ERR no such key",       "ERR source and dest",
        "ERR value is not", "ERR hash value is not", "ERR the command would write"};
    (void)ctx;
    (void)c;
    for (size_t i = 0; i < COUNT_OF(prefixes); i++)
        if (bytes_starts_with(text, prefixes[i])) return true;
    return false;
}

/* ---- consumers' requests ---- */

#define AUDIT_SCRIPT                                                                               \
    "local\tall,k={},KEYS[1];for\tdb=13,14\tdo\tredis.call('SELECT',db);"                          \
    "local\tt=redis.call('TYPE',k).ok;all[#all+1]={t,redis.call('PEXPIRETIME',k),"                 \
    "redis.call(t=='hash'and'HGETALL'or'GET',k)}end\treturn\tall"

static void describe_step(const struct consumer *r, const char *name, struct buf *text)
{
    switch (r->step) {
    case STEP_CREATE:
        buf_printf(text, "FEED CREATE %s MATCH fed:* MAXLEN %u MAXVALUE %u%s", name, r->max_entries,
                   r->max_value, r->snapshot ? " SNAPSHOT" : "");
        if (r->pauses && r->backlog_bytes) buf_printf(text, " BACKLOG %u", r->backlog_bytes);
        break;
    case STEP_CREATE_GROUP: buf_printf(text, "XGROUP CREATE __feed__:%s g 0", name); break;
    case STEP_READ:
        buf_printf(text, "%s COUNT %u BLOCK 500 STREAMS __feed__:%s ",
                   r->by_group ? "XREADGROUP GROUP g c" : "XREAD", READ_COUNT, name);
        buf_printf(text, r->by_group ? ">" : "%llu-%llu", (unsigned long long)r->last[0],
                   (unsigned long long)r->last[1]);
        break;
    case STEP_READ_PENDING:
        buf_printf(text, "XREADGROUP GROUP g c COUNT %u STREAMS __feed__:%s 0", READ_COUNT, name);
        break;
    case STEP_ACKNOWLEDGE:
        buf_printf(text, "XACK __feed__:%s g", name);
        buf_append_bytes(text, buf_bytes(&r->unacknowledged));
        break;
    case STEP_AUDIT: buf_printf(text, "EVAL " AUDIT_SCRIPT " 1 fed:%u", r->audited); break;
    case STEP_DROP: buf_printf(text, "FEED DROP %s", name); break;
    case STEP_FINISHED: break;
    }
}

/* Each start has a new name, because a request from a lost connection may still arrive. */
static void name_feed(const struct feeds *w, uint32_t consumer, char name[static FEED_NAME_BYTES])
{
    snprintf(name, FEED_NAME_BYTES, "copy%u.%u", consumer, w->consumer[consumer].restarts);
}

static bool next_read(void *ctx, struct sim_client *c)
{
    static const char *const names[] = {"FEED CREATE", "XGROUP CREATE", "a read of a feed",
                                        "XREADGROUP",  "XACK",          "an audit",
                                        "FEED DROP"};
    struct feeds *w = ctx;
    struct consumer *r = &w->consumer[c->id];
    struct buf text = {0};
    uint64_t now = io_now(w->readers.io);
    char name[FEED_NAME_BYTES];
    if (r->step == STEP_FINISHED || (now < r->wake_at && !w->quiet)) return false;
    if (r->pauses && !client_pool_draw(&w->readers, 0, 60))
        r->wake_at = now + client_pool_draw(&w->readers, 100, 5000) * MILLISECOND;
    name_feed(w, c->id, name);
    describe_step(r, name, &text);
    sim_client_begin(c, names[r->step]);
    put_commands(c, &text);
    return true;
}

/* ---- consumers' replies ---- */

static void fail_entry(struct sim_client *c, const char *why, struct bytes entry)
{
    SCOPED_BUF text = {0};
    struct parsed_reply e;
    for (int64_t size; (size = reply_parse_element(entry, &e)) > 0;) {
        if (reply_is_text(e))
            buf_printf(&text, " %.*s", (int)e.bytes.size, (const char *)e.bytes.data);
        entry = bytes_of(entry.data + size, entry.size - (size_t)size);
    }
    sim_fail(c->pool->s, SIM_FEED, "feed consumer %u: %s:%.*s", c->id, why, (int)text.size,
             (const char *)text.data);
}

/* A group delivers an entry again if its XACK was lost, so the consumer skips known ids. */
static void on_entry(struct consumer *r, struct sim_client *c, struct bytes entry)
{
    struct bytes part[2];
    int64_t ms, seq;
    if (!reply_items(entry, part, 2)) return sim_client_fail_protocol(c, entry);
    struct bytes id = reply_parse(part[0]).bytes, second = reply_find(id, "-");
    if (!second.data || !bytes_to_i64(second, &seq) ||
        !bytes_to_i64(bytes_of(id.data, id.size - second.size - 1), &ms))
        return sim_client_fail_protocol(c, entry);
    if (reply_parse(part[1]).type == REPLY_TYPE_NIL)
        return fail_entry(c, "a pending entry is gone without an error", entry);
    if (r->by_group) buf_printf(&r->unacknowledged, " %.*s", (int)id.size, (const char *)id.data);
    if ((uint64_t)ms < r->last[0] || ((uint64_t)ms == r->last[0] && (uint64_t)seq <= r->last[1])) {
        if (!r->by_group) fail_entry(c, "XREAD returned an old entry", entry);
        return;
    }
    r->last[0] = (uint64_t)ms;
    r->last[1] = (uint64_t)seq;
    if (!feed_copy_apply(&r->copy, part[1])) fail_entry(c, r->copy.why, entry);
}

/* Applies the entries of a reply to XREAD or XREADGROUP. */
static void on_entries(struct consumer *r, struct sim_client *c, struct bytes raw)
{
    struct bytes stream, part[2], entry[READ_COUNT];
    if (reply_parse(raw).type == REPLY_TYPE_NIL) return;
    bool valid = reply_items(raw, &stream, 1) && reply_items(stream, part, 2);
    int64_t count = valid ? reply_parse(part[1]).number : 0;
    if (!valid || count > READ_COUNT || !reply_items(part[1], entry, (uint32_t)count))
        return sim_client_fail_protocol(c, raw);
    for (int64_t i = 0; i < count; i++) on_entry(r, c, entry[i]);
}

static void end_copy(struct sim *s, struct consumer *r)
{
    struct sim_cover *cover = &s->result->cover;
    cover->feed_events += r->copy.events;
    cover->feed_snapshot_events += r->copy.snapshots;
    cover->feed_expired += r->copy.expired;
    cover->feed_evicted += r->copy.evicted;
    cover->feed_flushed += r->copy.flushed;
    feed_copy_deinit(&r->copy);
    r->last[0] = r->last[1] = r->audited = 0;
}

static enum consumer_step after_read(struct feeds *w, struct consumer *r)
{
    if (r->unacknowledged.size) return STEP_ACKNOWLEDGE;
    /* A group's time never goes back, so markers lag for as long as the clocks were wrong. */
    const struct commit_log *log = w->readers.s->commit_log;
    bool needs_markers = log->ahead_ms + log->behind_ms < CLOCK_ERROR_MS_MAX;
    return w->quiet && feed_copy_is_whole(&r->copy, needs_markers) ? STEP_AUDIT : STEP_READ;
}

/* A group's consumer applies only its pending entries, because an XREADGROUP from a lost connection
 * may still take new entries, and later ones must not overtake them. */
static enum consumer_step next_step(struct feeds *w, struct sim_client *c, struct bytes raw)
{
    struct consumer *r = &w->consumer[c->id];
    switch (r->step) {
    case STEP_CREATE:
        r->copy = (struct feed_copy){&w->traces, w->traces.count, .complete = !r->snapshot};
        w->writing |= !r->snapshot;
        return r->by_group ? STEP_CREATE_GROUP : STEP_READ;
    case STEP_READ:
    case STEP_READ_PENDING:
        if (r->by_group && r->step == STEP_READ) return STEP_READ_PENDING;
        on_entries(r, c, raw);
        return after_read(w, r);
    case STEP_ACKNOWLEDGE: buf_clear(&r->unacknowledged); return after_read(w, r);
    case STEP_AUDIT:
        if (!feed_copy_matches(&r->copy, r->audited, raw, w->readers.s->commit_log->shift_ms))
            return STEP_READ;
        if (++r->audited < FEED_SIM_KEYS) return STEP_AUDIT;
        SIM_COUNT(w->readers.s, feed_copies);
        end_copy(w->readers.s, r);
        return STEP_FINISHED;
    case STEP_DROP:
        end_copy(w->readers.s, r);
        r->stopped_by_disk = false;
        r->snapshot = true; /* the writers have started */
        if (++r->restarts == RESTARTS_MAX || w->quiet) {
            r->max_entries = 1000000;
            r->pauses = false;
        }
        return STEP_CREATE;
    default: return STEP_READ;
    }
}

static void on_read(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct feeds *w = ctx;
    struct consumer *r = &w->consumer[c->id];
    /* The pool takes BUSYGROUP for a rejection with BUSY. */
    if (how != SEEN_DONE && !bytes_starts_with(raw, "BUSYGROUP")) return;
    if (bytes_starts_with(raw, "-FEEDGAP") || bytes_starts_with(raw, "-NOGROUP")) {
        SIM_COUNT(w->readers.s, feed_gaps);
        if (reply_find(raw, "has stopped").data) SIM_COUNT(w->readers.s, feed_overflows);
        r->step = STEP_DROP;
    } else {
        r->step = next_step(w, c, raw);
    }
}

static bool reader_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct feeds *w = ctx;
    const struct consumer *r = &w->consumer[c->id];
    if (!bytes_starts_with(text, "FEEDGAP")) return false;
    if (reply_find(text, "has stopped").data)
        return r->stopped_by_disk || (r->pauses && r->backlog_bytes);
    return r->pauses && reply_find(text, "no longer retains").data;
}

void feeds_on_log_line(struct feeds *w, const char *line)
{
    char name[FEED_NAME_BYTES], text[128];
    if (!w || !w->readers.s->result->cover.disk_full) return;
    for (uint32_t i = 0; i < CONSUMERS; i++) {
        name_feed(w, i, name);
        snprintf(text, sizeof text, "the feed %s has stopped, because this node's disk", name);
        w->consumer[i].stopped_by_disk |= strstr(line, text) != NULL;
    }
}

/* ---- setup and progress ---- */

static const struct client_ops writer_ops = {"feed writer", 'F', next_write, on_written,
                                             writer_accepts};
static const struct client_ops reader_ops = {"feed consumer", 'f', next_read, on_read,
                                             reader_accepts};

static void start_consumers(struct feeds *w, struct sim *s, struct prng *random)
{
    w->writing = prng_below(random, 2);
    for (uint32_t i = 0; i < CONSUMERS; i++) {
        struct consumer *r = &w->consumer[i];
        r->snapshot = i > 0 || w->writing;
        r->by_group = prng_below(random, 2);
        r->pauses = i == 2;
        r->max_entries = r->pauses ? 50 + (uint32_t)prng_below(random, 150) : 1000000;
        if (r->pauses && prng_below(random, 2)) {
            r->backlog_bytes = 4096;
            r->max_entries *= 20;
        }
        r->max_value = prng_below(random, 2) ? 64 : 4096;
        r->wake_at = r->snapshot ? prng_below(random, i == 1 ? 20000 : 5000) * MILLISECOND : 0;
    }
    w->readers = (struct client_pool){.ops = &reader_ops, .ctx = w, .count = CONSUMERS};
    prng_init(&w->readers.random, prng_u64(random));
    client_pool_start(&w->readers, s);
    w->readers.think_ns += 20 * MILLISECOND;
    w->readers.timeout_ns += SECOND; /* for BLOCK, and for FEED CREATE to reach every group */
}

struct feeds *feeds_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x66656564));
    bool alone = s->options.mode == SIM_FEEDS;
    struct feeds *all = mem_zalloc(sizeof *all);
    all->flushes = prng_below(&random, 2);
    all->flushes_all = alone && all->flushes && prng_below(&random, 2);
    (void)add_trace(&all->traces, FEED_SIM_DB); /* the serial number 0 is not used */
    for (uint32_t i = 0; i < FEED_SIM_DBS; i++) {
        struct writers *w = &all->writers[i];
        *w = (struct writers){.all = all, .configured = i == 0};
        w->pool = (struct client_pool){.ops = &writer_ops, .ctx = w, .db = FEED_SIM_DB + i};
        w->pool.count = i == 0 ? 3 : 1;
        w->pool.shares_nodes = w->pool.in_bursts = prng_below(&random, 2);
        prng_init(&w->pool.random, prng_u64(&random));
        client_pool_start(&w->pool, s);
        w->pool.think_ns += 30 * MILLISECOND; /* keeps a run cheap */
    }
    start_consumers(all, s, &random);
    all->commands = feed_commands_new(s, FEED_SIM_DB);
    all->ends = feed_ends_new(s);
    SIM_COUNT(s, feed_runs);
    return all;
}

void feeds_free(struct feeds *w)
{
    if (!w) return;
    for (int i = 0; i < FEED_SIM_DBS; i++) client_pool_deinit(&w->writers[i].pool);
    for (int i = 0; i < CONSUMERS; i++) {
        feed_copy_deinit(&w->consumer[i].copy);
        buf_deinit(&w->consumer[i].unacknowledged);
    }
    client_pool_deinit(&w->readers);
    feed_commands_free(w->commands);
    feed_ends_free(w->ends);
    mem_free(w->traces.item);
    mem_free(w);
}

bool feeds_flush_all(const struct feeds *w)
{
    return w && w->flushes_all;
}

void feeds_stop_requests(struct feeds *w)
{
    if (!w) return;
    w->quiet = true;
    feed_commands_stop_requests(w->commands);
    feed_ends_stop_requests(w->ends);
    client_pool_extend_timeout(&w->readers);
}

bool feeds_made_progress(const struct feeds *w, char *missing, size_t size)
{
    for (uint32_t i = 0; w && i < CONSUMERS; i++) {
        const struct consumer *r = &w->consumer[i];
        if (r->step == STEP_FINISHED) continue;
        snprintf(missing, size, "feed consumer %u is at step %u: %.150s", i, r->step,
                 r->copy.why[0] ? r->copy.why : w->readers.client[i].last_error);
        return false;
    }
    return !w || (feed_commands_made_progress(w->commands, missing, size) &&
                  feed_ends_made_progress(w->ends, missing, size));
}
