/* The rows and the internal commands of a standby; see standby.h. */
#include "features/backup/standby/state.h"
#include "base/array.h"
#include "base/codec.h"
#include "redis/command/follow.h"
#include "redis/command/scan_txn.h"
#include "redis/encoding/object.h"
#include "node/cluster/agreed_options.h"
#include "redis/internal/cluster_map_rows.h"
#include "features/backup/standby/role.h"
#include "redis/index/catalog_row.h"
#include "ring/parameters.h"
#include "shard/effects.h"

#define STATE_VERSION  1
#define WIPE_ROWS_MAX  2000
#define WIPE_BYTES_MAX (1u << 20)
#define ERR_BAD        "ERR malformed internal request of a standby; this is a bug in synod"

/* ---- rows ---- */

void standby_row_key(struct buf *out, enum standby_row row)
{
    keys_kind(out, 0, KEYS_FOLLOW);
    buf_u8(out, (uint8_t)row);
}

void standby_part_key(struct buf *out, uint32_t part)
{
    standby_row_key(out, STANDBY_ROW_PART);
    for (int shift = 24; shift >= 0; shift -= 8) buf_u8(out, (uint8_t)(part >> shift));
}

uint8_t standby_row_of(struct bytes key)
{
    return key.size >= STANDBY_ROW_HEAD && key.data[2] == KEYS_FOLLOW ? key.data[3] : 0;
}

int64_t standby_state_fresh_ms(const struct standby_state *s)
{
    return s->phase == STANDBY_FOLLOWING ? s->fresh_ms : s->phase == STANDBY_PAUSED ? s->own_ms : 0;
}

static void state_codec(struct codec *c, struct standby_state *s)
{
    codec_version(c, STATE_VERSION);
    codec_varint(c, &s->phase, STANDBY_PAUSED); /* follow.c reads this byte */
    codec_varint(c, &s->loading, 1);
    codec_flags(c, CODEC_VARINT, 0b111, &s->end_requested, &s->had_lost_steps, &s->reloading);
    codec_u64(c, &s->stamp);
    codec_u64(c, &s->archive);
    codec_u64(c, &s->point_ms);
    codec_u64(c, &s->fresh_ms);
    codec_u64(c, &s->end_ms);
    codec_u64(c, &s->own_ms);
    codec_u64(c, &s->objid_max);
    codec_u64(c, &s->index);
    codec_u64(c, &s->reserved_next);
    codec_u64(c, &s->fresh_ms_max);
    codec_u32(c, &s->next_part);
    codec_u32(c, &s->part_end);
    codec_text(c, s->source, sizeof s->source);
    codec_text(c, s->endpoint, sizeof s->endpoint);
    codec_end(c);
}

void standby_state_encode(const struct standby_state *s, struct buf *out)
{
    CODEC_WRITE(state_codec, s, out);
}

static bool copy_text(char *to, size_t size, struct bytes text)
{
    if (text.size >= size || (text.size && memchr(text.data, 0, text.size))) return false;
    if (text.size) memcpy(to, text.data, text.size);
    to[text.size] = 0;
    return true;
}

bool standby_state_decode(struct bytes in, struct standby_state *s)
{
    *s = (struct standby_state){0};
    return !in.size || CODEC_DECODE(state_codec, s, in);
}

bool standby_state_read(struct view *v, struct standby_state *s, struct reply *out)
{
    struct buf key = {0};
    struct bytes value;
    standby_row_key(&key, STANDBY_ROW_STATE);
    enum view_result found = view_get(v, buf_bytes(&key), &value);
    buf_deinit(&key);
    if (found == VIEW_MISS) return false;
    if (standby_state_decode(found == VIEW_FOUND ? value : BYTES(""), s)) return true;
    reply_error(out, "ERR the stored state of the standby is damaged; make a new standby");
    return false;
}

static void state_write(struct view *v, const struct standby_state *s)
{
    struct buf key = {0}, value = {0};
    standby_row_key(&key, STANDBY_ROW_STATE);
    standby_state_encode(s, &value);
    view_put(v, buf_bytes(&key), buf_bytes(&value));
    buf_deinit(&key);
    buf_deinit(&value);
}

static void reply_state(struct reply *out, const struct standby_state *s)
{
    SCOPED_BUF value = {0};
    if (s->stamp) standby_state_encode(s, &value);
    reply_bulk(out, buf_bytes(&value));
}

static void standby_state(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct standby_state s;
    (void)a;
    if (standby_state_read(v, &s, out)) reply_state(out, &s);
}

/* ---- requests; each function returns an error, or NULL ---- */

static const char *request_pause(const struct view *v, struct standby_state *s)
{
    if (s->phase == STANDBY_PAUSING || s->phase == STANDBY_PAUSED) return NULL;
    if (s->phase != STANDBY_NONE) return "ERR this cluster is a standby, not a primary";
    if (view_is_following(v))
        return "ERR a migration is filling this cluster; end it with `synod migrate --promote` or "
               "`synod migrate --abandon` first";
    s->phase = STANDBY_PAUSING;
    return NULL;
}

/* A feed would allocate object ids, and would report the rows of steps as changes. */
static const char *request_follow(const struct standby_request *r, bool has_feeds,
                                  struct standby_state *s)
{
    if (s->phase == STANDBY_FOLLOWING && s->archive == r->archive) return NULL;
    if (s->phase != STANDBY_PAUSED) return "ERR only a paused primary can begin to follow a backup";
    if (s->archive == r->archive && r->ms < s->point_ms)
        return "ERR this cluster has already applied that backup beyond the given time";
    if (has_feeds)
        return "ERR a standby cannot have change feeds; drop them with FEED DROP, and try again";
    *s = (struct standby_state){.phase = STANDBY_FOLLOWING,
                                .archive = r->archive,
                                .point_ms = r->ms,
                                .fresh_ms = r->ms < s->own_ms ? r->ms : s->own_ms,
                                .objid_max = s->objid_max,
                                .stamp = s->stamp,
                                .reserved_next = s->reserved_next};
    if (r->source.size && copy_text(s->source, sizeof s->source, r->source) &&
        copy_text(s->endpoint, sizeof s->endpoint, r->endpoint))
        return NULL;
    return "ERR the backup target to follow is empty or too long";
}

static const char *request_end(const struct standby_request *r, struct standby_state *s)
{
    if (r->objid_max >= STANDBY_OBJID_MIN) return ERR_BAD;
    if (s->phase == STANDBY_NONE || s->phase == STANDBY_ENDING) return NULL;
    if (s->reloading && !r->ms)
        return "ERR this standby is reloading its data; wait until that has ended";
    if (s->objid_max < r->objid_max) s->objid_max = r->objid_max;
    if (s->phase == STANDBY_FOLLOWING) {
        s->end_requested = true;
        s->end_ms = r->ms;
    } else
        s->phase = STANDBY_ENDING;
    return NULL;
}

/* The new stamp makes a step fail that was computed before the request. */
bool standby_request_apply(struct view *v, const struct standby_request *r, struct reply *out)
{
    struct standby_state s;
    struct map_change map;
    struct buf before = {0}, after = {0};
    if (!map_change_begin(&map, v, out) || !standby_state_read(v, &s, out)) return false;
    standby_state_encode(&s, &before);
    const char *error = r->action == STANDBY_PAUSE ? request_pause(v, &s)
                        : r->action == STANDBY_FOLLOW
                            ? request_follow(r, map.settings.has_feeds, &s)
                            : request_end(r, &s);
    standby_state_encode(&s, &after);
    s.stamp++;
    if (error)
        reply_error(out, error);
    else if (!bytes_equal(buf_bytes(&before), buf_bytes(&after)))
        state_write(v, &s);
    buf_deinit(&before);
    buf_deinit(&after);
    return !error;
}

static bool parse_request(const struct cmd_args *a, struct standby_request *r)
{
    int64_t first, second;
    bool numbers = a->count >= 6 && bytes_to_i64(a->v[4], &first) && bytes_to_i64(a->v[5], &second);
    if (a->count == 4 && arg_is(a, 3, "pause"))
        *r = (struct standby_request){STANDBY_PAUSE};
    else if (a->count == 6 && numbers && arg_is(a, 3, "end"))
        *r = (struct standby_request){STANDBY_END, first, .objid_max = (uint64_t)second};
    else if (a->count == 8 && numbers && second > 0 && arg_is(a, 3, "follow"))
        *r = (struct standby_request){STANDBY_FOLLOW, second, (uint64_t)first, 0, a->v[6], a->v[7]};
    else
        return false;
    return true;
}

void standby_request(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct standby_request r;
    if (!parse_request(a, &r)) return reply_error(out, ERR_BAD);
    if (standby_request_apply(v, &r, out)) standby_state(v, a, out);
}

/* ---- steps ---- */

struct groups {
    const struct locked_group *at;
    size_t count;
};

static void put_indexes(struct view *v, struct bytes row, struct groups groups)
{
    SCOPED_BUF key = {0};
    for (size_t i = 0; i < groups.count; i++) {
        keys_kind(&key, groups.at[i].slot_lo, KEYS_INDEX_CATALOG);
        view_put(v, buf_bytes(&key), row);
    }
}

/* Replaces the catalog of search indexes in all groups, if there is one. */
static void change_indexes(struct view *v, void (*change)(struct bytes row, struct buf *out),
                           struct groups groups)
{
    SCOPED_BUF changed = {0};
    struct bytes row;
    if (view_get(v, CATALOG_FIRST_KEY, &row) != VIEW_FOUND) return;
    change(row, &changed);
    put_indexes(v, buf_bytes(&changed), groups);
}

/* A CLEAR of a batch covers all slots, whereas a group accepts only one for exactly its own. */
static void apply_batch(struct view *v, struct bytes effects, struct groups groups)
{
    struct effect e;
    for (struct reader r = reader_of(effects); !v->missed && effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_PUT)
            bytes_equal(e.key, CATALOG_FIRST_KEY) ? put_indexes(v, e.value, groups)
                                                  : view_put(v, e.key, e.value);
        if (e.op == EFFECT_DEL) view_del(v, e.key);
        if (e.op == EFFECT_TRASH) view_trash(v, e.key);
        if (e.op == EFFECT_COUNT) view_count(v, effect_count_change(&e));
        for (size_t i = 0; e.op == EFFECT_CLEAR && i < groups.count; i++)
            view_clear(v, groups.at[i].slot_lo, groups.at[i].slot_hi, e.dbs);
        /* The primary drops its indexes only when it commits the flush, which may be later. */
        if (e.op == EFFECT_CLEAR && e.dbs & 1) change_indexes(v, catalog_drop_all, groups);
    }
}

static void apply_part(struct view *v, uint32_t part, struct groups groups)
{
    SCOPED_BUF key = {0};
    struct bytes value;
    standby_part_key(&key, part);
    if (view_get(v, buf_bytes(&key), &value) == VIEW_FOUND) {
        struct buf effects = buf_copy(value);
        view_del(v, buf_bytes(&key));
        apply_batch(v, buf_bytes(&effects), groups);
        buf_deinit(&effects);
    }
}

static bool is_unreadable(const struct standby_state *s)
{
    return s->loading || standby_has_lost_steps(s);
}

/* Gives all groups the follow epoch that the new state calls for, and raises s->objid_max. */
static void set_modes(struct view *v, struct standby_state *s, int64_t now_ms, struct groups groups)
{
    uint32_t epoch = 0;
    bool on = s->phase != STANDBY_NONE;
    for (const struct locked_group *g = groups.at; g < groups.at + groups.count; g++) {
        uint32_t own = standby_plain_epoch(g->follow_epoch) & ~FOLLOW_FLAGS;
        if (epoch < own) epoch = own;
        if (s->objid_max < g->objid_next) s->objid_max = g->objid_next;
    }
    epoch += epoch % 2 != on;
    uint32_t steps = (groups.at->follow_epoch | ~STANDBY_STEP_BITS) + 1;
    if (on) epoch = (epoch & ~STANDBY_STEP_BITS) | (steps & STANDBY_STEP_BITS) | FOLLOW_STANDBY;
    if (is_unreadable(s)) epoch |= FOLLOW_LOADING;
    epoch = follow_with_unchecked(epoch, false);
    for (const struct locked_group *g = groups.at; g < groups.at + groups.count; g++)
        view_set_mode(v, &(struct group_mode){g->slot_lo, epoch, s->objid_max, now_ms});
    if (!on) follow_put_settled(v, epoch);
}

/* Only an unsafe recovery, or disks that were set back, can make the counts of steps differ. */
static bool have_same_steps(struct groups groups)
{
    for (size_t i = 1; i < groups.count; i++)
        if ((groups.at[i].follow_epoch ^ groups.at->follow_epoch) & ~FOLLOW_UNCHECKED) return false;
    return true;
}

/* A merge of groups whose counts differ sets FOLLOW_LOADING. */
static bool finds_lost_steps(const struct standby_state *s, struct groups groups)
{
    if (s->phase != STANDBY_FOLLOWING || !groups.count) return false;
    return !have_same_steps(groups) ||
           (groups.at->follow_epoch & FOLLOW_LOADING && !is_unreadable(s));
}

static struct groups groups_of(const struct buf *locked)
{
    return (struct groups){(const struct locked_group *)(void *)locked->data,
                           locked->size / sizeof(struct locked_group)};
}

static void standby_compare(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF locked = {0};
    (void)a;
    if (view_require_coordinator(v) && scan_txn_lock_groups(v, &locked))
        reply_i64(out, have_same_steps(groups_of(&locked)));
}

static void standby_step(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct standby_state old, s;
    SCOPED_BUF locked = {0};
    int64_t stamp, now_ms = 0;
    bool locks_groups = a->v[6].size > 0;
    if (!view_require_coordinator(v) || !standby_state_read(v, &old, out)) return;
    if (!bytes_to_i64(a->v[3], &stamp) || !standby_state_decode(a->v[4], &s) ||
        (locks_groups && !bytes_to_i64(a->v[6], &now_ms)))
        return reply_error(out, ERR_BAD);
    /* An earlier attempt of this step has committed, but its reply was lost. */
    if (old.stamp == s.stamp) return reply_state(out, &old);
    if (old.stamp != (uint64_t)stamp) return reply_fail(out, FAILURE_STALE_STEP);
    if (!locks_groups || scan_txn_lock_groups(v, &locked)) {
        struct groups groups = groups_of(&locked);
        if (finds_lost_steps(&old, groups)) {
            old.stamp = s.stamp;
            old.point_ms = old.fresh_ms = 0;
            s = old;
        } else {
            if (s.next_part > old.next_part) apply_part(v, old.next_part, groups);
            apply_batch(v, a->v[5], groups);
        }
        /* With new ids, all groups build the indexes again. */
        if (old.had_lost_steps && s.phase == STANDBY_NONE)
            change_indexes(v, catalog_renumber, groups);
        s.had_lost_steps =
            s.phase == STANDBY_ENDING && (old.had_lost_steps || standby_has_lost_steps(&old));
        if (locks_groups) set_modes(v, &s, now_ms, groups);
        state_write(v, &s);
        reply_state(out, &s);
    }
}

/* ---- reloading ---- */

struct wipe {
    struct buf keys;   /* blobs */
    struct buf counts; /* struct key_count */
    struct buf next;
    size_t visited, bytes, key_bytes_max;
};

static bool wipe_row(void *ctx, struct bytes key, struct bytes value)
{
    struct wipe *w = ctx;
    struct object o;
    if (w->visited++ == WIPE_ROWS_MAX || w->bytes > WIPE_BYTES_MAX ||
        w->keys.size > w->key_bytes_max)
        return buf_append_bytes(&w->next, key), false;
    w->bytes += value.size;
    if (key.data[2] < KEYS_META && key.data[2] != KEYS_SCRIPT &&
        standby_row_of(key) != STANDBY_ROW_TXN)
        return true;
    buf_blob(&w->keys, key);
    if (keys_is_meta(key) && object_decode(key, value, &o) && !o.hidden)
        buf_append(&w->counts,
                   &(struct key_count){o.slot, keys_meta_db(key), -1, -(int64_t)o.live_bytes},
                   sizeof(struct key_count));
    return true;
}

/* A flush would not do, because it deletes elements later, and the same object ids will return.
 * Each step changes the epoch, so a late command deletes nothing. */
static void standby_wipe(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct wipe w = {.key_bytes_max = v->effects_max / 16};
    SCOPED_BUF end = {0};
    int64_t epoch;
    if (a->v[2].size < 2 || !bytes_to_i64(a->v[3], &epoch)) return reply_error(out, ERR_BAD);
    if (be16_get(a->v[2].data) < v->slot_lo || be16_get(a->v[2].data) >= v->slot_hi)
        return view_refuse(v, VIEW_CROSS_GROUP);
    if (!(epoch & FOLLOW_LOADING) || (v->follow.epoch ^ (uint32_t)epoch) & ~FOLLOW_UNCHECKED)
        return reply_error(out, "ERR the group has not applied the standby's last step yet");
    keys_slot(&end, v->slot_hi);
    if (view_range(v, a->v[2], buf_bytes(&end), false, wipe_row, &w) != VIEW_MISS) {
        for (struct reader r = reader_of(buf_bytes(&w.keys)); reader_remaining(&r);)
            view_del(v, reader_blob(&r));
        for (size_t i = 0; i < w.counts.size / sizeof(struct key_count); i++)
            view_count(v, ((const struct key_count *)(void *)w.counts.data)[i]);
        reply_bulk(out, buf_bytes(w.next.size ? &w.next : &end));
    }
    buf_deinit(&w.keys), buf_deinit(&w.counts), buf_deinit(&w.next);
}

/* ---- users and parameters ---- */

static void copy_parameters(struct buf *out, struct bytes list, bool of_nodes)
{
    struct parameter p;
    for (struct reader r = reader_of(list); parameters_next(&r, &p);)
        if (parameter_is_about_nodes(p.name) == of_nodes) parameters_append(out, p.name, p.value);
}

/* The entries that nodes have set for themselves stay those of this cluster's nodes. */
static void adopt_parameters(struct map_change *map, struct bytes primary)
{
    SCOPED_BUF list = {0};
    struct ring_row row;
    copy_parameters(&list, primary, false);
    if (map_get_row(map->v, RING_ROW_PARAMETERS, 0, &row) == ROW_FOUND)
        copy_parameters(&list, row.parameters.list, true);
    agreed_options_note_primary(primary, &list);
    row = (struct ring_row){RING_ROW_PARAMETERS, .parameters.list = buf_bytes(&list)};
    if (list.size > PARAMETERS_BYTES_MAX) row.parameters.list = primary;
    map_put_row(map, &row);
}

/* A step cannot write the cluster map itself, because the map's commands ignore locks. */
static void standby_adopt(struct view *v, const struct cmd_args *a, struct reply *out)
{
    static const uint8_t types[] = {RING_ROW_USERS, RING_ROW_PARAMETERS, RING_ROW_SETTINGS};
    struct map_change map;
    SCOPED_BUF key = {0};
    (void)a;
    if (!map_change_begin(&map, v, out)) return;
    for (size_t i = 0; i < sizeof types; i++) {
        struct ring_row row;
        struct bytes value;
        standby_row_key(&key, STANDBY_ROW_MAP);
        buf_u8(&key, types[i]);
        if (view_get(v, buf_bytes(&key), &value) != VIEW_FOUND) continue;
        bool valid = ring_row_decode(value, &row);
        if (valid && row.type == RING_ROW_USERS) map_put_row(&map, &row);
        if (valid && row.type == RING_ROW_PARAMETERS) adopt_parameters(&map, row.parameters.list);
        if (valid && row.type == RING_ROW_SETTINGS) {
            ring_settings_inherit(&map.settings, &row.settings);
            map.settings.epoch += !map.changed;
            map.changed = true;
        }
        view_del(v, buf_bytes(&key));
    }
    map_change_end(&map);
    /* The steps have written the libraries and scripts as plain rows. */
    if (!map_note_code_change(v, MAP_LIBRARIES)) return;
    if (map_note_code_change(v, MAP_SCRIPTS)) reply_ok(out);
}

#define STANDBY(name, arity, flags, fn, summary)                                                   \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | (flags), 2, 2, 1, CMD_FANOUT_NONE, fn, \
            "cluster", "synod 0.11", "O(N) for N bytes", summary, "", .kind = CMD_IS_FOLLOW_STEP   \
    }

static const struct command commands[] = {
    STANDBY("role-get", 3, CMD_READONLY, role_get, "Returns the cluster's role in a promotion"),
    STANDBY("role-set", -5, CMD_WRITE, role_set, "Performs one step of a promotion"),
    STANDBY("standby-adopt", 3, CMD_WRITE, standby_adopt,
            "Moves the primary's users and parameters into the cluster map"),
    STANDBY("standby-compare", 3, CMD_WRITE, standby_compare,
            "Returns whether all groups have applied the same steps"),
    STANDBY("standby-request", -4, CMD_WRITE, standby_request,
            "Requests that the cluster pauses, follows a backup or ends following"),
    STANDBY("standby-state", 3, CMD_READONLY, standby_state, "Returns the state of a standby"),
    STANDBY("standby-step", 7, CMD_WRITE | CMD_DENYOOM, standby_step,
            "Applies a batch of the primary's log, and replaces the state"),
    STANDBY("standby-step-free", 7, CMD_WRITE, standby_step,
            "Like STANDBY-STEP, but allowed on a full disk"),
    {"standby-wipe", "synod", 4, CMD_INTERNAL | CMD_NOSCRIPT | CMD_WRITE, .fn = standby_wipe,
     .group = "cluster", .since = "synod 0.12", .complexity = "O(1)",
     .summary = "Deletes a page of a standby's rows before a reload", .syntax = "",
     .kind = CMD_IS_FOLLOW_STEP},
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows standby_section = {commands, &command_count};
EXTENSION_ADD(commands, standby_section);
