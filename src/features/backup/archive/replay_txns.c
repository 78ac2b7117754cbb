#include "features/backup/archive/replay_txns.h"

#include "base/hash.h"
#include "base/mem.h"
#include "redis/encoding/object.h"
#include "features/backup/standby/state.h"

#include <stdlib.h>

#define KEY_BYTES REPLAY_TXN_KEY_BYTES
#define ID_BYTES  (KEY_BYTES - KEYS_TXN_HEAD)

struct row {
    struct replay_txn txn; /* Comes first, and points into `key` and `value`. */
    struct row *next;
    size_t bytes;
    uint8_t key[KEY_BYTES];
    uint8_t value[];
};

/* ---- the set of rows ---- */

void replay_txns_del(struct replay_txns *t, struct bytes key)
{
    uint64_t hash = hash64_keyed(key, 0);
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

struct replay_txn *replay_txns_find(const struct replay_txns *t, struct bytes key)
{
    struct row *row = map_get(&t->rows, hash64_keyed(key, 0));
    while (row && !bytes_equal(row->txn.key, key)) row = row->next;
    return row ? &row->txn : NULL;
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
    row->txn = (struct replay_txn){{row->key, KEY_BYTES}, {row->value, value.size}};
    if (!txn_record_get(row->txn.value, &row->txn.record) ||
        !write_set_valid(row->txn.record.effects))
        return mem_free(row), false;
    replay_txns_del(t, key);
    uint64_t hash = hash64_keyed(key, 0);
    row->next = map_get(&t->rows, hash);
    map_put(&t->rows, hash, row);
    t->bytes += bytes;
    return true;
}

/* Returns all rows in an array, which the caller frees. */
static struct replay_txn **list_rows(const struct replay_txns *t, size_t *count)
{
    struct buf list = {0};
    uint64_t hash;
    void *first;
    for (size_t at = 0; map_next(&t->rows, &at, &hash, &first);)
        for (struct row *row = first; row; row = row->next)
            buf_append(&list, &(struct replay_txn *){&row->txn}, sizeof(struct replay_txn *));
    *count = list.size / sizeof(struct replay_txn *);
    return (struct replay_txn **)(void *)list.data;
}

void replay_txns_deinit(struct replay_txns *t)
{
    size_t count;
    struct replay_txn **row = list_rows(t, &count);
    for (size_t i = 0; i < count; i++) mem_free(row[i]);
    mem_free(row);
    map_deinit(&t->rows);
    t->bytes = 0;
}

/* ---- transactions in doubt ---- */

static int compare_ids(const struct replay_txn *a, const struct replay_txn *b)
{
    return memcmp(a->key.data + KEYS_TXN_HEAD, b->key.data + KEYS_TXN_HEAD, ID_BYTES);
}

static int by_id_and_slot(const void *x, const void *y)
{
    const struct replay_txn *a = *(struct replay_txn *const *)x,
                            *b = *(struct replay_txn *const *)y;
    int order = compare_ids(a, b);
    return order ? order : memcmp(a->key.data, b->key.data, KEYS_TXN_HEAD);
}

/* A transaction commits if it is decided, or prepared in every group that it writes to. Counting
 * the rows is enough to establish the latter. A group keeps its one row in its first slot, and
 * neither splits nor merges while it has that row. Earlier and later splits and merges therefore
 * do not matter, and neither do the groups' ids. */
static bool commits(struct replay_txn *const *row, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (row[i]->record.state == TXN_DECIDED) return true;
    return count == row[0]->record.count;
}

/* Returns the end of the rows that belong to the same transaction as row[at]. */
static size_t end_of_txn(struct replay_txn *const *row, size_t at, size_t count)
{
    size_t end = at + 1;
    while (end < count && compare_ids(row[at], row[end]) == 0) end++;
    return end;
}

struct replay_txn **replay_txns_decide(const struct replay_txns *t, size_t *count)
{
    struct replay_txn **row = list_rows(t, count);
    if (*count) qsort(row, *count, sizeof *row, by_id_and_slot);
    for (size_t at = 0; at < *count;) {
        size_t end = end_of_txn(row, at, *count);
        for (bool commit = commits(row + at, end - at); at < end; at++) row[at]->commits = commit;
    }
    return row;
}

void replay_txns_resolve(const struct replay_txns *t, struct replay_decisions *out)
{
    size_t count;
    struct replay_txn **row = replay_txns_decide(t, &count);
    *out = (struct replay_decisions){0};
    for (size_t at = 0; at < count;) {
        bool commit = row[at]->commits, in_doubt = false;
        for (size_t end = end_of_txn(row, at, count); at < end; at++) {
            const struct txn_record *r = &row[at]->record;
            in_doubt |= r->state == TXN_PREPARED;
            if (commit && r->state == TXN_PREPARED)
                buf_append(&out->write_sets, &r->effects, sizeof r->effects);
        }
        *(commit ? &out->committed : &out->aborted) += in_doubt;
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
    if (o.objid > *objid_max && o.objid < STANDBY_OBJID_MIN) *objid_max = o.objid;
    return o.objid < WRITE_SET_TEMP_ID_MIN;
}
