/* Records the nodes' certificates in the cluster map, and revokes those of a removed host
 * (ring/certificates.h). */
#include "redis/internal/cluster_map_rows.h"
#include "ring/certificates.h"

/* Returns false if the row must first be loaded from disk. */
static bool read_list(struct map_change *c, struct buf *list)
{
    struct ring_row row;
    enum row_found found = map_get_row(c->v, RING_ROW_PARAMETERS, 0, &row);
    if (found == ROW_FOUND) buf_append_bytes(list, row.parameters.list);
    return found != ROW_MISS;
}

static void write_list(struct map_change *c, const struct buf *list)
{
    map_put_row(c, &(struct ring_row){RING_ROW_PARAMETERS, .parameters.list = buf_bytes(list)});
}

static void put(struct buf *list, const struct certificate *c)
{
    SCOPED_BUF set = {0};
    certificates_append(&set, c);
    parameters_update(list, buf_bytes(&set), BYTES(""));
}

/* Gives the certificates of the disk `from` to the disk `to`, or revokes them if that is 0. */
static void hand_over(struct buf *list, uint64_t from, uint64_t to)
{
    SCOPED_BUF set = {0};
    struct certificate c;
    for (struct reader r = reader_of(buf_bytes(list)); certificates_next(&r, &c);) {
        if (c.state != CERTIFICATE_OWNED || c.disk != from) continue;
        c.disk = to;
        if (!to) c.state = CERTIFICATE_REVOKED;
        certificates_append(&set, &c);
    }
    parameters_update(list, buf_bytes(&set), BYTES(""));
}

static bool owns_any(const struct buf *list, uint64_t disk)
{
    struct certificate c;
    for (struct reader r = reader_of(buf_bytes(list)); certificates_next(&r, &c);)
        if (c.state == CERTIFICATE_OWNED && c.disk == disk) return true;
    return false;
}

static bool has_same_address(const struct ring_node *a, const struct ring_node *b)
{
    return a->peer[0] && strcmp(a->peer, b->peer) == 0;
}

/* ---- recording ---- */

struct owner_search {
    uint64_t disk;
    const struct ring_node *user;
    bool is_other_host;
};

static void visit_owner(void *ctx, const struct ring_node *n)
{
    struct owner_search *s = ctx;
    s->is_other_host |= n->disk == s->disk && n->state != RING_NODE_REMOVED &&
                        !ring_same_host(n, s->user) && !has_same_address(n, s->user);
}

/* Returns false if the list is full of certificates that are still valid. */
static bool make_room(struct buf *list, int64_t now_s)
{
    SCOPED_BUF removed = {0};
    struct certificate c, oldest = {.expiry_s = INT64_MAX};
    size_t count = 0;
    for (struct reader r = reader_of(buf_bytes(list)); certificates_next(&r, &c);) {
        count++;
        if (c.expiry_s < oldest.expiry_s) oldest = c;
    }
    if (count < CERTIFICATES_MAX) return true;
    certificates_append(&removed, &oldest);
    parameters_update(list, BYTES(""), buf_bytes(&removed));
    return oldest.expiry_s < now_s;
}

void map_certificate(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF list = {0};
    struct map_change c;
    struct ring_node n;
    struct certificate known, used = {0};
    int64_t id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) ||
        !arg_i64(&c, a, 5, &used.expiry_s) || !map_get_node(&c, id, &n) || !read_list(&c, &list))
        return;
    if (a->v[4].size != CERTIFICATE_ID_CHARS || memchr(a->v[4].data, 0, CERTIFICATE_ID_CHARS) ||
        used.expiry_s < 0 || !n.disk || n.state == RING_NODE_REMOVED)
        return reply_error(out, ERR_SYNTAX);
    memcpy(used.key_id, a->v[4].data, CERTIFICATE_ID_CHARS);
    bool is_known = certificates_find(buf_bytes(&list), used.key_id, &known);
    if (is_known && known.state == CERTIFICATE_OWNED) {
        struct owner_search s = {known.disk, &n};
        if (!map_visit(v, &(struct map_visitor){.node = visit_owner, .ctx = &s})) return;
        if (s.is_other_host)
            known.state = CERTIFICATE_SHARED;
        else /* this node has succeeded the owner on its host */
            hand_over(&list, known.disk, n.disk);
    }
    if (is_known) used.state = known.state;
    if (is_known && known.expiry_s > used.expiry_s) used.expiry_s = known.expiry_s;
    if (used.state == CERTIFICATE_OWNED) used.disk = n.disk;
    bool fits = is_known || make_room(&list, v->now_ms / 1000);
    put(&list, &used);
    if (!fits || list.size > PARAMETERS_BYTES_MAX)
        return reply_failf(out, FAILURE_LIMIT,
                           "the cluster map has no room for another certificate until one expires");
    write_list(&c, &list);
    map_change_end(&c);
    reply_ok(out);
}

/* ---- revoking ---- */

struct replacement_search {
    const struct buf *list;
    const struct ring_node *removed, *owner;
    size_t count;
    uint64_t disk;
};

/* A later node at the owner's address may be the same machine with a new disk. If it has recorded a
 * key of its own, it does not use one of the owner's. */
static void visit_replacement(void *ctx, const struct ring_node *n)
{
    struct replacement_search *s = ctx;
    for (size_t i = 0; i < s->count; i++)
        if (s->removed[i].id == n->id) return;
    if (n->state == RING_NODE_REMOVED || !n->disk) return;
    if (ring_same_host(n, s->owner) ||
        (has_same_address(n, s->owner) && !owns_any(s->list, n->disk)))
        s->disk = n->disk;
}

bool map_revoke_certificates(struct map_change *c, const struct ring_node *removed, size_t count)
{
    SCOPED_BUF list = {0};
    bool changed = false;
    if (!read_list(c, &list)) return false;
    for (const struct ring_node *n = removed; n < removed + count; n++) {
        struct replacement_search replacement = {&list, removed, n, count};
        if (!owns_any(&list, n->disk)) continue;
        if (!map_visit(c->v, &(struct map_visitor){.node = visit_replacement, .ctx = &replacement}))
            return false;
        hand_over(&list, n->disk, replacement.disk);
        changed = true;
    }
    if (changed) write_list(c, &list);
    return true;
}
