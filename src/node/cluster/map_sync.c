/* The cluster map as this node knows it. Rows come from the replica of group 0, if it has one (each
 * as it is applied), and from peers, which say with every state how new their copy is. The copy is
 * kept in the file "ring", for a node must know whom to dial when it starts; a founding node that
 * loses it knows the others by their founding addresses, one that joined asks again (--join). Rows
 * only ever give way to newer ones. */
#include "node/cluster/cluster.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "shard/key_layout.h"

#include <stdio.h>

#define RING_FILE    "ring"
#define RING_NEWFILE "newring"
#define RING_MAGIC   0x676e6972646f6e79u /* "ynodring" */
#define RING_HEAD    24                  /* magic:8, size:8 and checksum:8 of the rows */
#define BOOT_EVERY   (500 * MS)

/* ---- rows ---- */

static void take_group(struct node *n, const struct ring_group *row)
{
    struct group *g = group_at(n, row->id);
    if (row->epoch <= g->row.epoch && !MUTANT(MUTANT_OLDER_ROW)) return;
    bool moved = row->slot_lo != g->row.slot_lo || row->slot_hi != g->row.slot_hi ||
                 row->state != g->row.state;
    map_log_group(n, &g->row, row);
    g->row = *row;
    if (!g->px && !g->shard && !g->dying) { /* else the replica itself says */
        g->slot_lo = row->slot_lo;
        g->slot_hi = row->slot_hi;
        g->config = row->config;
    }
    g->reconcile_at = 0;
    group_busy(g);
    if (moved) ring_route(n);
}

void ring_take(struct node *n, const struct ring_row *row)
{
    switch (row->type) {
    case RING_ROW_SETTINGS:
        if (n->ring_there && row->settings.epoch <= n->ring.epoch) return;
        if (row->settings.level > RING_LEVEL) node_fatal(n, TEXT_LEVEL);
        if (n->started && n->ring.epoch && row->settings.level > n->ring.level)
            node_log(n, LOG_LEVEL_INFO, "all nodes are upgraded: the cluster is at level %u",
                     row->settings.level);
        n->ring = row->settings;
        n->ring_there = true;
        n->state_at = 0; /* tell the others at once */
        break;
    case RING_ROW_NODE: {
        struct ring_node *at = &n->ring_node[row->node.id];
        if (at->id && row->node.epoch <= at->epoch) return;
        *at = row->node;
        peer_update(n, row->node.id);
        break;
    }
    case RING_ROW_USERS:
        if (row->users.epoch <= n->access.epoch) return;
        n->access.epoch = row->users.epoch;
        n->fleet->users(n, row->users.list);
        break;
    default: take_group(n, &row->group); break;
    }
    n->ring_changed = true;
}

void ring_row_stored(void *ctx, struct bytes suffix, struct bytes value)
{
    struct group *g = ctx;
    struct ring_row row;
    /* Other system rows hold what clients sent. */
    if (ring_row_decode(value, &row) && suffix.size && suffix.data[0] == row.type)
        ring_take(g->node, &row);
}

static void put_row(const struct ring_row *row, struct buf *scratch, struct buf *out)
{
    buf_clear(scratch);
    ring_row_encode(row, scratch);
    buf_blob(out, buf_bytes(scratch));
}

/* All rows that changed after epoch `above` (0: all), as blobs; the settings last, for their epoch
 * says that all is there. */
void ring_put_rows(struct node *n, uint64_t above, struct buf *out)
{
    struct buf one = {0};
    struct ring_row row = {.type = RING_ROW_NODE};
    for (uint16_t i = 1; i <= RING_NODES_MAX; i++) {
        if (!n->ring_node[i].id || (above && n->ring_node[i].epoch <= above)) continue;
        row.node = n->ring_node[i];
        put_row(&row, &one, out);
    }
    row.type = RING_ROW_GROUP;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct ring_group *g = &n->group[i]->row;
        bool known = g->state != RING_GROUP_FREE || ring_is_merged_away(g);
        if (!known || (above && g->epoch <= above)) continue;
        row.group = *g;
        put_row(&row, &one, out);
    }
    row = (struct ring_row){RING_ROW_USERS, .users = {n->access.epoch, buf_bytes(&n->access.row)}};
    if (row.users.epoch > above) put_row(&row, &one, out);
    row = (struct ring_row){.type = RING_ROW_SETTINGS, .settings = n->ring};
    put_row(&row, &one, out);
    buf_deinit(&one);
}

/* ---- peers ---- */

void ring_put_ask(const struct node *n, struct buf *out)
{
    size_t begun = wire_begin(out, WIRE_RING_ASK);
    buf_u64(out, n->ring_there ? n->ring.epoch : 0);
    wire_end(out, begun);
}

void ring_heard(struct peer *p, uint64_t epoch)
{
    struct node *n = p->node;
    p->epoch = epoch;
    if (epoch <= n->ring.epoch && n->ring_there) return;
    struct buf *out = epoch ? peer_out(n, p->id) : NULL;
    if (out) ring_put_ask(n, out);
}

void ring_on_ask(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    uint64_t above = reader_u64(&r);
    struct buf *out = p->node->ring_there && !r.bad ? peer_out(p->node, p->id) : NULL;
    if (!out) return;
    size_t begun = wire_begin(out, WIRE_RING);
    ring_put_rows(p->node, above, out);
    wire_end(out, begun);
}

/* The rows of one answer are all or none: a cluster's other map, or a damaged one, changes nothing.
 */
void ring_on_rows(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct ring_row row;
    for (int take = 0; take < 2; take++) {
        struct reader r = reader_of(payload);
        while (reader_left(&r)) {
            struct bytes one = reader_blob(&r);
            bool good =
                !r.bad && ring_row_decode(one, &row) &&
                (row.type != RING_ROW_SETTINGS || row.settings.cluster == n->identity.cluster);
            if (!good) {
                n->stats.bad_frames++;
                return;
            }
            if (take) ring_take(n, &row);
        }
    }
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
    s->error = io_file_write_now(s->io, f, s->bytes.data, s->bytes.size, 0);
    io_file_close(s->io, f);
    if (!s->error) s->error = io_file_rename(s->io, RING_NEWFILE, RING_FILE);
}

static void save_done(void *ctx)
{
    struct ring_save *s = ctx;
    struct node *n = s->node;
    if (s->error) n->ring_changed = true; /* tried again with the next turn that looks */
    ring_free(n);
}

void ring_free(struct node *n)
{
    if (n->ring_saving) buf_deinit(&n->ring_saving->bytes);
    mem_free(n->ring_saving);
    n->ring_saving = NULL;
}

static struct ring_save *save_new(struct node *n)
{
    struct ring_save *s = mem_zalloc(sizeof *s);
    struct buf rows = {0};
    ring_put_rows(n, 0, &rows);
    buf_u64(&s->bytes, RING_MAGIC);
    buf_u64(&s->bytes, rows.size);
    buf_u64(&s->bytes, hash64(buf_bytes(&rows), n->identity.cluster));
    buf_append_bytes(&s->bytes, buf_bytes(&rows));
    size_t whole = (s->bytes.size + IO_BLOCK - 1) / IO_BLOCK * IO_BLOCK,
           pad = whole - s->bytes.size;
    if (pad) memset(buf_reserve(&s->bytes, pad), 0, pad);
    s->bytes.size = whole;
    buf_deinit(&rows);
    s->node = n;
    s->io = n->io;
    return s;
}

static void ring_save(struct node *n)
{
    struct ring_save *s = save_new(n);
    s->work = (struct io_work){.run = save_run, .done = save_done, .ctx = s};
    n->ring_changed = false;
    n->ring_saving = s;
    io_work(n->io, &s->work);
}

int ring_save_now(struct node *n)
{
    struct ring_save *s = save_new(n);
    save_run(s);
    int error = s->error;
    buf_deinit(&s->bytes);
    mem_free(s);
    return error;
}

static void load_rows(struct node *n, struct bytes file)
{
    struct reader r = reader_of(file);
    struct ring_row row;
    uint64_t magic = reader_u64(&r), size = reader_u64(&r), sum = reader_u64(&r);
    if (r.bad || magic != RING_MAGIC || size > reader_left(&r)) return;
    struct bytes rows = reader_take(&r, (size_t)size);
    if (hash64(rows, n->identity.cluster) != sum)
        return; /* another cluster's, or damaged: asked for anew */
    r = reader_of(rows);
    while (reader_left(&r)) {
        struct bytes one = reader_blob(&r);
        if (!r.bad && ring_row_decode(one, &row)) ring_take(n, &row);
    }
}

bool ring_load(struct node *n, char *error, size_t error_size)
{
    struct io_file *f;
    int result = io_file_open(n->io, RING_FILE, 0, &f);
    if (result == -2 /* ENOENT */) return true;
    if (result) {
        snprintf(error, error_size, "cannot read the file '%s': %s", RING_FILE, strerror(-result));
        return false;
    }
    uint64_t size = io_file_size(n->io, f);
    if (size >= RING_HEAD && size <= 64u << 20) {
        uint8_t *bytes = mem_alloc(size);
        if (io_file_read_now(n->io, f, bytes, size, 0) == (int64_t)size)
            load_rows(n, bytes_of(bytes, size));
        mem_free(bytes);
    }
    io_file_close(n->io, f);
    n->ring_changed = false;
    return true;
}

/* ---- asking the keeper ---- */

void ring_ask(struct node *n, const struct bytes *word, uint32_t count, call_done *done, void *ctx)
{
    ASSERT(n->group_count > 0);
    call_ask(n, 0, "synod|map", word, count, done, ctx);
}

static void asked(void *ctx, struct outcome got)
{
    struct node *n = ctx;
    (void)got;
    n->ring_asking = false;
}

/* This node has recorded a disk of node i, and that disk takes part: only such ones send
 * heartbeats. */
static bool takes_part(const struct node *n, int i)
{
    return n->identity.disks[i] && (i == n->identity.node || n->leases.peer[i].heard_at);
}

/* The first map, from what every founding node knows. It says which disk each id stands for, for
 * good: so it waits until all of them take part. A disk that was met, and does not yet, may be
 * refused by a majority that knows an earlier one (found_if_complete); and if it was not, it may
 * need a founding node that the map could let go of meanwhile (seed 13000812). Where the operator
 * has said that the others are gone for good (unsafe_recovery.c) nobody is waited for. */
static bool boot(struct node *n)
{
    const struct identity *id = &n->identity;
    struct buf rows = {0};
    bool alone = n->group[0]->shard->recovered_ms;
    for (int i = 1; i <= id->node_count; i++)
        if (!takes_part(n, i) && !alone) return false;
    for (int i = 1; i <= id->node_count; i++) n->ring_node[i].disk = id->disks[i];
    n->ring.level = node_level_common(n, false);
    ring_put_rows(n, 0, &rows);
    n->ring.level = 0; /* until that is chosen */
    struct reader r = reader_of(buf_bytes(&rows));
    size_t most = 1 + 1 + RING_NODES_MAX + (size_t)n->group_count;
    struct cmd_args a = {mem_zalloc(most * sizeof(struct bytes)), 1};
    a.v[0] = BYTES("BOOT");
    while (reader_left(&r)) a.v[a.count++] = reader_blob(&r);
    ring_ask(n, a.v, a.count, asked, n);
    buf_deinit(&rows);
    mem_free(a.v);
    return true;
}

static bool row_is_mine(const struct node *n, const struct ring_node *row)
{
    return row->disk == n->identity.disk && strcmp(row->client, n->listen) == 0 &&
           strcmp(row->peer, n->peer_address) == 0 && strcmp(row->http, n->http) == 0 &&
           strcmp(row->zone, n->zone) == 0;
}

/* This node's own row: addresses, zone and capacity as it was started with. */
static void say_who(struct node *n)
{
    char disk[24], capacity[24];
    struct bytes word[] = {
        BYTES("JOIN"),
        bytes_of(disk, (size_t)snprintf(disk, sizeof disk, "%lld", (long long)n->identity.disk)),
        bytes_of(capacity, (size_t)snprintf(capacity, sizeof capacity, "%u", n->config.capacity)),
        bytes_str(n->peer_address),
        bytes_str(n->listen),
        bytes_str(n->http),
        bytes_str(n->zone)};
    ring_ask(n, word, sizeof word / sizeof *word, asked, n);
}

void ring_turn(struct node *n)
{
    if (n->ring_changed && !n->ring_saving && n->ring_there) ring_save(n);
    if (!n->taking_part || n->ring_asking || !node_every(n, &n->ring_at, BOOT_EVERY) ||
        !n->group_count)
        return;
    if (n->ring.epoch == 0)
        n->ring_asking = n->group[0]->leading && n->identity.node_count && boot(n);
    else if (!row_is_mine(n, &n->ring_node[n->identity.node]))
        n->ring_asking = true, say_who(n);
}
