#include "node/replica/clock_step.h"
#include "base/mem.h"
#include "node/groups/groups.h"
#include "node/replica/background.h"
#include "node/replica/replica.h"
#include "redis/command/token_rows.h"
#include "redis/encoding/fields.h"
#include "shard/key_layout.h"
#include "shard/relative_ends.h"

constexpr uint64_t CHECK_INTERVAL_NS = 1000 * MS;
/* A clock that is not unset counts as set after this time, even if no time service runs. */
constexpr uint64_t FIRST_SETTING_WITHIN_NS = 3600000 * MS;
constexpr uint32_t CHUNKS_PER_TURN = 8;
constexpr uint32_t CHUNK_ROWS = 64;
constexpr size_t CHUNK_BYTES = 256 << 10;

/* A slot is read in the order of its keys and tokens, because its expiry index changes under the
 * move, and a time that has moved can look like one that has not. */
struct position {
    struct buf row;          /* the next row to read; empty at the start of the slot */
    struct buf fields_below; /* the progress in the fields of that row (fields_move_expiry) */
};

struct clock_step {
    struct relative_ends *ends; /* stays after the recording has ended, for other threads */
    uint64_t check_at;
    bool was_set; /* at the previous check */

    bool is_in_pass;
    uint64_t pass_began_at;
    uint32_t slot;
    struct position at;
};

static void position_deinit(struct position *p)
{
    buf_deinit(&p->row);
    buf_deinit(&p->fields_below);
}

static bool is_clock_set(struct node *n)
{
    return n->clock.set_at_ms != CLOCK_NOT_SET_YET &&
           (n->now - n->lifecycle.started_at > FIRST_SETTING_WITHIN_NS ||
            io_wall_is_synchronized(n->io));
}

void clock_step_init(struct node *n)
{
    if (is_clock_set(n)) return;
    struct clock_step *s = n->replicas.clock_step = mem_zalloc(sizeof *s);
    n->replicas.relative_ends = s->ends = relative_ends_new();
}

void clock_step_free(struct node *n)
{
    struct clock_step *s = n->replicas.clock_step;
    if (!s) return;
    position_deinit(&s->at);
    mem_free(s->ends);
    mem_free(s);
}

/* ---- chunks: some rows of one slot, in one evaluation ---- */

struct chunk {
    const struct clock_step *step;
    const struct lock_table *locks;
    struct buf rows; /* their keys, as blobs */
    uint32_t row_count;
    size_t bytes;
    struct position next; /* its row is empty if the slot is finished */
    bool is_locked;       /* a transaction has locked that row */
};

static bool chunk_add_row(void *ctx, struct bytes row, struct bytes value)
{
    struct chunk *c = ctx;
    if (c->row_count == CHUNK_ROWS || c->bytes > CHUNK_BYTES) {
        buf_append_bytes(&c->next.row, row);
        return false;
    }
    buf_blob(&c->rows, row);
    c->row_count++;
    c->bytes += row.size + value.size;
    return true;
}

/* The rows between the tokens and the keys of the databases from 1 on have no expiry times. */
static void chunk_read(struct chunk *c, struct view *v)
{
    SCOPED_BUF end = {};
    struct bytes from = buf_bytes(&c->step->at.row);
    uint16_t slot = be16_get(from.data);
    bool is_first_part = from.data[2] <= KEYS_IDEMPOTENCY;
    keys_kind(&end, slot, is_first_part ? KEYS_IDEMPOTENCY + 1 : keys_meta_kind(KEYS_HIDDEN_DB));
    (void)view_range(v, from, buf_bytes(&end), false, chunk_add_row, c);
    if (is_first_part && !c->next.row.size) keys_kind(&c->next.row, slot, keys_meta_kind(1));
}

/* The next two functions return false if the row needs another visit. */

static bool move_key(struct chunk *c, struct view *v, struct bytes row, struct buf *fields_below)
{
    struct relative_ends *ends = c->step->ends;
    struct bytes key = keys_suffix(row, KEYS_META_HEAD);
    struct object o;
    v->db = keys_meta_db(row);
    if (object_get_stored(v, v->db, key, &o) != OBJECT_OK || o.type == OBJECT_NONE) return true;
    if (o.expire_ms >= 0 && o.expire_ms < v->now_ms) return true;
    uint64_t name = relative_ends_key_name(v->db, key);
    bool moves = o.expire_ms >= 0 && relative_ends_must_move(ends, name, o.expire_ms);
    bool has_fields = fields_may_expire(v, &o);
    if (!moves && !has_fields) return true;
    c->is_locked = locks_conflict(c->locks, v->db, key, LOCK_EXCLUSIVE);
    if (c->is_locked || (has_fields && !fields_move_expiry(v, &o, fields_below))) return false;
    if (moves && object_get_stored(v, v->db, key, &o) == OBJECT_OK)
        object_set_expiry(v, &o, relative_ends_move(ends, name, o.expire_ms));
    return true;
}

static bool move_token(struct chunk *c, struct view *v, struct bytes row)
{
    c->is_locked = locks_conflict(c->locks, 0, row, LOCK_RECORD);
    if (!c->is_locked) token_move_expiry(v, row);
    return !c->is_locked;
}

static void chunk_run(void *ctx, struct view *v)
{
    struct chunk *c = ctx;
    const struct position *at = &c->step->at;
    chunk_read(c, v);
    for (struct reader r = reader_of(buf_bytes(&c->rows)); reader_remaining(&r) && !v->missed;) {
        struct bytes row = reader_blob(&r);
        SCOPED_BUF below = {};
        if (bytes_equal(row, buf_bytes(&at->row)))
            buf_append_bytes(&below, buf_bytes(&at->fields_below));
        if (v->effects.size < v->effects_max / 4 &&
            (keys_is_meta(row) ? move_key(c, v, row, &below) : move_token(c, v, row)))
            continue;
        buf_clear(&c->next.row);
        buf_append_bytes(&c->next.row, row);
        buf_append_bytes(&c->next.fields_below, buf_bytes(&below));
        return;
    }
}

/* ---- passes ---- */

static void finish_slot(struct clock_step *s)
{
    relative_ends_finish_slot(s->ends, (uint16_t)s->slot++);
    buf_clear(&s->at.row);
    buf_clear(&s->at.fields_below);
}

/* Such a transaction may yet write a time that must move. */
static bool has_older_transaction(const struct clock_step *s, const struct group *g)
{
    for (const struct lock_owner *o = g->locks.first; o; o = o->next)
        if (o->state != LOCK_DECIDED && o->began_at <= s->pass_began_at) return true;
    return false;
}

/* Returns false if the slot must wait. A slot that cannot be read or written is given up, because
 * it would hold back the time of all others. */
static bool run_chunk(struct clock_step *s, struct group *g)
{
    struct chunk c = {s, &g->locks};
    if (!s->at.row.size) keys_kind(&s->at.row, (uint16_t)s->slot, KEYS_META);
    struct leader_write write = {chunk_run, &c, "pexpireat", .block = true};
    enum shard_result result = replica_write(g, &write, nullptr);
    bool waits = result == SHARD_REFUSED && g->node->view.refused == VIEW_RETRY_LATER;
    buf_deinit(&c.rows);
    if (result == SHARD_DONE && c.next.row.size) {
        position_deinit(&s->at);
        s->at = c.next;
        return !c.is_locked;
    }
    position_deinit(&c.next);
    if (!waits) finish_slot(s);
    return !waits;
}

/* Returns false if the pass must wait. The source of a migration decides on expiry itself. */
static bool continue_pass(struct node *n, struct clock_step *s)
{
    const struct group *checked = nullptr;
    for (uint32_t chunks = 0; s->slot < SLOT_COUNT && chunks < CHUNKS_PER_TURN;) {
        uint16_t slot = (uint16_t)s->slot;
        struct group *g = group_at_slot(n, slot);
        const struct shard *shard = g->shard;
        if (!relative_ends_is_in_pass(s->ends, slot) || !shard || g->broken ||
            shard_is_following(shard)) {
            finish_slot(s);
            continue;
        }
        if (slot < shard->slot_lo || slot >= shard->slot_hi) return false;
        if (g != checked && (!group_accepts_commands(g) || has_older_transaction(s, g)))
            return false;
        checked = g;
        if (sweep_slot_due_ms(shard, slot) > (uint64_t)relative_ends_last_ms(s->ends))
            finish_slot(s);
        else if (chunks++, !run_chunk(s, g))
            return false;
    }
    return true;
}

/* Returns true if more work is ready. */
static bool continue_move(struct node *n, struct clock_step *s)
{
    clock_defer_jump(&n->clock, (int64_t)(n->now / MS));
    io_set_activity(n->io, "moving expiry times", UINT32_MAX);
    if (s->is_in_pass && !continue_pass(n, s)) {
        node_schedule_tick(n, n->now + TICK);
        return false;
    }
    if (s->is_in_pass && s->slot < SLOT_COUNT) return true;
    s->is_in_pass = relative_ends_begin_pass(s->ends);
    s->pass_began_at = n->now;
    s->slot = 0;
    if (s->is_in_pass) return true;
    relative_ends_end_move(s->ends);
    node_log(n, LOG_LEVEL_INFO,
             "the clock was set forward by %lld s; relative expiry times have moved with it",
             (long long)relative_ends_step_ms(s->ends) / 1000);
    return false;
}

bool clock_step_turn(struct node *n)
{
    struct clock_step *s = n->replicas.clock_step;
    if (!n->replicas.relative_ends) return false;
    bool is_moving = relative_ends_is_moving(s->ends);
    if (!is_moving && n->now < s->check_at) return false;
    /* The kernel reports a synchronized clock as soon as it has stepped. The node has seen that
     * step by the next check. */
    if (node_has_peers(n) || (!is_moving && s->was_set && !n->clock.jumped)) {
        n->replicas.relative_ends = nullptr;
        return false;
    }
    if (is_moving) return continue_move(n, s);
    s->was_set = is_clock_set(n);
    s->check_at = n->now + CHECK_INTERVAL_NS;
    return false;
}
