/* The demo's consistency checks: all replicas of each group must have the same digest, and
 * `redis-cli --cluster check` must accept the slot map. */
#include "cli/client.h"
#include "base/node_id.h"
#include "cli/clock.h"
#include "demo/demo.h"
#include "cli/admin/status_parse.h"

#include "base/mem.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define DIGEST_WAIT_MS 60000

/* ---- digests ---- */

/* A replica's checksum of its data at a log position. Computing it reads the whole group, so the
 * demo requests one group at a time. Otherwise a node would be busy long enough to lose its
 * leaderships, and each election would advance the positions again. */
struct digest {
    unsigned long long position;
    char text[64];
};

struct comparison {
    struct cluster_status o;
    struct client *client[NODE_POSITIONS + 1]; /* by position */
    bool *equal;                               /* indexed like o.group */
    size_t equal_count;
    /* ids of a group whose replicas are at different positions, and of one whose data differs (or
     * -1) */
    int64_t behind, different;
};

static bool digest_fetch(struct client *c, int64_t group, struct digest *out)
{
    char line[200];
    unsigned long long reply_group;
    const struct client_reply *r = c ? client_call(c, "SYNOD DIGEST %lld", (long long)group) : NULL;
    if (!r || r->type != CLIENT_BULK || r->text.size >= sizeof line) return false;
    memcpy(line, r->text.data, r->text.size);
    line[r->text.size] = 0;
    return sscanf(line, "%llu %llu %63s", &reply_group, &out->position, out->text) == 3 &&
           reply_group == (unsigned long long)group;
}

static void group_compare(struct comparison *c, size_t index)
{
    const struct status_group *g = &c->o.group[index];
    struct digest first = {0}, other;
    bool same = g->replica_count > 0;
    for (size_t i = 0; i < g->replica_count && same; i++) {
        int64_t node = g->replica[i].node;
        struct client *to = c->client[node_position((uint16_t)node)];
        if (!digest_fetch(to, g->id, i ? &other : &first))
            same = false;
        else if (i && other.position != first.position)
            same = false;
        else if (i && strcmp(other.text, first.text) != 0)
            c->different = g->id, same = false;
    }
    c->equal[index] = same;
    c->equal_count += same;
    if (!same) c->behind = g->id;
}

static bool comparison_open(struct comparison *c, const char *address)
{
    char error[256];
    struct client *client = demo_connect(address);
    *c = (struct comparison){.different = -1};
    bool fetched = client && status_fetch(&c->o, client, error, sizeof error);
    if (client && !fetched) cli_fail("%s", error);
    client_free(client);
    for (size_t i = 0; i < c->o.node_count && fetched; i++) {
        const struct status_node *n = &c->o.node[i];
        if (n->up && n->id > 0 && n->id <= NODE_ID_MAX)
            c->client[node_position((uint16_t)n->id)] =
                client_connect(n->address, DEMO_CALL_MS, error, sizeof error);
    }
    c->equal = mem_zalloc((c->o.group_count + 1) * sizeof *c->equal);
    return fetched;
}

static void comparison_close(struct comparison *c)
{
    for (size_t i = 0; i <= NODE_POSITIONS; i++) client_free(c->client[i]);
    mem_free(c->equal);
    status_free(&c->o);
}

/* Polls each group until all its replicas report the same log position, and compares their digests
 * at that position. */
bool demo_digests(struct demo *d)
{
    struct comparison c;
    uint64_t deadline = clock_ns() + DIGEST_WAIT_MS * 1000000ull;
    if (!comparison_open(&c, d->loader.address[0])) return false;
    size_t groups = c.o.group_count;
    bool timed_out = false;
    while (c.equal_count < groups && c.different < 0 && !timed_out) {
        for (size_t i = 0; i < groups && c.different < 0; i++)
            if (!c.equal[i]) group_compare(&c, i);
        timed_out = clock_ns() > deadline;
        if (c.equal_count < groups) sleep_ms(100);
    }
    bool good = c.equal_count == groups;
    if (c.different >= 0)
        cli_fail("the replicas of group %lld have different data at the same log position; this is "
                 "a bug in synod, so keep the data directories and report it",
                 (long long)c.different);
    else if (!good)
        cli_fail("the replicas of %zu of %zu groups (such as group %lld) did not reach the same "
                 "log position within %d s; `synod status` shows their lag",
                 groups - c.equal_count, groups, (long long)c.behind, DIGEST_WAIT_MS / 1000);
    else
        demo_print(d, "All replicas have identical checksums in %zu of %zu groups.", c.equal_count,
                   groups);
    comparison_close(&c);
    return good;
}

/* ---- redis-cli ---- */

static bool redis_cli_check(struct demo *d)
{
    char command[OPTION_ADDRESS_MAX + 80], line[512];
    bool covered = false, agree = false, bad = false;
    snprintf(command, sizeof command, "redis-cli --cluster check %s 2>&1", d->loader.address[0]);
    FILE *output = popen(command, "re");
    if (!output) return true;
    while (fgets(line, sizeof line, output)) {
        covered |= strstr(line, "All 16384 slots covered") != NULL;
        agree |= strstr(line, "All nodes agree") != NULL;
        bad |= strstr(line, "[ERR]") || strstr(line, "[WARNING]");
    }
    int status = pclose(output);
    if (WIFEXITED(status) && WEXITSTATUS(status) == 127) {
        demo_print(d, "Skipped `redis-cli --cluster check`, because redis-cli is not installed.");
        return true;
    }
    if (!covered || !agree || bad) {
        cli_fail("`%s` reported a problem; run it to see the details", command);
        return false;
    }
    demo_print(d,
               "`redis-cli --cluster check` confirms that all nodes agree and all 16384 slots are "
               "covered.");
    return true;
}

static bool set_cluster_mode(struct demo *d, const char *value)
{
    struct client *c = demo_connect_any(d);
    if (!c) return false;
    const struct client_reply *r = client_call(c, "CONFIG SET cluster-enabled %s", value);
    bool done = (r && r->type != CLIENT_ERROR) || demo_unexpected_reply(c, r);
    client_free(c);
    return done;
}

/* redis-cli refuses to check a node that presents itself as a standalone server. */
bool demo_redis_check(struct demo *d)
{
    if (!set_cluster_mode(d, "yes")) return false;
    bool good = redis_cli_check(d);
    return set_cluster_mode(d, "no") && good;
}
