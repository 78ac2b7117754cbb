#include "ext/transfer/migrate/large_value.h"

#include "ext/transfer/migrate/key_copy.h"
#include "rdb/format.h"

#include <stdio.h>

#define SNAPSHOT_TTL_S 600

struct large_read {
    struct sides *sides;
    char snapshot[32], split[32];
    unsigned db;
    struct bytes key;
};

/* Each reply is [start of the next part or 0, data]. */
static bool read_parts(const struct large_read *l, struct client *c, struct buf *payload)
{
    char *error = l->sides->error;
    bool exists;
    int64_t from = 0;
    if (!sides_select(l->sides, c, l->db, &exists)) return false;
    do {
        char number[24];
        (void)snprintf(number, sizeof number, "%lld", (long long)from);
        client_append(c, 8,
                      (struct bytes[]){BYTES("SNAPSHOT"), BYTES("PART"), bytes_str(l->snapshot),
                                       bytes_str(l->split), l->key, bytes_str(number), BYTES("FOR"),
                                       BYTES("redis")});
        const struct client_reply *r = client_wait(c);
        if (!r || r->count != 2) return source_call_failed(c, r, "read a large value", error);
        from = r->items[0].integer;
        buf_append_bytes(payload, r->items[1].text);
        if (payload->size > KEY_COPY_PAYLOAD_MAX)
            return source_fail(error, "the value is larger than 1 GiB");
    } while (from);
    if (!payload->size) return true;
    buf_u16(payload, rdb_version_of_type(payload->data[0]));
    buf_u64(payload, 0);
    return true;
}

/* A split is ["FIRST-LAST", [address...]]. Tries the nodes of the split that has the slot. */
static bool read_from_split(struct large_read *l, const struct client_reply *split, int64_t slot,
                            struct buf *payload)
{
    int first, last;
    if (split->count < 2) return false;
    source_copy_text(l->split, sizeof l->split, split->items[0].text);
    if (sscanf(l->split, "%d-%d", &first, &last) != 2 || slot < first || slot > last) return false;
    for (size_t i = 0; i < split->items[1].count; i++) {
        char address[OPTION_ADDRESS_MAX];
        source_copy_text(address, sizeof address, split->items[1].items[i].text);
        struct client *c =
            client_connect(address, SIDES_TIMEOUT_MS, l->sides->error, SOURCE_ERROR_MAX);
        bool good = c && read_parts(l, c, payload);
        client_free(c);
        if (good) return true;
        buf_clear(payload);
    }
    return false;
}

bool large_value_read(struct sides *s, unsigned db, struct bytes key, struct buf *payload)
{
    struct large_read l = {.sides = s, .db = db, .key = key};
    buf_clear(payload);
    const struct client_reply *r = retry_client_call(
        &s->synod, SIDES_TIMEOUT_MS, 3, (struct bytes[]){BYTES("CLUSTER"), BYTES("KEYSLOT"), key});
    if (!r || r->type != CLIENT_INTEGER) return source_fail(s->error, "cannot find the key's slot");
    int64_t slot = r->integer;
    if (!(r = sides_call(s, "SNAPSHOT CREATE TTL %d", SNAPSHOT_TTL_S))) return false;
    source_copy_text(l.snapshot, sizeof l.snapshot, r->text);
    bool good = false;
    r = sides_call(s, "SNAPSHOT SPLITS %s 1", l.snapshot);
    for (size_t i = 0; r && !good && i < r->count; i++)
        good = read_from_split(&l, &r->items[i], slot, payload);
    (void)sides_call(s, "SNAPSHOT DROP %s", l.snapshot);
    return good;
}
