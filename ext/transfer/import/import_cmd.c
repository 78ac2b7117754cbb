/* synod import: loads a Redis or Valkey dump (RDB) file or append-only files (AOF) into the
 * cluster. */
#include "cli/request.h"
#include "cli/progress.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/scratch_dir.h"
#include "ext/transfer/import/aof_replay.h"
#include "ext/transfer/import/dump_reader.h"
#include "ext/transfer/import/plaintext.h"
#include "cli/importer.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define REJECTED_MAX 100
#define REPORTED_MAX 100 /* Further refused keys are only counted. */

static const char usage[] =
    "usage: synod import FILE.rdb [options]\n"
    "       synod import AOF-DIRECTORY [options]\n\n"
    "Loads the keys, functions and indexes from a dump made by Redis (up to version 8), Valkey\n"
    "(up to version 9) or `synod export`. Nothing is written unless the file's checksum is valid.\n"
    "An interrupted import can be repeated, because each key appears whole or not at all.\n"
    "FILE.rdb may be a pipe, or - for standard input; it is then copied to $TMPDIR or /var/tmp\n"
    "first. Keys and indexes that synod cannot store, such as arrays and time series, are\n"
    "reported and skipped, and the exit status is then 1.\n\n"
    "An AOF directory, such as appendonlydir, is first replayed in a temporary node, which needs\n"
    "space for the data in $TMPDIR or /var/tmp. As in Redis, an incomplete command or transaction\n"
    "at the end is dropped; this is reported.\n";

struct import {
    const char *path;
    const char *spool_dir; /* nullptr unless it was given */
    bool only;             /* Import only the dump's database `database`, into database 0. */
    uint64_t database;
    uint64_t databases; /* of the cluster that receives the keys */
    struct dump_reader dump;
    struct importer *importer;
    struct progress_bar bar;
    uint64_t began_ms, shown_ms;
    uint64_t refused_keys;  /* Keys skipped because of their type or size. */
    uint64_t other_db_keys; /* Keys skipped because of their database. */
    bool lacks_indexes;     /* An index was not converted in full. */
    bool done;
};

/* ---- output ---- */

static void show(struct import *m)
{
    const struct importer_counts *c = importer_counts(m->importer);
    uint64_t now = clock_ms();
    double seconds = (double)(now - m->began_ms + 1) / 1000;
    if (now - m->shown_ms < 100 && !m->done) return;
    m->shown_ms = now;
    progress_update(&m->bar, (size_t)m->dump.command.at, (size_t)m->dump.size,
                    "%llu keys, %.0f keys/s, %.1f MB/s",
                    (unsigned long long)importer_keys_written(c),
                    (double)importer_keys_written(c) / seconds, (double)c->bytes / 1e6 / seconds);
}

static void print_count(uint64_t count, const char *text)
{
    if (count) printf("%llu %s\n", (unsigned long long)count, text);
}

static void print_result(const struct import *m)
{
    const struct rdb_skipped *skipped = &m->dump.skipped;
    importer_print(m->importer, "imported", clock_ms() - m->began_ms);
    print_count(skipped->expired, "keys had expired and were skipped");
    print_count(skipped->empty, "keys were empty and were skipped");
    print_count(m->other_db_keys, "keys belong to other databases and were skipped");
    print_count(m->refused_keys, "keys have an unsupported type or size and were skipped");
}

/* ---- importing ---- */

static bool is_wanted(const struct import *m, const struct rdb_command *c)
{
    return c->kind == RDB_KIND_FUNCTION ||
           (m->only ? c->database == m->database : c->database < m->databases);
}

static void refuse(struct import *m)
{
    const struct rdb_command *c = &m->dump.command;
    char name[201] = "";
    if (!is_wanted(m, c)) return (void)(m->other_db_keys += c->kind != RDB_KIND_INDEX);
    if (c->kind == RDB_KIND_INDEX)
        return m->lacks_indexes = true, importer_report_index(c->key, m->dump.error);
    importer_discard(m->importer);
    if (m->refused_keys++ >= REPORTED_MAX) return;
    for (size_t i = 0; i < c->key.size && i < sizeof name - 1; i++)
        name[i] = c->key.data[i] < ' ' || c->key.data[i] > '~' ? '?' : (char)c->key.data[i];
    /* On a terminal, the line replaces the progress bar. */
    fprintf(stderr, "%sskipped key '%s' in database %llu: %s\n",
            isatty(STDERR_FILENO) ? "\r\033[K" : "", name, (unsigned long long)c->database,
            m->dump.error);
}

static void take(struct import *m)
{
    const struct rdb_command *c = &m->dump.command;
    struct rdb_command placed = *c;
    if (m->only || c->kind == RDB_KIND_FUNCTION) placed.database = 0;
    if (is_wanted(m, c))
        importer_take(m->importer, &placed);
    else if (c->kind != RDB_KIND_INDEX)
        m->other_db_keys += c->count == 0;
    else if (c->count)
        importer_report_index(c->key, "skipped, because it belongs to database 0");
}

/* Passes the available commands to the importer until it is full. Returns false if the dump cannot
 * be read. */
static bool read_some(struct import *m)
{
    while (!m->done && !importer_is_full(m->importer)) {
        switch (dump_reader_next(&m->dump)) {
        case DUMP_NOTHING: return true;
        case DUMP_CHECKED: break;
        case DUMP_COMMAND: take(m); break;
        case DUMP_REFUSED: refuse(m); break;
        case DUMP_DONE: m->done = true; break;
        case DUMP_FAILED: return false;
        }
    }
    return true;
}

static int run(struct import *m)
{
    const struct importer_counts *c = importer_counts(m->importer);
    bool good = true, alive = true;
    while (good && alive && !(m->done && importer_is_idle(m->importer))) {
        good = read_some(m);
        alive =
            importer_run(m->importer, m->done || importer_is_full(m->importer) ? -1 : m->dump.fd);
        if (c->rejected > REJECTED_MAX) break;
        show(m);
    }
    progress_end(&m->bar, good && alive);
    if (!good) return cli_fail("%s: %s", m->path, m->dump.error);
    if (!alive)
        return cli_fail("the import made no progress for 60 s; check `synod status`, then import "
                        "again (last error: %s)",
                        c->error);
    if (c->rejected > REJECTED_MAX)
        return cli_fail("import stopped after the cluster rejected %llu keys; the last was %s",
                        (unsigned long long)c->rejected, c->error);
    print_result(m);
    (void)fflush(stdout);
    if (c->rejected)
        return cli_fail("the cluster rejected %llu keys; the last was %s",
                        (unsigned long long)c->rejected, c->error);
    if (m->other_db_keys && !m->only)
        return cli_fail("the dump has more databases than the cluster's %llu; restart the nodes "
                        "with a higher --databases, or import one with --database",
                        (unsigned long long)m->databases);
    if (m->refused_keys)
        return cli_fail("%llu keys were skipped because synod cannot store them; all other keys "
                        "were imported",
                        (unsigned long long)m->refused_keys);
    if (m->lacks_indexes || c->rejected_indexes)
        return cli_fail("all keys were imported, but the indexes above are missing or differ; "
                        "read their definitions with FT.INFO at the source, and create them with "
                        "FT.CREATE");
    return EXIT_DONE;
}

static bool may_copy(const struct import *m, const char *address)
{
    struct retry_client client;
    if (m->spool_dir) return true;
    if (!retry_client_open(&client, address)) return false;
    bool is_allowed = plaintext_is_allowed(&client);
    retry_client_close(&client);
    return is_allowed;
}

static bool is_stream(const char *path)
{
    struct stat s;
    return (strcmp(path, "-") ? stat(path, &s) : fstat(STDIN_FILENO, &s)) == 0 &&
           !S_ISREG(s.st_mode);
}

static int import_dump(struct import *m, const char *address, bool replace)
{
    if (is_stream(m->path) && !may_copy(m, address)) return EXIT_FAILED;
    m->importer = importer_open(address, replace, &m->databases);
    if (!m->importer) return EXIT_FAILED;
    struct rdb_options options = {clock_wall_ms(), .exact_streams = true};
    if (!dump_reader_open(&m->dump, m->path, options))
        return importer_free(m->importer), EXIT_FAILED;
    m->began_ms = clock_ms();
    progress_begin(&m->bar, stderr, "importing");
    int status = run(m);
    importer_free(m->importer);
    dump_reader_close(&m->dump);
    return status;
}

/* The commands of an AOF depend on each other and on an empty database, and include FLUSHALL. They
 * therefore never run in the cluster, which receives only the keys that result. */
static int import_replayed(struct import *m, const struct aof *aof, const char *address,
                           bool replace)
{
    struct scratch_dir dir;
    char dump[sizeof dir.path + 16];
    struct importer *probe = importer_open(address, replace, &m->databases);
    if (!probe) return EXIT_FAILED; /* Report a wrong address before the long replay. */
    importer_free(probe);
    if (!may_copy(m, address) || !scratch_dir_create(&dir)) return EXIT_FAILED;
    (void)snprintf(dump, sizeof dump, "%s/dump.rdb", dir.path);
    enum aof_replay_result result = aof_replay(aof, dir.path, dump);
    m->path = dump;
    int status = result == AOF_REPLAY_FAILED ? EXIT_FAILED : import_dump(m, address, replace);
    scratch_dir_remove(&dir);
    if (status != EXIT_DONE || result == AOF_REPLAY_COMPLETE) return status;
    return cli_fail("the keys or indexes above were skipped; all others were imported");
}

static int import_aof(struct import *m, const char *address, bool replace)
{
    struct aof aof;
    int status = aof_open(&aof, m->path) ? import_replayed(m, &aof, address, replace) : EXIT_FAILED;
    if (status == EXIT_DONE && aof.is_suspect)
        status = cli_fail("the imported data may differ from what the server acknowledged; see the "
                          "warning above");
    aof_close(&aof);
    return status;
}

static int cmd_import(int argc, char **argv)
{
    struct import m = {0};
    char address[OPTION_ADDRESS_MAX] = "";
    bool replace = false;
    const struct option table[] = {
        ADMIN_OPTION_AT(address),
        {"replace", OPTION_FLAG, &replace,
         .help = "Overwrite keys that already exist. By default they are left unchanged."},
        {"database", OPTION_NUMBER, &m.database, 0, 1 << 30, .value = "N", .given = &m.only,
         .help = "Import only this database of the dump, into database 0. Default: import every "
                 "database under its own number."},
        {"spool-dir", OPTION_TEXT, &m.spool_dir, .value = "DIR",
         .help = "The directory for the unencrypted copy of a pipe or an AOF. An encrypted cluster "
                 "needs it. Default: $TMPDIR or /var/tmp."},
        {0}};
    int arg_count;
    int status = options_parse(&(struct options){usage, table}, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count != 1)
        return cli_usage(argv[0], "expected one argument: the dump file or AOF directory to read");
    if (m.spool_dir && (!*m.spool_dir || setenv("TMPDIR", m.spool_dir, 1)))
        return cli_usage(argv[0], "--spool-dir needs a directory");
    m.path = argv[1];
    return (aof_is_at(m.path) ? import_aof : import_dump)(&m, address, replace);
}

static const struct subcommand import_subcommand = {
    "import", cmd_import, HELP_TRANSFER,
    "Load a Redis or Valkey dump (RDB) file or append-only files (AOF)"};
EXTENSION_ADD(subcommands, import_subcommand);
