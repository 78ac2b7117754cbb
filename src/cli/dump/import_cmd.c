/* synod import: a dump of Redis's or Valkey's into the cluster. */
#include "cli/request.h"
#include "cli/progress.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/dump/dump_reader.h"
#include "cli/dump/importer.h"
#include "cli/retry_client.h"

#include <stdio.h>

#define REFUSED_MAX 100

static const char usage[] =
    "usage: synod import FILE.rdb [--at HOST:PORT] [--replace]\n"
    "  Writes the keys and functions of a dump that Redis (to version 8) or Valkey (to version 9)\n"
    "  made, or `synod export`. Nothing is written unless its checksum is right.\n"
    "  Keys that exist already are left as they are, unless --replace is given. It may be run\n"
    "  again: with --replace, if it was stopped in the midst of a large key.\n\n";

struct import {
    const char *path;
    bool only; /* one of the dump's databases is taken, into database 0: */
    uint64_t database;
    uint64_t databases; /* that the cluster has */
    struct dump_reader dump;
    struct importer *importer;
    struct bar bar;
    uint64_t began_ms, shown_ms;
    uint64_t elsewhere; /* keys of other databases */
    uint64_t times;     /* of fields, which this cluster cannot keep */
    bool keeps_times, done;
};

static const char *const kind_name[RDB_KINDS][2] = {
    {"string", "strings"},         {"list", "lists"},  {"set", "sets"},
    {"sorted set", "sorted sets"}, {"hash", "hashes"}, {"stream", "streams"},
    {"library", "libraries"}};

/* ---- what it says ---- */

static uint64_t total_written(const struct importer_counts *c)
{
    uint64_t sum = 0;
    for (int k = 0; k < RDB_KIND_FUNCTION; k++) sum += c->written[k];
    return sum;
}

static void show(struct import *m)
{
    const struct importer_counts *c = importer_counts(m->importer);
    uint64_t now = clock_ms();
    double seconds = (double)(now - m->began_ms + 1) / 1000;
    if (now - m->shown_ms < 100 && !m->done) return;
    m->shown_ms = now;
    bar_show(&m->bar, (size_t)m->dump.command.at, (size_t)m->dump.size,
             "%llu keys, %.0f keys/s, %.1f MB/s", (unsigned long long)total_written(c),
             (double)total_written(c) / seconds, (double)c->bytes / 1e6 / seconds);
}

static void say_number(uint64_t count, const char *what)
{
    if (count) printf("%llu %s\n", (unsigned long long)count, what);
}

static void say_result(const struct import *m)
{
    const struct importer_counts *c = importer_counts(m->importer);
    const struct rdb_skipped *left = &m->dump.left;
    const char *before = ": ";
    printf("imported %llu keys in %.1f s", (unsigned long long)total_written(c),
           (double)(clock_ms() - m->began_ms) / 1000);
    for (int k = 0; k < RDB_KINDS; k++) {
        if (!c->written[k]) continue;
        printf("%s%llu %s", before, (unsigned long long)c->written[k],
               kind_name[k][c->written[k] != 1]);
        before = ", ";
    }
    putchar('\n');
    say_number(c->left, "existed already and were left as they are (--replace replaces them)");
    say_number(left->expired, "had expired");
    say_number(left->empty, "were empty");
    say_number(m->elsewhere, "are of other databases and were left out");
    say_number(left->modules, "are values of modules and were left out");
    say_number(m->times, "fields of hashes had a time to expire, which was left out: they stay");
}

/* ---- what it does ---- */

static void take(struct import *m)
{
    const struct rdb_command *c = &m->dump.command;
    struct rdb_command placed = *c;
    bool wanted = m->only ? c->database == m->database : c->database < m->databases;
    if (m->only || c->kind == RDB_KIND_FUNCTION) placed.database = 0;
    if (c->kind != RDB_KIND_FUNCTION && !wanted) {
        m->elsewhere += c->count == 0;
    } else if (c->count && bytes_equal(c->arg[0], BYTES("HPEXPIREAT")) && !m->keeps_times) {
        m->times++;
    } else {
        importer_take(m->importer, &placed);
    }
}

/* Takes what there is, as far as there is room. False: it is damaged. */
static bool read_some(struct import *m)
{
    while (!m->done && !importer_is_full(m->importer)) {
        switch (dump_reader_next(&m->dump)) {
        case DUMP_NOTHING: return true;
        case DUMP_CHECKED: break;
        case DUMP_COMMAND: take(m); break;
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
        if (c->refused > REFUSED_MAX) break;
        show(m);
    }
    bar_end(&m->bar, good && alive);
    if (!good) return cli_fail("%s: %s", m->path, m->dump.error);
    if (!alive) return cli_fail("no node has answered for a minute: %s", c->error);
    if (c->refused > REFUSED_MAX)
        return cli_fail("stopped: %llu keys were refused, the last one being %s",
                        (unsigned long long)c->refused, c->error);
    say_result(m);
    if (c->refused)
        return cli_fail("%llu keys were refused, the last one being %s",
                        (unsigned long long)c->refused, c->error);
    if (m->elsewhere && !m->only)
        return cli_fail(
            "the dump has more databases than the cluster's %llu (synod server --databases)",
            (unsigned long long)m->databases);
    return EXIT_DONE;
}

/* COMMAND INFO answers nil for what it does not know. */
static bool knows(struct link *l, const char *command)
{
    const struct bytes word[] = {BYTES("COMMAND"), BYTES("INFO"), bytes_str(command)};
    const struct client_reply *r = link_ask(l, LINK_SILENT_MS, 3, word);
    return r && r->type == CLIENT_ARRAY && r->count == 1 && r->items[0].type == CLIENT_ARRAY;
}

static uint64_t count_databases(struct link *l)
{
    const struct bytes word[] = {BYTES("CONFIG"), BYTES("GET"), BYTES("databases")};
    const struct client_reply *r = link_ask(l, LINK_SILENT_MS, 3, word);
    int64_t count;
    bool said =
        r && r->type == CLIENT_ARRAY && r->count == 2 && bytes_to_i64(r->items[1].text, &count);
    return said ? (uint64_t)count : 1;
}

static int import(struct import *m, const char *address, bool replace)
{
    struct link link;
    if (!link_open(&link, address)) return EXIT_FAILED;
    m->keeps_times = knows(&link, "hpexpireat");
    m->databases = count_databases(&link);
    link_close(&link);
    if (!dump_reader_open(&m->dump, m->path)) return EXIT_FAILED;
    m->importer = importer_new(link.address, link.addresses, replace);
    m->began_ms = clock_ms();
    bar_begin(&m->bar, stderr, "importing");
    int status = run(m);
    importer_free(m->importer);
    dump_reader_close(&m->dump);
    return status;
}

int cmd_import(int argc, char **argv)
{
    struct import m = {0};
    char address[OPTION_ADDRESS_MAX] = "";
    bool replace = false;
    const struct option table[] = {
        {"at", OPTION_ADDRESS, address, .value = "HOST:PORT", .help = "a node to ask"},
        {"replace", OPTION_FLAG, &replace, .help = "keys that exist already, too"},
        {"database", OPTION_NUMBER, &m.database, 0, 1 << 30, .value = "N", .given = &m.only,
         .help = "only this one of the dump's, into database 0 (all, each into its own)"},
        {0}};
    int words;
    int status = options_parse(&(struct options){usage, table}, argc, argv, &words, NULL);
    if (status != EXIT_DONE) return status;
    if (words != 1) return cli_usage(argv[0], "which file?");
    m.path = argv[1];
    return import(&m, address, replace);
}
