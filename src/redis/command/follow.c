/* The rules of follow mode, and the commands that group leaders evaluate for it; see follow.h. */
#include "redis/command/follow.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "redis/command/tables.h"
#include "redis/encoding/stream_rows.h"
#include "shard/key_layout.h"

#define ERR_BAD                                                                                    \
    "ERR malformed internal SYNOD FOLLOW request from another node; this is a bug in synod"
#define ERR_SUPERSEDED                                                                             \
    "ERR another SYNOD FOLLOW START or STOP has changed the mode meanwhile; check SYNOD FOLLOW "   \
    "STATUS"

#define ROW_SETTLED 'e'
#define ROW_SOURCE  's'
#define ROW_HEAD    4 /* bytes before a source's name in the key of its row */

/* ---- who may write ---- */

bool follow_restricts(const struct command *c)
{
    if (!(c->flags & CMD_WRITE) || c->flags & CMD_SCRIPT) return false;
    if (c->flags & CMD_SYSTEM) return c->flags & CMD_LIBRARY;
    return !(c->flags & CMD_INTERNAL);
}

void follow_refuse(struct view *v)
{
    view_refuse(v, v->follow.attached                 ? VIEW_NOT_FOLLOWING
                   : v->follow.epoch & FOLLOW_STANDBY ? VIEW_STANDBY
                                                      : VIEW_FOLLOWING);
}

static void check_feed_key(void *ctx, struct bytes key)
{
    *(bool *)ctx &= stream_key_is_feed(key);
}

bool follow_exempts(const struct view *v, const struct command *c, const struct cmd_args *a)
{
    bool only_feeds = !v->at_coordinator && c->first && strcmp(c->group, "stream") == 0;
    return only_feeds && command_keys(c, a, check_feed_key, &only_feeds) && only_feeds;
}

static bool reads_keys(const struct command *c)
{
    return !(c->flags & (CMD_INTERNAL | CMD_SYSTEM)) &&
           (c->first || c->fanout || c->flags & CMD_SCANS_KEYSPACE);
}

bool follow_admits_reader(struct view *v, const struct command *c, const struct cmd_args *a)
{
    if (follow_restricts(c) && !follow_exempts(v, c, a)) {
        follow_refuse(v);
        return false;
    }
    if (!follow_is_loading(v) || !reads_keys(c)) return true;
    view_refuse(v, VIEW_LOADING);
    return false;
}

void follow_check_writes(struct view *v, const struct command *c, const struct cmd_args *a)
{
    if (follow_may_write(v) || v->missed || !view_wrote(v)) return;
    bool for_client = !(c->flags & (CMD_INTERNAL | CMD_SYSTEM)) || c->kind == CMD_IS_BATCH ||
                      c->kind == CMD_IS_ONCE;
    if (for_client && !follow_exempts(v, c, a)) follow_refuse(v);
}

bool follow_reply_refused(struct reply *out, uint8_t refusal)
{
    switch (refusal) {
    case VIEW_FOLLOWING: reply_fail(out, FAILURE_FOLLOWING); break;
    case VIEW_NOT_FOLLOWING: reply_fail(out, FAILURE_NOT_FOLLOWING); break;
    case VIEW_CHECKPOINT_DIFFERS: reply_fail(out, FAILURE_CHECKPOINT); break;
    case VIEW_STANDBY: reply_fail(out, FAILURE_STANDBY); break;
    case VIEW_LOADING: reply_fail(out, FAILURE_LOADING); break;
    case VIEW_FOLLOW_BEGAN:
        reply_failf(
            out, FAILURE_TXNLOST,
            "follow mode began during the transaction; nothing was changed, retry the transaction");
        break;
    case VIEW_TOO_MANY_SOURCES:
        reply_failf(out, FAILURE_LIMIT,
                    "the migration has too many sources; nothing was changed. Delete the "
                    "checkpoints of sources that no longer exist");
        break;
    default: return false;
    }
    return true;
}

/* ---- arguments ---- */

/* The names are prefixes of one string, whose hash tag selects slot 0. */
struct bytes follow_lock(uint32_t i)
{
    static const char longest[] = "{06S}synod-follow-lock-0123456789abcdef";
    ASSERT(i < FOLLOW_LOCKS);
    return bytes_of(longest, sizeof longest - FOLLOW_LOCKS + i);
}

const struct command *follow_step_parse(const struct cmd_args *a, struct follow_step *step,
                                        struct reply *out)
{
    bool advance = a->count == 6 && bytes_equal_nocase(a->v[2], "advance");
    if (!advance && !(a->count == 5 && bytes_equal_nocase(a->v[2], "note"))) {
        reply_error(out,
                    "ERR syntax: SYNOD FOLLOW ADVANCE name old new | NOTE name text, or "
                    "outside MULTI also START | TAKEOVER | STOP | ABANDON | STATUS | ATTACH [run]");
        return NULL;
    }
    if (!a->v[3].size || a->v[3].size > FOLLOW_NAME_MAX ||
        a->v[a->count - 1].size > (advance ? FOLLOW_CHECKPOINT_MAX : FOLLOW_NOTE_MAX)) {
        reply_failf(out, FAILURE_LIMIT,
                    "a source's name must have 1 to %d bytes, its checkpoint at most %d KiB, "
                    "and its note at most %d KiB",
                    FOLLOW_NAME_MAX, FOLLOW_CHECKPOINT_MAX >> 10, FOLLOW_NOTE_MAX >> 10);
        return NULL;
    }
    memcpy(step->v, a->v, a->count * sizeof *a->v);
    step->v[1] = advance ? BYTES("follow-advance") : BYTES("follow-note");
    step->v[2] = follow_lock((uint32_t)(hash64(a->v[3], 0) % FOLLOW_LOCKS));
    step->args = (struct cmd_args){step->v, a->count};
    return command_find(&step->args, NULL);
}

const struct command *follow_step_undo(const struct command *c, struct cmd_args *a)
{
    a->v[1] = BYTES("follow");
    a->v[2] = c->fn == follow_advance ? BYTES("advance") : BYTES("note");
    return command_find(a, NULL);
}

static bool parse_epoch(struct bytes text, uint32_t *epoch, struct reply *out)
{
    int64_t n;
    if (!bytes_to_i64(text, &n) || n < 0 || n > UINT32_MAX) {
        reply_error(out, ERR_BAD);
        return false;
    }
    *epoch = (uint32_t)n;
    return true;
}

/* ---- rows of group 0 ---- */

struct source {
    struct bytes checkpoint, note;
};

static struct buf row_key(uint8_t kind, struct bytes name)
{
    struct buf key = {0};
    keys_kind(&key, 0, KEYS_FOLLOW);
    buf_u8(&key, kind);
    buf_append_bytes(&key, name);
    return key;
}

static enum view_result row_get(struct view *v, uint8_t kind, struct bytes name,
                                struct bytes *value)
{
    struct buf key = row_key(kind, name);
    enum view_result found = view_get(v, buf_bytes(&key), value);
    buf_deinit(&key);
    if (found != VIEW_FOUND) *value = (struct bytes){0};
    return found;
}

/* Frees `value`. An empty value deletes the row. */
static void row_set(struct view *v, uint8_t kind, struct bytes name, struct buf *value)
{
    struct buf key = row_key(kind, name);
    value->size ? view_put(v, buf_bytes(&key), buf_bytes(value)) : view_del(v, buf_bytes(&key));
    buf_deinit(&key);
    buf_deinit(value);
}

static struct source source_decode(struct bytes value)
{
    struct reader r = reader_of(value);
    struct source s = {0};
    if (value.size) {
        s.checkpoint = reader_blob(&r);
        s.note = reader_blob(&r);
    }
    ASSERT(!r.bad);
    return s;
}

struct source_list {
    struct buf rows; /* the name and the value of each source, as blobs */
    uint32_t count;
};

static bool list_source(void *ctx, struct bytes key, struct bytes value)
{
    struct source_list *l = ctx;
    buf_blob(&l->rows, keys_suffix(key, ROW_HEAD));
    buf_blob(&l->rows, value);
    l->count++;
    return true;
}

/* The caller must check v->missed, and frees the rows. As a range read, this also delays the reply
 * until a pending change of the epoch is chosen. */
static struct source_list list_sources(struct view *v)
{
    struct source_list l = {0};
    struct buf lo = row_key(ROW_SOURCE, (struct bytes){0});
    struct buf hi = row_key(ROW_SOURCE + 1, (struct bytes){0});
    (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, list_source, &l);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return l;
}

/* Reads a source that the command will write. Returns false if the command must return. */
static bool source_open(struct view *v, struct bytes name, struct source *s)
{
    struct bytes value;
    if (!v->follow.attached || !follow_may_write(v)) {
        view_refuse(v, VIEW_NOT_FOLLOWING);
        return false;
    }
    if (row_get(v, ROW_SOURCE, name, &value) == VIEW_ABSENT) {
        struct source_list l = list_sources(v);
        if (!v->missed && l.count >= FOLLOW_SOURCES_MAX) view_refuse(v, VIEW_TOO_MANY_SOURCES);
        buf_deinit(&l.rows);
    }
    *s = source_decode(value);
    return !v->missed;
}

static void source_put(struct view *v, struct bytes name, struct source s)
{
    struct buf value = {0};
    if (s.checkpoint.size || s.note.size) {
        buf_blob(&value, s.checkpoint);
        buf_blob(&value, s.note);
    }
    row_set(v, ROW_SOURCE, name, &value);
}

/* ---- commands ---- */

/* A refusal discards all writes of the enclosing transaction. */
void follow_advance(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct source s;
    if (!source_open(v, a->v[3], &s)) return;
    if (!bytes_equal(s.checkpoint, a->v[4])) return view_refuse(v, VIEW_CHECKPOINT_DIFFERS);
    source_put(v, a->v[3], a->v[5].size ? (struct source){a->v[5], s.note} : (struct source){0});
    reply_ok(out);
}

static void follow_note(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct source s;
    if (!source_open(v, a->v[3], &s)) return;
    source_put(v, a->v[3], (struct source){s.checkpoint, a->v[4]});
    reply_ok(out);
}

static void delete_sources(struct view *v)
{
    struct source_list l = list_sources(v);
    for (struct reader r = reader_of(buf_bytes(&l.rows)); !v->missed && reader_remaining(&r);) {
        source_put(v, reader_blob(&r), (struct source){0});
        (void)reader_blob(&r);
    }
    buf_deinit(&l.rows);
}

/* The view must have slot 0. The result is false after a cache miss. */
static bool is_standby(struct view *v)
{
    SCOPED_BUF key = {0};
    struct bytes state;
    keys_kind(&key, 0, KEYS_FOLLOW);
    buf_u8(&key, FOLLOW_ROW_STANDBY);
    return view_get(v, buf_bytes(&key), &state) == VIEW_FOUND && (state.size < 2 || state.data[1]);
}

/* The groups' epoch would be too late, because changes of the cluster map ignore locks. */
bool follow_admits_map_change(struct view *v, struct reply *out)
{
    if (!is_standby(v)) return !v->missed;
    reply_fail(out, FAILURE_STANDBY);
    return false;
}

/* Returns false if the command must return, because a standby owns the mode. */
static bool check_not_standby(struct view *v, struct reply *out)
{
    if (!is_standby(v)) return !v->missed;
    reply_error(out, "ERR this cluster is a standby, so no migration can use it; promote it first");
    return false;
}

/* Checkpoints do not outlive a time without the mode, in which keys may have changed. */
static void follow_switch(struct view *v, const struct cmd_args *a, struct reply *out)
{
    bool abandon = bytes_equal_nocase(a->v[2], "abandon");
    bool on = !abandon && !bytes_equal_nocase(a->v[2], "stop"), was_on = view_is_following(v);
    bool takeover = bytes_equal_nocase(a->v[2], "takeover");
    uint64_t epoch = (uint64_t)v->follow.epoch + (takeover ? 2 : on != was_on);
    if (!check_not_standby(v, out)) return;
    if (takeover && !was_on) return view_refuse(v, VIEW_NOT_FOLLOWING);
    if ((epoch & ~(uint64_t)FOLLOW_FLAGS) + 2 >= FOLLOW_STANDBY)
        return reply_error(out, "ERR this cluster has used all its runs of follow mode; migrate "
                                "into a new cluster");
    if (abandon || (on && !was_on)) delete_sources(v);
    view_raise_follow_epoch(v, (uint32_t)epoch);
    reply_i64(out, (int64_t)epoch);
}

/* Writes the epoch even if the group has it, so that the reply waits until it is chosen. */
static void follow_group(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint32_t epoch;
    if (!parse_epoch(a->v[3], &epoch, out)) return;
    if (v->follow.epoch > epoch) return reply_error(out, ERR_SUPERSEDED);
    view_raise_follow_epoch(v, epoch);
    reply_i64(out, v->slot_hi);
}

void follow_put_settled(struct view *v, uint32_t epoch)
{
    struct buf value = {0};
    buf_u32(&value, epoch);
    row_set(v, ROW_SETTLED, (struct bytes){0}, &value);
}

static void follow_settle(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint32_t epoch;
    if (!parse_epoch(a->v[3], &epoch, out)) return;
    if (v->follow.epoch != epoch) return reply_error(out, ERR_SUPERSEDED);
    follow_put_settled(v, epoch);
    reply_ok(out);
}

static void reply_sources(const struct source_list *l, struct reply *out)
{
    reply_array(out, l->count);
    for (struct reader r = reader_of(buf_bytes(&l->rows)); reader_remaining(&r);) {
        reply_array(out, 3);
        reply_bulk(out, reader_blob(&r));
        struct source s = source_decode(reader_blob(&r));
        reply_bulk(out, s.checkpoint);
        reply_bulk(out, s.note);
    }
}

static void follow_status(struct view *v, const struct cmd_args *a, struct reply *out)
{
    static const char *const states[2][2] = {{"stopping", "off"}, {"starting", "on"}};
    struct bytes value;
    (void)a;
    if (!check_not_standby(v, out)) return;
    if (row_get(v, ROW_SETTLED, (struct bytes){0}, &value) == VIEW_MISS) return;
    struct reader r = reader_of(value);
    bool settled = (value.size ? reader_u32(&r) : 0) == v->follow.epoch;
    struct source_list l = list_sources(v);
    reply_map(out, 3);
    reply_bulk_str(out, "state");
    reply_bulk_str(out, states[view_is_following(v)][settled]);
    reply_bulk_str(out, "run");
    reply_i64(out, follow_run(standby_plain_epoch(v->follow.epoch)));
    reply_bulk_str(out, "sources");
    reply_sources(&l, out);
    buf_deinit(&l.rows);
}

#define STEP(name, arity, flags, first, last, fn, summary)                                         \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | (flags), first, last, (first) != 0,    \
            CMD_FANOUT_NONE, fn, "cluster", "synod 0.10", "O(N) for N sources", summary, "",       \
            .kind = CMD_IS_FOLLOW_STEP                                                             \
    }

const struct command follow_commands[] = {
    STEP("follow-advance", 6, CMD_WRITE, 2, 2, follow_advance,
         "Replaces a source's checkpoint if it has the expected value"),
    STEP("follow-group", 4, CMD_WRITE, 0, 0, follow_group, "Sets the follow epoch of one group"),
    STEP("follow-note", 5, CMD_WRITE, 2, 2, follow_note, "Replaces a source's note"),
    STEP("follow-settle", 4, CMD_WRITE, 2, 2, follow_settle,
         "Records that all groups have a follow epoch"),
    STEP("follow-status", -3, CMD_READONLY, 2, -1, follow_status,
         "Returns the state of follow mode and the sources"),
    STEP("follow-switch", -4, CMD_WRITE, 3, -1, follow_switch,
         "Chooses the follow epoch for START, TAKEOVER, STOP or ABANDON"),
};
const size_t follow_command_count = COUNT_OF(follow_commands);
