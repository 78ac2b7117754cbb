/* Finds a few keys for a sample with SCAN, and reads them as the input records of a map. */
#include "features/jobs/cli/job_sample.h"

#include "cli/clock.h"
#include "cli/request.h"
#include "features/jobs/records.h"

#include <stdio.h>
#include <stdlib.h>

#define ITEMS_MAX      1000        /* A sample reads about this many items of a collection. */
#define RECORDS_MAX    (64u << 20) /* No further key is read beyond this many bytes. */
#define SCAN_COUNT_MAX 20000
#define SEARCH_MS      2000 /* After this time, the keys found so far are enough. */

/* The command that reads each type; the key goes after its first word. */
static const struct {
    const char *word[5];
    bool scans; /* word[1] is a cursor. */
} readers[RECORD_TYPES] = {
    [RECORD_STRING] = {{"GET"}},
    [RECORD_HASH] = {{"HSCAN", "0", "COUNT", "1000"}, true},
    [RECORD_LIST] = {{"LRANGE", "0", "999"}},
    [RECORD_SET] = {{"SSCAN", "0", "COUNT", "1000"}, true},
    [RECORD_ZSET] = {{"ZRANGE", "0", "999", "WITHSCORES"}},
    [RECORD_STREAM] = {{"XRANGE", "-", "+", "COUNT", "1000"}},
    [RECORD_JSON] = {{"JSON.GET"}},
};

/* Returns the reply, or NULL after printing an error. */
static const struct client_reply *call(struct client *c, size_t count, const struct bytes *arg)
{
    client_append(c, count, arg);
    const struct client_reply *r = client_wait(c);
    if (r && r->type != CLIENT_ERROR) return r;
    struct bytes why = r ? r->text : bytes_str(client_error(c));
    (void)cli_fail("cannot read the sample with %.*s: %.*s%s", (int)arg[0].size,
                   (const char *)arg[0].data, (int)why.size, (const char *)why.data,
                   r && client_reply_code(r) == ERROR_MOVED ? "; pass that address as --at" : "");
    return NULL;
}

/* Splits a reply of the SCAN family, and copies its cursor. Returns NULL if it is malformed. */
static const struct client_reply *scan_items(const struct client_reply *r, char cursor[24])
{
    if (r->count != 2 || r->items[1].type != CLIENT_ARRAY) {
        (void)cli_fail("cannot read the sample: unexpected reply to a scan; check --at");
        return NULL;
    }
    snprintf(cursor, 24, "%.*s", (int)r->items[0].text.size, (const char *)r->items[0].text.data);
    return &r->items[1];
}

/* ---- reading values ---- */

static void put_items(struct record_writer *w, const struct client_reply *list)
{
    SCOPED_BUF fields = {0};
    size_t step = w->type == RECORD_HASH || w->type == RECORD_ZSET ? 2 : 1;
    for (size_t i = 0; i + step <= list->count; i += step) {
        const struct client_reply *first = &list->items[i];
        struct record_item item = {first->text, first[step - 1].text};
        long double score;
        if (w->type == RECORD_ZSET && bytes_to_double(item.value, &score))
            item.score = (double)score;
        if (w->type == RECORD_STREAM && first->count == 2) {
            buf_clear(&fields);
            for (size_t f = 0; f < first->items[1].count; f++)
                buf_blob(&fields, first->items[1].items[f].text);
            item = (struct record_item){first->items[0].text, buf_bytes(&fields)};
        }
        if (!record_put_item(w, &item)) break;
    }
}

static const struct client_reply *call_reader(struct client *c, enum record_type type,
                                              struct bytes key, const char *cursor)
{
    struct bytes arg[6] = {bytes_str(readers[type].word[0]), key};
    size_t count = 2;
    for (; count < 6 && readers[type].word[count - 1]; count++)
        arg[count] = bytes_str(readers[type].word[count - 1]);
    if (readers[type].scans) arg[2] = bytes_str(cursor);
    return call(c, count, arg);
}

static bool read_collection(struct client *c, enum record_type type, struct bytes key,
                            struct buf *records)
{
    struct record_writer w = record_begin(records, type, key, false);
    char cursor[24] = "0";
    do {
        const struct client_reply *r = call_reader(c, type, key, cursor);
        if (r && readers[type].scans) r = scan_items(r, cursor);
        if (!r) return false;
        put_items(&w, r);
    } while (strcmp(cursor, "0") != 0 && w.count < ITEMS_MAX && !record_part_full(&w));
    record_end(&w);
    if (w.count >= ITEMS_MAX || strcmp(cursor, "0") != 0)
        printf("(the sample reads only the first %u items of a large %s)\n", w.count,
               record_kind_name(type));
    return true;
}

/* Skips a key that has been deleted since the scan. Returns false after printing an error. */
static bool read_key(struct client *c, const struct job_spec *spec, struct bytes key,
                     struct buf *records)
{
    const struct client_reply *r = call(c, 2, (struct bytes[]){BYTES("TYPE"), key});
    if (!r) return false;
    enum record_type type = record_type_named(r->text);
    if (type == RECORD_TYPES || !job_spec_matches(spec, key, (uint8_t)type)) return true;
    if (!record_is_whole(type)) return read_collection(c, type, key, records);
    if (!(r = call_reader(c, type, key, NULL))) return false;
    if (r->type == CLIENT_NIL || record_put_whole(records, type, key, r->text)) return true;
    (void)cli_fail("a value is larger than 64 MiB, the limit for jobs; exclude it with --match");
    return false;
}

/* ---- finding keys ---- */

static bool is_literal(struct bytes pattern)
{
    for (size_t i = 0; i < pattern.size; i++)
        if (strchr("*?[\\", pattern.data[i])) return false;
    return true;
}

static bool contains(const struct buf *keys, struct bytes key)
{
    for (struct reader r = reader_of(buf_bytes(keys)); reader_remaining(&r);)
        if (bytes_equal(reader_blob(&r), key)) return true;
    return false;
}

/* Appends up to `count` keys as blobs. The batches grow, so that a common pattern costs one small
 * SCAN and a rare one few round trips. */
static bool find_keys(struct client *c, const struct job_spec *spec, uint32_t count,
                      struct buf *keys)
{
    const char *type =
        spec->type == RECORD_JSON + 1 ? "ReJSON-RL" : record_kind_name(spec->type - 1u);
    char cursor[24] = "0", batch_text[12];
    uint64_t enough_at = clock_ms() + SEARCH_MS;
    bool announced = false;
    for (uint32_t found = 0, batch = 100;;
         batch = batch < SCAN_COUNT_MAX / 4 ? 4 * batch : SCAN_COUNT_MAX) {
        snprintf(batch_text, sizeof batch_text, "%u", batch);
        struct bytes arg[] = {BYTES("SCAN"), bytes_str(cursor), BYTES("MATCH"),
                              spec->match,   BYTES("COUNT"),    bytes_str(batch_text),
                              BYTES("TYPE"), bytes_str(type)};
        const struct client_reply *r = call(c, spec->type ? 8 : 6, arg);
        if (!r || !(r = scan_items(r, cursor))) return false;
        for (size_t i = 0; i < r->count && found < count; i++)
            if (!contains(keys, r->items[i].text)) {
                buf_blob(keys, r->items[i].text);
                found++;
            }
        if (found == count || strcmp(cursor, "0") == 0) return true;
        if (clock_ms() < enough_at) continue;
        if (found) {
            printf("(few keys match, so the search stopped after %u)\n", found);
            return true;
        }
        if (!announced)
            fputs("still searching for a key that matches; --match KEY tries one key at once\n",
                  stderr);
        announced = true;
    }
}

int job_sample_read(const char *at, const struct job_spec *spec, uint32_t count,
                    struct buf *records)
{
    SCOPED_BUF keys = {0};
    struct client *c = admin_connect(at);
    bool good = c && (!spec->db || admin_call_ok(c, "SELECT %u", spec->db) == EXIT_DONE);
    if (is_literal(spec->match))
        buf_blob(&keys, spec->match);
    else
        good = good && find_keys(c, spec, count, &keys);
    struct reader r = reader_of(buf_bytes(&keys));
    while (good && reader_remaining(&r) && records->size < RECORDS_MAX)
        good = read_key(c, spec, reader_blob(&r), records);
    client_free(c);
    return good ? EXIT_DONE : EXIT_FAILED;
}
