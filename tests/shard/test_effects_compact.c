/* Tests the removal of repeated writes from a log entry (shard/effects_compact.h) against a naive
 * model of the rows. */
#include "test.h"

#include "base/prng.h"
#include "shard/effects.h"
#include "shard/effects_compact.h"
#include "shard/key_layout.h"

/* The rows of two collections, meta rows in two databases, and rows that are never combined. */
enum { SUB_ROWS = 6, COMBINED_ROWS = 10, ROWS = 13 };

static void row_key(struct buf *key, unsigned row)
{
    uint8_t name = (uint8_t)row;
    if (row < SUB_ROWS)
        keys_sub(key, 7, row % 2, bytes_of(&name, 1));
    else if (row < COMBINED_ROWS)
        keys_meta(key, 7, row % 2, row < 8 ? BYTES("a") : BYTES("b"));
    else if (row == COMBINED_ROWS)
        keys_system(key, BYTES("a long name of a system row"));
    else if (row == COMBINED_ROWS + 1)
        keys_txn(key, 7, 1, 2);
    else
        keys_expiry(key, 7, 0, 1000, BYTES("a"));
}

static void random_effect(struct prng *random, struct buf *out, uint32_t value)
{
    struct buf key = {0};
    uint64_t dice = prng_below(random, 40);
    row_key(&key, (unsigned)prng_below(random, ROWS));
    if (dice == 0) {
        effects_clear(out, 0, 8, UINT64_MAX);
    } else if (dice == 1) {
        keys_sub(&key, 7, value % 2, (struct bytes){0});
        effects_trash(out, buf_bytes(&key));
    } else if (dice < 5) {
        effects_count_change(out, (struct key_count){7, value % 2, 1});
    } else if (dice < 14) {
        effects_del(out, buf_bytes(&key));
    } else {
        effects_put(out, buf_bytes(&key), bytes_of(&value, sizeof value));
    }
    buf_deinit(&key);
}

struct model {
    struct buf key[ROWS];
    uint32_t value[ROWS]; /* 0 if the row does not exist. */
    struct buf others;    /* All effects that must stay, in order. */
    bool written[ROWS];   /* Since the last wipe or prefix deletion. */
    unsigned repeats;
};

static void model_apply(struct model *m, const struct effect *e, struct bytes encoded)
{
    bool combined = false;
    for (unsigned row = 0; row < ROWS; row++) {
        struct bytes key = buf_bytes(&m->key[row]);
        bool under =
            key.size >= e->key.size && bytes_compare(bytes_of(key.data, e->key.size), e->key) == 0;
        if (e->op == EFFECT_CLEAR || e->op == EFFECT_TRASH) {
            m->written[row] = false;
            if (under) m->value[row] = 0;
        } else if (bytes_compare(key, e->key) == 0) {
            m->value[row] = 0;
            if (e->op == EFFECT_PUT) memcpy(&m->value[row], e->value.data, sizeof *m->value);
            combined = row < COMBINED_ROWS;
            m->repeats += combined && m->written[row];
            m->written[row] = true;
        }
    }
    if (!combined) buf_append_bytes(&m->others, encoded);
}

/* Applies the effects to a state in which all rows exist. The caller frees `others`. */
static struct model model_after(struct bytes effects)
{
    struct model m = {0};
    struct reader r = reader_of(effects);
    struct effect e;
    for (unsigned row = 0; row < ROWS; row++) row_key(&m.key[row], row), m.value[row] = UINT32_MAX;
    for (const uint8_t *from = r.at; effects_next(&r, &e) == 1; from = r.at)
        model_apply(&m, &e, bytes_of(from, (size_t)(r.at - from)));
    assert_false(r.bad);
    for (unsigned row = 0; row < ROWS; row++) buf_deinit(&m.key[row]);
    return m;
}

TEST(compacted_effects_have_the_same_result_and_no_repeated_writes)
{
    struct prng random;
    unsigned removed = 0;
    prng_init(&random, 1);
    for (uint32_t round = 0; round < 1000; round++) {
        struct buf all = {0}, kept = {0};
        for (uint32_t i = 1; i <= round % 100; i++) random_effect(&random, &all, i);
        effects_compact(buf_bytes(&all), &kept);
        struct model before = model_after(buf_bytes(&all)), after = model_after(buf_bytes(&kept));
        assert_memory_equal(before.value, after.value, sizeof before.value);
        assert_int_equal(bytes_compare(buf_bytes(&before.others), buf_bytes(&after.others)), 0);
        assert_int_equal(after.repeats, 0);
        removed += before.repeats;
        buf_deinit(&all), buf_deinit(&kept), buf_deinit(&before.others), buf_deinit(&after.others);
    }
    assert_true(removed > 1000);
}
