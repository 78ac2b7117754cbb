/* Commands without keys that concern all groups, such as DBSIZE and KEYS. A parent
 * request has one child for each group's range of slots. RANDOMKEY and SCAN visit the groups one
 * after another instead. The command table defines how the children's replies are combined.
 *
 * In redirect mode, clients query every master and combine the results themselves, so a node reads
 * only the slots that it leads. */
#include "node/router/request.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/event_log.h"
#include "redis/command/scan.h"
#include "shard/entry.h"

#include <stdio.h>

#define CHILD_REPLY_CREDIT (16u << 10) /* a larger reply must request credit */

static void parent_finish(struct request *p);

/* Includes the groups in the cluster map and a split child that was just created here. Excludes a
 * group that was just merged into another. */
bool fanout_includes(const struct group *g)
{
    if (g->lifecycle.merged_into || ring_is_merged_away(&g->row)) return false;
    return g->row.state == RING_GROUP_SERVING || (g->shard && g->slot_lo < g->slot_hi);
}

static struct request *child_new(struct request *parent, const struct cmd_args *a, uint32_t group)
{
    struct request *r = router_send_child(parent, parent->command, a, group);
    if (parent->client) r->credit.bytes = CHILD_REPLY_CREDIT;
    return r;
}

struct request *fanout_child(struct request *parent, uint32_t group, uint16_t slot_lo,
                             uint16_t slot_hi)
{
    struct request *r = child_new(parent, &parent->args, group);
    r->keyed = slot_hi > 0;
    r->slot = slot_lo;
    r->slot_hi = slot_hi;
    return r;
}

/* Returns true in redirect mode if clients read this group from another node. */
static bool belongs_to_other_master(const struct request *parent, uint32_t group)
{
    const struct node *n = parent->node;
    return n->config.redirect && !group_master_is_local(group_of(n, group));
}

/* Children cover slot ranges, not groups, because groups may split and merge meanwhile. */
static void fanout_slots(struct request *parent, uint16_t slot_lo, uint16_t slot_hi)
{
    SLOT_RANGE_FOR_EACH (range, parent->node, slot_lo, slot_hi)
        if (!belongs_to_other_master(parent, range.group))
            (void)fanout_child(parent, range.group, range.lo, range.hi);
}

/* Extends the child to all slots of its group, which the leader demands. */
static void widen(struct request *child)
{
    const struct node *n = child->node;
    uint16_t lo = child->slot, hi = slot_range_at(n, lo, SLOT_COUNT).hi;
    while (lo > 0 && n->slot_group[lo - 1] == n->slot_group[lo]) lo--;
    if (lo != child->slot || hi != child->slot_hi) child->parent->fanout.overlaps = true;
    child->slot = lo;
    child->slot_hi = hi;
}

void fanout_adjust(struct request *child)
{
    uint16_t end = slot_range_at(child->node, child->slot, child->slot_hi).hi,
             rest = child->slot_hi;
    child->slot_hi = end;
    fanout_slots(child->parent, end, rest);
    widen(child);
}

static void fanout_all_slots(struct request *parent)
{
    parent->fanout.overlaps = false;
    parent->fanout.sum = 0;
    buf_clear(&parent->reply);
    fanout_slots(parent, 0, SLOT_COUNT);
    if (!parent->fanout.children) parent_finish(parent);
}

/* Charges a reply that is about to grow to `size` bytes. Returns true if an error has replaced it.
 */
static bool fail_if_overdrawn(struct request *p, size_t size)
{
    client_charge_reply(p, size);
    if (size <= IO_OUT_LOW || !client_is_overdrawn(p)) return false;
    buf_deinit(&p->reply);
    p->fanout.failed = true;
    reply_failf(REQUEST_REPLY(p), FAILURE_MEMORY_BUDGET, TEXT_OVERDRAWN);
    return true;
}

/* ---- SCAN ----
 *
 * A page takes as many steps as its COUNT needs, in any number of groups, or else it fails. It is
 * never shortened, because programs send a large COUNT and ignore the cursor, or treat an empty
 * page as the end of the scan.
 *
 * Only keys that were crafted to have one cursor (scan.h) end a page early, because no COUNT could
 * divide them. This node then keeps their position in a *bookmark*, whose id is the client's
 * cursor. */

#define BOOKMARKS_MAX          64
#define BOOKMARKS_PER_USER_MAX 4
#define BOOKMARK_PAGE_DIVISOR  4 /* such a page ends at this fraction of the limit on replies */

struct bookmark {
    uint64_t id; /* 0: unused */
    uint64_t cursor, made_at;
    uint32_t user_id;
    struct buf position;
};

void fanout_free(struct node *n)
{
    for (int i = 0; n->router.bookmarks && i < BOOKMARKS_MAX; i++)
        buf_deinit(&n->router.bookmarks[i].position);
    mem_free(n->router.bookmarks);
}

/* Returns the id. It is above all other cursors, and even, so that a double holds it exactly. */
static uint64_t bookmark_add(const struct request *p, struct bytes position)
{
    struct node *n = p->node;
    if (!n->router.bookmarks)
        n->router.bookmarks = mem_zalloc(BOOKMARKS_MAX * sizeof *n->router.bookmarks);
    struct bookmark *all = n->router.bookmarks, *oldest = all, *own = NULL;
    uint32_t own_count = 0;
    for (struct bookmark *b = all; b < all + BOOKMARKS_MAX; b++) {
        if (b->made_at < oldest->made_at) oldest = b;
        if (!b->id || b->user_id != p->caller.user_id) continue;
        own_count++;
        if (!own || b->made_at < own->made_at) own = b;
    }
    struct bookmark *b = own_count >= BOOKMARKS_PER_USER_MAX ? own : oldest;
    uint64_t id =
        (1ull << SCAN_CURSOR_BITS) + 2 * prng_below(&n->random, 1ull << (SCAN_CURSOR_BITS - 1));
    buf_deinit(&b->position);
    *b = (struct bookmark){id, p->fanout.cursor, n->now, p->caller.user_id, buf_copy(position)};
    return id;
}

static const struct bookmark *bookmark_find(const struct node *n, struct bytes cursor)
{
    int64_t id;
    if (!n->router.bookmarks || !bytes_to_i64(cursor, &id) || !id) return NULL;
    for (int i = 0; i < BOOKMARKS_MAX; i++)
        if (n->router.bookmarks[i].id == (uint64_t)id) return &n->router.bookmarks[i];
    return NULL;
}

/* Sends SCAN to the cursor's group with the remaining count. The appended COUNT overrides the
 * client's. */
static void scan_send(struct request *p, uint16_t slot, struct bytes position)
{
    uint32_t count = p->args.count + 2;
    struct bytes *v = mem_alloc((count + 2) * sizeof *v);
    char cursor[24], left[24];
    (void)snprintf(cursor, sizeof cursor, "%llu", (unsigned long long)p->fanout.cursor);
    (void)snprintf(left, sizeof left, "%llu",
                   (unsigned long long)(p->fanout.items ? p->fanout.items : 1));
    memcpy(v, p->args.v, p->args.count * sizeof *v);
    v[1] = bytes_str(cursor);
    v[count - 2] = BYTES("COUNT");
    v[count - 1] = bytes_str(left);
    v[count] = BYTES("FROM");
    v[count + 1] = position;
    count += 2;

    struct request *r = child_new(p, &(struct cmd_args){v, count}, p->node->slot_group[slot]);
    r->keyed = true;
    r->slot = slot;
    mem_free(v);
}

static void scan_next(struct request *p, struct bytes position)
{
    const struct node *n = p->node;
    uint16_t slot = (uint16_t)(p->fanout.cursor >> SCAN_HASH_BITS);
    while (slot < SLOT_COUNT && belongs_to_other_master(p, n->slot_group[slot])) {
        slot = slot_range_at(n, slot, SLOT_COUNT).hi;
        p->fanout.cursor = scan_slot_cursor(slot);
        position = (struct bytes){0};
    }
    if (slot < SLOT_COUNT) {
        scan_send(p, slot, position);
    } else {
        p->fanout.cursor = 0;
        parent_finish(p);
    }
}

static void scan_begin(struct request *p)
{
    struct scan_options options;
    struct reply out = request_reply(p);
    const struct bookmark *b = bookmark_find(p->node, p->args.v[1]);
    if (b) p->fanout.cursor = b->cursor;
    if ((!b && !scan_cursor_parse(p->args.v[1], &p->fanout.cursor, &out)) ||
        !scan_options_parse(&options, &p->args, 2, OBJECT_NONE, &out)) {
        request_done(p);
        return;
    }
    p->fanout.items = options.count;
    scan_next(p, b ? buf_bytes(&b->position) : (struct bytes){0});
}

/* Returns false with an error as the final reply if the page cannot grow to `size` bytes. Enlarging
 * the buffer and completing the reply each copy the page once. */
static bool scan_has_room(struct request *p, size_t size)
{
    size_t size_max = replica_reply_max(p->node, p->command);
    if (fail_if_overdrawn(p, size)) return false;
    if (size <= size_max && (size <= IO_OUT_LOW || budget_has(p->node, 2 * size))) return true;
    buf_deinit(&p->reply);
    p->fanout.failed = true;
    if (size <= size_max)
        reply_fail(REQUEST_REPLY(p), FAILURE_MEMORY_BUDGET);
    else
        reply_failf(REQUEST_REPLY(p), FAILURE_LIMIT,
                    "the page of SCAN is larger than %zu MiB; lower COUNT and follow the cursor",
                    size_max >> 20);
    return false;
}

struct scan_step { /* the reply of one group (redis/command/scan.c) */
    struct parsed_reply cursor, examined, keys;
    struct bytes position; /* empty if the cursor is enough */
};

static bool step_parse(struct parsed_reply got, struct scan_step *s)
{
    *s = (struct scan_step){0};
    if (!reply_parse_next(&got, &s->cursor) || !reply_parse_next(&got, &s->examined) ||
        !reply_parse_next(&got, &s->keys))
        return false;
    if (s->keys.type != REPLY_TYPE_STRING) return true;
    s->position = s->keys.bytes;
    return reply_parse_next(&got, &s->keys);
}

static void scan_add(struct request *p, struct parsed_reply got)
{
    struct scan_step s;
    if (!step_parse(got, &s)) {
        p->fanout.items = 0;
        return;
    }
    if (!scan_has_room(p, p->reply.size + s.keys.bytes.size)) return;
    p->fanout.cursor = (uint64_t)s.cursor.number;
    p->fanout.items -= u64_min((uint64_t)s.examined.number, p->fanout.items);
    p->fanout.sum += s.keys.number;
    buf_append_bytes(&p->reply, s.keys.bytes);
}

/* `from` is the cursor at which the step began. */
static void scan_continue(struct request *p, uint64_t from, struct parsed_reply got)
{
    struct scan_step s;
    struct bytes position = step_parse(got, &s) ? s.position : (struct bytes){0};
    size_t page_max = replica_reply_max(p->node, p->command) / BOOKMARK_PAGE_DIVISOR;
    if (position.size && p->fanout.cursor == from && p->reply.size >= page_max)
        p->fanout.cursor = bookmark_add(p, position);
    else if (position.size || (p->fanout.items && p->fanout.cursor))
        return scan_next(p, position);
    parent_finish(p);
}

/* ---- DELMATCH ----
 *
 * The parent's reply holds the position at which the next SCAN begins. */

static void delete_send(struct request *p, const char *name, struct bytes *v, uint32_t count,
                        uint16_t slot)
{
    v[0] = bytes_str(name);
    struct request *r = router_send_child(p, command_named(name), &(struct cmd_args){v, count},
                                          p->node->slot_group[slot]);
    r->keyed = true;
    r->slot = slot;
    if (r->writes && p->client) client_note_write(p->client, r->group);
}

static void delete_scan(struct request *p)
{
    char cursor[REPLY_I64_MAX];
    struct bytes v[] = {{0},
                        bytes_of(cursor, reply_format_i64(cursor, (int64_t)p->fanout.cursor)),
                        BYTES("MATCH"),
                        p->args.v[1],
                        BYTES("COUNT"),
                        BYTES("500"),
                        BYTES("FROM"),
                        buf_bytes(&p->reply)};
    delete_send(p, "scan", v, sizeof v / sizeof *v, (uint16_t)(p->fanout.cursor >> SCAN_HASH_BITS));
}

/* The groups' replies raise this node's commit clock to every write that was acknowledged. */
static void delete_begin(struct request *p)
{
    p->fanout.deletes = p->fanout.surveys = true;
    buf_clear(&p->reply);
    SLOT_RANGE_FOR_EACH (range, p->node, 0, SLOT_COUNT) {
        char cursor[REPLY_I64_MAX];
        size_t size = reply_format_i64(cursor, (int64_t)range.lo << SCAN_HASH_BITS);
        struct bytes v[] = {{0},       bytes_of(cursor, size), BYTES("MATCH"),
                            BYTES(""), BYTES("COUNT"),         BYTES("1")};
        delete_send(p, "scan", v, 6, range.lo);
    }
}

/* The deletions begin in the millisecond after the restore point. */
static void delete_after_point(struct timer *timer)
{
    struct request *p = LIST_OF(timer, struct request, fanout.pause);
    struct node *n = p->node;
    if (!commit_clock_pass(&n->commit_clock, p->fanout.point_ms, node_trusted_ms(n), n->now))
        return timer_set(&n->timers, timer, n->now + MS / 2);
    request_release_parent(p);
    p->abandoned ? request_free(p) : delete_scan(p);
}

static void delete_continue(struct request *p)
{
    if (!p->fanout.surveys) return delete_scan(p);
    p->fanout.surveys = false;
    p->fanout.point_ms = commit_ts_ms(p->node->commit_clock.latest);
    p->fanout.pause.fire = delete_after_point;
    request_claim_parent(p);
    delete_after_point(&p->fanout.pause);
}

static void delete_record(struct request *p)
{
    struct bytes pattern = p->args.v[1];
    bool has_prefix = pattern.size && !memchr("*?[", pattern.data[0], 3);
    struct flush_event e = {has_prefix ? FLUSH_PREFIX_MATCH : FLUSH_ANY_MATCH,
                            1ull << p->caller.db,
                            p->fanout.point_ms,
                            .is_certain = true,
                            .user_id = p->caller.user_id,
                            .address = p->client && p->client->conn ? p->client->conn->peer : NULL};
    p->fanout.recorded = true;
    event_log_flush(p->node, &e);
}

/* Handles the reply to a SCAN, or to the UNLINK of its keys. */
static void delete_add(struct request *p, struct parsed_reply got)
{
    struct scan_step s;
    struct parsed_reply key;
    if (p->fanout.surveys) return;
    if (got.type == REPLY_TYPE_INTEGER) {
        p->fanout.sum += got.number;
    } else if (step_parse(got, &s)) {
        struct bytes *v = mem_alloc(((size_t)s.keys.number + 1) * sizeof *v);
        uint32_t count = 1;
        p->fanout.cursor = (uint64_t)s.cursor.number;
        buf_clear(&p->reply);
        buf_append_bytes(&p->reply, s.position);
        while (reply_parse_next(&s.keys, &key)) v[count++] = key.bytes;
        if (count > 1 && !p->fanout.recorded) delete_record(p);
        if (count > 1) delete_send(p, "unlink", v, count, node_slot(p->node, v[1]));
        mem_free(v);
    }
}

/* ---- all fan-out commands ---- */

/* Visits ranges of slots in order, from a random slot, until one returns a value or all have
 * returned nil. `cursor` is the next slot, and `items` counts the visited slots. */
static void fanout_next_group(struct request *parent)
{
    struct request_fanout *f = &parent->fanout;
    while (f->items < SLOT_COUNT && !f->children) {
        uint16_t lo = (uint16_t)f->cursor, hi = slot_range_at(parent->node, lo, SLOT_COUNT).hi;
        f->items += hi - lo;
        f->cursor = hi % SLOT_COUNT;
        fanout_slots(parent, lo, hi);
    }
    if (!f->children) parent_finish(parent);
}

void request_fanout(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    struct request *r = request_new_parent(c, cmd, a);
    if (cmd->fanout == CMD_FANOUT_CURSOR) {
        scan_begin(r);
    } else if (cmd->fanout == CMD_FANOUT_DELETE) {
        delete_begin(r);
    } else if (cmd->fanout == CMD_FANOUT_ANY) {
        r->fanout.cursor = prng_below(&n->random, SLOT_COUNT);
        fanout_next_group(r);
    } else {
        fanout_all_slots(r);
    }
}

void fanout_report_partial(struct request *r, const char *state)
{
    static const char claim[] = "; nothing was changed";
    struct buf unknown = {0};
    struct parsed_reply got = request_result(r);
    if (!r->failure.partly_done || !got.failure) return;
    const uint8_t *end = memmem(got.bytes.data, got.bytes.size, claim, sizeof claim - 1);
    reply_failf(&(struct reply){&unknown, r->caller.version, .failure = &r->failure.why},
                FAILURE_UNKNOWN, "%s. A step failed with: %.*s", state,
                (int)(end ? (size_t)(end - got.bytes.data) : got.bytes.size),
                (const char *)got.bytes.data);
    buf_deinit(&r->reply);
    r->reply = unknown;
}

static void parent_finish(struct request *p)
{
    struct buf combined = {0};
    struct reply out = {&combined, p->caller.version};
    if (p->fanout.failed) {
        fanout_report_partial(p, "some of the keys may have been deleted; send the command again");
        request_done(p);
        return;
    }
    if (p->wait.replicas) {
        request_wait_reply(p, (uint32_t)p->fanout.sum);
        return;
    }
    switch (p->command->fanout) {
    case CMD_FANOUT_DELETE:
    case CMD_FANOUT_SUM: reply_i64(&out, p->fanout.sum); break;
    case CMD_FANOUT_CONCAT:
        reply_array(&out, (size_t)p->fanout.sum);
        buf_append_bytes(&combined, buf_bytes(&p->reply));
        break;
    case CMD_FANOUT_CURSOR:
        scan_reply(&out, p->fanout.cursor, (size_t)p->fanout.sum, &p->reply);
        break;
    default: reply_nil(&out); break;
    }
    buf_deinit(&p->reply);
    p->reply = combined;
    request_done(p);
}

/* Combines one group's reply with the parent's result so far. */
static void parent_add(struct request *p, const struct request *child)
{
    struct parsed_reply got = request_result(child);
    enum cmd_fanout how = p->command->fanout;
    bool error = got.failure;
    if (p->fanout.failed) return;
    if (p->fanout.deletes && !error) {
        delete_add(p, got);
    } else if (how == CMD_FANOUT_CURSOR && !error) {
        scan_add(p, got);
    } else if (error || (how == CMD_FANOUT_ANY && got.type != REPLY_TYPE_NIL)) {
        /* this reply is final */
        buf_clear(&p->reply);
        buf_append_bytes(&p->reply, buf_bytes(&child->reply));
        p->failure.why = got.failure;
        p->fanout.failed = true;
    } else if (p->wait.replicas) { /* the minimum over all groups */
        if (got.number < p->fanout.sum) p->fanout.sum = got.number;
    } else if (!fail_if_overdrawn(p, p->reply.size + got.bytes.size)) {
        p->fanout.sum += got.number;
        if (got.type == REPLY_TYPE_ARRAY) buf_append_bytes(&p->reply, got.bytes);
    }
}

static bool may_have_deleted(const struct request *child)
{
    struct parsed_reply got = request_result(child);
    bool deleted = got.type == REPLY_TYPE_INTEGER && got.number > 0;
    return child->writes && (deleted || reply_is_unknown(got));
}

void fanout_child_done(struct request *parent, struct request *child)
{
    if (parent->client) parent->client->replies.advanced_at = parent->node->now;
    parent->failure.partly_done |= may_have_deleted(child);
    if (parent->fanout.children == 1 && !child->failure.why) request_note_turn(parent);
    uint64_t from = parent->fanout.cursor;
    parent_add(parent, child);
    if (--parent->fanout.children) return;
    if (parent->abandoned)
        request_free(parent);
    else if (parent->command->fanout == CMD_FANOUT_ANY && !parent->fanout.failed)
        fanout_next_group(parent);
    else if (parent->fanout.overlaps && !parent->fanout.failed)
        fanout_all_slots(parent);
    else if (parent->command->fanout == CMD_FANOUT_CURSOR && !parent->fanout.failed)
        scan_continue(parent, from, request_result(child));
    else if (parent->fanout.deletes && !parent->fanout.failed &&
             (parent->fanout.cursor || parent->reply.size || parent->fanout.surveys))
        delete_continue(parent);
    else
        parent_finish(parent);
}
