/* The two records of a restored engine. Numbers are little-endian.
 *
 *   0xffff 'o'  the origin: version:1 (1), fingerprint:8, cluster:8, time_ms:8, node:2, the layout
 *               as a blob (empty if node is 0), then the old cluster's settings, users, parameters
 *               and colocation rows, each as a blob. After a recovery the version is 2, and the old
 *               number of groups:4 precedes the layout
 *   0xffff 'p'  the inventory: an applied record (shard/metadata.h) for all slots as a blob, then
 *               objid_base:8 and the hash of the rows:8 for each group of the layout */
#include "node/cluster/restored.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/cluster/cluster.h"
#include "node/cluster/file_edits.h"
#include "node/core/settings.h"
#include "node/cluster/agreed_options.h"
#include "redis/acl/users.h"
#include "redis/command/follow.h"
#include "redis/encoding/object.h"
#include "redis/index/catalog_row.h"
#include "ring/upgrade.h"
#include "shard/key_layout.h"

#include <errno.h>
#include <stdio.h>

#define ORIGIN_RESTORED  1
#define ORIGIN_RECOVERED 2
#define ORIGIN_KEY       BYTES("\xff\xffo")
#define INVENTORY_KEY    BYTES("\xff\xffp")
#define FIRST_MAP_EPOCH  1
#define TEXT_UNREADABLE                                                                            \
    "cannot read the record of the restore in this data directory; check the disk, and run "       \
    "`synod restore` again into an empty directory"

/* ---- writing ---- */

struct record_batch {
    struct bytes key[3], value[3]; /* An empty value deletes. */
    uint32_t count, at;
    struct buf bounds; /* The wiped ranges' keys. */
};

static bool batch_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct record_batch *b = ctx;
    if (b->at == b->count) return false;
    *key = b->key[b->at];
    *value = b->value[b->at++];
    *deleted = value->size == 0;
    return true;
}

/* Adds the range that begins with slot `lo` and type byte `lo_kind`, and ends before `hi`. */
static void batch_wipe(struct record_batch *b, uint16_t lo, uint8_t lo_kind, uint16_t hi,
                       uint8_t hi_kind)
{
    uint8_t bounds[] = {(uint8_t)(lo >> 8), (uint8_t)lo, lo_kind,
                        (uint8_t)(hi >> 8), (uint8_t)hi, hi_kind};
    buf_append(&b->bounds, bounds, sizeof bounds);
}

/* Ingests the batch atomically, and frees it. */
static int batch_ingest(struct engine *e, struct record_batch *b)
{
    struct engine_range *wipe = mem_zalloc((b->bounds.size / 6 + 1) * sizeof *wipe);
    struct engine_source source = {.next = batch_next, .ctx = b, .wipe = wipe};
    for (size_t at = 0; at < b->bounds.size; at += 6)
        wipe[source.wipe_count++] = (struct engine_range){bytes_of(b->bounds.data + at, 3),
                                                          bytes_of(b->bounds.data + at + 3, 3)};
    int error = engine_ingest(e, &source);
    mem_free(wipe);
    buf_deinit(&b->bounds);
    return error;
}

/* ---- preparing the engine ---- */

struct group_rows {
    uint64_t objid_max, hash;
};

struct survey {
    const struct initial_layout *layout;
    struct group_rows *group; /* By the layout's group id. Without a layout, there is one. */
    uint32_t at;              /* The group of the current row. */
    struct key_counts counts;
    uint64_t fingerprint;
    struct buf map_rows;
    uint64_t old_cluster;
    uint32_t old_groups;
    uint8_t cluster_version;
    bool is_standby;
};

/* The rows of the old nodes and groups are dropped, and so are the records of database snapshots,
 * because their data was pinned on the old nodes. */
static void survey_system_row(struct survey *s, struct bytes key, struct bytes value)
{
    struct ring_row row;
    SCOPED_BUF suffix = {0};
    if (!ring_row_decode(value, &row)) return;
    s->old_groups += row.type == RING_ROW_GROUP && row.group.state == RING_GROUP_SERVING;
    if (row.type == RING_ROW_NODE || row.type == RING_ROW_GROUP) return;
    ring_row_key(&suffix, row.type, 0);
    if (bytes_equal(buf_bytes(&suffix), keys_suffix(key, KEYS_SYSTEM_HEAD))) {
        buf_blob(&s->map_rows, value);
        if (row.type != RING_ROW_SETTINGS) return;
        s->cluster_version = row.settings.cluster_version;
        s->old_cluster = row.settings.cluster;
    }
}

static void survey_objid(struct survey *s, uint64_t objid)
{
    struct group_rows *g = &s->group[s->at];
    if (objid > g->objid_max && objid < STANDBY_OBJID_MIN) g->objid_max = objid;
}

static bool survey_key(struct survey *s, struct bytes key, struct bytes value)
{
    struct object o;
    uint8_t db = keys_meta_db(key);
    if (db > KEYS_HIDDEN_DB || !object_decode(key, value, &o)) return false;
    survey_objid(s, o.objid);
    if (o.hidden) return true;
    key_counts_add(&s->counts, (struct key_count){be16_get(key.data), db, 1, (int64_t)o.live_bytes},
                   false);
    return true;
}

/* Returns false if the row is malformed. */
static bool survey_row(struct survey *s, struct bytes key, struct bytes value)
{
    if (key.size < KEYS_SYSTEM_HEAD) return false;
    uint8_t kind = key.data[2];
    if (keys_is_system(key)) survey_system_row(s, key, value);
    if (kind == KEYS_JOB) return true;
    s->is_standby |= kind == KEYS_FOLLOW && key.data[3] == FOLLOW_ROW_STANDBY;
    while (s->layout && be16_get(key.data) >= s->layout->group[s->at].slot_hi) s->at++;
    uint64_t *hash = !s->layout || keys_is_shared(key) ? &s->fingerprint : &s->group[s->at].hash;
    *hash = hash64(value, hash64(key, *hash));
    if (keys_is_meta(key)) return survey_key(s, key, value);
    if (kind == KEYS_SUB && key.size >= KEYS_SUB_HEAD) survey_objid(s, be64_get(key.data + 3));
    if (kind == KEYS_STAGED && key.size >= KEYS_EXPIRY_HEAD + 8)
        survey_objid(s, be64_get(key.data + KEYS_EXPIRY_HEAD));
    return true;
}

static bool survey_run(struct survey *s, struct engine *e, const struct restored_point *point,
                       char *error, size_t error_size)
{
    struct buf lo = {0}, hi = {0};
    struct engine_iter *it = NULL;
    struct bytes key, value;
    uint16_t slot = 0;
    bool valid = true;
    keys_slot(&lo, 0);
    keys_slot(&hi, SLOT_COUNT);
    enum engine_result result = engine_scan_new(e, NULL, buf_bytes(&lo), buf_bytes(&hi), &it);
    while (valid && result == ENGINE_FOUND &&
           (result = engine_iter_next(e, it, &key, &value)) == ENGINE_FOUND) {
        valid = survey_row(s, key, value);
        if (be16_get(key.data) == slot) continue;
        slot = be16_get(key.data);
        if (point->progress) point->progress(point->ctx, slot);
    }
    if (it) engine_iter_free(e, it);
    buf_deinit(&lo);
    buf_deinit(&hi);
    if (!valid)
        snprintf(error, error_size,
                 "the backup has a malformed row in slot %u; restore it with the release of synod "
                 "that wrote it, or choose another time",
                 slot);
    else if (result != ENGINE_ABSENT)
        snprintf(error, error_size, "cannot read the restored rows back; check the disk");
    return valid && result == ENGINE_ABSENT;
}

static void encode_inventory(const struct restored_point *point, const struct survey *s,
                             struct buf *out)
{
    SCOPED_BUF record = {0};
    shard_record_encode(
        &(struct shard_record){.state = SHARD_LIVE,
                               .replica = 1,
                               .slot_hi = SLOT_COUNT,
                               .now_ms = point->now_ms,
                               .follow_epoch = s->is_standby ? FOLLOW_STANDBY | 1 : 0,
                               .objid_base = s->group[0].objid_max >> 16},
        &record);
    key_counts_encode(&s->counts, 0, SLOT_COUNT, &record);
    buf_blob(out, buf_bytes(&record));
    for (uint32_t i = 0; s->layout && i < s->layout->group_count; i++) {
        buf_u64(out, s->group[i].objid_max >> 16);
        buf_u64(out, s->group[i].hash);
    }
}

/* Jobs are dropped, because a job that resumed would read and write the data of another time. */
static int write_origin(struct engine *e, const struct restored_point *point, struct bytes layout,
                        const struct survey *s)
{
    SCOPED_BUF origin = {0}, inventory = {0};
    buf_u8(&origin, point->recovery ? ORIGIN_RECOVERED : ORIGIN_RESTORED);
    buf_u64(&origin, s->fingerprint);
    buf_u64(&origin, point->cluster);
    buf_u64(&origin, (uint64_t)point->time_ms);
    buf_u16(&origin, point->layout ? point->node : 0);
    if (point->recovery) buf_u32(&origin, s->old_groups ? s->old_groups : 1);
    buf_blob(&origin, layout);
    buf_append_bytes(&origin, buf_bytes(&s->map_rows));
    encode_inventory(point, s, &inventory);
    struct record_batch b = {.key = {ORIGIN_KEY, INVENTORY_KEY, RESTORED_PROGRESS_KEY},
                             .value = {buf_bytes(&origin), buf_bytes(&inventory)},
                             .count = 3};
    batch_wipe(&b, 0, KEYS_SYSTEM, 0, KEYS_SYSTEM + 1);
    batch_wipe(&b, 0, KEYS_JOB, 0, KEYS_JOB + 1);
    return batch_ingest(e, &b);
}

static bool check_map(const struct survey *s, char *error, size_t error_size)
{
    if (!s->map_rows.size)
        snprintf(error, error_size,
                 "the cluster had not finished bootstrapping at that time; choose a later time");
    else if (!upgrade_can_read(s->cluster_version))
        snprintf(error, error_size,
                 "this release cannot read the backup, which had cluster version %u at that time; "
                 "restore it with the release that wrote it, run `synod export` there, and load "
                 "the dump with `synod import`",
                 s->cluster_version);
    else
        return true;
    return false;
}

/* Returns true if `default` would be open without requirepass, which the old cluster had. No backup
 * contains that option. `users` is the row that applies if the map has none. */
static bool needs_password(struct reader map_rows, struct bytes users)
{
    bool had_password = false;
    struct ring_row row;
    while (reader_remaining(&map_rows) && ring_row_decode(reader_blob(&map_rows), &row)) {
        if (row.type == RING_ROW_USERS) users = row.users.list;
        if (row.type == RING_ROW_PARAMETERS)
            had_password = agreed_options_had_password(row.parameters.list);
    }
    struct users *all = users_decode(users);
    bool is_open = all->user[0]->on && all->user[0]->nopass;
    users_release(all);
    return had_password && is_open;
}

bool restored_prepare(struct engine *e, const struct restored_point *point,
                      struct restored_summary *summary, char *error, size_t error_size)
{
    SCOPED_BUF layout = {0};
    struct survey s = {
        .layout = point->layout,
        .group = mem_zalloc((point->layout ? point->layout->group_count : 1) * sizeof *s.group),
        .counts = {.slot_hi = SLOT_COUNT},
        .fingerprint = hash_mix(point->cluster) ^ (uint64_t)point->time_ms ^ point->recovery};
    if (point->layout) initial_layout_encode(point->layout, &layout);
    if (point->layout) s.fingerprint = hash64(buf_bytes(&layout), s.fingerprint);
    bool good = survey_run(&s, e, point, error, error_size) && check_map(&s, error, error_size);
    s.fingerprint |= 1;
    int failed = good ? write_origin(e, point, buf_bytes(&layout), &s) : 0;
    if (failed)
        snprintf(error, error_size, "cannot write to the storage engine: %s; check the disk",
                 strerror(-failed));
    *summary = (struct restored_summary){.fingerprint = s.fingerprint, .cluster = s.old_cluster};
    summary->needs_password = needs_password(reader_of(buf_bytes(&s.map_rows)), BYTES(""));
    for (uint8_t db = 0; db < s.counts.dbs; db++) {
        summary->keys += (uint64_t)s.counts.db[db].keys;
        if (s.counts.db[db].keys) summary->databases = db + 1;
        summary->live_bytes += (uint64_t)s.counts.db[db].bytes;
    }
    key_counts_deinit(&s.counts);
    buf_deinit(&s.map_rows);
    mem_free(s.group);
    return good && !failed;
}

/* ---- reading the origin ---- */

struct origin {
    struct buf record;
    uint64_t fingerprint, cluster;
    int64_t time_ms;
    uint16_t node;
    uint32_t recovered_groups; /* 0 after a restore */
    struct bytes layout;
    struct reader map_rows;
};

/* The caller frees o->record, whatever the result. */
static enum engine_result origin_read(const struct node *n, struct origin *o)
{
    *o = (struct origin){0};
    enum engine_result result = engine_get(n->config.engine, ORIGIN_KEY, true, &o->record);
    if (result != ENGINE_FOUND) return result;
    struct reader r = reader_of(buf_bytes(&o->record));
    uint8_t version = reader_u8(&r);
    o->fingerprint = reader_u64(&r);
    o->cluster = reader_u64(&r);
    o->time_ms = (int64_t)reader_u64(&r);
    o->node = reader_u16(&r);
    o->recovered_groups = version == ORIGIN_RECOVERED ? reader_u32(&r) : 0;
    o->layout = reader_blob(&r);
    o->map_rows = r;
    return r.bad || (version != ORIGIN_RESTORED && !o->recovered_groups) ? ENGINE_E_IO
                                                                         : ENGINE_FOUND;
}

static bool origin_next_row(struct origin *o, struct ring_row *row)
{
    return reader_remaining(&o->map_rows) && ring_row_decode(reader_blob(&o->map_rows), row);
}

struct inventory {
    struct buf record;
    struct shard_record all;
    struct reader counts;
    struct bytes groups;
};

/* The caller frees v->record, whatever the result. */
static bool inventory_read(const struct node *n, struct inventory *v)
{
    *v = (struct inventory){0};
    if (engine_get(n->config.engine, INVENTORY_KEY, true, &v->record) != ENGINE_FOUND) return false;
    struct reader r = reader_of(buf_bytes(&v->record));
    struct bytes all = reader_blob(&r);
    v->groups = reader_take(&r, reader_remaining(&r));
    return !r.bad && shard_record_decode(0, all, &v->all, &v->counts);
}

static const char *option_conflict(const struct node *n, const struct origin *o)
{
    if (!n->access.password.size && needs_password(o->map_rows, buf_bytes(&n->access.row)))
        return "cannot start without --requirepass: this data comes from a cluster that had it; "
               "give all nodes that option, with the old password or a new one";
    if (n->config.hold_cluster_version)
        return "cannot start with --hold-cluster-version: this data directory was restored from a "
               "backup, whose rows need the current cluster version; remove the option";
    return NULL;
}

/* Returns false with a message if --databases would make restored keys unreachable. */
static bool check_databases(struct node *n, char *error, size_t error_size)
{
    struct inventory v;
    unsigned needed = 0;
    if (inventory_read(n, &v))
        for (struct key_count c; shard_record_next_count(&v.all, &v.counts, &c) == 1;)
            if (c.keys > 0 && c.db >= needed) needed = c.db + 1u;
    buf_deinit(&v.record);
    if (needed <= node_databases(n)) return true;
    snprintf(error, error_size,
             "cannot start with %u databases: the restored backup has keys in database %u; start "
             "all nodes with --databases %u or more",
             node_databases(n), needed - 1, needed);
    return false;
}

bool restored_find(struct node *n, uint64_t *fingerprint, char *error, size_t error_size)
{
    struct origin o;
    enum engine_result result = origin_read(n, &o);
    const char *problem = result == ENGINE_FOUND ? option_conflict(n, &o) : TEXT_UNREADABLE;
    buf_deinit(&o.record);
    *fingerprint = o.fingerprint;
    if (result == ENGINE_ABSENT) return true;
    if (problem) snprintf(error, error_size, "%s", problem);
    if (problem || !check_databases(n, error, error_size)) return false;
    node_log(
        n, LOG_LEVEL_INFO,
        "this data directory was %s %016llx as of Unix time %lld ms; its fingerprint is %016llx",
        o.recovered_groups ? "recovered from cluster" : "restored from backup",
        (unsigned long long)o.cluster, (long long)o.time_ms, (unsigned long long)o.fingerprint);
    return true;
}

static bool origin_require(struct node *n, struct origin *o, char *error, size_t error_size)
{
    if (origin_read(n, o) == ENGINE_FOUND && o->fingerprint == n->identity.restored) return true;
    buf_deinit(&o->record);
    snprintf(error, error_size, TEXT_UNREADABLE);
    return false;
}

uint32_t restored_recovered_groups(const struct node *n)
{
    struct origin o = {0};
    bool found = n->identity.restored && origin_read(n, &o) == ENGINE_FOUND;
    buf_deinit(&o.record);
    return found ? o.recovered_groups : 0;
}

uint64_t restored_old_cluster(const struct node *n)
{
    struct origin o = {0};
    uint64_t cluster = 0;
    bool found = n->identity.restored && origin_read(n, &o) == ENGINE_FOUND;
    for (struct ring_row row; found && origin_next_row(&o, &row);)
        if (row.type == RING_ROW_SETTINGS) cluster = row.settings.cluster;
    buf_deinit(&o.record);
    return cluster;
}

uint16_t restored_layout(const struct node *n, struct initial_layout *layout)
{
    struct origin o = {0};
    *layout = (struct initial_layout){0};
    bool found = n->identity.restored && origin_read(n, &o) == ENGINE_FOUND && o.node &&
                 initial_layout_decode(o.layout, layout);
    buf_deinit(&o.record);
    return found ? o.node : 0;
}

struct initial_layout restored_or_even_layout(const struct node *n)
{
    const struct identity *id = &n->identity;
    struct initial_layout l;
    if (restored_layout(n, &l)) return l;
    return initial_layout_even(id->node_count, id->replicas, id->groups);
}

bool restored_colocation(struct node *n, struct colocation *rules, char *error, size_t error_size)
{
    struct origin o;
    if (!origin_require(n, &o, error, error_size)) return false;
    *rules = (struct colocation){0};
    for (struct ring_row row; origin_next_row(&o, &row);)
        if (row.type == RING_ROW_COLOCATION) *rules = row.colocation;
    buf_deinit(&o.record);
    return true;
}

static bool is_restored_standby(const struct node *n)
{
    struct inventory v;
    bool is_standby = inventory_read(n, &v) && v.all.follow_epoch;
    buf_deinit(&v.record);
    return is_standby;
}

/* A node that has lost its copy of the map adopts the origin's rows again. */
static bool has_applied_entries(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->px && n->group[i]->shard->applied) return true;
    return false;
}

/* The colocation rules are already in the node's identity. */
static void adopt_row(struct node *n, const struct origin *o, struct ring_row *row)
{
    if (row->type == RING_ROW_SETTINGS) {
        ring_settings_inherit(&n->ring, &row->settings);
        if (o->recovered_groups) n->ring.replicas = row->settings.replicas;
    } else if (row->type == RING_ROW_USERS) {
        n->access.epoch = FIRST_MAP_EPOCH;
        /* A standby has the users of its primary. */
        if (!is_restored_standby(n) && !has_applied_entries(n))
            file_edits_note_restore(n, row->users.list, o->recovered_groups);
        n->hooks.cluster->users_changed(n, row->users.list);
        n->cluster.map.dirty = true;
    } else if (row->type == RING_ROW_PARAMETERS) {
        SCOPED_BUF list = buf_copy(row->parameters.list);
        if (is_restored_standby(n)) agreed_options_note_primary(row->parameters.list, &list);
        row->parameters.epoch = FIRST_MAP_EPOCH;
        row->parameters.list = buf_bytes(&list);
        n->cluster.map.dirty |= agreed_options_apply_row(n, &row->parameters);
    }
}

bool restored_apply_map(struct node *n, char *error, size_t error_size)
{
    struct origin o;
    if (!origin_require(n, &o, error, error_size)) return false;
    for (struct ring_row row; origin_next_row(&o, &row);) adopt_row(n, &o, &row);
    settings_refresh(n);
    buf_deinit(&o.record);
    return true;
}

/* ---- the first start ---- */

static void complete_record(const struct inventory *v, struct shard_record *r)
{
    struct reader own = reader_of(v->groups);
    r->now_ms = v->all.now_ms;
    r->follow_epoch = v->all.follow_epoch;
    r->objid_base = v->all.objid_base; /* The first entry has position 1, so its ids are higher. */
    if (!v->groups.size) return;
    (void)reader_take(&own, r->group * 2 * sizeof(uint64_t));
    r->objid_base = reader_u64(&own);
    r->checksum.sum = reader_u64(&own);
}

static int write_records(struct engine *e, struct inventory *v, struct shard_record_update *updates,
                         uint32_t count)
{
    struct key_counts table = {.slot_hi = SLOT_COUNT};
    struct buf *encoded = mem_zalloc(count * sizeof *encoded);
    for (struct key_count c; shard_record_next_count(&v->all, &v->counts, &c) == 1;)
        key_counts_add(&table, c, false);
    for (uint32_t i = 0; i < count; i++) {
        struct shard_record *r = &updates[i].record;
        complete_record(v, r);
        key_counts_encode(&table, r->slot_lo, r->slot_hi, &encoded[i]);
        updates[i].counts = buf_bytes(&encoded[i]);
    }
    int error = shard_write_records_now(e, updates, count);
    for (uint32_t i = 0; i < count; i++) buf_deinit(&encoded[i]);
    mem_free(encoded);
    key_counts_deinit(&table);
    return error;
}

/* Gives each group the catalog of search indexes, from which its leader builds their rows. */
static int copy_indexes(struct engine *e, const struct shard_record_update *updates, uint32_t count)
{
    struct buf row = {0}, key = {0};
    enum engine_result found = engine_get(e, CATALOG_FIRST_KEY, true, &row);
    int error = found == ENGINE_FOUND || found == ENGINE_ABSENT ? 0 : -EIO;
    for (uint32_t i = 0; found == ENGINE_FOUND && !error && i < count; i++) {
        keys_kind(&key, updates[i].record.slot_lo, KEYS_INDEX_CATALOG);
        error = batch_ingest(e, &(struct record_batch){{buf_bytes(&key)}, {buf_bytes(&row)}, 1});
    }
    buf_deinit(&row);
    buf_deinit(&key);
    return error;
}

/* Returns true if the restore has planned exactly these replicas for this node. They would
 * otherwise start without their rows, for example if ring_bootstrap could not read the origin. */
static bool are_planned(const struct node *n, const struct shard_record_update *updates,
                        uint32_t count)
{
    struct initial_layout l;
    uint16_t node = restored_layout(n, &l);
    bool planned = node != 0;
    for (uint32_t i = 0; planned && i < count; i++) {
        const struct shard_record *r = &updates[i].record;
        planned = r->group < l.group_count && initial_layout_holds(&l, r->group, node) &&
                  r->slot_lo == l.group[r->group].slot_lo &&
                  r->slot_hi == l.group[r->group].slot_hi;
    }
    initial_layout_deinit(&l);
    return planned;
}

int restored_write_records(struct node *n, struct shard_record_update *updates, uint32_t count)
{
    struct inventory v;
    bool found = inventory_read(n, &v) && (!v.groups.size || are_planned(n, updates, count));
    int error = found ? copy_indexes(n->config.engine, updates, count) : -ENODATA;
    if (!error) error = write_records(n->config.engine, &v, updates, count);
    buf_deinit(&v.record);
    return error;
}

/* The inventory exists only until the node first participates, so the groups still have the slots
 * and members that ring_bootstrap gave them. */
bool restored_trim(struct node *n, char *error, size_t error_size)
{
    struct buf inventory = {0};
    struct record_batch b = {.key = {INVENTORY_KEY}, .count = 1};
    enum engine_result found = engine_get(n->config.engine, INVENTORY_KEY, true, &inventory);
    buf_deinit(&inventory);
    if (found == ENGINE_ABSENT) return true;
    for (uint32_t i = 0; i < n->group_count && found == ENGINE_FOUND; i++)
        if (!n->group[i]->px) batch_wipe(&b, n->group[i]->slot_lo, 0, n->group[i]->slot_hi, 0);
    int failed = found == ENGINE_FOUND ? batch_ingest(n->config.engine, &b) : -EIO;
    if (failed)
        snprintf(error, error_size,
                 "cannot delete the restored rows that other nodes hold: %s; check the data "
                 "directory's disk and free space",
                 strerror(-failed));
    return !failed;
}

int restored_discard(struct node *n)
{
    struct origin o;
    struct record_batch b = {.key = {ORIGIN_KEY, INVENTORY_KEY}, .count = 2};
    enum engine_result found = origin_read(n, &o);
    buf_deinit(&o.record);
    if (found != ENGINE_FOUND) return found == ENGINE_ABSENT ? 0 : -EIO;
    node_log(n, LOG_LEVEL_WARN,
             "deleting the rows that `synod restore` put into this data directory, because this "
             "node joins a cluster that already exists and receives that cluster's data");
    batch_wipe(&b, 0, 0, SLOT_COUNT, 0);
    return batch_ingest(n->config.engine, &b);
}
