#include "features/backup/archive/replay_batch.h"

#include "base/mem.h"
#include "redis/encoding/object.h"
#include "ring/slot.h"
#include "store/ranges.h"

#include <errno.h>

#define TRASH_BYTES 128 /* The memory of one trashed prefix, including its ranges in the flush. */

/* A memtable can only be wiped as a whole. A wipe of one slot therefore starts a new position, and
 * the flush drops the slot's rows from earlier positions. */
struct replay_batch {
    struct engine *engine;
    struct memtable *table;
    uint64_t position;
    uint64_t wiped_at[SLOT_COUNT];    /* 0 if the slot was not wiped in this batch. */
    uint64_t cleared[SLOT_COUNT];     /* The databases whose rows in the engine are obsolete. */
    uint8_t bound[SLOT_COUNT + 1][2]; /* The first key of each slot. */
    size_t trashed;

    struct memtable_cursor cursor;
    struct ranges trash;
    size_t trash_at;
};

static void batch_begin(struct replay_batch *b)
{
    b->table = memtable_new(0);
    b->position = 1;
    b->trashed = b->trash_at = 0;
    memset(b->wiped_at, 0, sizeof b->wiped_at);
    memset(b->cleared, 0, sizeof b->cleared);
}

struct replay_batch *replay_batch_new(struct engine *engine)
{
    struct replay_batch *b = mem_zalloc(sizeof *b);
    b->engine = engine;
    for (unsigned slot = 0; slot <= SLOT_COUNT; slot++) be16_put(b->bound[slot], (uint16_t)slot);
    batch_begin(b);
    return b;
}

void replay_batch_free(struct replay_batch *b)
{
    if (!b) return;
    memtable_free(b->table);
    mem_free(b);
}

/* Applying the position frees the key's older version. */
static void advance(struct replay_batch *b)
{
    memtable_set_applied(b->table, b->position++);
}

void replay_batch_put(struct replay_batch *b, struct bytes key, struct bytes value)
{
    memtable_put(b->table, b->position, key, value);
    advance(b);
}

void replay_batch_del(struct replay_batch *b, struct bytes key)
{
    memtable_del(b->table, b->position, key);
    advance(b);
}

void replay_batch_trash(struct replay_batch *b, struct bytes prefix)
{
    memtable_trash(b->table, b->position, prefix);
    advance(b);
    b->trashed++;
}

void replay_batch_wipe(struct replay_batch *b, uint16_t slot)
{
    b->wiped_at[slot] = b->position;
}

static struct engine_range range_of(const struct replay_batch *b, unsigned lo, unsigned hi)
{
    return (struct engine_range){bytes_of(b->bound[lo], 2), bytes_of(b->bound[hi], 2)};
}

void replay_batch_clear(struct replay_batch *b, uint16_t slot_lo, uint16_t slot_hi, uint64_t dbs)
{
    memtable_clear(b->table, b->position, &object_clear_scheme, range_of(b, slot_lo, slot_hi), dbs);
    advance(b);
    b->trashed = memtable_trashed(b->table, b->position, NULL);
    for (uint16_t slot = slot_lo; slot < slot_hi; slot++) b->cleared[slot] |= dbs;
}

size_t replay_batch_bytes(const struct replay_batch *b)
{
    return memtable_bytes(b->table) + b->trashed * TRASH_BYTES;
}

static bool is_wiped(const struct replay_batch *b, struct bytes key)
{
    uint64_t wiped_at = b->wiped_at[be16_get(key.data)], position;
    struct bytes value;
    if (!wiped_at) return false;
    (void)memtable_get(b->table, key, &value, &position);
    return position < wiped_at;
}

static bool next_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct replay_batch *b = ctx;
    enum memtable_result found;
    while ((found = memtable_next(&b->cursor, key, value)) != MEMTABLE_NONE) {
        *deleted = found == MEMTABLE_DELETED;
        if (!is_wiped(b, *key) && !ranges_cover(&b->trash, &b->trash_at, *key)) return true;
    }
    return false;
}

/* Appends a struct engine_range for each run of wiped slots. */
static void list_wipes(const struct replay_batch *b, struct buf *ranges)
{
    for (unsigned lo = 0, hi; lo < SLOT_COUNT; lo = hi + 1) {
        for (hi = lo; hi < SLOT_COUNT && b->wiped_at[hi];) hi++;
        struct engine_range range = range_of(b, lo, hi);
        if (hi > lo) buf_append(ranges, &range, sizeof range);
    }
}

static int ingest(struct replay_batch *b, struct engine_source *source)
{
    struct clear_plan plan = {&object_clear_scheme};
    bool read = true;
    if (!memtable_cleared(b->table, b->position, NULL)) return engine_ingest(b->engine, source);
    for (unsigned lo = 0, hi; read && lo < SLOT_COUNT; lo = hi) {
        for (hi = lo; hi < SLOT_COUNT && b->cleared[hi] == b->cleared[lo];) hi++;
        read = clear_plan_scan(&plan, b->engine, range_of(b, lo, hi), b->cleared[lo]);
    }
    memtable_keep_in_plan(b->table, &plan);
    clear_plan_finish(&plan);
    int error = read ? clear_plan_ingest(&plan, b->engine, source) : -EIO;
    clear_plan_deinit(&plan);
    return error;
}

int replay_batch_flush(struct replay_batch *b)
{
    SCOPED_BUF ranges = {0};
    ranges_add_trash(&b->trash, b->table, b->position);
    ranges_sort(&b->trash);
    buf_append(&ranges, b->trash.list, b->trash.count * sizeof *b->trash.list);
    list_wipes(b, &ranges);
    memtable_seek(b->table, (struct bytes){0}, b->position, &b->cursor);
    int error =
        ingest(b, &(struct engine_source){.next = next_row,
                                          .ctx = b,
                                          .wipe = (const struct engine_range *)(void *)ranges.data,
                                          .wipe_count = ranges.size / sizeof(struct engine_range)});
    ranges_deinit(&b->trash);
    memtable_free(b->table);
    batch_begin(b);
    return error;
}

int replay_batch_discard(struct replay_batch *b, struct engine_range range)
{
    int error = replay_batch_flush(b);
    struct engine_source wipe = {engine_no_rows, NULL, &range, 1};
    return error ? error : engine_ingest(b->engine, &wipe);
}
