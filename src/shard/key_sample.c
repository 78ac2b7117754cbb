#include "shard/key_sample.h"
#include "base/mem.h"
#include "shard/key_layout.h"

#define KEYS_MAX  1024
#define ROWS_MAX  16384      /* Rows visited per sample; a seek counts as SKIPS_MAX rows. */
#define BYTES_MAX (4u << 20) /* Bytes visited per sample, unless it has fewer than KEYS_MIN. */
#define KEYS_MIN  16
#define SKIPS_MAX 16 /* After this many other rows in sequence, a seek is cheaper. */

struct key_sample *key_sample_new(struct shard *s, uint64_t dbs, enum key_sample_source source,
                                  struct bytes cursor)
{
    struct key_sample *k = mem_zalloc(sizeof *k);
    k->dbs = dbs;
    k->source = source;
    k->slot_hi = s->slot_hi;
    k->cursor = buf_copy(cursor);
    if (!cursor.size) keys_kind(&k->cursor, s->slot_lo, 0);
    for (uint8_t db = 0; db < s->key_counts.dbs; db++) {
        if (!(dbs >> db & 1) || !s->key_counts.db[db].keys) continue;
        for (uint16_t slot = be16_get(k->cursor.data); slot < s->slot_hi; slot++)
            if (key_counts_at(&s->key_counts, db, slot).keys)
                k->has_keys[slot / 64] |= 1ull << slot % 64;
    }
    return k;
}

void key_sample_free(struct key_sample *k)
{
    if (!k) return;
    buf_deinit(&k->keys), buf_deinit(&k->cursor), buf_deinit(&k->meta);
    mem_free(k);
}

/* Returns true if rows of this kind can match. */
static bool kind_matches(uint64_t dbs, bool expiring, unsigned kind)
{
    if (expiring) return (kind == KEYS_EXPIRY && dbs & 1) || (kind == KEYS_DB_EXPIRY && dbs > 1);
    if (kind == KEYS_META) return dbs & 1;
    return kind > KEYS_DB_META && kind < KEYS_DB_META + KEYS_DATABASES &&
           dbs >> (kind - KEYS_DB_META) & 1;
}

bool key_sample_matches(uint64_t dbs, bool expiring, struct bytes row)
{
    if (row.size < KEYS_META_HEAD || !kind_matches(dbs, expiring, row.data[2])) return false;
    if (!expiring) return true;
    struct keys_expiry_target target = keys_expiry_parse(row);
    return target.kind == KEYS_EXPIRY && dbs >> target.db & 1;
}

static bool is_spent(const struct key_sample *k)
{
    return k->count >= KEYS_MAX || k->rows >= ROWS_MAX ||
           (k->bytes >= BYTES_MAX && (k->count >= KEYS_MIN || k->bytes >= 4 * BYTES_MAX));
}

static void add_key(struct key_sample *k, struct bytes row)
{
    uint64_t expire_ms = 0;
    if (k->source != KEY_SAMPLE_ALL) {
        struct keys_expiry_target target = keys_expiry_parse(row);
        expire_ms = be64_get(row.data + 3);
        keys_meta(&k->meta, be16_get(row.data), target.db, target.key);
        row = buf_bytes(&k->meta);
    }
    buf_blob(&k->keys, row);
    buf_u64(&k->keys, expire_ms);
    k->count++;
}

/* Sets k->cursor when it stops the scan. The index of a slot is ordered by time, so a sample of the
 * keys that expire first stops only between kinds of rows. */
static bool visit(void *ctx, struct bytes row, struct bytes value)
{
    struct key_sample *k = ctx;
    bool expiring = k->source != KEY_SAMPLE_ALL, first = k->source == KEY_SAMPLE_EXPIRING_FIRST;
    bool wanted_kind = kind_matches(k->dbs, expiring, row.data[2]);
    if (be16_get(row.data) != k->slot || !wanted_kind) k->slot = be16_get(row.data), k->in_slot = 0;
    k->skipped = wanted_kind ? 0 : k->skipped + 1;
    if (first && (k->in_slot == KEYS_MAX || (k->in_slot >= KEYS_MIN && k->bytes >= BYTES_MAX))) {
        keys_kind(&k->cursor, k->slot, row.data[2] + 1);
        return k->in_slot = 0, false;
    }
    if ((is_spent(k) && !(first && k->in_slot && k->rows < 2 * ROWS_MAX)) ||
        k->skipped > SKIPS_MAX) {
        buf_clear(&k->cursor);
        buf_append_bytes(&k->cursor, row);
        return false;
    }
    k->rows++;
    k->bytes += row.size + value.size;
    if (key_sample_matches(k->dbs, expiring, row)) add_key(k, row), k->in_slot++;
    return true;
}

/* Moves the cursor forward to the first place that can hold a matching row. Returns false if there
 * is none. */
static bool seek(struct key_sample *k)
{
    uint16_t from_slot = be16_get(k->cursor.data);
    unsigned from_kind = k->cursor.data[2];
    for (uint16_t slot = from_slot; slot < k->slot_hi; slot++) {
        if (!(k->has_keys[slot / 64] >> slot % 64 & 1)) continue;
        for (unsigned kind = slot == from_slot ? from_kind : 0; kind <= UINT8_MAX; kind++) {
            if (!kind_matches(k->dbs, k->source != KEY_SAMPLE_ALL, kind)) continue;
            if (slot != from_slot || kind != from_kind) keys_kind(&k->cursor, slot, (uint8_t)kind);
            return true;
        }
    }
    return false;
}

bool key_sample_run(struct key_sample *k, const struct layers_pin *pin)
{
    struct buf from = {0}, end = {0};
    enum engine_result result = ENGINE_FOUND;
    keys_slot(&end, k->slot_hi);
    while (result == ENGINE_FOUND && !is_spent(k)) {
        if (!seek(k)) {
            result = ENGINE_ABSENT;
            break;
        }
        buf_clear(&from);
        buf_append_bytes(&from, buf_bytes(&k->cursor));
        k->skipped = 0;
        result = layers_pin_range_readable(pin, buf_bytes(&from), buf_bytes(&end), visit, k);
        k->rows += SKIPS_MAX;
    }
    if (result == ENGINE_ABSENT) buf_clear(&k->cursor);
    buf_deinit(&from), buf_deinit(&end);
    return result == ENGINE_FOUND || result == ENGINE_ABSENT;
}
