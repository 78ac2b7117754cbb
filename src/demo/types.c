/* synod demo: a board, a queue and a stream of all packages, each one key of a group of its own. */
#include "base/mem.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/demo.h"

#include <stdio.h>
#include <string.h>

#define AT_ONCE 500 /* packages of one command */
#define LOGGED  200 /* packages that come into the stream */

static struct bytes size_of(const struct package *p)
{
    struct package_field field[PACKAGE_FIELDS_MAX];
    size_t count = package_fields(p->record, field);
    for (size_t i = 0; i < count; i++)
        if (bytes_equal(field[i].name, BYTES("Size"))) return field[i].value;
    return BYTES("0");
}

/* ZADD and RPUSH of some packages. */
static bool add_some(struct client *c, const struct package *p, size_t count)
{
    struct bytes board[2 + 2 * AT_ONCE] = {BYTES("ZADD"), BYTES("board")};
    struct bytes queue[2 + AT_ONCE] = {BYTES("RPUSH"), BYTES("queue")};
    for (size_t i = 0; i < count; i++) {
        board[2 + 2 * i] = size_of(&p[i]);
        board[3 + 2 * i] = queue[2 + i] = p[i].name;
    }
    client_append(c, 2 + 2 * count, board);
    const struct client_reply *r = client_wait(c);
    if (!r || r->type != CLIENT_INTEGER) return demo_refused(c, r);
    client_append(c, 2 + count, queue);
    r = client_wait(c);
    return (r && r->type == CLIENT_INTEGER) || demo_refused(c, r);
}

static bool log_some(struct client *c, const struct package *p, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct bytes v[] = {BYTES("XADD"), BYTES("changes"), BYTES("*"),    BYTES("package"),
                            p[i].name,     BYTES("size"),    size_of(&p[i])};
        client_append(c, sizeof v / sizeof *v, v);
        const struct client_reply *r = client_wait(c);
        if (!r || r->type != CLIENT_BULK) return demo_refused(c, r);
    }
    return true;
}

static bool fill(struct demo *d, struct client *c)
{
    const struct packages *p = &d->packages;
    uint64_t began = clock_ns();
    const struct client_reply *r = client_call(c, "DEL board queue changes");
    if (!r || r->type != CLIENT_INTEGER) return demo_refused(c, r);
    for (size_t i = 0; i < p->count; i += AT_ONCE)
        if (!add_some(c, p->list + i, p->count - i < AT_ONCE ? p->count - i : AT_ONCE))
            return false;
    if (!log_some(c, p->list, p->count < LOGGED ? p->count : LOGGED)) return false;
    demo_say(d, "  filled in %.1f s", (double)(clock_ns() - began) / 1e9);
    return true;
}

/* The largest packages, and the rank of one in the middle. */
static bool look_at_board(struct demo *d, struct client *c)
{
    char top[300] = "";
    const struct client_reply *r = client_call(c, "ZREVRANGE board 0 2 WITHSCORES");
    if (!r || r->type != CLIENT_ARRAY) return demo_refused(c, r);
    for (size_t i = 0; i + 1 < r->count; i += 2) {
        size_t used = strlen(top);
        snprintf(top + used, sizeof top - used, "%s%.*s (%.*s)", i ? ", " : "",
                 (int)r->items[i].text.size, (const char *)r->items[i].text.data,
                 (int)r->items[i + 1].text.size, (const char *)r->items[i + 1].text.data);
    }
    struct bytes name = d->packages.list[d->packages.count / 2].name;
    struct bytes v[] = {BYTES("ZREVRANK"), BYTES("board"), name};
    uint64_t began = clock_ns();
    client_append(c, 3, v);
    r = client_wait(c);
    if (!r || r->type != CLIENT_INTEGER) return demo_refused(c, r);
    demo_say(d, "  ZREVRANGE board 0 2: %s\n  ZREVRANK board %.*s: %lld, after %.1f ms", top,
             (int)name.size, (const char *)name.data, (long long)r->integer,
             (double)(clock_ns() - began) / 1e6);
    return true;
}

/* One job goes from hand to hand: from one list to another, whatever groups they are in. */
static bool take_from_queue(struct demo *d, struct client *c)
{
    char job[100];
    const struct client_reply *r = client_call(c, "LMOVE queue taken LEFT RIGHT");
    if (!r || r->type != CLIENT_BULK) return demo_refused(c, r);
    snprintf(job, sizeof job, "%.*s", (int)r->text.size, (const char *)r->text.data);
    r = client_call(c, "LLEN queue");
    if (!r || r->type != CLIENT_INTEGER) return demo_refused(c, r);
    demo_say(d, "  LMOVE queue taken LEFT RIGHT: %s; %lld wait", job, (long long)r->integer);
    r = client_call(c, "DEL taken");
    return (r && r->type == CLIENT_INTEGER) || demo_refused(c, r);
}

static bool read_stream(struct demo *d, struct client *c)
{
    const struct client_reply *r = client_call(c, "XGROUP CREATE changes readers 0");
    if (!client_reply_is(r, CLIENT_STATUS, "OK")) return demo_refused(c, r);
    r = client_call(c, "XREADGROUP GROUP readers one COUNT 3 STREAMS changes >");
    if (!r || r->type != CLIENT_ARRAY || !r->count || r->items[0].count != 2)
        return demo_refused(c, r);
    size_t got = r->items[0].items[1].count;
    r = client_call(c, "XPENDING changes readers");
    if (!r || r->type != CLIENT_ARRAY || !r->count) return demo_refused(c, r);
    demo_say(d, "  XREADGROUP GROUP readers one COUNT 3: %zu entries, %lld to be acknowledged", got,
             (long long)r->items[0].integer);
    return true;
}

bool demo_types(struct demo *d)
{
    struct client *c = demo_connect_any(d);
    if (!c) return false;
    demo_say(d, "\nA board by size, a queue and a stream of the packages:");
    bool good = fill(d, c) && look_at_board(d, c) && take_from_queue(d, c) && read_stream(d, c);
    client_free(c);
    return good;
}
