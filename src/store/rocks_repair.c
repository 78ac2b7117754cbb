#include "store/rocks_repair.h"
#include "store/rocks_own_file.h"
#include "base/assert.h"
#include "base/mem.h"

#include <errno.h>

#define MAGIC 0x646e656d646f6e79ull /* "ynodmend" */

struct rocks_repair {
    struct buf bytes;
    uint64_t *file;
    uint32_t file_count, row_count, row_at;
    struct engine_range *wipe;
    struct bytes planes;
    struct reader rows;
    struct engine_source source;
};

static struct rocks_own_file plan_file(struct rocks_fs *fs, const char *path)
{
    return (struct rocks_own_file){fs, path, "mend", MAGIC};
}

/* ---- writing ---- */

static void put_row(struct buf *out, struct bytes key, struct bytes value, uint32_t *rows)
{
    buf_blob(out, key);
    buf_blob(out, value);
    ++*rows;
}

/* Appends all system rows of the store, merged with those of `source`, which take precedence. */
static int put_rows(struct buf *out, struct engine *e, struct engine_source *source, uint32_t *rows)
{
    struct bytes key, value, old_key, old_value;
    bool deleted, more = source->next(source->ctx, &key, &value, &deleted);
    struct engine_iter *it;
    enum engine_result result =
        engine_iter_new(e, BYTES("\xff\xff"), BYTES("\xff\xff\xff"), false, true, &it);
    if (result != ENGINE_FOUND) return -EIO;
    while ((result = engine_iter_next(e, it, &old_key, &old_value)) == ENGINE_FOUND) {
        int order = -1;
        while (more && (order = bytes_compare(key, old_key)) < 0) {
            put_row(out, key, value, rows);
            more = source->next(source->ctx, &key, &value, &deleted);
        }
        if (!more || order > 0) {
            put_row(out, old_key, old_value, rows);
            continue;
        }
        put_row(out, key, value, rows);
        more = source->next(source->ctx, &key, &value, &deleted);
    }
    for (; more; more = source->next(source->ctx, &key, &value, &deleted))
        put_row(out, key, value, rows);
    engine_iter_free(e, it);
    return result == ENGINE_ABSENT ? source->error : -EIO;
}

int rocks_repair_write(struct rocks_fs *fs, const char *path, struct engine *e, struct bytes planes,
                       const uint64_t *file, uint32_t count, struct engine_source *source)
{
    struct buf body = {0}, rows = {0};
    uint32_t row_count = 0;
    buf_u32(&body, count);
    for (uint32_t i = 0; i < count; i++) buf_u64(&body, file[i]);
    buf_u32(&body, (uint32_t)source->wipe_count);
    for (size_t i = 0; i < source->wipe_count; i++) {
        buf_blob(&body, source->wipe[i].lo);
        buf_blob(&body, source->wipe[i].hi);
    }
    buf_blob(&body, planes);
    int error = put_rows(&rows, e, source, &row_count);
    buf_u32(&body, row_count);
    buf_append_bytes(&body, buf_bytes(&rows));
    if (!error) error = rocks_own_file_write(plan_file(fs, path), buf_bytes(&body));
    buf_deinit(&body);
    buf_deinit(&rows);
    return error;
}

/* ---- reading ---- */

static bool repair_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct rocks_repair *m = ctx;
    if (m->row_at == m->row_count) return false;
    m->row_at++;
    *key = reader_blob(&m->rows);
    *value = reader_blob(&m->rows);
    *deleted = false;
    return true;
}

static bool repair_parse(struct rocks_repair *m)
{
    struct reader r = reader_of(buf_bytes(&m->bytes));
    m->file_count = reader_u32(&r);
    if (m->file_count > reader_remaining(&r) / 8) return false;
    m->file = mem_alloc((m->file_count + 1) * sizeof *m->file);
    for (uint32_t i = 0; i < m->file_count; i++) m->file[i] = reader_u64(&r);
    uint32_t wipes = reader_u32(&r);
    if (wipes > reader_remaining(&r) / 2) return false;
    m->wipe = mem_alloc((wipes + 1) * sizeof *m->wipe);
    for (uint32_t i = 0; i < wipes; i++) {
        m->wipe[i].lo = reader_blob(&r);
        m->wipe[i].hi = reader_blob(&r);
    }
    m->planes = reader_blob(&r);
    m->row_count = reader_u32(&r);
    m->rows = r;
    m->source =
        (struct engine_source){.next = repair_next, .ctx = m, .wipe = m->wipe, .wipe_count = wipes};
    return !r.bad;
}

struct rocks_repair *rocks_repair_read(struct rocks_fs *fs, const char *path, int *error)
{
    struct rocks_repair *m = mem_zalloc(sizeof *m);
    *error = rocks_own_file_read(plan_file(fs, path), &m->bytes);
    if (!*error && !repair_parse(m)) *error = -EBADMSG;
    if (!*error) return m;
    rocks_repair_free(m);
    if (*error == -ENOENT) *error = 0;
    return NULL;
}

const uint64_t *rocks_repair_files(const struct rocks_repair *m, uint32_t *count)
{
    *count = m->file_count;
    return m->file;
}

struct bytes rocks_repair_planes(const struct rocks_repair *m)
{
    return m->planes;
}

const struct engine_source *rocks_repair_source(struct rocks_repair *m)
{
    return &m->source;
}

int rocks_repair_end(const char *path)
{
    return rocks_own_file_remove(plan_file(NULL, path));
}

void rocks_repair_free(struct rocks_repair *m)
{
    if (!m) return;
    buf_deinit(&m->bytes);
    mem_free(m->file);
    mem_free(m->wipe);
    mem_free(m);
}
