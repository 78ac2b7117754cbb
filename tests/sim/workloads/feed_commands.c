#include "sim/workloads/feed_commands.h"

#include "base/hash.h"
#include "ring/slot.h"
#include "sim/checkers/sequential.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define KEYS       10 /* two of each type, so that a command can span groups */
#define READ_COUNT 100
#define ARGS_MAX   1024

/* KEYS has two keys of one type. ARGV has the type, a choice of the edit, and a random number. */
static const char edit_script[] =
    "local r, a, b, n = redis.pcall, KEYS[1], KEYS[2], ARGV[3] + 0\n"
    "local function v(i) return string.rep('v', 40) .. (n + i) % 50 end\n"
    "local edits = {\n"
    " {function(i) r('RPUSH', a, v(i)) end, function() r('LPOP', a, 2) end,\n"
    "  function() r('LMOVE', a, b, 'RIGHT', 'LEFT') end, function() r('LREM', a, -1, v(0)) end,\n"
    "  function() r('LINSERT', a, 'AFTER', v(0), n) r('LSET', a, 1, n) r('LTRIM', a, 1, 80) end},\n"
    " {function(i) r('SADD', a, v(i)) end, function() r('SPOP', a, 2) end,\n"
    "  function() r('SMOVE', a, b, v(0)) end, function() r('SREM', a, v(0), v(1)) end,\n"
    "  function() r('SADD', a, n % 40, n % 7) r('SREM', a, r('SMEMBERS', a)[1]) end},\n"
    " {function(i) r('ZADD', a, n / 3, v(i)) end, function() r('ZPOPMIN', a) end,\n"
    "  function() r('ZREMRANGEBYRANK', a, 1, n % 30) end, function() r('ZINCRBY', a, 1, v(0)) "
    "end},\n"
    " {function(i) r('HSET', a, v(i), n) end, function() r('HDEL', a, v(0)) end,\n"
    "  function() r('HDEL', a, v(0)) r('HSET', a, v(1), n, v(0), n) end},\n"
    " {function(i) r('XADD', a, 'MAXLEN', 60, '*', 'f', v(i)) end,\n"
    "  function() r('XGROUP', 'CREATE', a, 'g', 0)\n"
    "   r('XREADGROUP', 'GROUP', 'g', n % 3, 'COUNT', 2, 'STREAMS', a, '>') end,\n"
    "  function() local id = r('XPENDING', a, 'g')[2]\n"
    "   if id then r(n % 2 == 0 and 'XDEL' or 'XACK', a, n % 2 == 0 and id or 'g', id) end end}}\n"
    "local own, choice = edits[ARGV[1] + 1], ARGV[2] + 0\n"
    "if choice == 0 then r('RENAME', a, b) elseif choice < 6 then\n"
    " for i = 1, 15 do own[1](i) end else own[choice % #own + 1](0) end";

static const char read_script[] =
    "local r, k = redis.pcall, KEYS[1]\n"
    "local t = r('TYPE', k).ok\n"
    "if t == 'stream' then local p = r('XPENDING', k, 'g', '-', '+', 1000)\n"
    " for _, row in ipairs(p) do row[3] = 0 end\n"
    " return {r('XRANGE', k, '-', '+'), p.err and {} or p} end\n"
    "if t == 'set' then return r('SMEMBERS', k) end\n"
    "if t == 'hash' then local names = r('HKEYS', k)\n"
    " return {names, r('HMGET', k, unpack(names))} end\n"
    "return {t, t == 'zset' and r('ZRANGE', k, 0, -1, 'WITHSCORES') or r('LRANGE', k, 0, -1)}";

struct feed_commands {
    struct client_pool writers, reader;
    struct sequential *model;
    enum { STEP_CREATE, STEP_READ, STEP_ACK, STEP_COPY, STEP_AUDIT, STEP_FINISHED } step;
    char last_id[48];
    uint32_t stale; /* the bit set of the keys that need a copy */
    uint32_t copied_key, audited;
    int64_t token;   /* of the last FEED COPY */
    struct buf copy; /* its reply, until the event with that token */
    bool quiet;
};

static const char *key_name(uint32_t key, char name[static 16])
{
    snprintf(name, 16, "edit:%u", key);
    return name;
}

static bool put_words(struct sim_client *c, const char *name, size_t count, const char *const *word)
{
    sim_client_begin(c, name);
    sim_client_put_head(c, (uint32_t)count);
    for (size_t i = 0; i < count; i++) sim_client_put_arg(c, word[i]);
    sim_client_put_end(c);
    return true;
}

#define PUT(c, name, ...)                                                                          \
    put_words(c, name, sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *),                     \
              (const char *[]){__VA_ARGS__})

/* ---- writers ---- */

static bool next_edit(void *ctx, struct sim_client *c)
{
    struct feed_commands *w = ctx;
    char a[16], b[16], number[3][16];
    if (w->quiet) return false;
    /* Only the reader's recorded position keeps this from causing a FEEDGAP. */
    if (!client_pool_draw(&w->writers, 0, 15))
        return PUT(c, "FEED TRIM", "FEED", "TRIM", "commands", "99999999999999");
    uint32_t key = (uint32_t)client_pool_draw(&w->writers, 0, KEYS - 1);
    snprintf(number[0], sizeof *number, "%u", key / 2);
    snprintf(number[1], sizeof *number, "%u", (unsigned)client_pool_draw(&w->writers, 0, 25));
    snprintf(number[2], sizeof *number, "%u", (unsigned)client_pool_draw(&w->writers, 0, 999));
    return PUT(c, "an edit", "EVAL", edit_script, "2", key_name(key, a), key_name(key ^ 1, b),
               number[0], number[1], number[2]);
}

static void on_edited(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    (void)ctx, (void)c, (void)how, (void)raw;
}

static bool writer_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx, (void)c;
    return bytes_starts_with(text, "ERR the command would write") ||
           bytes_starts_with(text, "NOFEED");
}

/* ---- the model ---- */

static void run_in_model(struct feed_commands *w, struct bytes *arg, uint32_t count,
                         struct buf *reply)
{
    struct circumstances at = {.now_ms = 1, .wall_ms = 1, .cluster_version = CLUSTER_VERSION};
    (void)sequential_begin(w->model, 0, &at);
    sequential_run(w->model, &(struct cmd_args){arg, count}, false, reply);
    sequential_commit(w->model);
}

static void apply(struct feed_commands *w, struct bytes commands)
{
    struct parsed_reply head, word;
    for (int64_t size; commands.size && (size = reply_parse_element(commands, &head)) > 0;) {
        struct bytes arg[ARGS_MAX];
        SCOPED_BUF reply = {0};
        for (int64_t i = 0; i <= head.number && i <= ARGS_MAX; i++) {
            commands = bytes_of(commands.data + size, commands.size - (size_t)size);
            if (i == head.number) break;
            size = reply_parse_element(commands, &word);
            arg[i] = word.bytes;
        }
        run_in_model(w, arg, (uint32_t)head.number, &reply);
        if (reply_is_error(buf_bytes(&reply)))
            return sim_fail(w->reader.s, SIM_FEED, "the feed's command %.*s fails: %.*s",
                            (int)arg[0].size, (const char *)arg[0].data, (int)reply.size,
                            (const char *)reply.data);
    }
}

static void take_flush(struct feed_commands *w, int64_t first, int64_t last)
{
    char name[16];
    for (uint32_t key = 0; key < KEYS; key++) {
        SCOPED_BUF reply = {0};
        struct bytes arg[] = {BYTES("DEL"), bytes_str(key_name(key, name))};
        if (slot_of(arg[1]) >= first && slot_of(arg[1]) <= last) run_in_model(w, arg, 2, &reply);
    }
}

static void take_entry(struct feed_commands *w, struct parsed_reply fields)
{
    struct bytes key = reply_field(fields, "key");
    int64_t first, last, token;
    if (bytes_to_i64(reply_field(fields, "first-slot"), &first) &&
        bytes_to_i64(reply_field(fields, "last-slot"), &last))
        take_flush(w, first, last);
    if (!key.size) return;
    uint32_t bit = 1u << (key.data[key.size - 1] - '0');
    if (bytes_to_i64(reply_field(fields, "token"), &token)) {
        if (token != w->token || !w->copy.size) return;
        apply(w, buf_bytes(&w->copy));
        buf_clear(&w->copy);
        w->stale &= ~bit;
        SIM_COUNT(w->reader.s, feed_key_copies);
    } else if (reply_field(fields, "omitted").size) {
        w->stale |= bit;
    } else if (reply_field(fields, "replaces").size || !(w->stale & bit)) {
        w->stale &= ~bit;
        w->reader.s->result->cover.feed_edits += reply_field(fields, "length").size > 0;
        apply(w, reply_field(fields, "commands"));
    }
}

/* ---- the reader ---- */

static bool next_read(void *ctx, struct sim_client *c)
{
    struct feed_commands *w = ctx;
    char name[16], number[24];
    snprintf(number, sizeof number, "%lld",
             w->step == STEP_COPY   ? (long long)++w->token
             : w->step == STEP_READ ? READ_COUNT
                                    : (long long)w->reader.db);
    switch (w->step) {
    case STEP_CREATE:
        return PUT(c, "FEED CREATE", "FEED", "CREATE", "commands", "MATCH", "edit:*", "DB", number,
                   "COMMANDS", "MAXVALUE", "1000");
    case STEP_READ:
        return PUT(c, "a read of a feed", "XREAD", "COUNT", number, "BLOCK", "500", "STREAMS",
                   "__feed__:commands", w->last_id);
    case STEP_ACK: return PUT(c, "FEED ACK", "FEED", "ACK", "commands", "model", w->last_id);
    case STEP_COPY:
        w->copied_key = (uint32_t)__builtin_ctz(w->stale);
        return PUT(c, "FEED COPY", "FEED", "COPY", key_name(w->copied_key, name), number, "0",
                   "1000000");
    case STEP_AUDIT:
        return PUT(c, "an audit", "EVAL_RO", read_script, "1", key_name(w->audited, name));
    default: return false;
    }
}

static bool take_entries(struct feed_commands *w, struct bytes raw)
{
    struct bytes stream, part[2], entry[READ_COUNT];
    if (reply_parse(raw).type == REPLY_TYPE_NIL) return true;
    if (!reply_items(raw, &stream, 1) || !reply_items(stream, part, 2)) return false;
    int64_t count = reply_parse(part[1]).number;
    if (count > READ_COUNT || !reply_items(part[1], entry, (uint32_t)count)) return false;
    for (int64_t i = 0; i < count; i++) {
        if (!reply_items(entry[i], part, 2)) return false;
        struct bytes id = reply_parse(part[0]).bytes;
        snprintf(w->last_id, sizeof w->last_id, "%.*s", (int)id.size, (const char *)id.data);
        take_entry(w, reply_parse(part[1]));
    }
    return true;
}

static bool model_has(struct feed_commands *w, struct bytes raw)
{
    char name[16];
    SCOPED_BUF reply = {0};
    struct bytes arg[] = {BYTES("EVAL_RO"), bytes_str(read_script), BYTES("1"),
                          bytes_str(key_name(w->audited, name))};
    run_in_model(w, arg, 4, &reply);
    return bytes_equal(buf_bytes(&reply), raw);
}

static void on_read(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct feed_commands *w = ctx;
    struct bytes part[2];
    if (how != SEEN_DONE && w->step != STEP_ACK) return;
    if (bytes_starts_with(raw, "-FEEDGAP")) return (void)(w->step = STEP_FINISHED);
    if (w->step == STEP_READ && !take_entries(w, raw)) return sim_client_fail_protocol(c, raw);
    if (w->step == STEP_COPY && reply_items(raw, part, 2) && !reply_parse(part[0]).number)
        buf_append_bytes(&w->copy, reply_parse(part[1]).bytes);
    bool matches = w->step == STEP_AUDIT && model_has(w, raw);
    w->audited += matches;
    if (w->audited == KEYS)
        w->step = STEP_FINISHED;
    else if (w->step == STEP_READ && !w->quiet && !client_pool_draw(&w->reader, 0, 7))
        w->step = STEP_ACK;
    else if (w->stale && !w->copy.size)
        w->step = STEP_COPY;
    else
        w->step =
            w->quiet && !w->stale && (matches || w->step == STEP_READ) ? STEP_AUDIT : STEP_READ;
}

static bool reader_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx;
    return c->pool->s->result->cover.disk_full && reply_find(text, "has stopped").data;
}

/* ---- setup and progress ---- */

struct feed_commands *feed_commands_new(struct sim *s, uint32_t db)
{
    static const struct client_ops writer = {"editor", 'D', next_edit, on_edited, writer_accepts},
                                   reader = {"reader of commands", 'd', next_read, on_read,
                                             reader_accepts};
    struct feed_commands *w = mem_zalloc(sizeof *w);
    *w = (struct feed_commands){{.ops = &writer, .ctx = w, .count = 1, .db = db},
                                {.ops = &reader, .ctx = w, .count = 1, .db = db},
                                sequential_new(NULL),
                                .last_id = "0",
                                .stale = (1u << KEYS) - 1};
    prng_init(&w->writers.random, hash_mix(s->options.seed ^ 0x65646974));
    prng_init(&w->reader.random, prng_u64(&w->writers.random));
    client_pool_start(&w->writers, s);
    client_pool_start(&w->reader, s);
    w->writers.think_ns += 40 * MILLISECOND;
    w->reader.think_ns += 40 * MILLISECOND;
    w->reader.timeout_ns += SECOND;
    return w;
}

void feed_commands_free(struct feed_commands *w)
{
    client_pool_deinit(&w->writers);
    client_pool_deinit(&w->reader);
    sequential_free(w->model);
    buf_deinit(&w->copy);
    mem_free(w);
}

void feed_commands_stop_requests(struct feed_commands *w)
{
    w->quiet = true;
    client_pool_extend_timeout(&w->reader);
}

bool feed_commands_made_progress(const struct feed_commands *w, char *missing, size_t size)
{
    if (w->step == STEP_FINISHED) return true;
    snprintf(missing, size,
             "the copy by commands differs in the key edit:%u, or waits for the keys %x: %.100s",
             w->audited, w->stale, w->reader.client[0].last_error);
    return false;
}
