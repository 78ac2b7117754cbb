/* Demo step: indexes the package records, searches them by text and by filter, and compares the
 * number of matches with a scan of the input. */
#include "cli/clock.h"
#include "base/array.h"
#include "cli/retry_client.h"
#include "demo/demo.h"

#include <ctype.h>
#include <stdio.h>

#define BACKFILL_WAIT_MS 300000

static bool mentions_editing(const struct package *p)
{
    struct bytes text = package_value(p, "Description", "");
    for (size_t i = 0; i + 4 <= text.size; i++) {
        uint8_t before = i ? text.data[i - 1] : ' ';
        bool begins_word = before < 0x80 && !isalnum(before) && before != '_';
        if (begins_word && bytes_equal_nocase(bytes_of(text.data + i, 4), "edit")) return true;
    }
    return false;
}

static bool is_large_game(const struct package *p)
{
    int64_t size;
    return bytes_equal(package_value(p, "Section", ""), BYTES("games")) &&
           bytes_to_i64(package_value(p, "Size", "0"), &size) && size >= 5000000;
}

/* Creates the index, and waits until it has all records. */
static bool create_index(struct demo *d, struct retry_client *rc)
{
    const struct bytes create[] = {BYTES("FT.CREATE"),   BYTES("packages"), BYTES("PREFIX"),
                                   BYTES("1"),           BYTES("pkg:"),     BYTES("SCHEMA"),
                                   BYTES("Description"), BYTES("TEXT"),     BYTES("Section"),
                                   BYTES("TAG"),         BYTES("Size"),     BYTES("NUMERIC")};
    const struct bytes count[] = {BYTES("FT.SEARCH"), BYTES("packages"), BYTES("*"),
                                  BYTES("LIMIT"),     BYTES("0"),        BYTES("0")};
    uint64_t began = clock_ms();
    const struct client_reply *r =
        retry_client_call(rc, BACKFILL_WAIT_MS, COUNT_OF(create), create);
    if (!r) return false;
    if (r->type == CLIENT_ERROR && !client_reply_failed(r, "Index already exists"))
        return demo_unexpected_reply(rc->client, r);
    do r = retry_client_call(rc, BACKFILL_WAIT_MS, COUNT_OF(count), count);
    while (retry_client_is_transient(r) && clock_ms() - began < BACKFILL_WAIT_MS);
    if (!r) return false;
    if (r->type != CLIENT_ARRAY || !r->count) return demo_unexpected_reply(rc->client, r);
    demo_print(d, "FT.CREATE packages ... -> %lld records indexed in %.1f s",
               (long long)r->items[0].integer, (double)(clock_ms() - began) / 1e3);
    return true;
}

static bool search(struct demo *d, struct retry_client *rc, const char *query,
                   bool (*matches)(const struct package *p))
{
    const struct bytes v[] = {BYTES("FT.SEARCH"), BYTES("packages"), bytes_str(query),
                              BYTES("NOCONTENT")};
    int64_t expected = 0;
    for (size_t i = 0; i < d->packages.count; i++) expected += matches(&d->packages.list[i]);
    const struct client_reply *r = retry_client_call(rc, DEMO_CALL_MS, COUNT_OF(v), v);
    if (!r) return false;
    if (r->type != CLIENT_ARRAY || !r->count) return demo_unexpected_reply(rc->client, r);
    struct bytes first = r->count > 1 ? r->items[1].text : BYTES("");
    demo_print(d, "FT.SEARCH packages '%s' -> %lld found%s%.*s", query,
               (long long)r->items[0].integer, first.size ? ", first " : "", (int)first.size,
               (const char *)first.data);
    if (r->items[0].integer == expected) return true;
    cli_fail("a scan finds %lld records; keep the data directories and report this bug",
             (long long)expected);
    return false;
}

bool demo_search(struct demo *d)
{
    struct retry_client rc;
    if (!retry_client_open(&rc, d->loader.address[0])) return false;
    demo_step(d, DEMO_SEARCH);
    bool good = create_index(d, &rc) && search(d, &rc, "edit*", mentions_editing) &&
                search(d, &rc, "@Section:{games} @Size:[5000000 +inf]", is_large_game);
    retry_client_close(&rc);
    return good;
}
