#include "ext/transfer/migrate/scan_report.h"

#include "ext/transfer/migrate/indexes.h"
#include "ext/transfer/migrate/key_copy.h"

#include <stdio.h>

/* Unlike key_copy_name, this never shortens the name, because the operator must find the key. */
static void print_key(const char *finding, unsigned db, struct bytes key, const char *cause)
{
    printf("%s: database %u, key \"", finding, db);
    for (size_t i = 0; i < key.size; i++) {
        uint8_t c = key.data[i];
        printf(c < ' ' || c > '~' || c == '"' || c == '\\' ? "\\x%02x" : "%c", c);
    }
    printf("\": %s\n", cause);
    (void)fflush(stdout);
}

void scan_report_skip(struct scan_report *r, unsigned db, struct bytes key, const char *cause)
{
    r->skipped++;
    print_key("skipped", db, key, cause);
}

/* ---- Kvrocks ---- */

/* A password selects one namespace. The administrator sees only the default one, but can list all,
 * as pairs of a name and a password. */
static bool report_namespaces(struct scan_report *r, struct source_master *m)
{
    char name[KEY_COPY_NAME_MAX];
    const struct client_reply *list = client_call(m->client, "NAMESPACE GET *");
    if (!list) return source_call_failed(m->client, list, "list namespaces", r->sides->error);
    for (size_t i = 0; i < list->count; i += 2) {
        if (bytes_equal(list->items[i].text, BYTES("__namespace"))) continue;
        r->gaps++;
        printf("skipped: namespace %s: only its own password shows its keys\n",
               key_copy_name(list->items[i].text, name));
    }
    return true;
}

/* The DUMP of a bitmap has the right bits for SETBIT and GET, but not for BITFIELD. */
static bool report_bitmaps(struct scan_report *r, struct client *c, const struct bytes *keys,
                           size_t count)
{
    for (size_t i = 0; i < count; i++)
        client_append(c, 2, (struct bytes[]){BYTES("TYPE"), keys[i]});
    for (size_t i = 0; i < count; i++) {
        const struct client_reply *type = client_wait(c);
        if (!type || type->type == CLIENT_ERROR)
            return source_call_failed(c, type, "read a key's type", r->sides->error);
        if (!bytes_equal(type->text, BYTES("bitmap"))) continue;
        r->suspect++;
        print_key("may be altered", 0, keys[i],
                  "if BITFIELD wrote this bitmap, the bits of each byte are reversed");
    }
    return true;
}

/* A cursor that Kvrocks has forgotten silently starts over, so the copy might never end. Outside a
 * cluster, keys arrive in byte order, which reveals that. */
static bool check_order(struct scan_report *r, const struct bytes *keys, size_t count)
{
    if (r->last_key.size && bytes_compare(keys[0], buf_bytes(&r->last_key)) < 0)
        return source_fail(r->sides->error, "the source has forgotten the cursor of SCAN; stop its "
                                            "other clients that use SCAN");
    buf_clear(&r->last_key);
    buf_append_bytes(&r->last_key, keys[count - 1]);
    return true;
}

bool scan_report_page(struct scan_report *r, struct source_master *m, struct key_list *page,
                      bool is_first)
{
    size_t count;
    const struct bytes *keys = key_list_array(page, &count);
    if (is_first) buf_clear(&r->last_key);
    if (!m->info.is_kvrocks || count == 0) return true;
    return (m->info.is_cluster || check_order(r, keys, count)) &&
           report_bitmaps(r, m->client, keys, count);
}

/* ---- the whole copy ---- */

bool scan_report_begin(struct scan_report *r)
{
    struct sides *s = r->sides;
    for (unsigned i = 0; i < s->layout.shards; i++) r->changes[i] = s->master[i].info.changes;
    return !s->master[0].info.is_kvrocks || report_namespaces(r, &s->master[0]);
}

bool scan_report_end(struct scan_report *r)
{
    struct sides *s = r->sides;
    uint64_t missing, extra;
    if (!indexes_compare(s, &missing, &extra)) return false;
    r->gaps += missing;
    for (unsigned i = 0; i < s->layout.shards; i++) {
        if (!sides_read_info(s, &s->master[i])) return false;
        if (s->master[i].info.changes == r->changes[i]) continue;
        r->gaps++;
        printf("may be altered: any key of %s: the server may have written during the copy\n",
               s->master[i].address);
    }
    return sides_check_layout(s);
}

int scan_report_summarize(const struct scan_report *r, uint64_t keys_copied)
{
    printf("copied %llu keys; %llu skipped, %llu may be altered, %llu other findings\n",
           (unsigned long long)keys_copied, (unsigned long long)r->skipped,
           (unsigned long long)r->suspect, (unsigned long long)r->gaps);
    return r->skipped || r->suspect || r->gaps ? EXIT_INCOMPLETE : EXIT_DONE;
}

void scan_report_deinit(struct scan_report *r)
{
    buf_deinit(&r->last_key);
}
