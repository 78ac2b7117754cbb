/* Requests the locks and rows that a run has missed. Each request costs a round trip and usually a
 * new run, so it also includes the rows that the evaluation expects to miss later
 * (shard/lookahead.h). */
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/coordinator/eval/txn_eval.h"
#include "base/hash.h"
#include "node/core/rtt.h"
#include "redis/encoding/counted_map.h"
#include "redis/internal/staged_copy.h"
#include "shard/key_layout.h"

#include <stdio.h>

#define FETCHES_MAX 100000u
/* time of all evaluations of one command on the event loop */
#define EVAL_TIME_MAX (10000 * MS)
/* the fetch size doubles after this many misses in a collection */
#define PREFETCH_AFTER         4
#define PREFETCH_DOUBLINGS_MAX 12
/* leaves the rest for rows that are really read */
#define PREFETCH_BYTES_MAX       (TXN_ROWS_MAX / 4 * 3)
#define SCAN_PARALLEL_GROUPS_MAX 64 /* each group returns at most 1 MiB */

/* Guessed rows must leave room for those that are really read. */
bool transaction_may_look_ahead(const struct transaction *t)
{
    return remote_rows_bytes(t->rows) < node_size_limit(t->node, PREFETCH_BYTES_MAX);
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
    return t->eval.script && group_serves(group_at_slot(t->node, be16_get(row.data)));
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

static void add_range(struct txn_participant *p, struct bytes lo, struct bytes hi)
{
    if (p->lo.size) {
        buf_blob(&p->more_rows, BYTES(""));
        buf_blob(&p->more_rows, lo);
        buf_blob(&p->more_rows, hi);
    } else {
        buf_append_bytes(&p->lo, lo);
        buf_append_bytes(&p->hi, hi);
        p->reverse = false;
    }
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
    for (struct reader r = reader_of(buf_bytes(&v->miss.ahead.ranges)); reader_remaining(&r);) {
        struct bytes lo = reader_blob(&r), hi = reader_blob(&r);
        uint32_t i = transaction_part_of_slot(t, be16_get(lo.data));
        if (i < t->parts) add_range(&t->part[i], lo, hi);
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
        txn_eval_reject(t, FAILURE_MEMORY_BUDGET);
    } else if (i == t->parts) {
        txn_eval_report(t, TXN_EVAL_RETRY); /* the cluster map has changed */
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
    if (page_of(page).traits & PAGE_STARTS_SCAN) return t->stall.scanning_since;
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
        t->keeps_time &= t->part[part].has_search_lock;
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
    bool locks = traits & PAGE_BLOCKS_WRITERS;
    SLOT_RANGE_FOR_EACH (range, t->node, first, end)
        if (locks && alone == SLOT_COUNT && is_unreachable(t->node, range.lo)) alone = range.lo;
    clear_ranges(t, t->parts);
    t->keeps_time = true;
    if (alone < SLOT_COUNT) plan_search_page(t, page, alone);
    bool waits = alone < SLOT_COUNT && t->part[transaction_part_of_slot(t, alone)].lo.size;
    SLOT_RANGE_FOR_EACH (range, t->node, first, waits ? first : end)
        plan_search_page(t, page, range.lo);
    request_ranges(t);
}

static void reject_large_read(struct transaction *t)
{
    txn_eval_rejectf(t, FAILURE_LIMIT,
                     "the transaction reads more than %zu MiB; nothing was changed; split it into "
                     "smaller transactions",
                     node_size_limit(t->node, TXN_ROWS_MAX) >> 20);
}

void transaction_fetch_missing(struct transaction *t, const struct view *v)
{
    struct page_request page = page_of(buf_bytes(&v->miss.lo));
    /* The round trips for keys and rows that are discovered step by step do not count. */
    transaction_extend_deadline(t, node_cluster_allowance(t->node));
    t->keeps_time = false;
    if (remote_rows_bytes(t->rows) > node_size_limit(t->node, TXN_ROWS_MAX))
        reject_large_read(t);
    else if (!t->eval.script && (t->eval.loop_ns > EVAL_TIME_MAX || ++t->fetches > FETCHES_MAX))
        txn_eval_rejectf(t, FAILURE_LIMIT,
                         "the transaction needed too many round trips for undeclared "
                         "keys or for parts of large values; nothing was changed; "
                         "declare its keys, or split it into smaller transactions");
    else if (t->eval.needs_locks)
        txn_eval_report(t, TXN_EVAL_NEEDS_KEYS);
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
