/* Evaluates a transaction over several groups. The command, or EXEC with all its commands, runs on
 * a view over the rows that the groups' leaders have returned. If a row is missing, it is fetched
 * together with those that the evaluation expects to miss later (shard/lookahead.h). The evaluation
 * then starts again, or continues if it can pause (txn_script.c). The resulting writes are split by
 * group. */
#include "base/assert.h"
#include "node/core/rtt.h"
#include "redis/encoding/counted_map.h"
#include "redis/internal/staged_copy.h"
#include "redis/command/notify.h"
#include "base/crash.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/replica/hot_session.h"
#include "node/router/last_reply.h"
#include "node/coordinator/txn_coordinator.h"
#include "node/coordinator/batch/txn_inspect.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"
#include "redis/encoding/change.h"

#include <stdio.h>

#define WRITES_MAX (256u << 20) /* bytes that a transaction may write */
/* bytes of a Prepared record besides its effects and locks */
#define RECORD_SPARE         8192
#define FETCHES_MAX          100000u
#define PROMOTED_FETCHES_MAX 16u /* then the request returns to its leader, which has the rows */
/* A script is restarted this often after a miss, and then pauses instead. The second limit applies
 * while the node has no stack for it. */
#define SCRIPT_RESTARTS     2u
#define SCRIPT_RESTARTS_MAX 16u
/* time of all evaluations of one command on the event loop */
#define EVAL_TIME_MAX    (10000 * MS)
#define NOT_READY_MARGIN (1000 * MS)
/* the fetch size doubles after this many misses in a collection */
#define PREFETCH_AFTER         4
#define PREFETCH_DOUBLINGS_MAX 12
/* leaves the rest for rows that are really read */
#define PREFETCH_BYTES_MAX       (TXN_ROWS_MAX / 4 * 3)
#define SCAN_PARALLEL_GROUPS_MAX 64 /* each group returns at most 1 MiB */
/* locks are guessed only after a script has used this many keys */
#define GUESS_AFTER  4
#define GUESS_FACTOR 16u /* guessed locks per key used (script/key_discovery.c) */

static bool locks_all_keys_exclusively(const struct transaction *t)
{
    for (uint32_t i = 0; i < t->items; i++)
        if (t->item[i].mode != LOCK_EXCLUSIVE && t->item[i].mode != LOCK_RECORD) return false;
    return true;
}

uint32_t transaction_upgrade_locks(struct transaction *t, const struct view *v, size_t from)
{
    /* A bulk write need not look up each key. Other transactions come here after each step. */
    if (t->kind != TXN_KIND_INTERACTIVE && !t->undeclared_keys && !from &&
        locks_all_keys_exclusively(t))
        return UINT32_MAX;
    struct reader r = reader_of(bytes_of(v->effects.data + from, v->effects.size - from));
    struct effect e;
    uint32_t part = UINT32_MAX;
    while (effects_next(&r, &e) == 1) {
        bool meta = (e.op == EFFECT_PUT || e.op == EFFECT_DEL) && keys_is_meta(e.key);
        if (!meta) continue;
        uint8_t db = keys_is_hidden_meta(e.key) ? v->db : keys_meta_db(e.key);
        struct txn_lock_item *item = transaction_item_of(t, db, keys_suffix(e.key, KEYS_META_HEAD));
        if (!item || item->mode == LOCK_EXCLUSIVE || (part != UINT32_MAX && part != item->part))
            continue;
        transaction_raise_item(t, item, LOCK_EXCLUSIVE);
        part = item->part;
    }
    if (part != UINT32_MAX && t->kind != TXN_KIND_INTERACTIVE && !t->undeclared_keys)
        transaction_put_all_items(t);
    return part;
}

static void effect_copy(struct buf *out, const struct effect *e)
{
    switch (e->op) {
    case EFFECT_PUT: effects_put(out, e->key, e->value); break;
    case EFFECT_DEL: effects_del(out, e->key); break;
    case EFFECT_TRASH: effects_trash(out, e->key); break;
    case EFFECT_CLEAR: effects_clear(out, e->slot, e->slot_hi, e->dbs); break;
    case EFFECT_NOTE: effects_note(out, e->key, e->value); break;
    case EFFECT_MODE: effects_mode(out, effect_mode(e)); break;
    default: effects_count_change(out, effect_count_change(e));
    }
}

/* Gives each effect to the participant that has its slot. Returns false if there is none, because
 * the transaction must not commit without that write. Change feeds report each member of a batch
 * separately, so they need the superseded writes too. */
static bool split_effects(struct transaction *t, const struct view *v)
{
    struct reader r = reader_of(buf_bytes(&v->effects));
    struct effect e;
    uint32_t at = UINT32_MAX, i = 0;
    uint8_t member = 0;
    bool keeps_all = v->changes.notes && txn_batch_size(t) > 1;
    for (uint32_t p = 0; p < t->parts; p++) t->part[p].last_member = 0;
    while (effects_next(&r, &e) == 1) {
        if (change_boundary_member(&e)) {
            member = change_boundary_member(&e);
            continue;
        }
        if (!keeps_all && !view_is_last(v, &e)) continue;
        uint16_t slot = e.op <= EFFECT_TRASH || e.op == EFFECT_NOTE ? be16_get(e.key.data) : e.slot;
        if (at != slot) i = transaction_part_of_slot(t, slot);
        at = slot;
        if (i == t->parts && MUTANT(txn_drops_moved_write)) continue;
        if (i == t->parts) return false;
        if (t->part[i].last_member != member)
            effects_note(&t->part[i].effects, BYTES(""), bytes_of(&member, 1));
        t->part[i].last_member = member;
        effect_copy(&t->part[i].effects, &e);
        t->state[i].writes = true;
    }
    return true;
}

/* Counts a miss in the collection of `row`, and returns the number of misses during this
 * command. */
static uintptr_t count_collection_miss(struct transaction *t, struct bytes row)
{
    uint64_t collection = hash64(bytes_of(row.data, KEYS_SUB_HEAD), 0);
    uintptr_t times = (uintptr_t)map_get(&t->missed, collection) + 1;
    map_put(&t->missed, collection, (void *)times);
    return times;
}

static void put_row(struct buf *out, struct bytes like, uint64_t id)
{
    counted_map_row_key(out, be16_get(like.data), be64_get(like.data + 3), id);
}

/* A script that pauses for a row of this node needs neither a round trip nor a new evaluation. */
static bool is_local_to_script(const struct transaction *t, struct bytes row)
{
    return t->eval.script && group_serves(group_at_slot(t->node, be16_get(row.data))) &&
           !MUTANT(local_fetch_widens);
}

/* Widens the fetch of a missing collection row. Each miss costs a round trip and a new evaluation,
 * so repeated misses fetch exponentially more neighbouring rows. If the previous row is known, the
 * command is reading upwards and the following rows are fetched; otherwise the preceding rows are.
 * Returns true if the range must be read in reverse. */
static bool widen_fetch(struct transaction *t, struct buf *lo, struct buf *hi)
{
    struct bytes row = buf_bytes(lo);
    uint64_t id;
    if (hi->size || !counted_map_row_id(row, &id) || is_local_to_script(t, row)) return false;
    uintptr_t doubled = count_collection_miss(t, row) / PREFETCH_AFTER;
    if (!doubled || remote_rows_bytes(t->rows) > node_size_limit(t->node, PREFETCH_BYTES_MAX))
        return false;

    uint32_t more = 1u << (doubled < PREFETCH_DOUBLINGS_MAX ? doubled : PREFETCH_DOUBLINGS_MAX);
    struct buf below = {0}, none = {0};
    put_row(&below, row, id ? id - 1 : 0);
    remote_rows_missing(t->rows, &below, &none, false);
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

/* Clears the ranges to read of all participants other than `except`. */
static void clear_ranges(struct transaction *t, uint32_t except)
{
    for (uint32_t i = 0; i < t->parts; i++) {
        if (i == except) continue;
        buf_clear(&t->part[i].lo);
        buf_clear(&t->part[i].hi);
    }
}

static void request_ranges(struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts && t->machine.phase <= TXN_EVALUATING; i++)
        if (t->part[i].lo.size) transaction_event(t, TXN_EV_LOCK_MORE, i);
}

/* Sends the request that participant `first` has for the missed rows. The rows that the lookahead
 * has listed are added to it, or are requested from their own groups at the same time. */
static void request_rows(struct transaction *t, const struct view *v, uint32_t first)
{
    clear_ranges(t, first);
    for (struct reader r = reader_of(buf_bytes(&v->miss.ahead.rows)); reader_remaining(&r);) {
        struct bytes row = reader_blob(&r);
        uint32_t i = transaction_part_of_slot(t, be16_get(row.data));
        if (i == t->parts) continue;
        struct txn_participant *p = &t->part[i];
        p->lo.size ? buf_blob(&p->more_rows, row) : buf_append_bytes(&p->lo, row);
    }
    request_ranges(t);
}

/* Fetches the unknown part of the range that the evaluation missed, from the group in which it
 * starts. */
static void fetch_more(struct transaction *t, const struct view *v)
{
    struct buf lo = {0}, hi = {0};
    uint32_t i = t->parts;
    buf_append_bytes(&lo, buf_bytes(&v->miss.lo));
    buf_append_bytes(&hi, buf_bytes(&v->miss.hi));
    bool reverse = widen_fetch(t, &lo, &hi) || v->miss.reverse;
    remote_rows_missing(t->rows, &lo, &hi, reverse);
    if (page_of(buf_bytes(&lo)).traits & PAGE_SCANS) transaction_plan_scan(t, buf_bytes(&lo));
    if (lo.size >= 2 && be16_get(lo.data) < SLOT_COUNT)
        i = transaction_part_of_slot(t, be16_get(lo.data));
    if (!budget_available(t->node)) {
        transaction_reject_with(t, ERR_MEMORY_BUDGET);
    } else if (i == t->parts) {
        transaction_retry(t); /* the cluster map has changed */
    } else {
        struct txn_participant *p = &t->part[i];
        buf_deinit(&p->lo);
        buf_deinit(&p->hi);
        p->lo = lo;
        p->hi = hi;
        p->reverse = reverse;
        lo = hi = (struct buf){0};
        request_rows(t, v, i);
    }
    buf_deinit(&lo);
    buf_deinit(&hi);
}

/* Transactions over all keys lock the first group alone, so they queue there and do not abort each
 * other in the remaining groups. Returns true if the scan has left that queue with this page. */
static bool has_passed_queue(const struct transaction *t, struct bytes page)
{
    const uint32_t *group = t->node->slot_group;
    SCOPED_BUF start = {0};
    uint16_t slot = be16_get(page.data);
    if (page_of(page).traits & PAGE_STARTS_SCAN)
        return t->stall.scanning_since || MUTANT(scans_do_not_queue);
    if (!slot || group[slot - 1] != group[0] || group[slot] == group[0]) return false;
    page_of(page).type->key_at(&start, page, slot);
    return bytes_equal(buf_bytes(&start), page); /* the first page of the second group */
}

/* Such a scan will probably reach all remaining groups, so their first pages are
 * fetched in parallel. */
static void fetch_first_pages(struct transaction *t, struct bytes first)
{
    SCOPED_BUF page = {0};
    clear_ranges(t, t->parts);
    SLOT_RANGE_FOR_EACH (range, t->node, be16_get(first.data), SLOT_COUNT) {
        page_of(first).type->key_at(&page, first, range.lo);
        uint32_t part = transaction_plan_scan(t, buf_bytes(&page));
        /* A group that has just been merged may have two ranges, and needs the first. */
        if (!t->part[part].lo.size) buf_append_bytes(&t->part[part].lo, buf_bytes(&page));
    }
    request_ranges(t);
}

static bool is_unreachable(struct node *n, uint16_t slot)
{
    return !node_is_reachable(n, group_leader_node(group_at_slot(n, slot)));
}

static void plan_search_page(struct transaction *t, struct bytes page, uint16_t slot)
{
    SCOPED_BUF key = {0}, none = {0};
    page_of(page).type->key_at(&key, page, slot);
    remote_rows_missing(t->rows, &key, &none, false);
    if (key.size) {
        uint32_t part = transaction_plan_search(t, buf_bytes(&key));
        t->eval.keeps_time &= t->part[part].has_search_lock;
        buf_clear(&t->part[part].lo);
        buf_move(&t->part[part].lo, &key);
    }
}

/* Requests a search's page from the missed group and from all that follow it. A group without a
 * leader goes first and alone, so that the writers of the others do not wait for it. */
static void fetch_search_pages(struct transaction *t, struct bytes page)
{
    uint16_t first = be16_get(page.data), end = SLOT_COUNT, alone = SLOT_COUNT;
    uint32_t traits = page_of(page).traits;
    if (traits & PAGE_ONE_GROUP) end = 1;
    bool locks = traits & PAGE_BLOCKS_WRITERS && !MUTANT(search_locks_during_outage);
    SLOT_RANGE_FOR_EACH (range, t->node, first, end)
        if (locks && alone == SLOT_COUNT && is_unreachable(t->node, range.lo)) alone = range.lo;
    clear_ranges(t, t->parts);
    t->eval.keeps_time = true;
    if (alone < SLOT_COUNT) plan_search_page(t, page, alone);
    bool waits = alone < SLOT_COUNT && t->part[transaction_part_of_slot(t, alone)].lo.size;
    SLOT_RANGE_FOR_EACH (range, t->node, first, waits ? first : end)
        plan_search_page(t, page, range.lo);
    request_ranges(t);
}

static bool fits(const struct transaction *t, const struct view *v)
{
    if (v->objids.next - WRITE_SET_TEMP_ID_MIN > TXN_OBJECTS_MAX) return false;
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->part[i].effects.size + t->part[i].items.size + RECORD_SPARE >
            t->node->replicas.effects_max)
            return false;
    return true;
}

/* Called when a script accesses a key. If the key is not locked, the evaluation is discarded and
 * repeated once the lock is granted. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    struct transaction *t = ctx;
    enum lock_mode mode = writes ? LOCK_EXCLUSIVE : LOCK_SHARED;
    struct txn_lock_item *item = transaction_item_of(t, v->db, key);
    bool planned = item && item->mode >= mode;
    if (planned && !(t->eval.needs_locks && item->round == t->round)) {
        if (!t->eval.needs_locks && item->used_in != t->eval.runs) t->eval.keys_used++;
        item->used_in = t->eval.runs;
        return true;
    }
    const struct group *only = t->eval.at_leader.group;
    if (!txn_batch_may_lock_more(t) ||
        (only && (t->node->slot_group[node_slot(t->node, key)] != only->id ||
                  leader_order_is_outgrown(t->r, only)))) {
        view_refuse(v, VIEW_CROSS_GROUP);
        return false;
    }
    if (!t->eval.needs_locks) t->round++;
    t->eval.needs_locks = true;
    if (!planned) {
        transaction_plan_key(t, v->db, key, mode);
        t->eval.keys_discovered++;
    }
    uint32_t most = t->eval.keys_used < GUESS_AFTER ? 0 : GUESS_FACTOR * t->eval.keys_used;
    v->miss.guesses = most > t->eval.keys_discovered ? most - t->eval.keys_discovered : 0;
    return false;
}

void transaction_lock_more(struct transaction *t, uint32_t part)
{
    t->eval.keeps_time = false;
    buf_clear(&t->part[part].lo);
    transaction_event(t, TXN_EV_LOCK_MORE, part);
}

bool transaction_lock_round(struct transaction *t, uint64_t confirm_before)
{
    bool any = false, *requested = mem_zalloc((t->parts + 1) * sizeof *requested);
    for (uint32_t i = 0; i < transaction_round_count(t); i++)
        any = requested[transaction_round_item(t, i)->part] = true;
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->part[i].requested_at < confirm_before) any = requested[i] = true;
    for (uint32_t i = 0; i < t->parts && t->machine.phase <= TXN_EVALUATING; i++)
        if (requested[i]) transaction_lock_more(t, i);
    mem_free(requested);
    return any;
}

static void reject_large_read(struct transaction *t)
{
    char error[128];
    snprintf(error, sizeof error,
             "ERR the transaction reads more than %zu MiB; nothing was changed; split it into "
             "smaller transactions",
             node_size_limit(t->node, TXN_ROWS_MAX) >> 20);
    transaction_reject_with(t, error);
}

/* A transaction that discovers its keys or rows step by step needs a round trip for each step. The
 * time for these round trips does not count, up to a limit. A forwarded script must keep the
 * deadline of its client's node, and BEGIN has its own timeout. */
static void allow_for_fetch(struct transaction *t)
{
    if (t->kind != TXN_KIND_COMMAND || MUTANT(fetches_use_up_deadline)) return;
    uint64_t wanted = t->deadline + node_cluster_allowance(t->node);
    uint64_t latest = t->began_at + REQUEST_DEADLINE + node_fetch_allowance(t->node);
    if (t->deadline < latest) t->deadline = wanted < latest ? wanted : latest;
}

void transaction_fetch_missing(struct transaction *t, const struct view *v)
{
    struct page_request page = page_of(buf_bytes(&v->miss.lo));
    allow_for_fetch(t);
    t->eval.keeps_time = false;
    if (remote_rows_bytes(t->rows) > node_size_limit(t->node, TXN_ROWS_MAX))
        reject_large_read(t);
    else if (!t->eval.script && (t->eval.loop_ns > EVAL_TIME_MAX || ++t->fetches > FETCHES_MAX))
        transaction_reject_with(t, "ERR the transaction needed too many round trips for undeclared "
                                   "keys or for parts of large values; nothing was changed; "
                                   "declare its keys, or split it into smaller transactions");
    else if (t->eval.needs_locks && t->node->now < t->deadline && txn_queue_defer(t))
        transaction_retry(t);
    else if (t->eval.needs_locks)
        (void)transaction_lock_round(t, 0);
    else if (page.traits & PAGE_SCANS && has_passed_queue(t, buf_bytes(&v->miss.lo)) &&
             (t->node->group_count <= SCAN_PARALLEL_GROUPS_MAX || page.cleared_dbs) &&
             remote_rows_bytes(t->rows) < node_size_limit(t->node, PREFETCH_BYTES_MAX))
        fetch_first_pages(t, buf_bytes(&v->miss.lo));
    else if (page.traits & PAGE_QUERIES)
        fetch_search_pages(t, buf_bytes(&v->miss.lo));
    else if (staged_copy_is_request(buf_bytes(&v->miss.lo)))
        transaction_copy(t, buf_bytes(&v->miss.lo));
    else
        fetch_more(t, v);
}

void transaction_start_commit(struct transaction *t, const struct view *v)
{
    ASSERT(t->machine.phase == TXN_EVALUATING && !v->missed && !v->refused);
    txn_report_end(t, buf_bytes(&v->effects));
    if (t->undeclared_keys && t->r->client && order_was_passed(&t->r->client->order, t->r->seq))
        return transaction_reject_with(t, ERR_OVERTAKEN);
    if (t->node->hooks.router->abandoned(t->r) && !MUTANT(block_in_txn))
        return transaction_reject_with(t, ERR_CLIENT_DISCONNECTED);
    /* The successor's LOCK travels while this transaction commits. The successor of a batch waits
     * for its reply instead, and so takes more requests with it. */
    if (!t->batching.batch) txn_queue_leave(t);
    if (t->kind == TXN_KIND_INTERACTIVE || t->undeclared_keys) transaction_put_all_items(t);
    if (!split_effects(t, v)) {
        t->retryable = true;
        txn_session_note_cause(t, CAUSE_ROUTE);
        return transaction_event(t, TXN_EV_GIVE_UP, 0);
    }
    buf_append_bytes(&t->publishing.messages, buf_bytes(&v->messages));
    txn_batch_each(t, transaction_collect_messages, t);
    t->expired = v->counts.expired;
    t->log_ms = v->lifetime.log_ms;
    if (fits(t, v))
        transaction_event(t, TXN_EV_EVALUATED, 0);
    else
        transaction_reject_with(t, "ERR the transaction would write too much data in one group; "
                                   "nothing was changed; split it into smaller transactions");
}

static void reply_refused(struct transaction *t, const struct view *v)
{
    buf_clear(&t->reply);
    replica_reply_refused(t->node, &(struct reply){&t->reply, t->r->version}, v,
                          node_size_limit(t->node, WRITES_MAX));
}

static void view_open(struct transaction *t, struct view *v)
{
    struct view_source source = remote_rows_source(t->rows);
    view_begin(v, &source, t->now_ms, t->seed, WRITE_SET_TEMP_ID_MIN, 0, SLOT_COUNT);
    v->changes.notes = ring_derives_data(&t->node->ring);
}

void transaction_open_view(struct transaction *t)
{
    t->view = mem_alloc(sizeof *t->view);
    view_init(t->view);
    view_open(t, t->view);
}

/* The participants compare a migration's epoch with their own when the transaction commits. */
void transaction_prepare_follow(const struct transaction *t, struct view *v)
{
    uint32_t attached = t->r->follow_epoch;
    follow_prepare_view(v, attached ? attached : t->following, attached);
}

void transaction_set_view_time(const struct transaction *t, struct view *v)
{
    if (t->interactive.time_fixed) return;
    v->now_ms = t->now_ms ? t->now_ms : t->node->wall_ms;
    v->wall_ms = t->node->wall_ms;
    v->lifetime.until_ms = INT64_MAX;
    v->lifetime.tracked = t->kind == TXN_KIND_INTERACTIVE || t->eval.script;
}

/* Guessed rows must leave room for those that are really read. */
bool transaction_may_look_ahead(const struct transaction *t)
{
    return remote_rows_bytes(t->rows) < node_size_limit(t->node, PREFETCH_BYTES_MAX);
}

void transaction_prepare_view(struct transaction *t, struct view *v)
{
    if (t->kind != TXN_KIND_INTERACTIVE && !txn_batch_is_running(t)) view_open(t, v);
    t->eval.mark = view_mark(v);
    t->eval.random = v->random;
    buf_clear(&t->reply);
    transaction_set_view_time(t, v);
    v->effects_max = node_size_limit(t->node, WRITES_MAX);
    v->work = 0;
    v->meters = (struct view_meters){0};
    v->work_max = UINT64_MAX;
    v->reply = &t->reply;
    v->reply_max = replica_reply_max(t->node, t->r->command);
    v->scripts = script_engine_runner(t->node->scripts.engine);
    node_prepare_view(t->node, t->r->user_id, v);
    transaction_prepare_follow(t, v);
    lookahead_enable(v, transaction_may_look_ahead(t));
    v->db = t->r->db;
    v->touch = touch;
    v->at_coordinator = v->watches_unchanged = true;
    v->interactive = t->kind == TXN_KIND_INTERACTIVE;
    v->ends_transaction = t->r->command->fanout == CMD_FANOUT_SCATTER;
    v->touch_ctx = t;
    t->eval.needs_locks = false;
    t->eval.keys_used = 0;
    t->eval.runs++;
}

void transaction_run(struct transaction *t, struct view *v, struct buf *reply)
{
    const struct request *r = t->r;
    struct reply out = {reply, r->version};
    t->nil ? idempotency_run_watch_failed(v, &r->args, &out)
           : command_run(r->command, v, &r->args, &out);
    follow_check_writes(v, r->command, &r->args);
    if (reply->size > replica_reply_max(t->node, r->command) && !v->refused)
        v->refused = VIEW_REPLY_TOO_LARGE;
}

/* Undoes an interactive transaction's current command, so that it can run again. */
static void undo_command(struct transaction *t)
{
    if (t->kind != TXN_KIND_INTERACTIVE) return;
    view_rewind(t->view, t->eval.mark);
    t->view->random = t->eval.random;
}

/* The last attempt leaves time for the command's own error, which tells more than a timeout. */
static void wait_for_derived_data(struct transaction *t, const struct view *v)
{
    if (t->node->now + NOT_READY_MARGIN + 2 * node_txn_allowance(t->node) < t->deadline)
        return transaction_retry(t);
    transaction_reject_with(t, (const char *)v->miss.locked.data);
}

/* `upgraded` is true if the run has already obtained exclusive locks for all its writes. */
static void on_evaluated(struct transaction *t, struct view *v, bool upgraded)
{
    if (t->trace) txn_trace_eval_end(t, v->missed ? "rows are missing" : "all commands are done");
    if (t->kind == TXN_KIND_LEADER_SCRIPT && (v->refused == VIEW_CROSS_GROUP || t->parts > 1))
        return transaction_leave_group(t);
    if (v->refused == VIEW_NOT_READY) return wait_for_derived_data(t, v);
    if (v->refused) {
        reply_refused(t, v);
        if (t->kind == TXN_KIND_INTERACTIVE && MUTANT(begin_survives_refusal)) {
            undo_command(t);
            return transaction_reply(t);
        }
        return transaction_reject(t); /* also aborts an interactive transaction */
    }
    if (txn_pipeline_may_wake(t, t) ||
        (t->batching.promoted && v->missed && t->fetches >= PROMOTED_FETCHES_MAX))
        return transaction_reject(t);
    if (v->missed) {
        undo_command(t);
        return transaction_fetch_missing(t, v);
    }
    if (!txn_growth_admit_run(t, v, t->eval.mark.effects)) return transaction_retry(t);
    uint32_t more = upgraded ? UINT32_MAX : transaction_upgrade_locks(t, v, t->eval.mark.effects);
    if (more != UINT32_MAX) {
        undo_command(t);
        return transaction_lock_more(t, more);
    }
    hot_session_charge(t->node, t->r->command, &t->r->args, t->eval.loop_ns, t->reply.size);
    txn_report_run(t, t->r, v);
    if (t->kind == TXN_KIND_INTERACTIVE) return txn_session_reply(t);
    if (t->kind == TXN_KIND_LEADER_SCRIPT && !transaction_reply_has_credit(t, v)) return;
    if (t->parts == 1) script_note_cross_group(t->node, t->r->command, &t->r->args, false);
    if (!txn_batch_extend(t, v)) transaction_start_commit(t, v);
}

/* Locks that a run has planned must be taken, regardless of how the run ended. */
static void keep_planned_locks(const struct transaction *t, struct view *v)
{
    if (!t->eval.needs_locks) return;
    ASSERT(v->missed); /* INV-SCRIPT-4 */
    v->refused = VIEW_ALLOWED;
}

void transaction_evaluated(struct transaction *t, struct view *v)
{
    keep_planned_locks(t, v);
    on_evaluated(t, v, true);
}

/* Runs a script so that it can pause. A transaction does not wait for a stack while it holds locks,
 * because the scripts that have the stacks may need those locks. */
static void evaluate_script(struct transaction *t)
{
    if (transaction_script_reserve(t)) return transaction_script_run(t);
    t->eval.long_running = true;
    if (t->kind == TXN_KIND_INTERACTIVE)
        transaction_reject_with(t, "TXNABORT this node runs too many long scripts; nothing was "
                                   "changed; start the transaction again after a pause");
    else
        transaction_retry(t);
}

static bool script_must_pause(struct transaction *t)
{
    if (!t->eval.long_running && (t->fetches < SCRIPT_RESTARTS || MUTANT(script_restarts)))
        return false;
    return script_runs_in_turns(t->r->command, &t->r->args) &&
           (t->eval.long_running || t->fetches >= SCRIPT_RESTARTS_MAX ||
            transaction_script_reserve(t));
}

void transaction_reset_evaluation(struct transaction *t)
{
    t->fetches = t->eval.keys_discovered = 0;
    t->eval.loop_ns = 0;
    t->eval.long_running = false;
}

void transaction_run_inline(struct transaction *t, struct view *v)
{
    struct node *n = t->node;
    uint64_t before = io_now(n->io);
    v->work_max = replica_inline_ns_max(n, t->r->command, &t->r->args);
    struct crash_note note = {.on_crash = last_reply_to_request, .ctx = t->r};
    crash_note_push(&note);
    transaction_run(t, v, &t->reply);
    crash_note_pop(&note);
    uint64_t took = io_now(n->io) - before;
    t->eval.loop_ns += took;
    t->r->charge.compute_ns += took;
    slice_spend(n, v->work, t->reply.size);
    slice_measure(n);
    keep_planned_locks(t, v);
}

/* Returns true if the limit on inline work has ended a lookahead. Further rounds on the event loop
 * would end at the same step, and would find hardly any rows. Scripts pause by their own rule. */
static bool lookahead_needs_thread(const struct transaction *t, const struct view *v)
{
    return v->missed && !v->refused && v->work > v->work_max && !t->batching.promoted &&
           !script_runs_in_turns(t->r->command, &t->r->args) && !MUTANT(lookahead_stays_inline);
}

/* Evaluates the command, or EXEC with all its commands. An interactive transaction sees the writes
 * of its earlier commands. A long evaluation moves to a worker thread. */
static void evaluate(struct transaction *t)
{
    struct view *v = t->view ? t->view : &t->node->view;
    transaction_prepare_view(t, v);
    transaction_run_inline(t, v);
    if (lookahead_needs_thread(t, v)) t->eval.long_running = true;
    if (v->refused != VIEW_LONG_RUNNING) return on_evaluated(t, v, false);
    if (t->batching.promoted) return transaction_reject(t);
    undo_command(t);
    t->eval.long_running = true;
    script_runs_in_turns(t->r->command, &t->r->args) ? evaluate_script(t) : transaction_offload(t);
}

void transaction_offload_done(struct transaction *t, struct view *v)
{
    if (v->refused != VIEW_LOCKED) return on_evaluated(t, v, false);
    undo_command(t);
    evaluate_script(t); /* only the event loop can lock the keys that the command has found */
}

/* Checks and stores the token of a COMMIT, if it has one, and writes the reply. Returns the same as
 * idempotency_commit. */
static enum view_result commit_token(struct transaction *t)
{
    const struct buf *row = t->interactive.token_rows;
    struct reply out = {&t->reply, t->r->version};
    enum view_result done = VIEW_ABSENT;
    int64_t fixed_ms = t->view->now_ms;
    t->view->now_ms = t->now_ms; /* the token's lifetime starts at the commit */
    buf_clear(&t->reply);
    reply_ok(&out);
    for (int i = 0; i < TXN_TOKEN_ROWS_MAX && row[i].size && done == VIEW_ABSENT; i++) {
        buf_clear(&t->reply);
        done = idempotency_commit(t->view, buf_bytes(&row[i]), &out);
    }
    t->view->now_ms = fixed_ms;
    return done;
}

static void commit(struct transaction *t)
{
    struct view *v = t->view;
    struct view_mark before = view_mark(v);
    v->reply = NULL;
    v->work_max = UINT64_MAX;
    v->db = t->r->db;
    node_prepare_view(t->node, t->r->user_id, v);
    enum view_result done = commit_token(t);
    if (v->refused || (done == VIEW_FOUND && MUTANT(repeated_commit_trusts_token))) {
        if (v->refused) reply_refused(t, v);
        transaction_reply(t);
        transaction_event(t, TXN_EV_REJECTED, 0);
    } else if (done == VIEW_MISS) {
        view_rewind(v, before);
        transaction_fetch_missing(t, v);
    } else {
        /* A repetition discards its writes. It still commits as a read, because the entry that has
         * stored the token may not be chosen yet (G6). */
        if (done == VIEW_FOUND) view_rewind(v, (struct view_mark){0});
        if (done == VIEW_ABSENT && !t->interactive.stores_token) view_rewind(v, before);
        transaction_start_commit(t, v);
    }
}

/* An unconfirmed clock may be far ahead, so only the participants' times count then. */
static void advance_time(struct transaction *t)
{
    const struct node *n = t->node;
    bool trusted = n->clock.trust != CLOCK_UNCONFIRMED || MUTANT(txn_uses_unchecked_clock);
    if (trusted && n->wall_ms > t->now_ms && !t->eval.keeps_time) t->now_ms = n->wall_ms;
}

void transaction_evaluate(struct transaction *t)
{
    ASSERT(t->stage == TXN_STAGE_RUNNING && t->machine.phase == TXN_EVALUATING && t->r);
    if (transaction_script_is_paused(t)) return transaction_script_run(t);
    io_set_activity(t->node->io, t->r->command->name, UINT32_MAX);
    advance_time(t);
    if (txn_batch_is_running(t))
        txn_batch_continue(t);
    else if (t->kind == TXN_KIND_INTERACTIVE && !t->r->command->fn)
        commit(t);
    else if (!budget_available(t->node)) /* the reply needs memory in addition to the rows */
        transaction_reject_with(t, ERR_MEMORY_BUDGET);
    else if (script_must_pause(t))
        evaluate_script(t);
    else if (t->eval.long_running)
        transaction_offload(t);
    else if (slice_is_over(t->node))
        transaction_yield(t);
    else
        evaluate(t);
}
