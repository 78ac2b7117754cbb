#include "sim/workloads/feed_ends.h"

#include "base/hash.h"
#include "ring/slot.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define ENDS_DB    5 /* shared with the ledger and append workloads, whose keys differ */
#define KEYS       4 /* two pairs */
#define READ_COUNT 100
#define STEPS      "AAAAAAFFTEEDSRRCCCC"

/* KEYS has two streams. ARGV has a letter for each step, and a TTL in ms. Returns the first log.
 * A stream that has vanished since the last script has expired, or was removed by a plain command.
 * The script then does not end its successor, because one event may or may not report both.
 * The origin 1 marks a stream that only one transaction has had. */
static const char script[] =
    "local r, a, b = redis.pcall, KEYS[1], KEYS[2]\n"
    "local function state(k) local t, all = {}, r('XINFO', 'STREAM', k, 'AFTER', 0)\n"
    " for i = 1, #all, 2 do t[all[i]] = all[i + 1] end\n"
    " return t.origin, t['entries-added'] end\n"
    "local function text(origin, added) return string.format('%.0f:%d ', origin, added) end\n"
    "local function log(k, line) redis.call('APPEND', '{' .. k .. '}log', line) end\n"
    "local todo, old, added, undone = ARGV[1], {}, {[a] = 0, [b] = 0}, {}\n"
    "for _, k in ipairs(KEYS) do old[k] = {state(k)}\n"
    " local seen = r('GET', '{' .. k .. '}seen')\n"
    " if seen and not old[k][1] then log(k, seen)\n"
    "  if k == a then todo = todo:gsub('[DSR]', '') end end end\n"
    "local function add(n) for _ = 1, n do\n"
    " local id = r('XADD', a, '*', 'f', ('v'):rep(40))\n"
    " if type(id) == 'string' then added[a] = added[a] + 1 end end end\n"
    "local function ends(k) undone[k] = added[k] end\n"
    "local steps = {A = function() add(1) end, F = function() add(15) end,\n"
    " T = function() r('XTRIM', a, 'MAXLEN', 0) end, E = function() r('PEXPIRE', a, ARGV[2]) end,\n"
    " D = function() r('DEL', a) ends(a) end, S = function() r('SET', a, 1, 'PX', 50) ends(a) "
    "end,\n"
    " R = function() if r('RENAME', a, b).ok then ends(a) ends(b) end end,\n"
    " C = function() if r('COPY', a, b, 'REPLACE') == 1 then ends(b) end end}\n"
    "for step in todo:gmatch('.') do steps[step]() end\n"
    "for _, k in ipairs(KEYS) do\n"
    " if undone[k] and (old[k][1] or undone[k] > 0) then\n"
    "  log(k, text(old[k][1] or 1, (old[k][2] or 0) + undone[k])) end\n"
    " if state(k) then redis.call('SET', '{' .. k .. '}seen', text(state(k)))\n"
    " else r('DEL', '{' .. k .. '}seen') end end\n"
    "return r('GET', '{' .. a .. '}log') or ''";

static const char *const keys[KEYS] = {"ends:0", "ends:1", "ends:2", "ends:3"};

struct feed_ends {
    struct client_pool writers, reader;
    enum { STEP_CREATE, STEP_READ, STEP_AUDIT, STEP_FINISHED } step;
    char last_id[48];
    struct buf events[KEYS]; /* in the form of the logs */
    uint32_t audited;
    char difference[160]; /* at the last audit */
    bool quiet;
};

/* ---- writers ---- */

static bool next_write(void *ctx, struct sim_client *c)
{
    struct feed_ends *w = ctx;
    struct client_pool *pool = &w->writers;
    char steps[5] = "A", ttl_ms[16];
    if (w->quiet) return false;
    uint64_t a = client_pool_draw(pool, 0, KEYS - 1);
    bool may_end = w->step != STEP_CREATE;
    sim_client_begin(c, "a write to a stream");
    if (may_end && !client_pool_draw(pool, 0, 9)) return SIM_PUT(c, "DEL", keys[a]), true;
    for (uint64_t i = 0, count = may_end ? client_pool_draw(pool, 1, 4) : 0; i < count; i++)
        steps[i] = STEPS[client_pool_draw(pool, 0, sizeof STEPS - 2)];
    snprintf(ttl_ms, sizeof ttl_ms, "%u", (unsigned)client_pool_draw(pool, 1, 200));
    SIM_PUT(c, "EVAL", script, "2", keys[a], keys[a ^ 1], steps, ttl_ms);
    return true;
}

static void on_written(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    (void)ctx, (void)c, (void)how, (void)raw;
}

static bool writer_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx, (void)c;
    return bytes_starts_with(text, "ERR the command would write");
}

/* ---- the reader ---- */

static void take_entry(struct feed_ends *w, struct parsed_reply fields)
{
    struct sim_cover *cover = &w->reader.s->result->cover;
    struct bytes key = reply_field(fields, "key"), origin = reply_field(fields, "origin"),
                 added = reply_field(fields, "entries-added");
    int64_t first, last;
    bool is_flush = bytes_to_i64(reply_field(fields, "first-slot"), &first) &&
                    bytes_to_i64(reply_field(fields, "last-slot"), &last);
    for (uint32_t i = 0; i < KEYS; i++) {
        uint16_t slot = slot_of(bytes_str(keys[i]));
        if (is_flush && slot >= first && slot <= last) buf_clear(&w->events[i]);
        if (!bytes_equal(key, bytes_str(keys[i]))) continue;
        buf_printf(&w->events[i], "%.*s:%.*s ", (int)origin.size, (const char *)origin.data,
                   (int)added.size, (const char *)added.data);
        cover->feed_ends++;
        cover->feed_ends_expired += bytes_equal(reply_field(fields, "op"), BYTES("expired"));
        cover->feed_ends_undone += bytes_equal(origin, BYTES("1"));
    }
}

static bool take_entries(struct feed_ends *w, struct bytes raw)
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

static bool audit(struct feed_ends *w, struct bytes log)
{
    struct bytes events = buf_bytes(&w->events[w->audited]);
    size_t same = 0;
    if (bytes_equal(events, log)) return true;
    for (size_t i = 0; i < log.size && i < events.size && log.data[i] == events.data[i]; i++)
        if (log.data[i] == ' ') same = i + 1;
    int due = (int)(log.size - same), got = (int)(events.size - same);
    snprintf(w->difference, sizeof w->difference, "has [%.*s] in place of [%.*s]",
             got < 50 ? got : 50, got ? (const char *)events.data + same : "", due < 50 ? due : 50,
             due ? (const char *)log.data + same : "");
    return false;
}

/* The audit deletes the stream, so that its events are complete. */
static bool next_read(void *ctx, struct sim_client *c)
{
    struct feed_ends *w = ctx;
    char number[16];
    if (w->step == STEP_FINISHED) return false;
    snprintf(number, sizeof number, "%u", w->step == STEP_CREATE ? ENDS_DB : READ_COUNT);
    sim_client_begin(c, "a request for the ends of streams");
    if (w->step == STEP_CREATE)
        SIM_PUT(c, "FEED", "CREATE", "ends", "MATCH", "ends:*", "DB", number, "STREAMENDS");
    else if (w->step == STEP_READ)
        SIM_PUT(c, "XREAD", "COUNT", number, "BLOCK", "200", "STREAMS", "__feed__:ends",
                w->last_id);
    else
        SIM_PUT(c, "EVAL", script, "2", keys[w->audited], keys[w->audited ^ 1], "D");
    return true;
}

static void on_read(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct feed_ends *w = ctx;
    if (how != SEEN_DONE) return;
    if (reply_is_error(raw)) {
        if (w->quiet || w->step != STEP_CREATE) w->step = STEP_FINISHED;
        return;
    }
    if (w->step == STEP_READ && !take_entries(w, raw)) return sim_client_fail_protocol(c, raw);
    bool matches = w->step == STEP_AUDIT && audit(w, reply_parse(raw).bytes);
    w->step = w->quiet && (matches || w->step == STEP_READ) ? STEP_AUDIT : STEP_READ;
    if ((w->audited += matches) < KEYS) return;
    w->step = STEP_FINISHED;
    SIM_COUNT(w->reader.s, feed_ends_audits);
}

static bool reader_accepts(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct sim *s = c->pool->s;
    (void)ctx;
    return s->result->cover.disk_full && reply_find(text, "has stopped").data;
}

/* ---- setup and progress ---- */

struct feed_ends *feed_ends_new(struct sim *s)
{
    static const struct client_ops writer = {"stream writer", 'Z', next_write, on_written,
                                             writer_accepts},
                                   reader = {"reader of ends", 'z', next_read, on_read,
                                             reader_accepts};
    struct feed_ends *w = mem_zalloc(sizeof *w);
    w->writers = (struct client_pool){.ops = &writer, .ctx = w, .count = 2, .db = ENDS_DB};
    w->reader = (struct client_pool){.ops = &reader, .ctx = w, .count = 1, .db = ENDS_DB};
    w->last_id[0] = '0';
    prng_init(&w->writers.random, hash_mix(s->options.seed ^ 0x656e6473));
    prng_init(&w->reader.random, prng_u64(&w->writers.random));
    w->writers.shares_nodes = w->writers.in_bursts = prng_below(&w->writers.random, 2);
    client_pool_start(&w->writers, s);
    client_pool_start(&w->reader, s);
    w->writers.think_ns += 100 * MILLISECOND; /* keeps a run cheap */
    w->reader.think_ns += 100 * MILLISECOND;
    w->reader.timeout_ns += SECOND;
    return w;
}

void feed_ends_free(struct feed_ends *w)
{
    client_pool_deinit(&w->writers);
    client_pool_deinit(&w->reader);
    for (uint32_t i = 0; i < KEYS; i++) buf_deinit(&w->events[i]);
    mem_free(w);
}

void feed_ends_stop_requests(struct feed_ends *w)
{
    w->quiet = true;
    client_pool_extend_timeout(&w->reader);
}

bool feed_ends_made_progress(const struct feed_ends *w, char *missing, size_t size)
{
    if (w->step == STEP_FINISHED) return true;
    snprintf(missing, size, "the feed of the ends of %s %s; %.60s", keys[w->audited], w->difference,
             w->reader.client[0].last_error);
    return false;
}
