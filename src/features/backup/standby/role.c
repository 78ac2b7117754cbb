#include "features/backup/standby/role.h"

#include "base/array.h"
#include "base/codec.h"
#include "redis/command/follow.h"
#include "redis/internal/cluster_map_rows.h"
#include "shard/key_layout.h"

#define ROW_ROLE 'r'

#define ERR_CHANGED                                                                                \
    "CHANGED the cluster's role or revision is not the expected one; nothing was changed. Read "   \
    "SYNOD STANDBY STATUS again"

/* ---- the row ---- */

static void backup_codec(struct codec *c, struct role_backup *b)
{
    codec_u64(c, &b->id);
    codec_text(c, b->target, sizeof b->target);
    codec_text(c, b->endpoint, sizeof b->endpoint);
}

static void row_codec(struct codec *c, struct role_row *row)
{
    codec_u64(c, &row->revision);
    codec_varint(c, &row->hold, ROLE_RETIRED);
    codec_varint(c, &row->forced, 1);
    codec_u64(c, &row->last_ms);
    backup_codec(c, &row->peer);
    backup_codec(c, &row->owed);
    codec_u64(c, &row->owed_serial);
    codec_u64(c, &row->mark_successor);
    codec_u64(c, &row->mark_serial);
    codec_u64(c, &row->overridden);
    codec_varint(c, &row->accepts_loss, 1);
    codec_u64(c, &row->refused_ms);
    codec_end(c);
}

/* `to` must be zeroed. */
static bool copy_text(char *to, size_t size, struct bytes text)
{
    if (text.size && text.size < size) memcpy(to, text.data, text.size);
    return strlen(to) == text.size;
}

static bool row_decode(struct bytes value, struct role_row *row)
{
    *row = (struct role_row){0};
    return !value.size || CODEC_DECODE(row_codec, row, value);
}

bool role_decode(struct bytes in, struct role_rows *r)
{
    struct reader at = reader_of(in);
    return row_decode(reader_blob(&at), &r->row) &&
           standby_state_decode(reader_blob(&at), &r->state) && !at.bad;
}

bool role_parse_backup(const struct bytes arg[3], struct role_backup *b)
{
    *b = (struct role_backup){0};
    return bytes_to_hex64(arg[0], &b->id) && b->id && arg[1].size &&
           copy_text(b->target, sizeof b->target, arg[1]) &&
           copy_text(b->endpoint, sizeof b->endpoint, arg[2]);
}

static struct buf row_key(void)
{
    struct buf key = {0};
    keys_kind(&key, 0, KEYS_FOLLOW);
    buf_u8(&key, ROW_ROLE);
    return key;
}

/* Returns false after a cache miss or an error reply. */
static bool read_rows(struct view *v, struct role_rows *r, struct reply *out)
{
    struct buf key = row_key();
    struct bytes value;
    enum view_result found = view_get(v, buf_bytes(&key), &value);
    buf_deinit(&key);
    if (found == VIEW_MISS) return false;
    if (row_decode(found == VIEW_FOUND ? value : BYTES(""), &r->row))
        return standby_state_read(v, &r->state, out);
    reply_error(out, "ERR the stored role of the cluster is damaged; restore it from a backup");
    return false;
}

/* ---- the role ---- */

static bool is_paused(const struct role_rows *r)
{
    return r->state.phase == STANDBY_PAUSING || r->state.phase == STANDBY_PAUSED;
}

enum role role_of(const struct role_rows *r)
{
    if (is_paused(r)) return r->row.hold ? r->row.hold : ROLE_YIELDING;
    if (r->state.phase == STANDBY_FOLLOWING)
        return r->state.end_requested || r->row.forced ? ROLE_PROMOTING : ROLE_STANDBY;
    return r->state.phase == STANDBY_ENDING && !r->row.hold ? ROLE_PROMOTING : ROLE_PRIMARY;
}

const char *role_name(enum role role)
{
    static const char *const names[] = {"primary", "yielding", "released",
                                        "retired", "standby",  "promoting"};
    return names[role];
}

bool role_is_settled(const struct role_rows *r)
{
    return r->state.phase != STANDBY_PAUSING && r->state.phase != STANDBY_ENDING;
}

struct role_backup role_peer(const struct role_rows *r)
{
    struct role_backup b = {r->state.archive};
    if (r->row.hold) return r->row.peer;
    memcpy(b.target, r->state.source, sizeof b.target);
    memcpy(b.endpoint, r->state.endpoint, sizeof b.endpoint);
    return b;
}

/* ---- changes; each function returns false after a cache miss or an error reply ---- */

struct change {
    struct view *v;
    struct reply *out;
    const struct bytes *arg;
    uint32_t arg_count;
    struct role_rows rows;
    struct role_row *row; /* in `rows` */
};

static bool reject(struct change *c, const char *error)
{
    reply_error(c->out, error);
    return false;
}

static bool request(struct change *c, struct standby_request r)
{
    return standby_request_apply(c->v, &r, c->out);
}

static bool yield(struct change *c)
{
    struct map_change map;
    if (!map_change_begin(&map, c->v, c->out)) return false;
    if (map.settings.has_feeds)
        return reject(c, "ERR this cluster has change feeds, which a standby cannot keep; let "
                         "their consumers finish, and drop them with FEED DROP");
    if (!role_parse_backup(c->arg, &c->row->peer)) return reject(c, ERR_SYNTAX);
    if (c->row->owed.id == c->row->peer.id) c->row->owed = (struct role_backup){0};
    c->row->hold = ROLE_YIELDING;
    c->row->forced = false;
    c->row->last_ms = 0;
    return request(c, (struct standby_request){STANDBY_PAUSE});
}

static bool end(struct change *c)
{
    return request(c, (struct standby_request){STANDBY_END});
}

static bool resume(struct change *c)
{
    bool may = role_of(&c->rows) == ROLE_YIELDING;
    return may ? end(c) : reject(c, ERR_CHANGED);
}

static bool release(struct change *c)
{
    c->row->hold = ROLE_RELEASED;
    return true;
}

static bool promote(struct change *c)
{
    int64_t objid_max;
    if (!bytes_to_i64(c->arg[0], &c->row->last_ms) || !bytes_to_i64(c->arg[1], &objid_max))
        return reject(c, ERR_SYNTAX);
    return request(c, (struct standby_request){STANDBY_END, c->row->last_ms,
                                               .objid_max = (uint64_t)objid_max});
}

static bool follow(struct change *c)
{
    const struct role_backup *b = &c->row->peer;
    int64_t first_ms;
    if (!bytes_to_i64(c->arg[0], &first_ms) || first_ms <= 0) return reject(c, ERR_SYNTAX);
    c->row->hold = ROLE_PRIMARY;
    return request(c, (struct standby_request){STANDBY_FOLLOW, first_ms, b->id, 0,
                                               bytes_str(b->target), bytes_str(b->endpoint)});
}

static bool end_forced(struct change *c)
{
    struct role_backup other = role_peer(&c->rows);
    c->row->refused_ms = 0;
    if (*other.target) {
        c->row->owed = other;
        c->row->owed_serial = c->row->revision;
    }
    return end(c);
}

/* A standby first applies what it can; the leader then sends END or REFUSE. */
static bool force(struct change *c)
{
    struct role_row *row = c->row;
    row->overridden = 0;
    if (c->arg_count && !bytes_to_hex64(c->arg[0], &row->overridden)) return reject(c, ERR_SYNTAX);
    row->accepts_loss = c->arg_count && bytes_equal(c->arg[1], BYTES("1"));
    row->forced = true;
    return c->rows.state.phase == STANDBY_FOLLOWING || end_forced(c);
}

static bool refuse(struct change *c)
{
    uint64_t ms;
    if (!bytes_to_hex64(c->arg[0], &ms) || c->rows.state.end_requested)
        return reject(c, ERR_SYNTAX);
    if (c->row->refused_ms < (int64_t)ms) c->row->refused_ms = (int64_t)ms;
    c->row->forced = false;
    return true;
}

bool role_forwards_mark(const struct role_rows *r)
{
    return role_of(r) == ROLE_STANDBY && r->row.mark_successor &&
           r->row.mark_successor != r->state.archive;
}

static bool marked(struct change *c)
{
    c->row->owed = (struct role_backup){0};
    return true;
}

/* A standby only records the mark. The new revision still stops a PROMOTE that is on its way. */
static bool retire(struct change *c)
{
    struct role_row *row = c->row;
    uint64_t revision;
    if (!bytes_to_hex64(c->arg[0], &row->mark_successor) ||
        !bytes_to_hex64(c->arg[1], &row->mark_serial) || !bytes_to_hex64(c->arg[2], &revision))
        return reject(c, ERR_SYNTAX);
    if (row->revision < revision) row->revision = revision;
    if (role_forwards_mark(&c->rows)) {
        row->owed = role_peer(&c->rows);
        row->owed_serial = row->mark_serial;
        row->overridden = 0;
    }
    if (role_of(&c->rows) == ROLE_STANDBY) return true;
    struct role_backup known = role_peer(&c->rows);
    row->peer = known.id == row->mark_successor ? known : (struct role_backup){row->mark_successor};
    row->hold = ROLE_RETIRED;
    return request(c, (struct standby_request){STANDBY_PAUSE});
}

#define IN(role) (1u << ROLE_##role)

static const struct verb {
    const char *name;
    bool (*apply)(struct change *c);
    uint32_t arg_count;
    unsigned roles;      /* in which it is allowed */
    bool even_unsettled; /* see role_is_settled */
} verbs[] = {
    {"yield", yield, 3, IN(PRIMARY)},
    {"resume", resume, 0, IN(YIELDING) | IN(RELEASED), true},
    {"release", release, 0, IN(YIELDING)},
    {"promote", promote, 2, IN(STANDBY)},
    {"follow", follow, 1, IN(RELEASED)},
    {"force", force, 0, IN(STANDBY) | IN(RELEASED) | IN(RETIRED)},
    {"force", force, 2, IN(STANDBY) | IN(RELEASED) | IN(RETIRED)},
    {"end", end_forced, 0, IN(PROMOTING)},
    {"refuse", refuse, 1, IN(PROMOTING)},
    {"marked", marked, 0, ~0u, true},
    {"retire", retire, 3, ~IN(PROMOTING)},
};

static void change_role(struct change *c, const struct verb *verb, uint64_t revision)
{
    if (!read_rows(c->v, &c->rows, c->out)) return;
    if (c->row->revision != revision || !(verb->roles >> role_of(&c->rows) & 1) ||
        !(verb->even_unsettled || role_is_settled(&c->rows)))
        return reply_error(c->out, ERR_CHANGED);
    c->row->revision++;
    if (!verb->apply(c)) return;
    struct buf key = row_key(), value = {0};
    CODEC_WRITE(row_codec, c->row, &value);
    view_put(c->v, buf_bytes(&key), buf_bytes(&value));
    buf_deinit(&key);
    buf_deinit(&value);
    reply_ok(c->out);
}

void role_set(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct change c = {v, out, a->v + 5, a->count - 5, .row = &c.rows.row};
    int64_t revision;
    for (const struct verb *verb = verbs; verb < verbs + COUNT_OF(verbs); verb++)
        if (bytes_equal_nocase(a->v[3], verb->name) && a->count == 5 + verb->arg_count &&
            bytes_to_i64(a->v[4], &revision))
            return change_role(&c, verb, (uint64_t)revision);
    reply_error(out, ERR_SYNTAX);
}

void role_get(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct role_rows r;
    struct buf part = {0}, both = {0};
    (void)a;
    if (!read_rows(v, &r, out)) return;
    CODEC_WRITE(row_codec, &r.row, &part);
    buf_blob(&both, buf_bytes(&part));
    buf_clear(&part);
    standby_state_encode(&r.state, &part);
    buf_blob(&both, buf_bytes(&part));
    reply_bulk(out, buf_bytes(&both));
    buf_deinit(&part);
    buf_deinit(&both);
}
