/* Demo step: stores the packages in a sorted set (by size), a list and a stream, and queries
 * each. */
#include "base/array.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/demo.h"

#include <stdio.h>
#include <string.h>

#define BATCH          500 /* packages per ZADD or RPUSH */
#define STREAM_ENTRIES 200 /* packages that are added to the stream */

static struct bytes size_of(const struct package *p)
{
    return package_value(p, "Size", "0");
}

/* Adds `count` packages, at most BATCH, to the sorted set and the list. */
static bool add_batch(struct client *c, const struct package *p, size_t count)
{
    struct bytes sizes[2 + 2 * BATCH] = {BYTES("ZADD"), BYTES("sizes")};
    struct bytes queue[2 + BATCH] = {BYTES("RPUSH"), BYTES("queue")};
    for (size_t i = 0; i < count; i++) {
        sizes[2 + 2 * i] = size_of(&p[i]);
        sizes[3 + 2 * i] = queue[2 + i] = p[i].name;
    }
    client_append(c, 2 + 2 * count, sizes);
    const struct client_reply *r = client_wait(c);
    if (!r || r->type != CLIENT_INTEGER) return demo_unexpected_reply(c, r);
    client_append(c, 2 + count, queue);
    r = client_wait(c);
    return (r && r->type == CLIENT_INTEGER) || demo_unexpected_reply(c, r);
}

static bool add_to_stream(struct client *c, const struct package *p, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct bytes v[] = {BYTES("XADD"), BYTES("changes"), BYTES("*"),    BYTES("package"),
                            p[i].name,     BYTES("size"),    size_of(&p[i])};
        client_append(c, COUNT_OF(v), v);
        const struct client_reply *r = client_wait(c);
        if (!r || r->type != CLIENT_BULK) return demo_unexpected_reply(c, r);
    }
    return true;
}

static bool fill(struct demo *d, struct client *c)
{
    const struct packages *p = &d->packages;
    const struct client_reply *r = client_call(c, "DEL sizes queue changes");
    if (!r || r->type != CLIENT_INTEGER) return demo_unexpected_reply(c, r);
    for (size_t i = 0; i < p->count; i += BATCH)
        if (!add_batch(c, p->list + i, p->count - i < BATCH ? p->count - i : BATCH)) return false;
    if (!add_to_stream(c, p->list, p->count < STREAM_ENTRIES ? p->count : STREAM_ENTRIES))
        return false;

    return true;
}

/* Prints the largest packages, and the rank of a package from the middle of the index. */
static bool query_sorted_set(struct demo *d, struct client *c)
{
    char top[300] = "";
    const struct client_reply *r = client_call(c, "ZREVRANGE sizes 0 1 WITHSCORES");
    if (!r || r->type != CLIENT_ARRAY) return demo_unexpected_reply(c, r);
    for (size_t i = 0; i + 1 < r->count; i += 2) {
        size_t used = strlen(top);
        snprintf(top + used, sizeof top - used, "%s%.*s (%.*s)", i ? ", " : "",
                 (int)r->items[i].text.size, (const char *)r->items[i].text.data,
                 (int)r->items[i + 1].text.size, (const char *)r->items[i + 1].text.data);
    }
    struct bytes name = d->packages.list[d->packages.count / 2].name;
    struct bytes v[] = {BYTES("ZREVRANK"), BYTES("sizes"), name};
    uint64_t began = clock_ns();
    client_append(c, 3, v);
    r = client_wait(c);
    if (!r || r->type != CLIENT_INTEGER) return demo_unexpected_reply(c, r);
    demo_print(d, "ZREVRANGE sizes 0 1 WITHSCORES -> %s", top);
    demo_print(d, "ZREVRANK sizes %.*s -> %lld (in %.1f ms)", (int)name.size,
               (const char *)name.data, (long long)r->integer, (double)(clock_ns() - began) / 1e6);
    return true;
}

/* Moves one item between two lists, which may be in different groups. */
static bool take_from_queue(struct demo *d, struct client *c)
{
    char job[100];
    const struct client_reply *r = client_call(c, "LMOVE queue taken LEFT RIGHT");
    if (!r || r->type != CLIENT_BULK) return demo_unexpected_reply(c, r);
    snprintf(job, sizeof job, "%.*s", (int)r->text.size, (const char *)r->text.data);
    r = client_call(c, "LLEN queue");
    if (!r || r->type != CLIENT_INTEGER) return demo_unexpected_reply(c, r);
    demo_print(d, "LMOVE queue taken LEFT RIGHT -> %s (%lld items remain)", job,
               (long long)r->integer);
    r = client_call(c, "DEL taken");
    return (r && r->type == CLIENT_INTEGER) || demo_unexpected_reply(c, r);
}

static bool read_stream(struct demo *d, struct client *c)
{
    const struct client_reply *r = client_call(c, "XGROUP CREATE changes readers 0");
    if (!client_reply_is(r, CLIENT_STATUS, "OK")) return demo_unexpected_reply(c, r);
    r = client_call(c, "XREADGROUP GROUP readers one COUNT 3 STREAMS changes >");
    if (!r || r->type != CLIENT_ARRAY || !r->count || r->items[0].count != 2)
        return demo_unexpected_reply(c, r);
    size_t got = r->items[0].items[1].count;
    r = client_call(c, "XPENDING changes readers");
    if (!r || r->type != CLIENT_ARRAY || !r->count) return demo_unexpected_reply(c, r);
    demo_print(
        d, "XREADGROUP GROUP readers one COUNT 3 STREAMS changes > -> %zu entries (%lld pending)",
        got, (long long)r->items[0].integer);
    return true;
}

bool demo_types(struct demo *d)
{
    struct client *c = demo_connect_any(d);
    if (!c) return false;
    demo_step(d, DEMO_TYPES);
    bool good = fill(d, c) && query_sorted_set(d, c) && take_from_queue(d, c) && read_stream(d, c);
    client_free(c);
    return good;
}
