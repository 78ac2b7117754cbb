/* Demo step: a one-line Lua script atomically moves an item from each of 20 shelves, which are keys
 * in many groups, into a cart. The same script with an error at its end must change nothing. */
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/demo.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SHELVES      20
#define GROUPS_SHOWN (SHELVES + 1) /* one group per key at most */

#define SCRIPT       "for i = 1, 20 do redis.call('DECR', 'shelf:' .. i) redis.call('INCR', 'cart') end"
#define SCRIPT_MOVES SCRIPT " return redis.call('GET', 'cart')"
#define SCRIPT_FAILS SCRIPT " error('out of bags')"

/* Sends one command over the cart and all shelves: an MSET to the initial values if `set`,
 * otherwise an MGET. */
static const struct client_reply *call_all(struct client *c, bool set)
{
    char name[SHELVES][16];
    struct bytes v[3 + 2 * SHELVES] = {set ? BYTES("MSET") : BYTES("MGET"), BYTES("cart")};
    size_t count = 2;
    if (set) v[count++] = BYTES("0");
    for (int i = 0; i < SHELVES; i++) {
        snprintf(name[i], sizeof name[i], "shelf:%d", i + 1);
        v[count++] = bytes_str(name[i]);
        if (set) v[count++] = BYTES("10");
    }
    client_append(c, count, v);
    return client_wait(c);
}

static const struct client_reply *eval(struct client *c, bool trace, const char *script)
{
    struct bytes v[4] = {BYTES("TRACE"), BYTES("EVAL"), bytes_str(script), BYTES("0")};
    client_append(c, trace ? 4 : 3, trace ? v : v + 1);
    return client_wait(c);
}

static int by_number(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

/* Writes the sorted ids of the groups in a TRACE reply to `out`, as in "0, 3, 4". Returns their
 * number. */
static size_t groups_of(const struct client_reply *trace, char *out, size_t size)
{
    uint64_t group[GROUPS_SHOWN];
    size_t count = 0;
    for (size_t i = 0; i < trace->count && count < GROUPS_SHOWN; i++) {
        char line[200];
        unsigned long long id, first;
        snprintf(line, sizeof line, "%.*s", (int)trace->items[i].text.size,
                 trace->items[i].text.size ? (const char *)trace->items[i].text.data : "");
        if (sscanf(line, "group %llu: slots %llu", &id, &first) == 2) group[count++] = id;
    }
    qsort(group, count, sizeof *group, by_number);
    *out = 0;
    for (size_t i = 0; i < count; i++) {
        size_t used = strlen(out);
        snprintf(out + used, size - used, "%s%llu", i ? ", " : "", (unsigned long long)group[i]);
    }
    return count;
}

static bool run_script(struct demo *d, struct client *c)
{
    char groups[200];
    uint64_t began = clock_ns();
    const struct client_reply *r = eval(c, true, SCRIPT_MOVES);
    if (!r || r->type != CLIENT_ARRAY || r->count == 0) return demo_unexpected_reply(c, r);
    size_t count = groups_of(r, groups, sizeof groups);
    const struct client_reply *result = &r->items[r->count - 1];
    if (!bytes_equal(result->text, BYTES("20"))) return demo_unexpected_reply(c, result);
    demo_print(d, "It committed across %zu groups in %.0f ms.", count,
               (double)(clock_ns() - began) / 1e6);
    if (d->verbose) demo_print(d, "The groups were %s.", groups);
    return true;
}

static bool run_failing_script(struct demo *d, struct client *c)
{
    const struct client_reply *r = eval(c, false, SCRIPT_FAILS);
    if (!r || r->type != CLIENT_ERROR) {
        cli_fail("a script that raises an error did not get an error reply; see the node logs in "
                 "the cluster directory");
        return false;
    }
    if (d->verbose)
        demo_print(d, "With an error at its end, it replies: %.*s", (int)r->text.size,
                   (const char *)r->text.data);
    return true;
}

/* Checks that the cart has one item from each shelf, which proves that the failed script wrote
 * nothing. */
static bool check_unchanged(struct demo *d, struct client *c)
{
    const struct client_reply *r = call_all(c, false);
    if (!r || r->type != CLIENT_ARRAY || r->count != SHELVES + 1)
        return demo_unexpected_reply(c, r);
    bool right = bytes_equal(r->items[0].text, BYTES("20"));
    for (int i = 1; i <= SHELVES; i++) right &= bytes_equal(r->items[i].text, BYTES("9"));
    if (right)
        demo_print(d,
                   "A second run raised an error at its end, and all its writes were rolled back.");
    else
        cli_fail("a failed script changed keys; this is a bug in synod, so keep the data "
                 "directories and report it");
    return right;
}

bool demo_script(struct demo *d)
{
    struct client *c = demo_connect_any(d);
    if (!c) return false;
    demo_step(d, DEMO_SCRIPT);
    demo_print(d, "The script moves one item from each of %d shelves into a cart:\n    %s", SHELVES,
               SCRIPT);
    const struct client_reply *r = call_all(c, true);
    bool good = client_reply_is(r, CLIENT_STATUS, "OK") || demo_unexpected_reply(c, r);
    good = good && run_script(d, c) && run_failing_script(d, c) && check_unchanged(d, c);
    client_free(c);
    return good;
}
