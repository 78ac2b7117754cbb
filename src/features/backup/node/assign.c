/* Chooses the nodes that upload each group's log and base, from the logs that they offer. The
 * cluster map is not used, so it does not matter whether it is current. */
#include "features/backup/node/coordinator.h"

#include "base/hash.h"
#include "base/mem.h"

#include <stdlib.h>

/* A replica counts as current if it lags by at most this much behind the group's newest offer. */
#define CURRENT_MS 200
/* Timeouts, in intervals: the age at which a report is ignored, and the wait before a gap is
 * recorded if all nodes have reported, or else. An absent node may return with the missing log. */
#define REPORT_INTERVALS_MAX 3
#define GAP_INTERVALS        3
#define GAP_INTERVALS_ABSENT 30

struct source {
    struct log_offer offer;
    struct uploader *uploader;
};

/* The offers of all present nodes. */
struct sources {
    struct buf all; /* struct source, by group and node */
    /* For each slot, the offer with the highest timestamp, or NULL. */
    const struct source *newest[SLOT_COUNT];
    bool is_complete; /* no node that may have a log is absent */
};

struct uploader *assign_uploader(struct backup_coordinator *c, uint16_t node)
{
    struct uploader *u = &c->uploader[node_position(node)];
    if (u->node == node) return u;
    if (u->base_order) assign_mark_base(c, u->base_lo, u->base_hi, false);
    buf_deinit(&u->report.offers);
    *u = (struct uploader){.node = node};
    return u;
}

bool assign_is_present(struct backup_coordinator *c, const struct uploader *u)
{
    struct node *n = c->backup->node;
    return u->reported_at && n->now < u->reported_at + backup_patience(n, REPORT_INTERVALS_MAX) &&
           node_is_reachable(n, u->node);
}

void assign_mark_base(struct backup_coordinator *c, uint16_t slot_lo, uint16_t slot_hi,
                      bool ordered)
{
    memset(c->base_ordered + slot_lo, ordered, (size_t)(slot_hi - slot_lo));
}

/* ---- sources ---- */

static int compare_sources(const void *a, const void *b)
{
    const struct source *x = a, *y = b;
    if (x->offer.end.group != y->offer.end.group)
        return x->offer.end.group < y->offer.end.group ? -1 : 1;
    return x->uploader->node - y->uploader->node;
}

static struct sources *sources_new(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    struct sources *s = mem_zalloc(sizeof *s);
    s->is_complete = true;
    NODE_FOR_EACH (n, id) {
        if (!node_is_member(n, id) || node_row(n, id)->witness) continue;
        struct uploader *u = assign_uploader(c, id);
        bool is_present = assign_is_present(c, u);
        s->is_complete &= is_present || node_row(n, id)->state == RING_NODE_DEAD;
        for (size_t i = 0; is_present && i < ARRAY_COUNT(u->report.offers, struct log_offer); i++) {
            struct source source = {ARRAY_AT(u->report.offers, struct log_offer)[i], u};
            buf_append(&s->all, &source, sizeof source);
        }
    }
    size_t count = ARRAY_COUNT(s->all, struct source);
    if (count) qsort(s->all.data, count, sizeof(struct source), compare_sources);
    for (size_t i = 0; i < count; i++) {
        const struct source *source = &ARRAY_AT(s->all, struct source)[i];
        const struct log_cursor *end = &source->offer.end;
        for (uint16_t slot = end->slot_lo; slot < end->slot_hi; slot++)
            if (!s->newest[slot] || s->newest[slot]->offer.end.ts < end->ts)
                s->newest[slot] = source;
    }
    return s;
}

static void sources_free(struct sources *s)
{
    buf_deinit(&s->all);
    mem_free(s);
}

/* Returns the first of the group's sources, and sets *count. */
static const struct source *sources_of(const struct sources *s, uint32_t group, size_t *count)
{
    const struct source *all = ARRAY_AT(s->all, struct source);
    size_t total = ARRAY_COUNT(s->all, struct source), lo = 0;
    for (size_t hi = total; lo < hi;) {
        size_t middle = (lo + hi) / 2;
        if (all[middle].offer.end.group < group)
            lo = middle + 1;
        else
            hi = middle;
    }
    for (*count = 0; lo + *count < total && all[lo + *count].offer.end.group == group;) ++*count;
    return *count ? all + lo : NULL;
}

/* Ranks a source for a group whose slots have reached newest_ts. The criteria are, in this order:
 * no recent failure, being current, being a follower, and a hash that spreads the groups. */
static uint64_t rank_of(const struct node *n, const struct source *s, uint64_t newest_ts)
{
    uint64_t lag_ms = (uint64_t)commit_ts_ms(newest_ts - s->offer.end.ts);
    if (s->offer.end.ts > newest_ts || lag_ms <= CURRENT_MS) lag_ms = 0;
    uint64_t freshness = lag_ms < UINT32_MAX ? UINT32_MAX - lag_ms : 0;
    uint64_t spread = hash_mix((uint64_t)s->offer.end.group << 16 | s->uploader->node) & 0xffff;
    return (uint64_t)(n->now >= s->uploader->avoid_until) << 49 | freshness << 17 |
           (uint64_t)!s->offer.leads << 16 | spread;
}

/* ---- logs ---- */

static bool continues(const struct log_offer *offer, const struct log_cursor *cursor)
{
    uint64_t position = cursor->entry.position;
    return cursor->ts && offer->first <= position + 1 && offer->end.entry.position >= position;
}

static bool offers_next(const struct log_offer *offer, const struct log_cursor *cursor)
{
    return continues(offer, cursor) && offer->end.entry.position > cursor->entry.position;
}

/* Returns true if the slots have newer entries, but no node offers the next one. */
static bool is_missing(const struct sources *s, const struct log_cursor *cursor)
{
    size_t count;
    const struct source *source = sources_of(s, cursor->group, &count);
    for (size_t i = 0; i < count; i++)
        if (offers_next(&source[i].offer, cursor)) return false;
    const struct source *newest = s->newest[cursor->slot_lo];
    return newest && newest->offer.end.ts > cursor->ts;
}

/* Returns true if nodes offer the next entry, but none of them can use the store. */
static bool waits_for_store(const struct sources *s, const struct log_cursor *cursor)
{
    size_t count;
    const struct source *source = sources_of(s, cursor->group, &count);
    bool is_offered = false;
    for (size_t i = 0; i < count; i++) {
        if (!offers_next(&source[i].offer, cursor)) continue;
        if (source[i].uploader->report.can_upload) return false;
        is_offered = true;
    }
    return is_offered;
}

/* The log of an absorbed group seems to be missing until its left neighbour's log has reached the
 * merge. A log is therefore lost only if no slots are catching up or waiting for the store. */
static bool is_stalled(struct backup_coordinator *c, const struct sources *s)
{
    struct node *n = c->backup->node;
    const struct log_cursor *cursor = ARRAY_AT(c->view.cursors, struct log_cursor);
    size_t count = ARRAY_COUNT(c->view.cursors, struct log_cursor);
    uint64_t goal_ts = 0, lag_ms = 0;
    for (size_t i = 0; i < count; i++) {
        if (waits_for_store(s, &cursor[i])) return c->backup->stall = (struct stall){0}, false;
        if (!cursor[i].ts || !is_missing(s, &cursor[i])) continue;
        uint64_t ts = s->newest[cursor[i].slot_lo]->offer.end.ts;
        if (ts > goal_ts) goal_ts = ts;
    }
    if (!goal_ts) return c->backup->stall = (struct stall){0}, false;
    struct stall *stall = &c->backup->stall;
    if (!stall->since) *stall = (struct stall){n->now, goal_ts, UINT64_MAX};
    for (size_t i = 0; i < count; i++)
        if (cursor[i].ts < stall->goal_ts)
            lag_ms += (uint64_t)commit_ts_ms(stall->goal_ts - cursor[i].ts) *
                      (uint64_t)(cursor[i].slot_hi - cursor[i].slot_lo);
    /* An earlier stall has ended, perhaps under another coordinator. */
    if (!lag_ms && goal_ts != stall->goal_ts) return *stall = (struct stall){0}, false;
    if (lag_ms < stall->lag_ms) stall->since = n->now;
    stall->lag_ms = lag_ms;
    return n->now >=
           stall->since + backup_patience(n, s->is_complete ? GAP_INTERVALS : GAP_INTERVALS_ABSENT);
}

/* Returns true if log is on its way into the index. It may end a stall, however slow the store is.
 */
static bool is_log_under_way(struct backup_coordinator *c)
{
    for (size_t at = 0; at <= NODE_POSITIONS; at++)
        if (c->uploader[at].log_order && assign_is_present(c, &c->uploader[at])) return true;
    for (size_t i = 0; i < ARRAY_COUNT(c->queue, struct data_object); i++)
        if (ARRAY_AT(c->queue, struct data_object)[i].pieces[0].kind != PIECE_BASE) return true;
    return false;
}

/* Moves the cursor's slots to the ends of the newest logs. */
static void start_anew(const struct sources *s, const struct log_cursor *cursor, struct buf *starts)
{
    for (uint16_t slot = cursor->slot_lo, end; slot < cursor->slot_hi; slot = end) {
        const struct source *source = s->newest[slot];
        for (end = slot + 1; end < cursor->slot_hi && s->newest[end] == source;) end++;
        if (!source || source->offer.end.ts <= cursor->ts) continue;
        struct piece piece = log_piece_at(&source->offer.end);
        piece.slot_lo = slot;
        piece.slot_hi = end;
        buf_append(starts, &piece, sizeof piece);
    }
}

/* Returns true if every slot has a newest log, which is also the newest for all its other slots.
 * That is false for a moment after a split, until a node offers the child's log. */
static bool logs_tile_slots(const struct sources *s)
{
    for (uint16_t slot = 0; slot < SLOT_COUNT; slot++) {
        const struct source *source = s->newest[slot];
        if (!source || s->newest[source->offer.end.slot_lo] != source ||
            s->newest[source->offer.end.slot_hi - 1] != source)
            return false;
    }
    return true;
}

/* Starts the logs that have no cursor yet, or that are lost, and then all others too. An absorbed
 * group's slots would otherwise wait for a merge that their left neighbour has skipped. A child's
 * slots would need entries that its parent has released. Starting all logs together costs no
 * restore point, because those need all slots. Returns true if the round must order no logs,
 * because this has added to `starts`, or awaits the earlier orders before it declares a log lost.
 */
static bool start_logs(struct backup_coordinator *c, const struct sources *s, struct buf *starts)
{
    const struct log_cursor *cursor = ARRAY_AT(c->view.cursors, struct log_cursor);
    size_t count = ARRAY_COUNT(c->view.cursors, struct log_cursor), before = starts->size;
    bool stalled = is_stalled(c, s);
    if (stalled && is_log_under_way(c)) return true;
    if (!logs_tile_slots(s)) return false;
    if (stalled) c->backup->stall = (struct stall){0};
    for (size_t i = 0; i < count; i++)
        if (!cursor[i].ts || (stalled && is_missing(s, &cursor[i])))
            start_anew(s, &cursor[i], starts);
    if (starts->size == before) return starts->size > before;
    starts->size = before;
    for (size_t i = 0; i < count; i++) start_anew(s, &cursor[i], starts);
    return true;
}

static struct uploader *choose_for_log(const struct node *n, const struct sources *s,
                                       const struct log_cursor *cursor)
{
    size_t count;
    const struct source *source = sources_of(s, cursor->group, &count), *best = NULL;
    const struct source *newest = s->newest[cursor->slot_lo];
    uint64_t newest_ts = newest ? newest->offer.end.ts : 0;
    for (size_t i = 0; i < count; i++) {
        const struct uploader *u = source[i].uploader;
        if (!continues(&source[i].offer, cursor) || !u->report.can_upload || u->log_order) continue;
        if (!best || rank_of(n, &source[i], newest_ts) > rank_of(n, best, newest_ts))
            best = &source[i];
    }
    return best ? best->uploader : NULL;
}

static void send_log_order(struct backup_coordinator *c, struct uploader *u, struct buf *tasks)
{
    struct backup_message m = {.type = BACKUP_SHIP_LOG,
                               .owner = c->owner,
                               .number = u->log_order = ++c->last_number,
                               .order = {.ticket = c->view.status.ticket, .tasks = *tasks}};
    backup_send(c->backup, u->node, &m);
    backup_message_deinit(&m);
}

static int compare_tasks(const void *a, const void *b)
{
    const struct log_task *x = a, *y = b;
    if (x->from.ts != y->from.ts) return x->from.ts < y->from.ts ? -1 : 1;
    return x->from.slot_lo - y->from.slot_lo;
}

void assign_logs(struct backup_coordinator *c, struct buf *starts)
{
    struct sources *s = sources_new(c);
    struct buf tasks[NODE_POSITIONS + 1] = {0};
    const struct log_cursor *cursor = ARRAY_AT(c->view.cursors, struct log_cursor);
    size_t count = ARRAY_COUNT(c->view.cursors, struct log_cursor);
    if (start_logs(c, s, starts)) return sources_free(s);
    for (size_t i = 0; i < count; i++) {
        struct uploader *u = choose_for_log(c->backup->node, s, &cursor[i]);
        struct log_task task = {.from = cursor[i]};
        if (i + 1 < count) task.right = cursor[i + 1];
        if (u) buf_append(&tasks[node_position(u->node)], &task, sizeof task);
    }
    for (size_t at = 0; at <= NODE_POSITIONS; at++) {
        if (!tasks[at].size) continue;
        /* The oldest cursor comes first, because it determines the restore point. */
        qsort(tasks[at].data, ARRAY_COUNT(tasks[at], struct log_task), sizeof(struct log_task),
              compare_tasks);
        send_log_order(c, &c->uploader[at], &tasks[at]);
    }
    sources_free(s);
}

/* ---- bases ---- */

/* Returns the best replica if it is free. The slots wait for a follower that is busy, unless
 * another follower is as good. */
static struct uploader *choose_for_base(const struct node *n, const struct sources *s,
                                        uint16_t slot)
{
    const struct log_cursor *newest = &s->newest[slot]->offer.end;
    size_t count;
    const struct source *source = sources_of(s, newest->group, &count);
    struct uploader *best = NULL;
    uint64_t best_rank = 0;
    for (size_t i = 0; i < count; i++) {
        const struct log_offer *offer = &source[i].offer;
        struct uploader *u = source[i].uploader;
        if (!offer->has_rows || !u->report.can_upload || slot >= offer->end.slot_hi) continue;
        uint64_t rank = rank_of(n, &source[i], newest->ts) >> 16 << 1 | !u->base_order;
        if (rank > best_rank) best = u, best_rank = rank;
    }
    return best && !best->base_order ? best : NULL;
}

/* A base must not be older than the start of the shipped log. Asking for its end also keeps the log
 * short that a restore replays. */
static uint64_t base_ts_min(const struct backup_coordinator *c, uint16_t slot_lo, uint16_t slot_hi)
{
    uint64_t ts = 1;
    for (size_t i = 0; i < ARRAY_COUNT(c->view.cursors, struct log_cursor); i++) {
        const struct log_cursor *cursor = &ARRAY_AT(c->view.cursors, struct log_cursor)[i];
        if (cursor->slot_lo < slot_hi && slot_lo < cursor->slot_hi && cursor->ts > ts)
            ts = cursor->ts;
    }
    return ts;
}

static void send_base_order(struct backup_coordinator *c, struct uploader *u,
                            struct log_cursor base)
{
    base.ts = base_ts_min(c, base.slot_lo, base.slot_hi);
    struct backup_message m = {.type = BACKUP_SHIP_BASE,
                               .owner = c->owner,
                               .number = u->base_order = ++c->last_number,
                               .order = {.ticket = c->view.status.ticket,
                                         .full = c->view.status.pending_full,
                                         .base = base}};
    u->base_lo = base.slot_lo;
    u->base_hi = base.slot_hi;
    assign_mark_base(c, base.slot_lo, base.slot_hi, true);
    backup_send(c->backup, u->node, &m);
}

static bool needs_base(const struct backup_coordinator *c, uint16_t slot)
{
    return !c->view.has_base[slot] && !c->base_ordered[slot];
}

void assign_bases(struct backup_coordinator *c)
{
    struct sources *s = sources_new(c);
    for (uint16_t slot = 0, end; slot < SLOT_COUNT; slot = end) {
        const struct source *newest = s->newest[slot];
        end = slot + 1;
        if (!newest || !needs_base(c, slot)) continue;
        while (end < SLOT_COUNT && s->newest[end] == newest && needs_base(c, end)) end++;
        struct uploader *u = choose_for_base(c->backup->node, s, slot);
        if (u) send_base_order(c, u, (struct log_cursor){slot, end, newest->offer.end.group});
    }
    sources_free(s);
}
