/* synod group recover: restarts groups that have permanently lost their majority from the replicas
 * in one data directory (node/cluster/unsafe_recovery.c). The directory's node must be stopped. */
#include "base/mem.h"
#include "base/date.h"
#include "node/cluster/unsafe_recovery.h"
#include "cli/admin/recover.h"
#include "cli/options.h"
#include "cli/server/lanes.h"
#include "cli/server/store_open.h"
#include "cli/terminal.h"
#include "crypto/keyring.h"
#include "host/host.h"
#include "node/node.h"
#include "store/wal.h"

#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

struct data_directory {
    struct key_source key_source;
    struct host *host;
    struct keyring *keyring;
    struct engine *engine;
    struct node_surviving_replica *list;
    uint32_t count;
};

static void print_warning(void *, enum log_level, const char *message)
{
    fprintf(stderr, "warning: %s\n", message);
}

static bool open_all(struct data_directory *p, const char *dir, bool writes, char *error,
                     size_t size)
{
    char path[4096];
    snprintf(path, sizeof path, "%s/identity", dir);
    if (access(path, R_OK) != 0) {
        snprintf(error, size,
                 "'%s' is not a node's data directory: cannot read its identity file: %s", dir,
                 strerror(errno));
        return false;
    }
    p->host = host_new(
        &(struct host_options){.data_dir = dir, .read_only = !writes, .backend = HOST_EPOLL}, error,
        size);
    struct master_keys *masters;
    if (!p->host || !key_source_load(&p->key_source, &masters, error, size) ||
        !wal_load_keyring(host_io(p->host), masters, &p->keyring, error, size))
        return false;
    if (p->keyring && keyring_is_new(p->keyring)) { /* Only the server turns encryption on. */
        keyring_free(p->keyring);
        p->keyring = NULL;
    }
    struct io *io = host_io(p->host);
    struct engine_rocks_options options = {.cache_bytes = 32u << 20, .keyring = p->keyring};
    struct store_opening store = writes ? store_open(io, dir, options, print_warning, error, size)
                                        : store_read(io, dir, p->keyring, error, size);
    p->engine = store.engine;
    return p->engine && store.verdict == DIRECTORY_SOUND &&
           node_surviving_replicas(io, p->keyring, p->engine, &p->list, &p->count, error, size);
}

static void close_all(struct data_directory *p)
{
    mem_free(p->list);
    if (p->engine) engine_close(p->engine);
    keyring_free(p->keyring);
    if (p->host) host_free(p->host);
}

static void print_time(int64_t ms)
{
    char text[DATE_SIZE];
    printf("%-20s", ms ? date_format(ms, DATE_LOCAL, text) : "-");
}

static void print_survivors(const struct data_directory *p)
{
    printf("%-10s %-12s %-9s %-16s %-14s %-12s %-20s%s\n", "group", "slots", "replicas", "ballot",
           "last position", "applied", "last write", "recovered");
    for (uint32_t i = 0; i < p->count; i++) {
        const struct node_surviving_replica *s = &p->list[i];
        char slots[24], ballot[32];
        snprintf(slots, sizeof slots, "%u-%u", s->slot_lo, s->slot_hi - 1);
        snprintf(ballot, sizeof ballot, "%llu.%u",
                 (unsigned long long)paxos_ballot_round(s->ballot),
                 paxos_ballot_replica(s->ballot));
        printf("%-10u %-12s %-9d %-16s %-14llu %-12llu ", s->group, slots, s->config.count, ballot,
               (unsigned long long)s->last, (unsigned long long)s->applied);
        print_time(s->at_ms);
        print_time(s->recovered_ms);
        putchar('\n');
    }
}

static void print_survivors_json(const struct data_directory *p)
{
    json_t *list = json_array();
    for (const struct node_surviving_replica *s = p->list; s < p->list + p->count; s++)
        json_array_append_new(
            list, json_pack("{s:I, s:[i,i], s:i, s:[I,i], s:I, s:I, s:I, s:I}", "group",
                            (json_int_t)s->group, "slots", (int)s->slot_lo, (int)s->slot_hi - 1,
                            "replicas", (int)s->config.count, "ballot",
                            (json_int_t)paxos_ballot_round(s->ballot),
                            (int)paxos_ballot_replica(s->ballot), "last_position",
                            (json_int_t)s->last, "applied", (json_int_t)s->applied, "last_write_ms",
                            (json_int_t)s->at_ms, "recovered_ms", (json_int_t)s->recovered_ms));
    cli_print_json(list);
}

static bool is_named(const struct node_surviving_replica *s, int count, char **names)
{
    char text[16];
    snprintf(text, sizeof text, "%u", s->group);
    for (int i = 0; i < count; i++)
        if (strcmp(names[i], text) == 0 || strcmp(names[i], "all") == 0) return true;
    return false;
}

static bool confirm(uint32_t groups)
{
    printf("\n%u groups will continue from this directory alone. Writes that only their other "
           "replicas\n"
           "had will be lost, and those nodes must never be started with their old data.\n",
           groups);
    return terminal_confirm("Type 'yes' to continue: ");
}

static int recover(struct data_directory *p, int count, char **names, bool yes)
{
    uint32_t groups = 0;
    int64_t now_ms = (int64_t)time(NULL) * 1000;
    for (uint32_t i = 0; i < p->count; i++) groups += is_named(&p->list[i], count, names);
    if (!groups)
        return cli_fail(
            "this directory has no replica of these groups; choose from the list above");
    if (!yes && !confirm(groups))
        return cli_fail("recovery was not confirmed; nothing was changed");
    for (uint32_t i = 0; i < p->count; i++) {
        if (!is_named(&p->list[i], count, names)) continue;
        int error = node_unsafe_recover(host_io(p->host), p->engine, &p->list[i], now_ms);
        if (error)
            return cli_fail("cannot write the new membership of group %u: %s; fix the disk, then "
                            "run `synod group recover` again before starting the node",
                            p->list[i].group, strerror(-error));
    }
    printf("recovered %u groups with this node as their only member; start the node now\n", groups);
    return EXIT_DONE;
}

int group_recover(const char *command, const struct recover_options *o, int count, char **args)
{
    struct data_directory p = {o->keys};
    char error[1024];
    if (count == 0) return cli_usage(command, "missing argument: the data directory");
    if (count == 1 && o->yes) return cli_usage(command, "--yes needs the groups to recover");
    if (count > 1 && o->json)
        return cli_usage(command, "--json only lists the replicas, so it takes no groups");
    if (count > 1 && !o->in_place)
        return cli_fail("nothing was changed; use `synod recover`, which also reads the backup and "
                        "keeps transactions whole; only if no host has room for all data, add "
                        "--in-place");
    if (!open_all(&p, args[0], count > 1, error, sizeof error)) {
        close_all(&p);
        return cli_fail("%s", error);
    }
    (o->json ? print_survivors_json : print_survivors)(&p);
    if (lanes_exist(args[0]))
        fprintf(o->json ? stderr : stdout,
                "the other lanes of this host have further replicas; repeat the command for each "
                "directory %s/" LANES_DIR_PREFIX "N\n",
                args[0]);
    int status = count > 1 ? recover(&p, count - 1, args + 1, o->yes) : EXIT_DONE;
    close_all(&p);
    return status;
}
