/* The usage of all groups, and the limits. A leader reports its groups to all nodes in TOKENS
 * frames, which are a sequence of these rows:
 *
 *   group varint, slot_lo:2, slot_hi:2, users varint, and for each the varints id, count and bytes
 */
#include "features/tokens/tokens.h"
#include "base/mem.h"
#include "node/core/peer.h"
#include "node/core/settings.h"
#include "node/frontend/frontend.h"
#include "node/groups/groups.h"
#include "redis/command/token_rows.h"
#include "node/report/report.h"

#include <inttypes.h>
#include <jansson.h>

#define DISK_DIVISOR        8          /* the default limit is this part of the smallest disk */
#define DISK_SHARE_MIN      (4 << 20)  /* disks do not lower the default below this */
#define MAXMEMORY_BYTES_MIN (64 << 20) /* maxmemory does not lower the default below this */
#define USER_DIVISOR        4          /* a user's default limit is this part of the total */
/* Replies are dropped from this part below a limit, and deletes may exceed it by as much. */
#define MARGIN_DIVISOR  4
#define REPORT_DIVISOR  32 /* a change by this part of a user's limit is reported at once */
#define REPORT_INTERVAL (1000 * MS)
#define REPORT_LIFETIME (10000 * MS)
#define FRAME_BYTES     (64u << 10)
#define BYTES_MAX       ((int64_t)1 << 44) /* bounds limits and a peer's numbers, against overflows */

/* ---- accounts ---- */

void token_usage_add(struct token_usage *u, uint32_t user_id, struct token_account change)
{
    struct token_account *a = map_get(&u->users, user_id);
    if (!a) map_put(&u->users, user_id, a = mem_zalloc(sizeof *a));
    a->count += change.count;
    a->bytes += change.bytes;
    u->all.count += change.count;
    u->all.bytes += change.bytes;
    if (!a->count && !a->bytes) mem_free(map_remove(&u->users, user_id));
}

static struct token_account *next_account(const struct token_usage *u, size_t *at, uint32_t *id)
{
    uint64_t key;
    void *account;
    if (!map_next(&u->users, at, &key, &account)) return NULL;
    *id = (uint32_t)key;
    return account;
}

void token_usage_merge(struct token_usage *to, const struct token_usage *from, int sign)
{
    const struct token_account *a;
    uint32_t id;
    for (size_t at = 0; (a = next_account(from, &at, &id));)
        token_usage_add(to, id, (struct token_account){sign * a->count, sign * a->bytes});
}

void token_usage_clear(struct token_usage *u)
{
    struct token_account *a;
    uint32_t id;
    for (size_t at = 0; (a = next_account(u, &at, &id));) mem_free(a);
    map_deinit(&u->users);
    *u = (struct token_usage){0};
}

/* An account can be negative while a leader deletes tokens that it has not counted yet. */
static int64_t not_negative(int64_t n)
{
    return n > 0 ? n : 0;
}

/* ---- limits ---- */

/* Returns true if the user or the total has reached its limit plus this many margins. */
static bool has_reached(const struct tokens *t, uint32_t user_id, int margins)
{
    const struct token_account *a = user_id ? map_get(&t->total.users, user_id) : NULL;
    int parts = MARGIN_DIVISOR + margins;
    return t->total.all.bytes * MARGIN_DIVISOR >= t->bytes_max * parts ||
           (a && a->bytes * MARGIN_DIVISOR >= t->user_bytes_max * parts);
}

bool tokens_are_near_limit(const struct tokens *t, uint32_t user_id)
{
    return has_reached(t, user_id, -1);
}

static uint8_t room_of(const struct node *n, const struct user *u)
{
    if (!has_reached(tokens_of(n), token_user_id(u), 0)) return TOKEN_ROOM_ALL;
    return has_reached(tokens_of(n), token_user_id(u), 1) ? TOKEN_ROOM_NONE : TOKEN_ROOM_DELETES;
}

static void update_room(struct tokens *t)
{
    t->node->replicas.token_limits.room = t->total.all.bytes >= t->user_bytes_max ? room_of : NULL;
}

/* A disk's size is the most space that the node was seen to have, because the limit must not
 * shrink below the existing tokens when another program fills the disk. */
static void note_disk(struct tokens *t, uint16_t id, const struct wire_report *r)
{
    struct disk_size *d = &t->disk[node_position(id)];
    uint64_t bytes = r->disk_free_bytes + r->disk_bytes + r->wal_bytes;
    if (r->disk_free_bytes <= INT64_MAX && (d->node != id || d->bytes < bytes))
        *d = (struct disk_size){id, bytes};
}

static void measure_disks(struct tokens *t)
{
    struct node *n = t->node;
    struct wire_report own;
    t->measured_at = n->now;
    status_report(n, &own);
    note_disk(t, n->identity.node, &own);
    NODE_FOR_EACH (n, id)
        if (node_peer(n, id)) note_disk(t, id, &node_peer(n, id)->report);
}

/* A disk that other programs have filled since before the start seems tiny. It does not count,
 * because one such disk would otherwise stop the tokens of a healthy majority. */
static int64_t default_bytes_max(const struct tokens *t)
{
    struct node *n = t->node;
    int64_t most = setting_number(n, SETTING_MAXMEMORY);
    most = !most ? BYTES_MAX : most > MAXMEMORY_BYTES_MIN ? most : MAXMEMORY_BYTES_MIN;
    bool has_disk = false;
    NODE_FOR_EACH (n, id) {
        const struct disk_size *d = &t->disk[node_position(id)];
        int64_t share = d->node == id ? (int64_t)(d->bytes / DISK_DIVISOR) : 0;
        if (share < DISK_SHARE_MIN || !node_is_member(n, id) || node_row(n, id)->witness) continue;
        has_disk = true;
        if (share < most) most = share;
    }
    return has_disk ? most : DISK_SHARE_MIN;
}

static void update_limits(struct tokens *t)
{
    struct node *n = t->node;
    bool is_old = !t->measured_at || n->now - t->measured_at >= REPORT_INTERVAL;
    if (!is_old && t->generation == settings_generation(n)) return;
    measure_disks(t);
    int64_t all = setting_number(n, tokens_setting(SETTING_TOKEN_BYTES_MAX));
    int64_t user = setting_number(n, tokens_setting(SETTING_TOKEN_USER_BYTES_MAX));
    if (!all) all = default_bytes_max(t);
    t->generation = settings_generation(n);
    t->bytes_max = all < BYTES_MAX ? all : BYTES_MAX;
    t->user_bytes_max = !user                 ? t->bytes_max / USER_DIVISOR
                        : user < t->bytes_max ? user
                                              : t->bytes_max;
    update_room(t);
}

/* ---- groups ---- */

/* A new leader continues from the last report until it has counted the tokens itself. */
struct group_usage {
    uint16_t slot_lo, slot_hi;
    uint64_t reported_at;
    struct token_usage usage;
};

static void replace_usage(struct tokens *t, struct group_usage *r, struct token_usage *with)
{
    token_usage_merge(&t->total, &r->usage, -1);
    token_usage_merge(&t->total, with, 1);
    token_usage_clear(&r->usage);
    r->usage = *with;
    *with = (struct token_usage){0};
    update_room(t);
}

/* A count of other slots is void, because it would include tokens twice after a split or merge. */
static bool has_slots(const struct group *g, uint16_t lo, uint16_t hi)
{
    return g && g->slot_lo == lo && g->slot_hi == hi && lo < hi && g->node->slot_group[lo] == g->id;
}

static struct group_usage *usage_of(struct tokens *t, const struct group *g)
{
    struct group_usage *r = map_get(&t->groups, g->id);
    if (!r) map_put(&t->groups, g->id, r = mem_zalloc(sizeof *r));
    if (r->slot_lo != g->slot_lo || r->slot_hi != g->slot_hi) {
        update_limits(t);
        replace_usage(t, r, &(struct token_usage){0});
        *r = (struct group_usage){g->slot_lo, g->slot_hi, t->node->now};
    }
    return r;
}

void tokens_charge(struct group *g, uint32_t user_id, struct token_account change)
{
    struct tokens *t = tokens_of(g->node);
    token_usage_add(&usage_of(t, g)->usage, user_id, change);
    token_usage_add(&t->total, user_id, change);
    t->unreported_bytes += change.bytes < 0 ? -change.bytes : change.bytes;
    update_room(t);
}

void tokens_replace(struct group *g, struct token_usage *u)
{
    struct tokens *t = tokens_of(g->node);
    struct group_usage *r = usage_of(t, g);
    t->unreported_bytes += r->usage.all.bytes + u->all.bytes;
    replace_usage(t, r, u);
}

void tokens_list_near_limit(struct group *g, struct map *out)
{
    struct tokens *t = tokens_of(g->node);
    const struct group_usage *r = map_get(&t->groups, g->id);
    struct token_account *a;
    uint32_t id;
    for (size_t at = 0; r && (a = next_account(&r->usage, &at, &id));) {
        int64_t reply_bytes = a->bytes - a->count * TOKEN_OVERHEAD_BYTES;
        if (reply_bytes >= TOKEN_DROP_BYTES_MIN && tokens_are_near_limit(t, id))
            map_put(out, id, t);
    }
}

static bool is_obsolete(struct node *n, uint32_t id, const struct group_usage *r)
{
    const struct group *g = group_find(n, id);
    if (g && g->feature[FEATURE_TOKENS])
        return !r->usage.users.count && !tokens_of(n)->unreported_bytes;
    return !has_slots(g, r->slot_lo, r->slot_hi) || n->now - r->reported_at > REPORT_LIFETIME;
}

static void forget_groups(struct tokens *t, bool all)
{
    SCOPED_BUF ids = {0};
    uint64_t id;
    void *r;
    for (size_t at = 0; map_next(&t->groups, &at, &id, &r);)
        if (all || is_obsolete(t->node, (uint32_t)id, r)) buf_varint(&ids, id);
    for (struct reader in = reader_of(buf_bytes(&ids)); reader_remaining(&in);) {
        r = map_remove(&t->groups, reader_varint(&in));
        replace_usage(t, r, &(struct token_usage){0});
        mem_free(r);
    }
}

/* ---- reports between nodes ---- */

static void put_row(struct buf *out, uint32_t group, const struct group_usage *r)
{
    const struct token_account *a;
    uint32_t id;
    buf_varint(out, group);
    buf_u16(out, r->slot_lo);
    buf_u16(out, r->slot_hi);
    buf_varint(out, r->usage.users.count);
    for (size_t at = 0; (a = next_account(&r->usage, &at, &id));) {
        buf_varint(out, id);
        buf_varint(out, (uint64_t)not_negative(a->count));
        buf_varint(out, (uint64_t)not_negative(a->bytes));
    }
}

static void send_rows(struct node *n, struct buf *rows)
{
    NODE_FOR_EACH (n, id) {
        struct buf *out = node_peer(n, id) ? peer_out(n, id) : NULL;
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_TOKENS);
        buf_append_bytes(out, buf_bytes(rows));
        wire_end(out, begun);
    }
    buf_clear(rows);
}

static void send_report(struct tokens *t)
{
    struct node *n = t->node;
    SCOPED_BUF rows = {0};
    t->unreported_bytes = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        struct group_usage *r = g->feature[FEATURE_TOKENS] ? map_get(&t->groups, g->id) : NULL;
        if (!r) continue;
        r->reported_at = n->now;
        put_row(&rows, g->id, r);
        if (rows.size >= FRAME_BYTES) send_rows(n, &rows);
    }
    if (rows.size) send_rows(n, &rows);
}

static void read_row(struct tokens *t, struct reader *in)
{
    const struct group *g = group_find(t->node, (uint32_t)reader_bounded(in, RING_GROUP_ID_MAX));
    uint16_t lo = reader_u16(in), hi = reader_u16(in);
    struct token_usage u = {0};
    for (uint64_t users = reader_varint(in); users && !in->bad; users--) {
        uint32_t id = (uint32_t)reader_bounded(in, UINT32_MAX);
        struct token_account a = {
            (int64_t)reader_bounded(in, (uint64_t)(2 * BYTES_MAX - u.all.count))};
        a.bytes = (int64_t)reader_bounded(in, (uint64_t)(2 * BYTES_MAX - u.all.bytes));
        token_usage_add(&u, id, a);
    }
    if (!in->bad && has_slots(g, lo, hi) && !g->feature[FEATURE_TOKENS]) {
        struct group_usage *r = usage_of(t, g);
        r->reported_at = t->node->now;
        replace_usage(t, r, &u);
    }
    token_usage_clear(&u);
}

static bool on_frame(struct peer *p, struct bytes payload)
{
    struct reader in = reader_of(payload);
    while (reader_remaining(&in) && !in.bad) read_row(tokens_of(p->node), &in);
    return !in.bad;
}

static void tokens_tick(struct node *n)
{
    struct tokens *t = tokens_of(n);
    token_scan_tick(t);
    if (!t->groups.count) return;
    update_limits(t);
    if (node_every(n, &t->report_at, REPORT_INTERVAL) ||
        t->unreported_bytes > t->user_bytes_max / REPORT_DIVISOR)
        send_report(t);
    forget_groups(t, false);
}

/* ---- reports to operators ---- */

/* Returns the bytes of the restricted user that has the most, and sets *name to its name or "". */
static int64_t largest_user(const struct tokens *t, const char **name)
{
    const struct token_account *a;
    int64_t bytes = 0;
    uint32_t id;
    *name = "";
    for (size_t at = 0; (a = next_account(&t->total, &at, &id));) {
        const struct user *u = map_get(&t->node->access.users->by_id, id);
        if (u && a->bytes > bytes) bytes = a->bytes, *name = u->name;
    }
    return bytes;
}

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    struct tokens *t = tokens_of(n);
    const char *user;
    (void)db;
    update_limits(t);
    fields_i64(out, "tokens", not_negative(t->total.all.count));
    fields_i64(out, "token_bytes", not_negative(t->total.all.bytes));
    fields_i64(out, "token_bytes_max", t->bytes_max);
    fields_i64(out, "token_user_bytes", largest_user(t, &user));
    fields_i64(out, "token_user_bytes_max", t->user_bytes_max);
    fields_u64(out, "token_replies_dropped", t->replies_dropped);
}

static void put_status(struct node *n, json_t *cluster)
{
    struct tokens *t = tokens_of(n);
    const char *user;
    update_limits(t);
    json_t *o =
        json_pack("{sI sI sI sI sI}", "count", (json_int_t)not_negative(t->total.all.count),
                  "bytes", (json_int_t)not_negative(t->total.all.bytes), "bytes_max",
                  (json_int_t)t->bytes_max, "user_bytes", (json_int_t)largest_user(t, &user),
                  "user_bytes_max", (json_int_t)t->user_bytes_max);
    json_object_set_new(o, "user", json_string(user));
    json_object_set_new(cluster, "tokens", o);
}

/* ---- the table ---- */

static void tokens_init(struct node *n)
{
    struct tokens *t = n->feature[FEATURE_TOKENS] = mem_zalloc(sizeof *t);
    t->node = n;
}

static void tokens_free(struct node *n)
{
    struct tokens *t = tokens_of(n);
    for (uint32_t i = 0; i < n->group_count; i++) token_scan_free(n->group[i]);
    forget_groups(t, true);
    map_deinit(&t->groups);
    token_usage_clear(&t->total);
    mem_free(t);
}

static const struct feature_info info[] = {{"Tokens", put_info}, {0}};

static const struct feature tokens_feature = {
    .init = tokens_init,
    .free = tokens_free,
    .tick = tokens_tick,
    .frame = WIRE_TOKENS,
    .on_frame = on_frame,
    .info = info,
    .put_status = put_status,
    .leader = &token_scan_hooks,
    .internal_command_ran = token_scan_on_command,
    .diagnose_last = tokens_diagnose,
};
EXTENSION_ADD(features, tokens_feature);
