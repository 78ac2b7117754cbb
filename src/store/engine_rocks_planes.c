/* Keeps two copies of the map of planes (rocks_planes.h), without which no row can be found.
 *
 * A copy cannot change atomically with the store. Its body (rocks_own_file.h) therefore has
 * RocksDB's sequence number:8, and two blobs: the map at that number, and the map at all later
 * ones. They differ during an ingestion that changes the map, which raises the number.
 *
 * INV-PLANES-2: whenever the process ends, each copy is missing or yields the map of the store.
 *
 * The files lie in INGEST_DIR, which releases without copies empty, so that none becomes stale.
 */
#include "store/engine_rocks.h"
#include "store/rocks_own_file.h"

static constexpr unsigned COPIES = 2;

static struct rocks_own_file file_of(const struct engine_rocks *r, unsigned copy)
{
    constexpr uint64_t MAGIC = 0x6e616c70646f6e79; /* "ynodplan" */
    const char *name = copy ? INGEST_DIR "/" PLANES_COPY "-2" : INGEST_DIR "/" PLANES_COPY;
    return (struct rocks_own_file){r->fs, r->path, name, MAGIC};
}

static void encode_current(struct engine_rocks *r, struct buf *out)
{
    struct rocks_view *view = rocks_views_hold(r->views, nullptr);
    planes_encode(&view->planes, out);
    (void)rocks_views_release(r->views, view);
}

struct copy {
    bool is_valid;
    uint64_t sequence;
    struct bytes present, future; /* The maps of the store's present state, and of later ones. */
};

/* The result borrows `body`. A store that is older than the copy may have garbage which the copy
 * has forgotten. */
static struct copy read_copy(struct engine_rocks *r, unsigned copy, struct buf *body)
{
    if (rocks_own_file_read(file_of(r, copy), body)) return (struct copy){};
    struct reader in = reader_of(buf_bytes(body));
    uint64_t written = reader_u64(&in), present = rocksdb_get_latest_sequence_number(r->db);
    struct bytes then = reader_blob(&in), later = reader_blob(&in);
    return (struct copy){!in.bad && present >= written, written, present > written ? later : then,
                         later};
}

bool rocks_planes_read_copy(struct engine_rocks *r, struct buf *out)
{
    SCOPED_BUF first = {}, second = {};
    struct copy a = read_copy(r, 0, &first), b = read_copy(r, 1, &second);
    if (!a.is_valid || (b.is_valid && b.sequence > a.sequence)) a = b;
    if (a.is_valid) buf_append_bytes(out, a.present);
    return a.is_valid;
}

static int write_copy(struct engine_rocks *r, unsigned copy, struct bytes now, struct bytes later)
{
    SCOPED_BUF body = {};
    buf_u64(&body, rocksdb_get_latest_sequence_number(r->db));
    buf_blob(&body, now);
    buf_blob(&body, later);
    return rocks_own_file_write(file_of(r, copy), buf_bytes(&body));
}

int rocks_planes_announce(struct engine_rocks *r, const struct planes *next)
{
    SCOPED_BUF current = {}, later = {};
    int error = 0;
    encode_current(r, &current);
    planes_encode(next, &later);
    for (unsigned copy = 0; copy < COPIES && !error; copy++)
        error = write_copy(r, copy, buf_bytes(&current), buf_bytes(&later));
    return error;
}

int rocks_planes_settle(struct engine_rocks *r)
{
    SCOPED_BUF current = {};
    int error = 0;
    encode_current(r, &current);
    for (unsigned copy = 0; copy < COPIES && !error; copy++) {
        SCOPED_BUF body = {};
        if (!write_copy(r, copy, buf_bytes(&current), buf_bytes(&current))) continue;
        struct copy old = read_copy(r, copy, &body);
        if (!old.is_valid || !bytes_equal(old.future, buf_bytes(&current)))
            error = rocks_own_file_remove(file_of(r, copy));
    }
    return error;
}
