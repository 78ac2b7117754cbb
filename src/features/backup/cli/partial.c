#include "features/backup/cli/partial.h"

#include "features/backup/archive/value_check.h"
#include "base/assert_scope.h"
#include "features/backup/cli/backup_args.h"
#include "cli/scratch_dir.h"
#include "cli/clock.h"
#include "cli/importer.h"
#include "cli/progress.h"
#include "crypto/key_source.h"
#include "crypto/keyring.h"
#include "redis/encoding/fields.h"
#include "redis/internal/cluster_map_rows.h"
#include "redis/index/catalog_row.h"
#include "redis/index/indexer.h"
#include "redis/types/dump.h"
#include "redis/types/expiry_time.h"
#include "redis/types/value_type.h"
#include "shard/key_layout.h"
#include "shard/row_copies.h"

#include <errno.h>
#include <fcntl.h>
#include <time.h>

#define CACHE_BYTES      (8u << 20)
#define PART_BYTES       (1u << 20)
#define QUEUE_BYTES      (4u << 20) /* With the cache, fits into the smallest memory budget. */
#define REJECTED_MAX     100
#define SKIPPED_SHOWN    100
#define SHOW_INTERVAL_MS 100

struct unsent_index {
    struct buf prefixes; /* of its keys, as blobs */
    struct buf encoded;  /* for rdb_index_read */
};

struct partial {
    const struct partial_options *options;
    struct importer *importer;
    uint64_t databases; /* of the cluster that receives the keys */
    struct progress_bar bar;
    uint64_t shown_ms;
    bool stuck; /* The cluster has stopped replying. */

    struct engine *engine;
    struct colocation rules; /* Those of the backup. */
    struct view view;
    struct row_copies lent; /* The rows that the view has read for the current part. */
    struct buf row;

    struct object key; /* The key that is being copied. */
    struct dump_part part;
    struct buf part_bytes;
    bool has_more_parts;
    struct buf
        indexes; /* A struct unsent_index for each index of the backup that is not sent yet. */

    char malformed[VALUE_NAME_MAX]; /* The key that could not be decoded, or empty. */
    uint64_t matched, expired, other_db_keys;
    struct buf skipped; /* The lines for the first SKIPPED_SHOWN keys that exist. */
    FILE *skipped_file; /* Receives all such lines, or is NULL. */
};

/* ---- choosing the rows ---- */

static uint8_t db_of(struct bytes meta_key)
{
    return meta_key.data[2] == KEYS_META ? 0 : meta_key.data[2] - KEYS_DB_META;
}

/* All rows of objects are kept, because a RENAME may give any object to a matching key. */
static bool keep_row(void *ctx, struct bytes key)
{
    const struct partial_options *o = ((struct partial *)ctx)->options;
    if (!keys_is_meta(key)) return key.data[2] == KEYS_SUB || keys_is_system(key);
    return !keys_is_hidden_meta(key) && (!o->has_db || o->db == db_of(key)) &&
           (!o->match || bytes_glob(bytes_str(o->match), keys_suffix(key, KEYS_META_HEAD), false));
}

/* Marks the slots that keys which match `pattern` can have. Returns false if that may be any slot.
 * The backup's colocation rules are not known yet, so any prefix of a name may be its hashed part.
 */
static bool select_slots(const char *pattern, bool slots[SLOT_COUNT])
{
    SCOPED_BUF name = {0};
    for (; *pattern && !strchr("*?[", *pattern); pattern++) {
        pattern += pattern[0] == '\\' && pattern[1];
        buf_u8(&name, (uint8_t)*pattern);
    }
    if (*pattern && !slot_hash_tag(buf_bytes(&name)).size) return false;
    for (size_t size = 0; size <= name.size; size++)
        slots[slot_of(bytes_of(name.data, size))] = true;
    return true;
}

static bool show_replay(void *ctx, uint64_t done_bytes, uint64_t total_bytes)
{
    struct partial *p = ctx;
    progress_update(&p->bar, done_bytes, total_bytes, "%.1f of %.1f MB", (double)done_bytes / 1e6,
                    (double)total_bytes / 1e6);
    return true;
}

/* ---- reading the scratch engine through a view ---- */

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct partial *p = ctx;
    if (row_copies_find(&p->lent, key, value)) return VIEW_FOUND;
    enum engine_result result = engine_get(p->engine, key, true, &p->row);
    if (result != ENGINE_FOUND) return result == ENGINE_ABSENT ? VIEW_ABSENT : VIEW_MISS;
    *value = row_copies_add(&p->lent, key, buf_bytes(&p->row));
    return VIEW_FOUND;
}

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct engine *engine = ((struct partial *)ctx)->engine;
    struct engine_iter *it;
    struct bytes key, value;
    enum engine_result result = engine_iter_new(engine, lo, hi, reverse, true, &it);
    if (result != ENGINE_FOUND) return VIEW_MISS;
    while ((result = engine_iter_next(engine, it, &key, &value)) == ENGINE_FOUND)
        if (!each(each_ctx, key, value)) break;
    engine_iter_free(engine, it);
    return result == ENGINE_FOUND ? VIEW_FOUND : result == ENGINE_ABSENT ? VIEW_ABSENT : VIEW_MISS;
}

/* Keys expire by the present time, but never by an earlier time than that of the backup. */
static void view_open(struct partial *p, int64_t backup_ms)
{
    struct timespec now;
    struct ring_row row;
    (void)clock_gettime(CLOCK_REALTIME, &now);
    int64_t now_ms = (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
    view_init(&p->view);
    view_begin(&p->view, &(struct view_source){source_get, source_range, p},
               now_ms > backup_ms ? now_ms : backup_ms, 0, 0, 0, SLOT_COUNT);
    p->view.wall_ms = now_ms;
    if (map_get_row(&p->view, RING_ROW_COLOCATION, 0, &row) == ROW_FOUND) p->rules = row.colocation;
    p->view.colocation = &p->rules;
}

/* ---- the keys that exist ---- */

/* The name is quoted as redis-cli reads it. */
static void note_skipped(void *ctx, uint64_t database, struct bytes key)
{
    struct partial *p = ctx;
    SCOPED_BUF line = {0};
    buf_printf(&line, "db %llu \"", (unsigned long long)database);
    for (size_t i = 0; i < key.size; i++) {
        uint8_t c = key.data[i];
        buf_printf(&line, c < ' ' || c > '~' || c == '"' || c == '\\' ? "\\x%02x" : "%c", c);
    }
    buf_printf(&line, "\"\n");
    if (p->skipped_file) (void)fwrite(line.data, 1, line.size, p->skipped_file);
    if (importer_counts(p->importer)->existing < SKIPPED_SHOWN)
        buf_printf(&p->skipped, "  %.*s", (int)line.size, (const char *)line.data);
}

static void print_skipped(const struct partial *p)
{
    const struct partial_options *o = p->options;
    unsigned long long count = importer_counts(p->importer)->existing;
    if (!count) return;
    if (o->dry_run)
        printf("%llu more keys exist, and would be %s\n", count,
               o->replace ? "overwritten" : "skipped");
    (void)fwrite(p->skipped.data, 1, p->skipped.size, stdout);
    if (count > SKIPPED_SHOWN)
        printf("  and %llu more; %s\n", count - SKIPPED_SHOWN,
               o->skipped_file ? "the file lists them all" : "--skipped-file lists them all");
    if (!o->replace && !o->has_into_db)
        puts("to get their old values beside the new ones, use --db N --into-db UNUSED");
}

static bool open_skipped_file(struct partial *p)
{
    const char *path = p->options->skipped_file;
    if (!path) return true;
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    p->skipped_file = fd < 0 ? NULL : fdopen(fd, "w");
    if (!p->skipped_file)
        cli_fail("cannot create '%s': %s; choose another --skipped-file", path, strerror(errno));
    return p->skipped_file;
}

static bool close_skipped_file(struct partial *p)
{
    if (!p->skipped_file) return true;
    bool good = !ferror(p->skipped_file);
    good &= fclose(p->skipped_file) == 0;
    if (!good)
        cli_fail("cannot write '%s', so its list is incomplete; check the disk",
                 p->options->skipped_file);
    return good;
}

/* ---- copying ---- */

static bool may_continue(const struct partial *p)
{
    return !p->stuck && !p->view.missed && importer_counts(p->importer)->rejected <= REJECTED_MAX;
}

static void show_copy(struct partial *p, uint64_t slots)
{
    p->shown_ms = clock_ms();
    progress_update(&p->bar, slots, SLOT_COUNT, "%llu keys",
                    (unsigned long long)importer_keys_written(importer_counts(p->importer)));
}

static void send_keys(struct partial *p)
{
    p->stuck |= !importer_run(p->importer, -1);
    if (clock_ms() - p->shown_ms >= SHOW_INTERVAL_MS) show_copy(p, p->key.slot);
}

static bool is_queue_full(const struct partial *p)
{
    return importer_is_full(p->importer) || importer_queued_bytes(p->importer) >= QUEUE_BYTES;
}

static bool take_command(void *ctx, const struct rdb_command *c)
{
    struct partial *p = ctx;
    importer_take(p->importer, c);
    while (is_queue_full(p) && may_continue(p)) send_keys(p);
    return may_continue(p);
}

static struct bytes next_part(void *ctx)
{
    struct partial *p = ctx;
    buf_clear(&p->part_bytes);
    row_copies_free(&p->lent);
    if (!p->has_more_parts || !dump_put(&p->view, &p->key, &p->part, &p->part_bytes))
        return (struct bytes){0};
    p->part.from = p->part.next;
    p->has_more_parts = p->part.next != 0;
    return buf_bytes(&p->part_bytes);
}

static void load_indexes(struct partial *p)
{
    const struct indexer *indexer = indexer_get();
    SCOPED_BUF definitions = {0};
    struct bytes row;
    if (view_get(&p->view, CATALOG_FIRST_KEY, &row) == VIEW_FOUND)
        catalog_list_definitions(row, &definitions);
    for (struct reader r = reader_of(buf_bytes(&definitions)); reader_remaining(&r);) {
        const uint8_t *start = r.at;
        struct reader name = reader_of(reader_blob(&r));
        struct unsent_index index = {0};
        (void)reader_blob(&r);
        if (indexer &&
            indexer->put_prefixes(bytes_of(name.at, reader_remaining(&name)), &index.prefixes)) {
            index.encoded = buf_copy(bytes_of(start, (size_t)(r.at - start)));
            buf_append(&p->indexes, &index, sizeof index);
        } else {
            importer_report_index(reader_blob(&name),
                                  "not created, because this release cannot parse its definition");
        }
    }
}

static bool covers(const struct unsent_index *index, struct bytes key)
{
    for (struct reader r = reader_of(buf_bytes(&index->prefixes)); reader_remaining(&r);) {
        struct bytes prefix = reader_blob(&r);
        if (key.size >= prefix.size && bytes_equal(bytes_of(key.data, prefix.size), prefix))
            return true;
    }
    return false;
}

/* Removes the indexes that cover a key of database 0, or with NULL all, from the list. */
static void take_indexes(struct partial *p, const struct bytes *key, bool creates)
{
    struct unsent_index *index = (struct unsent_index *)(void *)p->indexes.data;
    struct rdb_reading reading = {.on_command = take_command, .ctx = p};
    for (size_t i = p->indexes.size / sizeof *index; i--;) {
        if (key && !covers(&index[i], *key)) continue;
        if (creates) (void)rdb_index_read(buf_bytes(&index[i].encoded), &reading);
        buf_deinit(&index[i].prefixes);
        buf_deinit(&index[i].encoded);
        p->indexes.size -= sizeof *index;
        index[i] = index[p->indexes.size / sizeof *index];
    }
}

static bool has_expired(struct partial *p)
{
    uint64_t fields;
    if (p->key.expire_ms >= 0 && p->key.expire_ms < p->view.now_ms) return true;
    return p->key.type == OBJECT_HASH && fields_count(&p->view, &p->key, &fields) && !fields;
}

/* Passes on the commands of a redo log (redis/encoding/redo_log.h) for the current key. */
static bool take_redo_log(struct partial *p, struct rdb_command c, struct bytes log)
{
    SCOPED_BUF args = {0};
    for (struct reader r = reader_of(log); reader_remaining(&r);) {
        struct bytes name = reader_blob(&r);
        c.count = 2 + (uint32_t)reader_varint(&r);
        c.arg = (struct bytes *)(void *)buf_reserve(&args, c.count * sizeof *c.arg);
        c.arg[0] = name, c.arg[1] = c.key;
        for (uint32_t i = 2; i < c.count; i++) c.arg[i] = reader_blob(&r);
        if (!take_command(p, &c)) return false;
    }
    return true;
}

/* The dump of a module's value can be parsed only as a whole, and it may exceed the memory. */
static bool copy_module_value(struct partial *p, uint64_t into_db, int64_t expire_ms)
{
    const struct rdb_command end = {RDB_KIND_MODULE, into_db, p->key.key};
    struct buf *log = &p->part_bytes;
    uint64_t from = 0;
    do {
        buf_clear(log);
        row_copies_free(&p->lent);
        from = value_type_of(p->key.type)->put_commands(&p->view, &p->key, from, RDB_BYTES, log);
        if (!from && expire_ms >= 0) REDO(log, "PEXPIREAT", REDO_NUMBER(expire_ms));
        if (p->view.missed || !take_redo_log(p, end, buf_bytes(log))) return false;
    } while (from);
    return take_command(p, &end);
}

/* Returns false if the key cannot be read, or if the copy must stop. */
static bool copy_key(struct partial *p, struct bytes meta_key, struct bytes meta_value)
{
    struct rdb_reading reading = {
        .options = {.exact_streams = true}, .on_command = take_command, .ctx = p};
    row_copies_free(&p->lent);
    if (!object_decode(meta_key, meta_value, &p->key)) return false;
    p->matched++;
    p->view.db = db_of(meta_key);
    if (has_expired(p)) {
        p->expired++;
        return true;
    }
    uint64_t into_db = p->options->has_into_db ? p->options->into_db : p->view.db;
    if (into_db >= p->databases) {
        p->other_db_keys++;
        return true;
    }
    if (!p->view.db) take_indexes(p, &p->key.key, true);
    p->part = (struct dump_part){.target = RDB_FOR_REDIS,
                                 .bytes_max = p->key.type == OBJECT_STRING ? SIZE_MAX : PART_BYTES};
    p->has_more_parts = true;
    int64_t expire_ms = expiry_time_to_unix(&p->view, p->key.expire_ms);
    if (object_type_is_extension(p->key.type)) return copy_module_value(p, into_db, expire_ms);
    return rdb_parts_read(&(struct rdb_parts){into_db, p->key.key, expire_ms, next_part, p},
                          &reading);
}

struct key_copy {
    struct partial *partial;
    struct bytes meta_key, meta_value;
    bool good;
};

static void run_key_copy(void *ctx)
{
    struct key_copy *c = ctx;
    c->good = copy_key(c->partial, c->meta_key, c->meta_value);
}

/* The readers also assert relations between rows that value_check does not know, such as that
 * between a stream's consumers and their pending entries. */
static bool try_copy_key(struct partial *p, struct bytes meta_key, struct bytes meta_value)
{
    struct assert_failure failure;
    struct key_copy copy = {p, meta_key, meta_value};
    if (!assert_try(run_key_copy, &copy, &failure)) value_name(meta_key, p->malformed);
    return copy.good;
}

/* Returns true if every key was read and has received a reply. */
static bool copy_keys(struct partial *p)
{
    struct engine_iter *it;
    struct bytes key, value;
    enum engine_result result = engine_scan_new(p->engine, NULL, BYTES("\0\0"), BYTES("\xff"), &it);
    if (result != ENGINE_FOUND) return false;
    if (!p->options->has_into_db) load_indexes(p);
    if (!p->options->match && (!p->options->has_db || !p->options->db)) take_indexes(p, NULL, true);
    send_keys(p);
    while (may_continue(p) &&
           (result = engine_iter_next(p->engine, it, &key, &value)) == ENGINE_FOUND) {
        if (keys_is_meta(key) && !try_copy_key(p, key, value)) break;
        if (clock_ms() - p->shown_ms >= SHOW_INTERVAL_MS) send_keys(p);
    }
    engine_iter_free(p->engine, it);
    take_indexes(p, NULL, false);
    if (result != ENGINE_ABSENT) return false;
    while (!importer_is_idle(p->importer) && may_continue(p)) send_keys(p);
    return may_continue(p);
}

/* ---- the outcome ---- */

static int report_failure(const struct partial *p)
{
    const struct importer_counts *c = importer_counts(p->importer);
    if (p->malformed[0])
        return cli_fail("the backup has a malformed value for %s; choose another restore point, or "
                        "restore the other keys with --match",
                        p->malformed);
    if (p->stuck)
        return cli_fail("the restore made no progress for 60 s; check `synod status`, then restore "
                        "again (last error: %s)",
                        c->error);
    if (c->rejected > REJECTED_MAX)
        return cli_fail("the restore stopped after the cluster rejected %llu keys; the last was %s",
                        (unsigned long long)c->rejected, c->error);
    return cli_fail("cannot read the scratch copy of the backup; set TMPDIR to a directory on a "
                    "healthy disk, then restore again");
}

static int report_result(const struct partial *p, uint64_t elapsed_ms)
{
    const struct importer_counts *c = importer_counts(p->importer);
    if (!p->matched && !c->written[RDB_KIND_INDEX])
        return cli_fail("no key matches at this restore point; check --match and --db, or choose "
                        "a time before the keys were deleted");
    importer_print(p->importer, p->options->dry_run ? "would have restored" : "restored",
                   elapsed_ms);
    print_skipped(p);
    if (p->expired)
        printf("%llu keys have expired since and were skipped\n", (unsigned long long)p->expired);
    (void)fflush(stdout);
    if (c->rejected)
        return cli_fail("the cluster rejected %llu keys; the last was %s",
                        (unsigned long long)c->rejected, c->error);
    if (p->other_db_keys)
        return cli_fail("%llu keys were skipped because the cluster has only %llu databases; "
                        "restart the nodes with a higher --databases",
                        (unsigned long long)p->other_db_keys, (unsigned long long)p->databases);
    if (c->rejected_indexes)
        return cli_fail("all keys were restored, but the indexes above were not created; remove "
                        "the cause, and restore again");
    return EXIT_DONE;
}

static int replay_and_copy(struct partial *p, struct replay_options replay)
{
    struct replay_result result;
    uint64_t began_ms = clock_ms();
    bool slots[SLOT_COUNT] = {0};
    if (p->options->match && select_slots(p->options->match, slots)) replay.slots = slots;
    replay.engine = p->engine;
    replay.keep = keep_row;
    replay.progress = show_replay;
    replay.ctx = p;
    progress_begin(&p->bar, stderr, "reading");
    bool good = replay_run(&replay, &result);
    progress_end(&p->bar, good);
    if (!good) return cli_fail("%s", result.error);
    backup_warn_of_damage(&result, replay.to_ms);

    view_open(p, result.now_ms);
    progress_begin(&p->bar, stderr, p->options->dry_run ? "checking" : "copying");
    good = copy_keys(p);
    if (good) show_copy(p, SLOT_COUNT);
    progress_end(&p->bar, good);
    int status = good ? report_result(p, clock_ms() - began_ms) : report_failure(p);
    view_deinit(&p->view);
    row_copies_free(&p->lent);
    buf_deinit(&p->row);
    buf_deinit(&p->part_bytes);
    buf_deinit(&p->indexes);
    return status;
}

static int restore_through(struct partial *p, struct replay_options source, const char *dir)
{
    char error[512];
    struct engine_rocks_options options = {.path = dir,
                                           .cache_bytes = CACHE_BYTES,
                                           .keyring = keyring_new_temporary(crypto_system_random()),
                                           .small_reserve = true};
    p->engine = engine_rocks_open(&options, error, sizeof error);
    int status = p->engine ? replay_and_copy(p, source) : cli_fail("%s", error);
    if (p->engine) engine_close(p->engine);
    keyring_free(options.keyring);
    return status;
}

int restore_partial(struct replay_options source, const struct partial_options *options)
{
    struct scratch_dir dir;
    struct partial p = {.options = options};
    int status = EXIT_FAILED;
    p.importer =
        importer_open(options->address, options->replace && !options->dry_run, &p.databases);
    if (!p.importer) return status;
    if (options->dry_run) importer_dry_run(p.importer);
    importer_on_existing(p.importer, note_skipped, &p);
    if (options->into_db >= p.databases) {
        cli_fail("the cluster has only %llu databases; choose a lower --into-db",
                 (unsigned long long)p.databases);
    } else if (open_skipped_file(&p) && scratch_dir_create(&dir)) {
        status = restore_through(&p, source, dir.path);
        scratch_dir_remove(&dir);
    }
    importer_free(p.importer);
    buf_deinit(&p.skipped);
    return close_skipped_file(&p) ? status : EXIT_FAILED;
}
