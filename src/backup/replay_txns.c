#include "backup/replay_txns.h"

#include "base/hash.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "redis/encoding/object.h"
#include "redis/internal/participant.h"
#include "shard/key_layout.h"

#include <stdlib.h>

#define ID_BYTES  16
#define KEY_BYTES (KEYS_TXN_HEAD + ID_BYTES)

struct row {
    struct row *next;
    struct txn_record record; /* Points into `value`. */
    size_t bytes;
    uint8_t key[KEY_BYTES];
    uint8_t value[];
};

/* ---- the set of rows ---- */

void replay_txns_del(struct replay_txns *t, struct bytes key)
{
    uint64_t hash = hash64(key, 0);
    struct row *first = map_remove(&t->rows, hash), **at = &first;
    while (*at && !bytes_equal(bytes_of((*at)->key, KEY_BYTES), key)) at = &(*at)->next;
    struct row *row = *at;
    if (row) {
        *at = row->next;
        t->bytes -= row->bytes;
        mem_free(row);
    }
    if (first) map_put(&t->rows, hash, first);
}

bool replay_txns_put(struct replay_txns *t, struct bytes key, struct bytes value)
{
    size_t bytes = sizeof(struct row) + value.size;
    if (key.size != KEY_BYTES || !value.size || t->bytes + bytes > REPLAY_TXNS_BYTES_MAX)
        return false;
    struct row *row = mem_alloc(bytes);
    row->bytes = bytes;
    memcpy(row->key, key.data, KEY_BYTES);
    memcpy(row->value, value.data, value.size);
    if (!txn_record_get(bytes_of(row->value, value.size), &row->record) ||
        !write_set_valid(row->record.effects))
        return mem_free(row), false;
    replay_txns_del(t, key);
    uint64_t hash = hash64(key, 0);
    row->next = map_get(&t->rows, hash);
    map_put(&t->rows, hash, row);
    t->bytes += bytes;
    return true;
}

/* Returns all rows in an array, which the caller frees. */
static struct row **list_rows(const struct replay_txns *t, size_t *count)
{
    struct buf list = {0};
    uint64_t hash;
    void *first;
    for (size_t at = 0; map_next(&t->rows, &at, &hash, &first);)
        for (struct row *row = first; row; row = row->next) buf_append(&list, &row, sizeof row);
    *count = list.size / sizeof(struct row *);
    return (struct row **)(void *)list.data;
}

void replay_txns_wipe(struct replay_txns *t, bool (*is_wiped)(void *ctx, uint16_t slot), void *ctx)
{
    size_t count;
    struct row **row = list_rows(t, &count);
    for (size_t i = 0; i < count; i++)
        if (is_wiped(ctx, be16_get(row[i]->key)))
            replay_txns_del(t, bytes_of(row[i]->key, KEY_BYTES));
    mem_free(row);
}

void replay_txns_deinit(struct replay_txns *t)
{
    size_t count;
    struct row **row = list_rows(t, &count);
    for (size_t i = 0; i < count; i++) mem_free(row[i]);
    mem_free(row);
    map_deinit(&t->rows);
    t->bytes = 0;
}

/* ---- transactions in doubt ---- */

static int compare_ids(const struct row *a, const struct row *b)
{
    return memcmp(a->key + KEYS_TXN_HEAD, b->key + KEYS_TXN_HEAD, ID_BYTES);
}

static int by_id_and_slot(const void *x, const void *y)
{
    const struct row *a = *(struct row *const *)x, *b = *(struct row *const *)y;
    int order = compare_ids(a, b);
    return order ? order : memcmp(a->key, b->key, KEYS_TXN_HEAD);
}

/* A transaction commits if it is decided, or prepared in every group that it writes to. Counting
 * the rows is enough to establish the latter. A group keeps its one row in its first slot, and
 * neither splits nor merges while it has that row. Earlier and later splits and merges therefore
 * do not matter, and neither do the groups' ids. */
static bool commits(struct row *const *row, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (row[i]->record.state == TXN_DECIDED) return !MUTANT(replay_drops_unfinished);
    if (MUTANT(replay_only_decided)) return false;
    return count == row[0]->record.count || MUTANT(replay_half_transaction);
}

/* All rows belong to one transaction. */
static void resolve(struct row *const *row, size_t count, struct replay_decisions *out)
{
    bool commit = commits(row, count), in_doubt = false;
    for (size_t i = 0; i < count; i++) {
        const struct txn_record *r = &row[i]->record;
        in_doubt |= r->state == TXN_PREPARED;
        if (commit && r->state == TXN_PREPARED)
            buf_append(&out->write_sets, &r->effects, sizeof r->effects);
    }
    *(commit ? &out->committed : &out->aborted) += in_doubt;
}

void replay_txns_resolve(const struct replay_txns *t, struct replay_decisions *out)
{
    size_t count;
    struct row **row = list_rows(t, &count);
    *out = (struct replay_decisions){0};
    if (count) qsort(row, count, sizeof *row, by_id_and_slot);
    for (size_t at = 0, end; at < count; at = end) {
        for (end = at + 1; end < count && compare_ids(row[at], row[end]) == 0;) end++;
        resolve(row + at, end - at, out);
    }
    mem_free(row);
}

bool replay_note_objid(struct bytes key, struct bytes value, uint64_t *objid_max)
{
    struct object o = {0};
    if (key.data[2] == KEYS_SUB && key.size >= KEYS_SUB_HEAD)
        o.objid = be64_get(key.data + 3);
    else if (key.data[2] == KEYS_STAGED && key.size >= KEYS_EXPIRY_HEAD + 8)
        o.objid = be64_get(key.data + KEYS_EXPIRY_HEAD);
    else if (keys_is_meta(key) && !object_decode(key, value, &o))
        return false;
    if (o.objid > *objid_max) *objid_max = o.objid;
    return true;
}
