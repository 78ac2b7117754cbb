/* Finds the current masters of a migration's source. */
#include "ext/transfer/migrate/source.h"

#include "base/mem.h"

#include <stdlib.h>

#define PROBE_TIMEOUT_MS 2000
#define REPLICA_HOPS_MAX 4

struct search {
    const struct source *source;
    struct source_layout found;
    int64_t epoch;              /* The configuration epoch of a Sentinel's result. */
    char run_id[SOURCE_ID_MAX]; /* Identifies a standalone master that has several addresses. */
    bool done, ambiguous;
    char *error;
};

/* ---- clusters ---- */

/* Reads [host, port, id, ...]. A missing host means the host of the node that replied. */
static bool node_address(const struct client_reply *node, const char *asked,
                         char out[OPTION_ADDRESS_MAX])
{
    if (node->type != CLIENT_ARRAY || node->count < 3) return false;
    int64_t port = node->items[1].integer;
    if (node->items[0].text.size) return source_join_address(node->items[0].text, port, out);
    return port > 0 && port <= UINT16_MAX && address_with_port(asked, (uint32_t)port, out);
}

/* Adds one range of CLUSTER SLOTS: [first, last, master, replica...]. */
static bool add_range(struct source_layout *l, const struct client_reply *range, const char *asked)
{
    struct source_shard shard = {.first_slot = (uint16_t)range->items[0].integer};
    if (!node_address(&range->items[2], asked, shard.address)) return false;
    if (range->count > 3) (void)node_address(&range->items[3], asked, shard.replica);
    source_copy_text(shard.node_id, SOURCE_ID_MAX, range->items[2].items[2].text);
    unsigned i = 0;
    while (i < l->shards && strcmp(l->shard[i].node_id, shard.node_id) != 0) i++;
    if (i == SOURCE_SHARDS_MAX) return false;
    if (i == l->shards) l->shard[l->shards++] = shard;
    for (int64_t slot = shard.first_slot; slot <= range->items[1].integer; slot++)
        l->owner[slot] = (uint8_t)i;
    return true;
}

static int by_first_slot(const void *a, const void *b)
{
    int64_t x = ((const struct client_reply *)a)->items[0].integer,
            y = ((const struct client_reply *)b)->items[0].integer;
    return (x > y) - (x < y);
}

static bool read_ranges(struct search *f, const struct client_reply *r, const char *asked)
{
    struct client_reply *ranges = mem_dup(r->items, r->count * sizeof *ranges);
    int64_t next = 0;
    qsort(ranges, r->count, sizeof *ranges, by_first_slot);
    for (size_t i = 0; i < r->count; i++) {
        int64_t first = ranges[i].items[0].integer, last = ranges[i].items[1].integer;
        if (first != next || last < first || last >= SOURCE_SLOTS ||
            !add_range(&f->found, &ranges[i], asked))
            break;
        next = last + 1;
    }
    mem_free(ranges);
    return next == SOURCE_SLOTS ||
           source_fail(f->error,
                       "the source cluster has no master for slot %lld, or more than %d masters, "
                       "according to %s; check it with redis-cli --cluster check",
                       (long long)next, SOURCE_SHARDS_MAX, asked);
}

static void ask_cluster(struct search *f, struct client *c, const char *address)
{
    const struct client_reply *r = client_call(c, "CLUSTER SLOTS");
    bool good = r && r->type == CLIENT_ARRAY && r->count;
    for (size_t i = 0; good && i < r->count; i++) good = r->items[i].count >= 3;
    f->found.kind = SOURCE_CLUSTER;
    f->found.shards = 0;
    f->done = good ? read_ranges(f, r, address)
                   : source_call_failed(c, r, "read the source's slots", f->error);
    if (!f->done) f->found.shards = 0;
}

/* ---- Sentinel ---- */

static struct bytes master_field(const struct client_reply *master, const char *name)
{
    for (size_t i = 0; i + 1 < master->count; i += 2)
        if (bytes_equal(master->items[i].text, bytes_str(name))) return master->items[i + 1].text;
    return (struct bytes){0};
}

static const struct client_reply *choose_master(struct search *f, const struct client_reply *all,
                                                const char *address)
{
    const char *name = f->source->master_name;
    if (!*name && all->count == 1) return &all->items[0];
    for (size_t i = 0; i < all->count; i++)
        if (bytes_equal(master_field(&all->items[i], "name"), bytes_str(name)))
            return &all->items[i];
    source_fail(f->error,
                "the Sentinel at %s monitors %zu masters; end the URL with ?master=NAME, using a "
                "name from SENTINEL MASTERS",
                address, all->count);
    return NULL;
}

/* A Sentinel that missed a failover still names the old master, so the highest epoch wins. */
static void ask_sentinel(struct search *f, struct client *c, const char *address)
{
    int64_t epoch, port;
    struct buf name = {0};
    const struct client_reply *r = client_call(c, "SENTINEL MASTERS");
    if (!r || r->type != CLIENT_ARRAY)
        return (void)source_call_failed(c, r, "list the Sentinel's masters", f->error);
    if (!(r = choose_master(f, r, address))) return;
    if (!bytes_to_i64(master_field(r, "config-epoch"), &epoch)) epoch = 0;
    if (f->found.shards && epoch <= f->epoch) return;

    /* During a failover, only this command names the promoted replica. */
    buf_append_bytes(&name, master_field(r, "name"));
    client_append(
        c, 3,
        (struct bytes[]){BYTES("SENTINEL"), BYTES("GET-MASTER-ADDR-BY-NAME"), buf_bytes(&name)});
    buf_deinit(&name);
    r = client_wait(c);
    if (!r || r->count != 2 || !bytes_to_i64(r->items[1].text, &port) ||
        !source_join_address(r->items[0].text, port, f->found.shard[0].address))
        return (void)source_call_failed(c, r, "get the master's address from Sentinel", f->error);
    f->found.kind = SOURCE_SENTINEL;
    f->found.shards = 1;
    f->epoch = epoch;
}

/* Sentinels have their own credentials, or the source's, or none. */
static struct client *connect_to_sentinel(struct search *f, const char *address)
{
    char error[SOURCE_ERROR_MAX];
    struct source_info info;
    struct client_login login = source_login(f->source);
    login.user = client_variable("SYNOD_SENTINEL_USER");
    login.password = client_variable("SYNOD_SENTINEL_PASSWORD");
    struct client *c = client_connect_as(address, &login, PROBE_TIMEOUT_MS, error, sizeof error);
    if (c && source_read_info(c, &info, error) && info.is_sentinel) return c;
    client_free(c);
    return NULL;
}

/* ---- the search ---- */

static void found_master(struct search *f, const char *address, const struct source_info *info)
{
    if (!f->found.shards) {
        f->found.shards = 1;
        strcpy(f->found.shard[0].address, address);
        strcpy(f->run_id, info->run_id);
    } else if (strcmp(f->run_id, info->run_id) != 0) {
        f->done = f->ambiguous = true;
        source_fail(f->error,
                    "both %s and %s are masters; make one a replica, or remove it from the URL",
                    f->found.shard[0].address, address);
    }
}

static void ask(struct search *f, const char *address, unsigned hops)
{
    struct source_info info;
    struct client *c = NULL;
    if (!hops && client_variable("SYNOD_SENTINEL_PASSWORD")) c = connect_to_sentinel(f, address);
    if (!c) c = source_connect(f->source, address, PROBE_TIMEOUT_MS, f->error);
    if (!c && bytes_starts_with(bytes_str(f->error), "cannot log in"))
        c = connect_to_sentinel(f, address);
    if (!c || !source_read_info(c, &info, f->error)) return client_free(c);
    if (info.is_synod)
        source_fail(f->error,
                    "%s is a synod node; the URL must name the Redis or Valkey server, and --at "
                    "names synod",
                    address);
    else if (info.is_sentinel)
        ask_sentinel(f, c, address);
    else if (info.is_cluster)
        ask_cluster(f, c, address);
    else if (*f->source->master_name)
        source_fail(f->error, "%s is not a Sentinel; remove ?master= from the URL", address);
    else if (info.is_master)
        found_master(f, address, &info);
    else if (*info.master && hops < REPLICA_HOPS_MAX)
        ask(f, info.master, hops + 1);
    else
        source_fail(f->error, "%s is not a master and does not lead to one", address);
    client_free(c);
}

bool source_discover(const struct source *s, struct source_layout *layout,
                     char error[SOURCE_ERROR_MAX])
{
    struct search *f = mem_zalloc(sizeof *f);
    f->source = s;
    f->error = error;
    for (unsigned i = 0; i < s->hosts && !f->done; i++) ask(f, s->host[i], 0);
    for (unsigned i = 0; layout->kind == SOURCE_CLUSTER && i < layout->shards && !f->done; i++) {
        ask(f, layout->shard[i].address, 1);
        if (!f->done && *layout->shard[i].replica) ask(f, layout->shard[i].replica, 1);
    }
    bool found = f->found.shards && !f->ambiguous;
    if (found) *layout = f->found;
    mem_free(f);
    return found;
}

bool source_layouts_equal(const struct source_layout *a, const struct source_layout *b)
{
    if (a->shards != b->shards || memcmp(a->owner, b->owner, sizeof a->owner) != 0) return false;
    for (unsigned i = 0; i < a->shards; i++)
        if (strcmp(a->shard[i].address, b->shard[i].address) != 0 ||
            strcmp(a->shard[i].node_id, b->shard[i].node_id) != 0)
            return false;
    return true;
}
