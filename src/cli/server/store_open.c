#include "cli/server/store_open.h"

#include "cli/server/quarantine.h"
#include "shard/key_layout.h"
#include "shard/metadata.h"
#include "shard/sweep.h"
#include "store/engine_inspect.h"

#include <limits.h>
#include <stdio.h>

static constexpr size_t READER_CACHE_BYTES = 16U << 20;

static void complete_options(struct engine_rocks_options *options, const char *dir,
                             char path[static PATH_MAX])
{
    (void)snprintf(path, PATH_MAX, "%s/engine", dir);
    options->path = path;
    options->class_of = keys_database_bit;
    options->due_of = sweep_row_due_ms;
}

static enum directory_verdict judge(struct io *io, struct keyring *keyring,
                                    const struct engine_inspection *seen, char *error,
                                    size_t error_size)
{
    if (seen->engine || seen->condition == ENGINE_NO_STORE)
        return directory_check(io, keyring, seen->engine, error, error_size);
    return seen->condition == ENGINE_DAMAGED ? DIRECTORY_DAMAGED : DIRECTORY_UNAVAILABLE;
}

/* The log replaces the flushes that a manifest has lost, but not the rows that a repair or a
 * transfer has fetched. */
static bool keep_strays(struct io *io, const char *dir, struct engine *engine, log_line_fn *log,
                        char *error, size_t error_size)
{
    SCOPED_BUF names = {};
    engine_rocks_list_strays(engine, &names);
    return !names.size || quarantine_engine_files(io, dir, &names, log, error, error_size);
}

struct store_opening store_open(struct io *io, const char *dir, struct engine_rocks_options options,
                                log_line_fn *log, char *error, size_t error_size)
{
    char path[PATH_MAX];
    struct store_opening o = {};
    complete_options(&options, dir, path);
    struct engine_inspection seen = engine_rocks_inspect(&options, error, error_size);
    /* The replicas' records may be unreadable until the repair has removed the damaged files. */
    bool repairs_first = seen.condition == ENGINE_IN_REPAIR;
    if (!repairs_first) o.verdict = judge(io, options.keyring, &seen, error, error_size);
    if (o.verdict == DIRECTORY_SOUND && seen.engine && seen.is_doubtful &&
        !keep_strays(io, dir, seen.engine, log, error, error_size))
        o.verdict = DIRECTORY_UNAVAILABLE;
    if (seen.engine) engine_close(seen.engine);
    if (o.verdict != DIRECTORY_SOUND) return o;

    o.engine = engine_rocks_open(&options, error, error_size);
    if (!o.engine) return (struct store_opening){.verdict = DIRECTORY_UNAVAILABLE};
    if (repairs_first)
        o.verdict = directory_check(io, options.keyring, o.engine, error, error_size);
    if (o.verdict == DIRECTORY_SOUND) return o;
    engine_close(o.engine);
    return (struct store_opening){.verdict = o.verdict};
}

static void ignore_record(void *, const struct shard_record *)
{
}

/* Returns the newer of `seen` and the state in the manifest's copy, and closes the other. */
static struct engine *choose_newer(const struct engine_rocks_options *options,
                                   const struct engine_inspection *seen)
{
    char ignored[128];
    struct engine_inspection copy = engine_rocks_inspect_copy(options, ignored, sizeof ignored);
    bool is_newer = engine_inspection_is_newer(&copy, seen);
    struct engine *unused = is_newer ? seen->engine : copy.engine;
    if (unused) engine_close(unused);
    return is_newer ? copy.engine : seen->engine;
}

struct store_opening store_read(struct io *io, const char *dir, struct keyring *keyring,
                                char *error, size_t error_size)
{
    char path[PATH_MAX], ignored[128];
    struct engine_rocks_options options = {.cache_bytes = READER_CACHE_BYTES, .keyring = keyring};
    complete_options(&options, dir, path);
    struct engine_inspection seen = engine_rocks_inspect(&options, error, error_size);
    struct store_opening o = {seen.engine, judge(io, keyring, &seen, error, error_size)};
    if (seen.condition == ENGINE_DAMAGED || seen.is_doubtful)
        o.engine = choose_newer(&options, &seen);
    if (o.engine && !shard_list(o.engine, ignore_record, nullptr, ignored, sizeof ignored))
        engine_rocks_skip_records(o.engine);
    return o;
}
