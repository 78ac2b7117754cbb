/* This node's copy of the cluster map. Rows come from two sources: the local replica of group 0, if
 * there is one, as it applies them; and peers, which report the epoch of their copy in every STATE
 * frame. A row is only ever replaced by a newer one.
 *
 * A change of users, settings or code does not wait for an unreachable node. After any loss of
 * contact with a peer, a node therefore fetches that peer's map before it forwards commands to it.
 * A machine that was paused with its clocks stopped has noticed no such loss, so its peers close
 * its connections (ring_peer_has_missed_rules).
 *
 * The copy is saved in the file "ring", because a node must know its peers' addresses when it
 * starts. If the file is lost, an initial node falls back on the addresses in its identity, and a
 * node that joined must fetch the map again from its seeds. */
#include "node/cluster/cluster.h"
#include "node/cluster/access_control.h"
#include "node/cluster/address.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/map_file.h"
#include "node/cluster/sickness.h"
#include "node/core/hosts.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"
#include "node/cluster/zones.h"
#include "node/cluster/file_edits.h"
#include "node/core/settings.h"
#include "base/advice.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "crypto/keyring.h"
#include "ring/upgrade.h"
#include "shard/key_layout.h"

#include <stdio.h>

#define RING_FILE        "ring"
#define RING_NEWFILE     "newring"
#define RING_MAGIC       0x676e6972646f6e79u /* "ynodring" */
#define RING_ENCRYPTED   0x636e65676e697279u /* "yringenc": the magic of an encrypted file */
#define RING_HEAD        24         /* bytes: magic, size of the rows and their checksum, 8 each */
#define ROWS_WAIT        (100 * MS) /* for a peer's rows, before the request goes to another peer */
#define LARGE_SAVE_EVERY (1000 * MS) /* the map of many nodes is large, and changes often */
#define REGISTER_EVERY   (500 * MS)
/* A node checks its options for this long after it has confirmed its map, because the nodes with
 * the recorded values need not be the first to connect. */
#define CHECK_OPTIONS_FOR     (3000 * MS)
#define WARN_OF_UPGRADE_AFTER (3000 * MS)
#define WARN_OF_UPGRADE_EVERY (60000 * MS)

/* ---- rows ---- */

static void set_group_row(struct group *g, const struct ring_group *row)
{
    struct node *n = g->node;
    bool moved = row->slot_lo != g->row.slot_lo || row->slot_hi != g->row.slot_hi ||
                 row->state != g->row.state || g->claim.slot_hi;
    g->row = *row;
    g->claim = (struct slot_claim){0};
    /* a local replica is the authority for these fields */
    if (!g->px && !g->shard && !g->lifecycle.dropping) {
        g->slot_lo = row->slot_lo;
        g->slot_hi = row->slot_hi;
        g->config = row->config;
    }
    group_reconcile_soon(g);
    group_mark_active(g);
    if (moved) groups_update_routes(n);
}

static void apply_group_row(struct node *n, const struct ring_group *row)
{
    if (group_is_superseded(n, row->id)) return;
    struct group *g = group_get_or_create(n, row->id);
    if (row->epoch <= g->row.epoch) return;
    map_log_group(n, &g->row, row);
    set_group_row(g, row);
    /* This node may have missed the rows that reported the end of the position's earlier groups. */
    for (struct group *old = g->older; old && group_is_superseded(n, old->id); old = old->older) {
        struct ring_group gone = group_superseded_row(old->id, row->epoch);
        if (!ring_is_merged_away(&old->row)) set_group_row(old, &gone);
        group_mark_active(old);
    }
}

static bool check_version(const struct ring_settings *s, char *error, size_t error_size)
{
    if (!s->epoch || upgrade_can_read(s->cluster_version)) return true;
    snprintf(error, error_size,
             "this release cannot read data of cluster version %u; nothing was "
             "changed; " UPGRADE_REMEDY,
             s->cluster_version);
    return false;
}

bool ring_check_version(const struct node *n, char *error, size_t error_size)
{
    return check_version(&n->ring, error, error_size);
}

static void note_changed_settings(struct node *n, const struct ring_settings *row)
{
    const struct ring_settings *old = &n->ring;
    const struct {
        const char *name;
        uint64_t before, after;
    } all[] = {{"replicas", old->replicas, row->replicas},
               {"dead-node-timeout in ms", old->dead_node_timeout_ms, row->dead_node_timeout_ms},
               {"moves-max", old->moves_max, row->moves_max},
               {"survive zone", old->zones.survive_zone, row->zones.survive_zone}};
    for (size_t i = 0; i < COUNT_OF(all); i++)
        if (all[i].before != all[i].after)
            event_log_add(n, "setting", -1, -1, "the setting %s changed from %llu to %llu",
                          all[i].name, (unsigned long long)all[i].before,
                          (unsigned long long)all[i].after);
}

static void note_changed_rules(struct node *n, uint64_t epoch)
{
    n->cluster.map.rules_epoch = u64_max(n->cluster.map.rules_epoch, epoch);
    n->cluster.map.rules_changed_at = n->now;
}

static void apply_settings_row(struct node *n, const struct ring_settings *row)
{
    char error[256];
    bool has_new_libraries = row->library_changes != n->ring.library_changes;
    if (has_new_libraries || row->script_flushes != n->ring.script_flushes)
        note_changed_rules(n, row->epoch);
    if (has_new_libraries) n->cluster.map.libraries_changed_at = n->now;
    if (row->cluster_version > node_release_version(n)) node_fatal(n, TEXT_VERSION_TOO_OLD);
    if (n->lifecycle.started && n->ring.epoch && row->cluster_version > n->ring.cluster_version)
        node_log_event(n, LOG_LEVEL_INFO, "setting",
                       "the upgrade is finished; the cluster version is now %u",
                       row->cluster_version);
    if (n->lifecycle.started && n->ring.epoch) note_changed_settings(n, row);
    for (uint32_t i = 0; i < n->group_count && node_awaits_upgrade(n); i++)
        group_schedule_tick(n->group[i], n->now); /* their work may begin */
    n->ring = *row;
    n->cluster.map.known = true;
    /* Before the WAL is open, newer rows may follow, and the startup makes this check. */
    if (n->wal && !ring_check_version(n, error, sizeof error)) node_fatal(n, "%s", error);
    node_send_state_now(n); /* announce the new epoch to the peers at once */
}

/* SYNOD GROUP TRANSFER rewrites the row of its target without a change. That ends the node's
 * probation. A repeated registration may do the same, which is harmless. */
static bool is_rewritten(const struct ring_node *before, const struct ring_row *row)
{
    SCOPED_BUF a = {0};
    SCOPED_BUF b = {0};
    struct ring_row old = {.type = RING_ROW_NODE, .node = *before};
    old.node.epoch = row->node.epoch;
    ring_row_encode(&old, &a);
    ring_row_encode(row, &b);
    return bytes_equal(buf_bytes(&a), buf_bytes(&b));
}

void ring_apply_row(struct node *n, const struct ring_row *row)
{
    switch (row->type) {
    case RING_ROW_SETTINGS:
        if (n->cluster.map.known && row->settings.epoch <= n->ring.epoch) return;
        apply_settings_row(n, &row->settings);
        break;
    case RING_ROW_NODE: {
        struct ring_node *at = node_row_edit(n, node_position(row->node.id));
        if (at->id && row->node.epoch <= at->epoch) return;
        map_log_node(n, at, &row->node);
        struct peer *p = node_peer(n, row->node.id);
        if (p && at->id && is_rewritten(at, row)) sickness_pardon(p);
        uint64_t former_host = at->lane.host;
        *at = row->node;
        hosts_update(n, former_host);
        hosts_update(n, at->lane.host);
        peer_update(n, row->node.id);
        break;
    }
    case RING_ROW_USERS:
        if (row->users.epoch <= n->access.epoch) return;
        if (n->lifecycle.started && n->ring.epoch)
            event_log_add(n, "setting", -1, -1, "the users or their passwords changed");
        n->access.epoch = row->users.epoch;
        note_changed_rules(n, row->users.epoch);
        n->hooks.cluster->users_changed(n, row->users.list);
        break;
    case RING_ROW_PARAMETERS:
        if (!agreed_options_apply_row(n, &row->parameters)) return;
        note_changed_rules(n, row->parameters.epoch);
        break;
    case RING_ROW_COLOCATION: return; /* the identity has the same rules (colocation_rules.c) */
    default: apply_group_row(n, &row->group); break;
    }
    n->cluster.map.dirty = true;
}

void ring_row_stored(void *ctx, struct bytes suffix, struct bytes value)
{
    struct group *g = ctx;
    struct ring_row row;
    /* Other system rows hold client data, which could look like a map row. */
    if (!ring_row_decode(value, &row) || !suffix.size || suffix.data[0] != row.type) return;
    if (row.type == RING_ROW_SETTINGS) g->node->cluster.map.stored_epoch = row.settings.epoch;
    ring_apply_row(g->node, &row);
}

static void put_row(const struct ring_row *row, struct buf *scratch, struct buf *out)
{
    buf_clear(scratch);
    ring_row_encode(row, scratch);
    buf_blob(out, buf_bytes(scratch));
}

/* The settings row comes last, because its epoch tells the receiver that its copy is complete. */
void ring_put_rows(struct node *n, uint64_t above, struct buf *out)
{
    SCOPED_BUF one = {0};
    struct ring_row row = {.type = RING_ROW_NODE};
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        if (!node_row_at(n, i)->id || (above && node_row_at(n, i)->epoch <= above)) continue;
        row.node = *node_row_at(n, i);
        put_row(&row, &one, out);
    }
    row.type = RING_ROW_GROUP;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct ring_group *g = &n->group[i]->row;
        bool known = g->state != RING_GROUP_FREE || ring_is_merged_away(g);
        if (!known || group_is_superseded(n, g->id) || (above && g->epoch <= above)) continue;
        row.group = *g;
        put_row(&row, &one, out);
    }
    row = (struct ring_row){RING_ROW_USERS, .users = {n->access.epoch, buf_bytes(&n->access.row)}};
    if (row.users.epoch > above) put_row(&row, &one, out);
    const struct settings *s = n->cluster.settings;
    row = (struct ring_row){RING_ROW_PARAMETERS, .parameters = {s->epoch, buf_bytes(&s->cluster)}};
    if (s->epoch > above) put_row(&row, &one, out);
    row = (struct ring_row){RING_ROW_COLOCATION, .colocation = n->identity.colocation};
    if (!above && row.colocation.text[0]) put_row(&row, &one, out);
    row = (struct ring_row){.type = RING_ROW_SETTINGS, .settings = n->ring};
    put_row(&row, &one, out);
}

/* ---- peers ---- */

void ring_put_request(const struct node *n, struct buf *out)
{
    size_t begun = wire_begin(out, WIRE_RING_REQUEST);
    buf_u64(out, n->cluster.map.known ? n->ring.epoch : 0);
    wire_end(out, begun);
}

void ring_catch_up_with(struct peer *p)
{
    struct buf *out = p->map_is_fetched ? NULL : peer_out(p->node, p->id);
    if (out) ring_put_request(p->node, out);
}

void ring_on_peer_return(struct peer *p)
{
    p->map_is_fetched = false;
    p->node->cluster.map.returned_at = p->node->now;
    ring_catch_up_with(p);
}

bool ring_is_confirmed(struct node *n)
{
    uint64_t all = hosts_weight(n, n->identity.node), fetched = all;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        uint64_t weight = p ? hosts_weight(n, i) : 0;
        all += weight;
        if (p && p->map_is_fetched && node_is_reachable(n, i)) fetched += weight;
    }
    return n->ring.epoch && 2 * fetched > all;
}

bool ring_peer_lacks_rules(const struct peer *p)
{
    const struct map_sync_state *map = &p->node->cluster.map;
    return p->epoch < map->rules_epoch && p->in && p->in_since < map->rules_changed_at;
}

/* The node that confirms the change may have regarded the peer as silent a little earlier. A peer
 * that has sent other frames than heartbeats meanwhile was not paused. */
bool ring_peer_has_missed_rules(const struct peer *p)
{
    const struct node *n = p->node;
    uint64_t soon = n->now + 2 * n->config.timing.heartbeat_ms * MS;
    return ring_peer_lacks_rules(p) && n->lifecycle.active && soon > node_silent_after(n, p->id) &&
           soon > p->last_received_at + n->config.timing.election_ms * MS;
}

/* Stops this node if it has just started, and the cluster refuses its options. */
static void check_options(struct node *n)
{
    uint64_t *until = &n->cluster.map.checks_options_until;
    if (!*until && n->lifecycle.active && ring_is_confirmed(n)) *until = n->now + CHECK_OPTIONS_FOR;
    if (n->now >= *until || n->lifecycle.dead) return;
    SCOPED_BUF why = {0};
    if (!agreed_options_permit_start(n, agreed_options_own(n), &why))
        node_fatal(n, "the cluster refuses this node's options: %.*s", (int)why.size,
                   (const char *)why.data);
}

void ring_on_peer_epoch(struct peer *p, uint64_t epoch)
{
    struct node *n = p->node;
    p->epoch = epoch;
    if (epoch <= n->ring.epoch && n->cluster.map.known) {
        if (!n->lifecycle.active || !node_is_silent(n, p->id)) ring_catch_up_with(p);
        return;
    }
    /* All peers soon report the new epoch, and one reply is enough. */
    bool is_awaited = n->now < n->cluster.map.awaited_until;
    struct buf *out = epoch && !is_awaited ? peer_out(n, p->id) : NULL;
    if (!out) return;
    ring_put_request(n, out);
    if (node_has_many_peers(n))
        n->cluster.map.awaited_until = n->now + ROWS_WAIT + node_allowance(n, p->id);
}

void ring_on_request(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    uint64_t above = reader_u64(&r);
    struct buf *out = r.bad ? NULL : peer_out(p->node, p->id);
    if (!out) return;
    size_t begun = wire_begin(out, WIRE_RING);
    /* Before the first map is chosen, the nodes have only their own provisional rows. */
    if (p->node->ring.epoch) ring_put_rows(p->node, above, out);
    wire_end(out, begun);
}

/* The first pass only validates, so that a damaged reply or another cluster's map changes
 * nothing. */
void ring_on_rows(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct ring_row row = {.type = RING_ROW_SETTINGS};
    for (int apply = 0; apply < 2; apply++) {
        struct reader r = reader_of(payload);
        while (reader_remaining(&r)) {
            struct bytes one = reader_blob(&r);
            bool good =
                !r.bad && ring_row_decode(one, &row) &&
                (row.type != RING_ROW_SETTINGS || row.settings.cluster == n->identity.cluster);
            if (!good) {
                n->stats.bad_frames++;
                return;
            }
            if (apply) ring_apply_row(n, &row);
        }
    }
    if (row.type != RING_ROW_SETTINGS) return; /* no reply, but a single row (map_renewal.c) */
    n->cluster.map.awaited_until = 0;
    if (p->map_is_fetched || !p->out_ready) return;
    p->map_is_fetched = true;
    n->hooks.cluster->map_fetched(n);
    check_options(n);
    for (uint32_t i = 0; i < n->group_count; i++) group_signal(n->group[i], WAIT_ANY_REASON);
}

/* ---- the copy on disk ---- */

struct ring_save {
    struct io_work work;
    struct node *node;
    struct io *io;
    struct buf bytes;
    int error;
};

static void save_run(void *ctx)
{
    struct ring_save *s = ctx;
    struct io_file *f;
    (void)io_file_remove(s->io, RING_NEWFILE);
    s->error = io_file_open(s->io, RING_NEWFILE, s->bytes.size, &f);
    if (s->error) return;
    s->error = io_file_write_blocking(s->io, f, s->bytes.data, s->bytes.size, 0);
    io_file_close(s->io, f);
    if (!s->error) s->error = io_file_rename(s->io, RING_NEWFILE, RING_FILE);
}

static void save_done(void *ctx)
{
    struct ring_save *s = ctx;
    struct node *n = s->node;
    if (s->error) n->cluster.map.dirty = true; /* the next ring_tick retries */
    ring_free(n);
}

void ring_free(struct node *n)
{
    if (n->cluster.map.saving) buf_deinit(&n->cluster.map.saving->bytes);
    mem_free(n->cluster.map.saving);
    n->cluster.map.saving = NULL;
}

/* Encrypts the contents of the file, because they include password hashes. Each save has its own
 * key. */
static void encrypt_file(struct keyring *keyring, struct buf *file)
{
    struct buf sealed = {0};
    struct file_key_id id;
    struct crypto_key key;
    size_t size = file->size + AEAD_TAG_BYTES;
    keyring_new_file_key(keyring, RING_FILE, &id, &key);
    buf_u64(&sealed, RING_ENCRYPTED);
    buf_u64(&sealed, size);
    buf_append(&sealed, &id, sizeof id);
    aead_seal_single(&key, (struct bytes){0}, buf_bytes(file), buf_reserve(&sealed, size));
    sealed.size += size;
    crypto_erase(&key, sizeof key);
    buf_deinit(file);
    *file = sealed;
}

/* Reverses encrypt_file in place. Returns empty bytes if the file is damaged. */
static struct bytes decrypt_file(struct keyring *keyring, uint8_t *file, size_t file_size)
{
    struct reader r = reader_of(bytes_of(file, file_size));
    struct file_key_id id;
    struct crypto_key key;
    uint64_t magic = reader_u64(&r), size = reader_u64(&r);
    struct bytes id_bytes = reader_take(&r, sizeof id), sealed = reader_take(&r, (size_t)size);
    if (r.bad || magic != RING_ENCRYPTED) return (struct bytes){0};
    memcpy(&id, id_bytes.data, sizeof id);
    uint8_t *plain = file + (sealed.data - file);
    bool authentic = keyring_file_key(keyring, RING_FILE, &id, &key) &&
                     aead_open_single(&key, (struct bytes){0}, sealed, plain);
    crypto_erase(&key, sizeof key);
    return bytes_of(plain, authentic ? sealed.size - AEAD_TAG_BYTES : 0);
}

/* Takes ownership of `contents`. */
static struct ring_save *save_new(struct node *n, struct buf contents)
{
    struct ring_save *s = mem_alloc(sizeof *s);
    *s = (struct ring_save){.node = n, .io = n->io, .bytes = contents};
    if (n->config.keyring) encrypt_file(n->config.keyring, &s->bytes);
    while (s->bytes.size % IO_BLOCK) buf_u8(&s->bytes, 0);
    return s;
}

static struct buf file_contents(struct node *n)
{
    struct buf file = {0}, rows = {0};
    ring_put_rows(n, 0, &rows);
    buf_u64(&file, RING_MAGIC);
    buf_u64(&file, rows.size);
    buf_u64(&file, hash64(buf_bytes(&rows), n->identity.cluster));
    buf_append_bytes(&file, buf_bytes(&rows));
    file_edits_put_record(n, &file);
    buf_deinit(&rows);
    return file;
}

static void ring_save(struct node *n)
{
    struct ring_save *s = save_new(n, file_contents(n));
    s->work = (struct io_work){.run = save_run, .done = save_done, .ctx = s};
    n->cluster.map.dirty = false;
    ASSERT(!n->cluster.map.saving);
    n->cluster.map.saving = s;
    io_work(n->io, &s->work);
}

static int save_now(struct node *n, struct buf contents)
{
    struct ring_save *s = save_new(n, contents);
    save_run(s);
    int error = s->error;
    buf_deinit(&s->bytes);
    mem_free(s);
    return error;
}

int ring_save_now(struct node *n)
{
    return save_now(n, file_contents(n));
}

/* Returns empty bytes if the file is damaged or from another cluster. */
static struct bytes rows_of(struct bytes file, uint64_t cluster)
{
    struct reader r = reader_of(file);
    uint64_t magic = reader_u64(&r), size = reader_u64(&r), sum = reader_u64(&r);
    if (r.bad || magic != RING_MAGIC || size > reader_remaining(&r)) return (struct bytes){0};
    struct bytes rows = reader_take(&r, (size_t)size);
    return hash64(rows, cluster) == sum ? rows : (struct bytes){0};
}

/* Without rows, the map is fetched again. */
static void load_rows(struct node *n, struct bytes file)
{
    struct bytes rows = rows_of(file, n->identity.cluster);
    struct reader r = reader_of(rows);
    struct ring_row row;
    if (rows.size) {
        struct reader record =
            reader_of(bytes_of(rows.data + rows.size, file.size - RING_HEAD - rows.size));
        file_edits_load_record(n, &record);
    }
    while (reader_remaining(&r)) {
        struct bytes one = reader_blob(&r);
        if (!r.bad && ring_row_decode(one, &row)) ring_apply_row(n, &row);
    }
}

static bool has_magic(struct bytes file, uint64_t magic)
{
    struct reader r = reader_of(file);
    return reader_u64(&r) == magic;
}

/* Loads the file on a node that encrypts. Replaces a file from before encryption was turned on,
 * even an unreadable one, because it may hold password hashes. */
static bool load_with_keyring(struct node *n, struct buf *file, char *error, size_t error_size)
{
    if (has_magic(buf_bytes(file), RING_ENCRYPTED)) {
        load_rows(n, decrypt_file(n->config.keyring, file->data, file->size));
        return true;
    }
    if (keyring_forbids_plaintext(n->config.keyring)) {
        if (!has_magic(buf_bytes(file), RING_MAGIC)) return true; /* damaged; fetched again */
        snprintf(error, error_size,
                 "the cluster map file '" RING_FILE "' is not encrypted, although this node had "
                 "encrypted it, so the file was replaced; find out who changed the data directory, "
                 "then " ADVICE_REJOIN);
        return false;
    }
    load_rows(n, buf_bytes(file));
    int result = save_now(n, buf_copy(buf_bytes(file)));
    if (result)
        snprintf(error, error_size,
                 "cannot encrypt the cluster map file '%s': %s; check the data directory's free "
                 "space and disk",
                 RING_FILE, strerror(-result));
    return !result;
}

/* Returns the error of opening the file. Leaves *file empty if it cannot be read. */
static int read_file(struct io *io, struct buf *file)
{
    struct io_file *f;
    int result = io_file_open(io, RING_FILE, 0, &f);
    if (result) return result;
    uint64_t size = io_file_size(io, f);
    if (size >= RING_HEAD && size <= 64u << 20 &&
        io_file_read_blocking(io, f, buf_reserve(file, size), size, 0) == (int64_t)size)
        file->size = size;
    io_file_close(io, f);
    return 0;
}

/* The result points into *file. */
static struct bytes read_plain(struct io *io, struct keyring *keyring, struct buf *file)
{
    (void)read_file(io, file);
    struct bytes plain = buf_bytes(file);
    if (keyring && (has_magic(plain, RING_ENCRYPTED) || keyring_forbids_plaintext(keyring)))
        plain = decrypt_file(keyring, file->data, file->size);
    return plain;
}

void map_file_read(struct io *io, struct keyring *keyring, uint64_t cluster, struct buf *rows)
{
    SCOPED_BUF file = {0};
    buf_append_bytes(rows, rows_of(read_plain(io, keyring, &file), cluster));
}

uint64_t map_file_cluster(struct io *io, struct keyring *keyring)
{
    SCOPED_BUF file = {0};
    struct ring_row row;
    struct bytes plain = read_plain(io, keyring, &file);
    struct reader r = reader_of(plain);
    (void)reader_take(&r, RING_HEAD);
    while (reader_remaining(&r) && ring_row_decode(reader_blob(&r), &row))
        if (row.type == RING_ROW_SETTINGS)
            return rows_of(plain, row.settings.cluster).size ? row.settings.cluster : 0;
    return 0;
}

bool map_file_check_version(struct io *io, struct keyring *keyring, char *error, size_t error_size)
{
    SCOPED_BUF rows = {0};
    struct identity id;
    struct ring_row row;
    if (identity_load(io, &id) == IDENTITY_FOUND) map_file_read(io, keyring, id.cluster, &rows);
    for (struct reader r = reader_of(buf_bytes(&rows)); reader_remaining(&r) && !r.bad;)
        if (ring_row_decode(reader_blob(&r), &row) && row.type == RING_ROW_SETTINGS)
            return check_version(&row.settings, error, error_size);
    return true;
}

bool ring_load(struct node *n, char *error, size_t error_size)
{
    SCOPED_BUF file = {0};
    int result = read_file(n->io, &file);
    if (result == -2 /* ENOENT */) return true;
    if (result) {
        snprintf(error, error_size,
                 "cannot read the cluster map file '%s': %s; check the data directory's "
                 "permissions and disk",
                 RING_FILE, strerror(-result));
        return false;
    }
    bool loaded = true;
    if (n->config.keyring)
        loaded = load_with_keyring(n, &file, error, error_size);
    else
        load_rows(n, buf_bytes(&file));
    n->cluster.map.dirty = false;
    return loaded;
}

/* ---- commands to group 0 ---- */

void ring_send_command(struct node *n, const struct bytes *arg, uint32_t count,
                       router_done_fn *done, void *ctx)
{
    ASSERT(n->group_count > 0);
    router_send_args(n, 0, "synod|map", arg, count, done, ctx);
}

struct wire_join ring_describe_self(const struct node *n)
{
    return (struct wire_join){.disk = n->identity.disk,
                              .capacity = n->config.capacity,
                              .witness = n->identity.witness,
                              .cluster_version = node_cluster_version_max(n),
                              .node = n->identity.node,
                              .peer = bytes_str(address_for_map(n)),
                              .client = bytes_str(n->advertised.client),
                              .http = bytes_str(n->advertised.http),
                              .zone = bytes_str(n->advertised.zone),
                              .lane = n->config.lanes.self};
}

static struct bytes number_text(char text[static 24], int64_t number)
{
    return bytes_of(text, (size_t)snprintf(text, 24, "%lld", (long long)number));
}

void ring_send_join(struct node *n, const struct wire_join *w, router_done_fn *done, void *ctx)
{
    char text[4][24];
    SCOPED_BUF lane = {0};
    uint32_t count = 10;
    struct bytes arg[13] = {BYTES("JOIN"),
                            number_text(text[0], (int64_t)w->disk),
                            number_text(text[1], w->capacity),
                            w->peer,
                            w->client,
                            w->http,
                            w->zone,
                            BYTES("ids"),
                            number_text(text[2], w->node),
                            number_text(text[3], node_id_floor(n))};
    if (w->lane.host) {
        ring_lane_encode(&w->lane, &lane);
        arg[count++] = BYTES("lane");
        arg[count++] = buf_bytes(&lane);
    }
    if (w->witness) arg[count++] = BYTES("witness");
    ring_send_command(n, arg, count, done, ctx);
}

static void on_command_reply(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    (void)result;
    n->cluster.map.request_pending = false;
}

/* Returns true if this node has recorded a disk id for node i, and that node participates. Only
 * participating nodes send heartbeats. */
static bool is_participating(const struct node *n, int i)
{
    return n->identity.disks[i] &&
           (i == n->identity.node || lease_peer_of(&n->leases, (uint16_t)i)->heartbeat_at);
}

/* Proposes the first cluster map, built from the information that every initial node has. Returns
 * false if it must wait.
 *
 * The map binds each node id to a disk permanently. Seeds fix the disks before any node takes part.
 * A cluster that an earlier release formed from addresses alone must wait until all initial nodes
 * take part, because a disk that has only connected may be a lost one's successor. After an unsafe
 * recovery (unsafe_recovery.c) the operator has declared the other nodes lost, so there is no wait.
 */
static bool propose_first_map(struct node *n)
{
    const struct identity *id = &n->identity;
    SCOPED_BUF rows = {0};
    struct ring_layout layout = n->ring.layout;
    bool recovered = n->group[0]->shard->recovered_ms;
    for (int i = 1; i <= id->node_count; i++)
        if (!is_participating(n, i) && !recovered && !bootstrap_was_seeded(id)) return false;
    for (uint16_t i = 1; i <= id->node_count; i++) node_row_edit(n, i)->disk = id->disks[i];
    n->ring.cluster_version = node_cluster_version_common(n);
    n->ring.layout.automatic = !n->config.groups;
    if (!layout.period_ms) n->ring.layout.period_ms = n->config.layout_period_ms;
    ring_put_rows(n, 0, &rows);
    n->ring.cluster_version = 0; /* both until the proposed map is chosen */
    n->ring.layout = layout;
    struct reader r = reader_of(buf_bytes(&rows));
    size_t most = 1 + 2 + NODE_POSITIONS + (size_t)n->group_count;
    struct cmd_args a = {mem_zalloc(most * sizeof(struct bytes)), 1};
    a.v[0] = BYTES("BOOT");
    while (reader_remaining(&r)) a.v[a.count++] = reader_blob(&r);
    ring_send_command(n, a.v, a.count, on_command_reply, n);
    mem_free(a.v);
    return true;
}

/* A node that runs without lanes again keeps its host's id. */
static bool lane_is_current(const struct ring_lane *row, const struct ring_lane *own)
{
    return (!own->host || row->host == own->host) && row->index == own->index &&
           row->surplus == own->surplus && row->shared_port == own->shared_port;
}

static bool own_row_is_current(const struct node *n, const struct ring_node *row)
{
    return lane_is_current(&row->lane, &n->config.lanes.self) && row->disk == n->identity.disk &&
           strcmp(row->client, n->advertised.client) == 0 &&
           strcmp(row->peer, address_for_map(n)) == 0 &&
           strcmp(row->http, n->advertised.http) == 0 && strcmp(row->zone, n->advertised.zone) == 0;
}

/* A forgotten --zone would count as a further zone, so one real zone could get a majority. */
static void check_zone(struct node *n, const char *before)
{
    if (!before[0] || strcmp(before, n->advertised.zone) == 0) return;
    if (n->ring.zones.survive_zone && !node_availability_zone(n, n->identity.node)[0]) {
        node_log(n, LOG_LEVEL_WARN, "--zone is missing; this node stays in zone %s", before);
        memcpy(n->advertised.zone, before, sizeof n->advertised.zone);
    } else {
        node_log(n, LOG_LEVEL_WARN, "this node changes from zone %s to zone %s; check --zone",
                 before, n->advertised.zone);
    }
}

static void on_register_reply(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    n->cluster.map.request_pending = false;
    if (result.failure == FAILURE_UNSAFE_CHANGE)
        node_fatal(n, "%.*s", (int)result.bytes.size, (const char *)result.bytes.data);
}

/* Updates this node's row with the addresses, zone and capacity that it was started with. */
static void register_self(struct node *n)
{
    check_zone(n, node_row(n, n->identity.node)->zone);
    struct wire_join w = ring_describe_self(n);
    ring_send_join(n, &w, on_register_reply, n);
}

/* The peers that this node accepts can all read the current formats. A leader of group 0 has a
 * majority of them. Any other node needs one too, because the previous release, which waits for an
 * operator, may lead that group. Returns false if it must wait. */
static bool raise_version(struct node *n)
{
    char text[24];
    if (!n->group[0]->leading && !ring_is_confirmed(n)) {
        if (n->now > n->lifecycle.started_at + WARN_OF_UPGRADE_AFTER &&
            node_every(n, &n->cluster.map.warn_at, WARN_OF_UPGRADE_EVERY))
            node_log(n, LOG_LEVEL_WARN,
                     "this node serves no client, because the cluster has version %u; start a "
                     "majority of the nodes with this release",
                     n->ring.cluster_version);
        return false;
    }
    struct bytes arg[] = {BYTES("LEVEL"), number_text(text, node_cluster_version_min(n))};
    ring_send_command(n, arg, COUNT_OF(arg), on_command_reply, n);
    return true;
}

void ring_tick(struct node *n)
{
    struct map_sync_state *map = &n->cluster.map;
    check_options(n);
    if (map->dirty && !map->saving && map->known &&
        (!node_has_many_peers(n) || node_every(n, &map->save_at, LARGE_SAVE_EVERY)))
        ring_save(n);
    if (!n->lifecycle.active || n->cluster.map.request_pending ||
        !node_every(n, &n->cluster.map.next_at, REGISTER_EVERY) || !n->group_count)
        return;
    if (n->ring.epoch == 0)
        n->cluster.map.request_pending =
            n->group[0]->leading && n->identity.node_count && propose_first_map(n);
    else if (node_awaits_upgrade(n))
        n->cluster.map.request_pending = raise_version(n);
    else if (!own_row_is_current(n, node_row(n, n->identity.node))) {
        n->cluster.map.request_pending = true;
        register_self(n);
    } else {
        n->cluster.map.request_pending = access_record_certificate(n, on_command_reply, n);
    }
}
