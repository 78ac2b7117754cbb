/* Evaluating a transaction over several groups: the command, or EXEC with all of its own, on a view
 * over rows that the groups' leaders have handed out. What it misses is asked for, and all is
 * evaluated again; what it writes is cut up by group. */
#include "base/assert.h"
#include "redis/encoding/counted_map.h"
#include "redis/internal/staged_copy.h"
#include "redis/command/scan_txn.h"
#include "redis/command/notify.h"
#include "base/crash.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/router/last_reply.h"
#include "node/coordinator/txn_coordinator.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#define ROWS_MAX          (128u << 20) /* bytes that a transaction may read */
#define WRITES_MAX        (256u << 20) /* ... or write */
#define RECORD_SPARE      8192         /* of a Prepared record, besides effects and locks */
#define FETCHES_MAX       100000u
#define SCRIPT_TRIES_TIME 4            /* times lua-time-limit: of all evaluations of a command */
#define TRIES_TIME        (10000 * MS) /* ... that comes to no keys but those that it names */
#define NEAR_AFTER        4            /* rows of a collection: then twice as many come at once */
#define NEAR_MAX          12           /* times */
#define NEAR_BYTES        (ROWS_MAX / 4 * 3) /* what is left is for rows that are really read */
#define WALK_AT_ONCE      64                 /* groups, of a MiB each at most */
#define GUESS_AFTER       4   /* keys that a script has used: who needs few gets just those */
#define GUESS_TIMES       16u /* as many locks may be asked for, on a guess (script/key_discovery.c) */

/* A key that was only to be read is written to: it has expired, and whoever meets it deletes it.
 * Looks at the effects from `from` on. UINT32_MAX: none. */
static uint32_t upgrade(struct transaction *t, const struct view *v, size_t from)
{
    struct reader r = reader_of(bytes_of(v->effects.data + from, v->effects.size - from));
    struct effect e;
    uint32_t part = UINT32_MAX;
    while (effects_next(&r, &e) == 1) {
        bool meta = (e.op == EFFECT_PUT || e.op == EFFECT_DEL) && keys_is_meta(e.key);
        struct item *item = meta ? transaction_item_of(t, keys_user(e.key, KEYS_META_HEAD)) : NULL;
        if (!item || item->mode == LOCK_EXCLUSIVE || (part != UINT32_MAX && part != item->part))
            continue;
        item->mode = LOCK_EXCLUSIVE;
        item->round = t->round;
        part = item->part;
    }
    if (part != UINT32_MAX && !t->view && !t->roams) transaction_put_all_items(t);
    return part;
}

static void effect_copy(struct buf *out, const struct effect *e)
{
    switch (e->op) {
    case EFFECT_PUT: effects_put(out, e->key, e->value); break;
    case EFFECT_DEL: effects_del(out, e->key); break;
    case EFFECT_TRASH: effects_trash(out, e->key); break;
    default: effects_count(out, e->slot, e->db, e->delta);
    }
}

/* Rows of elements do not tell of which database they are, and their leader must know (WATCH). */
static void put_databases(struct buf *out, uint16_t slot, uint64_t dbs)
{
    if (dbs == 1 || MUTANT(MUTANT_DB_UNTOLD)) return;
    for (; dbs; dbs &= dbs - 1) effects_count(out, slot, (uint8_t)__builtin_ctzll(dbs), 0);
}

static void split_effects(struct transaction *t, const struct view *v)
{
    const struct node *n = t->node;
    struct reader r = reader_of(buf_bytes(&v->effects));
    struct effect e;
    uint32_t at = UINT32_MAX, i = 0;
    while (effects_next(&r, &e) == 1) {
        if (!view_is_last(v, &e)) continue;
        uint16_t slot = e.op == EFFECT_COUNT ? e.slot : be16_get(e.key.data);
        if (at != slot) i = transaction_part_of(t, n->slot_group[slot]);
        at = slot;
        if (i == t->parts) continue; /* the map has changed: the leader will say so */
        if (!t->part[i].effects.size) put_databases(&t->part[i].effects, slot, v->dbs_written);
        effect_copy(&t->part[i].effects, &e);
        t->state[i].writes = true;
    }
}

/* How often rows of this one's collection were missing, one by one, in this command. */
static uintptr_t missed_near(struct transaction *t, struct bytes row)
{
    uint64_t collection = hash64(bytes_of(row.data, KEYS_SUB_HEAD), 0);
    uintptr_t times = (uintptr_t)map_get(&t->missed, collection) + 1;
    map_put(&t->missed, collection, (void *)times);
    return times;
}

static void put_row(struct buf *out, struct bytes like, uint64_t id)
{
    elements_row_key(out, be16_get(like.data), be64_get(like.data + 3), id);
}

/* A row of a collection is missing. Each costs a way to its group and an evaluation from the start,
 * so who needs many gets ever more of those beside it too: of those above it if the one below is
 * known, for then it is read upwards, else of those below. True: these, backwards. */
static bool widen(struct transaction *t, struct buf *lo, struct buf *hi)
{
    struct bytes row = buf_bytes(lo);
    uint64_t id;
    if (hi->size || !elements_row_id(row, &id)) return false;
    uintptr_t doubled = missed_near(t, row) / NEAR_AFTER;
    if (!doubled || rows_bytes(t->rows) > NEAR_BYTES) return false;

    uint32_t more = 1u << (doubled < NEAR_MAX ? doubled : NEAR_MAX);
    struct buf below = {0}, none = {0};
    put_row(&below, row, id ? id - 1 : 0);
    rows_missing(t->rows, &below, &none, false);
    bool up = !below.size;
    if (up) {
        put_row(hi, row, id < UINT64_MAX - more ? id + more : UINT64_MAX);
    } else {
        buf_append_bytes(hi, row);
        buf_u8(hi, 0);
        put_row(&below, row, id > more ? id - more : 0);
        buf_clear(lo);
        buf_append_bytes(lo, buf_bytes(&below));
    }
    buf_deinit(&below);
    return !up;
}

/* The rest of what the evaluation missed, from the group that has its beginning. */
static void fetch_more(struct transaction *t, const struct view *v)
{
    struct buf lo = {0}, hi = {0};
    uint32_t i = t->parts;
    buf_append_bytes(&lo, buf_bytes(&v->miss_lo));
    buf_append_bytes(&hi, buf_bytes(&v->miss_hi));
    bool reverse = widen(t, &lo, &hi) || v->miss_reverse;
    rows_missing(t->rows, &lo, &hi, reverse);
    if (walk_is_page(buf_bytes(&lo))) transaction_plan_walk(t, buf_bytes(&lo));
    if (lo.size >= 2 && be16_get(lo.data) < SLOT_COUNT)
        i = transaction_part_of(t, t->node->slot_group[be16_get(lo.data)]);
    if (rows_bytes(t->rows) > ROWS_MAX) {
        transaction_refuse_with(t, "ERR the transaction reads more than 128 MiB; do it in parts");
    } else if (!budget_left(t->node)) {
        transaction_refuse_with(t, TEXT_MEMORY);
    } else if (i == t->parts) {
        transaction_retry(t); /* the map has changed meanwhile */
    } else {
        struct part *p = &t->part[i];
        buf_deinit(&p->lo), buf_deinit(&p->hi);
        p->lo = lo, p->hi = hi;
        p->reverse = reverse;
        lo = hi = (struct buf){0};
        transaction_event(t, TXN_EV_MORE, i);
    }
    buf_deinit(&lo), buf_deinit(&hi);
}

/* A walk from the beginning will most likely come to all groups: they are asked at once. */
static void fetch_first_pages(struct transaction *t, struct bytes first)
{
    const uint32_t *group = t->node->slot_group;
    struct buf page = {0};
    for (uint32_t i = 0; i < t->parts; i++) buf_clear(&t->part[i].lo), buf_clear(&t->part[i].hi);
    for (uint16_t slot = SLOT_COUNT; slot-- > 0;) {
        if (slot && group[slot] == group[slot - 1]) continue;
        walk_page_at(&page, first, slot);
        transaction_plan_walk(t, buf_bytes(&page));
        walk_page_at(&t->part[transaction_part_of(t, group[slot])].lo, first, slot);
    }
    buf_deinit(&page);
    for (uint32_t i = 0; i < t->parts && t->machine.phase <= TXN_EVALUATING; i++)
        if (t->part[i].lo.size) transaction_event(t, TXN_EV_MORE, i);
}

static bool fits(const struct transaction *t, const struct view *v)
{
    if (v->objid_next - MADE_OBJIDS > TXN_OBJECTS_MAX) return false;
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->part[i].effects.size + t->part[i].items.size + RECORD_SPARE > t->node->effects_max)
            return false;
    return true;
}

/* A script came to a key: it must be locked. If it is not, the evaluation is lost, and comes back
 * once it is. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    struct transaction *t = ctx;
    enum lock_mode mode = writes ? LOCK_EXCLUSIVE : LOCK_SHARED;
    struct item *item = transaction_item_of(t, key);
    bool planned = item && item->mode >= mode;
    t->finds_keys = true;
    if (planned && !(t->wants && item->round == t->round)) {
        if (!t->wants && item->used_in != t->evaluations) t->used++;
        item->used_in = t->evaluations;
        return true;
    }
    if (!t->wants) t->round++;
    t->wants = true;
    if (!planned) transaction_plan_key(t, key, mode), t->found++;
    uint32_t most = t->used < GUESS_AFTER ? 0 : GUESS_TIMES * t->used;
    v->guesses = most > t->found ? most - t->found : 0;
    return false;
}

static void lock_more(struct transaction *t, uint32_t part)
{
    buf_clear(&t->part[part].lo);
    transaction_event(t, TXN_EV_MORE, part);
}

bool transaction_lock_round(struct transaction *t, uint64_t confirm_before)
{
    bool any = false, *fresh = mem_zalloc((t->parts + 1) * sizeof *fresh);
    for (uint32_t i = 0; i < t->items; i++)
        if (t->item[i].round == t->round) any = fresh[t->item[i].part] = true;
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->part[i].asked_at < confirm_before) any = fresh[i] = true;
    for (uint32_t i = 0; i < t->parts && t->machine.phase <= TXN_EVALUATING; i++)
        if (fresh[i]) lock_more(t, i);
    mem_free(fresh);
    return any;
}

/* What an evaluation lacks that missed: a key's lock, or rows. */
static void go_on(struct transaction *t, const struct view *v)
{
    uint64_t most = SCRIPT_TRIES_TIME * script_engine_limits(t->node->scripts.engine)->time_ns;
    if (!t->finds_keys) most = TRIES_TIME;
    if (t->spent > most || ++t->fetches > FETCHES_MAX)
        transaction_refuse_with(
            t, "ERR the transaction came to too many keys that it had not declared, or parts of "
               "large values, one after another; nothing was changed: declare keys, or do it in "
               "parts");
    else if (t->wants && t->node->now < t->deadline && txn_queue_defer(t))
        transaction_retry(t);
    else if (t->wants)
        (void)transaction_lock_round(t, 0);
    else if (walk_is_first(buf_bytes(&v->miss_lo)) && t->node->group_count <= WALK_AT_ONCE &&
             rows_bytes(t->rows) < NEAR_BYTES)
        fetch_first_pages(t, buf_bytes(&v->miss_lo));
    else if (stage_is_copy(buf_bytes(&v->miss_lo)))
        transaction_copy(t, buf_bytes(&v->miss_lo));
    else
        fetch_more(t, v);
}

static bool is_about(const struct transaction *t, const struct command *cmd, uint16_t slot)
{
    uint32_t part = transaction_part_of(t, t->node->slot_group[slot]);
    if (part == t->parts) return false;
    bool one_key = cmd->first && cmd->first == cmd->last &&
                   !(cmd->flags & (CMD_NUMKEYS | CMD_ROAMS)) && !cmd->keys;
    for (uint32_t i = 0; i < t->items; i++)
        if (t->item[i].part == part &&
            (!one_key || txn_slot(t->item[i].mode, t->item[i].key) == slot))
            return true;
    return t->part[part].walks;
}

/* It was sent as a command of one group, so those behind it did not wait. Was one of them about
 * keys that it has come to since? */
static bool is_overtaken(const struct transaction *t)
{
    const struct client *c = t->r->client;
    for (uint32_t i = c ? (uint32_t)(t->r->seq - c->answer_seq) + 1 : 0; c && i < c->answer_count;
         i++) {
        const struct answer *a = client_answer_at(c, i);
        const struct request *o = a->request;
        if (o ? o->keyed && o->state != REQUEST_WAITING && !o->refused &&
                    is_about(t, o->command, o->slot)
              : a->ran && a->slot >= 0 && is_about(t, a->ran, (uint16_t)a->slot))
            return true;
    }
    return false;
}

static void vote(struct transaction *t, const struct view *v)
{
    if (t->roams && is_overtaken(t)) return transaction_refuse_with(t, TEXT_OVERTAKEN);
    if (t->node->call->abandoned(t->r) && !MUTANT(MUTANT_BLOCK_IN_TXN))
        return transaction_refuse_with(t, TEXT_ABANDONED);
    txn_queue_leave(t); /* the successor's LOCK travels while this transaction commits */
    if (t->view || t->roams) transaction_put_all_items(t);
    split_effects(t, v);
    buf_append_bytes(&t->notices, buf_bytes(&v->notices));
    t->expired = v->expired;
    if (fits(t, v))
        transaction_event(t, TXN_EV_EVALUATED, 0);
    else
        transaction_refuse_with(
            t, "ERR the transaction would write too much in one group; nothing was changed, do "
               "it in parts");
}

static void reply_refused(struct transaction *t, const struct view *v)
{
    buf_clear(&t->reply);
    seat_reply_refused(&(struct reply){&t->reply, t->r->version}, v, WRITES_MAX);
}

static void view_open(struct transaction *t, struct view *v)
{
    struct view_source source = rows_source(t->rows);
    view_begin(v, &source, t->now_ms, t->seed, MADE_OBJIDS, 0, SLOT_COUNT);
}

void transaction_open_view(struct transaction *t)
{
    t->view = mem_alloc(sizeof *t->view);
    view_init(t->view);
    view_open(t, t->view);
}

void transaction_equip(struct transaction *t, struct view *v)
{
    if (!t->view) view_open(t, v);
    t->mark = view_mark(v);
    t->random = v->random;
    buf_clear(&t->reply);
    v->now_ms = t->now_ms;
    v->effects_max = WRITES_MAX;
    v->work = 0;
    v->meters = (struct view_meters){0};
    v->work_max = UINT64_MAX;
    v->reply = &t->reply;
    v->reply_max = REPLY_MAX;
    v->scripts = script_engine_runner(t->node->scripts.engine);
    node_equip(t->node, t->r->ticket, v);
    v->db = t->r->db;
    v->touch = touch;
    v->coordinates = v->watches_hold = true;
    v->interactive = t->view;
    v->touch_ctx = t;
    t->wants = false;
    t->used = 0;
    t->evaluations++;
}

void transaction_run(struct transaction *t, struct view *v)
{
    const struct request *r = t->r;
    struct reply out = {&t->reply, r->version};
    t->nil ? once_nil(v, &r->args, &out) : command_run(r->command, v, &r->args, &out);
    if (t->reply.size > REPLY_MAX && !v->refused) v->refused = VIEW_REPLY_TOO_LARGE;
}

/* What the command of an open one did is as if it had not been said. */
static void take_back(struct transaction *t, bool comes_again)
{
    if (!t->view) return;
    view_rewind(t->view, t->mark);
    if (comes_again) t->view->random = t->random;
}

static void ran(struct transaction *t, struct view *v)
{
    if (t->trace) txn_trace_evaluated(t, v->missed ? "rows are missing" : "all commands are done");
    if (v->refused) {
        reply_refused(t, v);
        if (v->refused == VIEW_INTERNAL_ERROR) return transaction_refuse(t); /* ends a BEGIN too */
        take_back(t, false);
        return t->view ? transaction_answer(t) : transaction_refuse(t);
    }
    if (v->missed) return take_back(t, true), go_on(t, v);
    uint32_t more = upgrade(t, v, t->mark.effects);
    if (more != UINT32_MAX) return take_back(t, true), lock_more(t, more);
    if (t->view) return transaction_answer(t);
    if (t->parts == 1) script_note_abroad(t->node, t->r->command, &t->r->args, false);
    vote(t, v);
}

/* The command, or EXEC with all of its own; of an open one over what those before it have written.
 * bounded: if it takes long, it goes to another thread. */
static void evaluate(struct transaction *t, bool bounded)
{
    struct node *n = t->node;
    struct view *v = t->view ? t->view : &n->view;
    uint64_t before = io_now(n->io);
    transaction_equip(t, v);
    if (bounded) v->work_max = seat_work_max(n, t->r->command, &t->r->args);
    struct crash_note note = {.on_crash = last_reply_to_request, .ctx = t->r};
    crash_note_push(&note);
    transaction_run(t, v);
    crash_note_pop(&note);
    t->spent += io_now(n->io) - before;
    slice_spend(n, v->work, t->reply.size);
    slice_measure(n);
    if (t->wants) {
        ASSERT(v->missed);         /* INV-SCRIPT-4 */
        v->refused = VIEW_ALLOWED; /* what is in the plan must be locked, whatever comes of it */
    }
    if (v->refused != VIEW_LONG || !bounded) return ran(t, v);
    take_back(t, true);
    t->lengthy = true;
    transaction_go_away(t);
}

void transaction_ran_away(struct transaction *t, struct view *v)
{
    if (v->refused != VIEW_LOCKED) return ran(t, v);
    take_back(t, true);
    evaluate(t, false); /* as far as the keys that it lacks */
}

static void commit(struct transaction *t)
{
    struct view *v = t->view;
    struct reply out = {&t->reply, t->r->version};
    struct view_mark before = view_mark(v);
    enum view_result done = VIEW_ABSENT;
    buf_clear(&t->reply);
    v->reply = NULL;
    v->work_max = UINT64_MAX;
    v->db = t->r->db;
    node_equip(t->node, t->r->ticket, v);
    if (t->token.size)
        done = once_commit(v, buf_bytes(&t->token), &out);
    else
        reply_ok(&out);
    if (v->refused || done == VIEW_FOUND) { /* done before: what was said again is not done */
        if (v->refused) reply_refused(t, v);
        transaction_answer(t);
        transaction_event(t, TXN_EV_REFUSED, 0);
    } else if (done == VIEW_MISS) {
        view_rewind(v, before);
        go_on(t, v);
    } else {
        vote(t, v);
    }
}

void transaction_evaluate(struct transaction *t)
{
    io_doing(t->node->io, t->r->command->name, UINT32_MAX);
    if (t->node->wall_ms > t->now_ms) t->now_ms = t->node->wall_ms;
    if (t->view && !t->r->command->fn)
        commit(t);
    else if (!budget_left(t->node)) /* its reply comes on top of its rows */
        transaction_refuse_with(t, TEXT_MEMORY);
    else if (t->lengthy)
        transaction_go_away(t);
    else if (slice_is_over(t->node))
        transaction_give_way(t);
    else
        evaluate(t, true);
}
