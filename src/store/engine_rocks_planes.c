/* Keeps a second copy of the map of planes (rocks_planes.h), without which no row can be found.
 *
 * The copy cannot change atomically with the store. Its body (rocks_own_file.h) therefore has
 * RocksDB's sequence number:8, and two blobs: the map at that number, and the map at all later
 * ones. They differ during an ingestion that changes the map, which raises the number.
 *
 * INV-PLANES-2: whenever the process ends, the copy is missing or yields the map of the store.
 *
 * The file lies in INGEST_DIR, which releases without copies empty, so that it never becomes stale.
 */
#include "store/engine_rocks.h"
#include "store/rocks_own_file.h"

static struct rocks_own_file file_of(const struct engine_rocks *r)
{
    constexpr uint64_t MAGIC = 0x6e616c70646f6e79; /* "ynodplan" */
    return (struct rocks_own_file){r->fs, r->path, INGEST_DIR "/" PLANES_COPY, MAGIC};
}

static void encode_current(struct engine_rocks *r, struct buf *out)
{
    struct rocks_view *view = rocks_views_hold(r->views, nullptr);
    planes_encode(&view->planes, out);
    (void)rocks_views_release(r->views, view);
}

/* Reads the map of the store's present state, or with `is_future` that of the later ones. A store
 * that is older than the copy may have garbage which the copy has forgotten. */
static bool read_copy(struct engine_rocks *r, bool is_future, struct buf *out)
{
    SCOPED_BUF body = {};
    if (rocks_own_file_read(file_of(r), &body)) return false;
    struct reader in = reader_of(buf_bytes(&body));
    uint64_t written = reader_u64(&in), present = rocksdb_get_latest_sequence_number(r->db);
    struct bytes then = reader_blob(&in), later = reader_blob(&in);
    buf_append_bytes(out, is_future || present > written ? later : then);
    return !in.bad && present >= written;
}

bool rocks_planes_read_copy(struct engine_rocks *r, struct buf *out)
{
    return read_copy(r, false, out);
}

int rocks_planes_announce(struct engine_rocks *r, const struct planes *next)
{
    SCOPED_BUF body = {}, current = {}, later = {};
    encode_current(r, &current);
    if (next) planes_encode(next, &later);
    buf_u64(&body, rocksdb_get_latest_sequence_number(r->db));
    buf_blob(&body, buf_bytes(&current));
    buf_blob(&body, buf_bytes(next ? &later : &current));
    return rocks_own_file_write(file_of(r), buf_bytes(&body));
}

int rocks_planes_settle(struct engine_rocks *r)
{
    SCOPED_BUF current = {}, copied = {};
    if (!rocks_planes_announce(r, nullptr)) return 0;
    encode_current(r, &current);
    if (read_copy(r, true, &copied) && bytes_equal(buf_bytes(&copied), buf_bytes(&current)))
        return 0;
    return rocks_own_file_remove(file_of(r));
}
