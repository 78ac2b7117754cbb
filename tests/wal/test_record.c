/* Tests for the encoding of WAL records, blocks and segment headers. Valid data round-trips, and
 * damaged or foreign data is rejected. */
#include "test.h"

#include "base/hash.h"
#include "base/mem.h"
#include "base/prng.h"
#include "store/wal_record.h"

enum { ID = 0x77 };

static struct wal_record random_record(struct prng *p, const uint8_t *value)
{
    uint64_t shift = prng_below(p, 64);
    struct wal_record r = {.type = (uint8_t)(1 + prng_below(p, WAL_SNAPSHOT)),
                           .group = (uint32_t)(prng_u64(p) >> (32 + shift / 2)),
                           .replica = (uint16_t)prng_u64(p)};
    if (r.type == WAL_PROMISE) r.promised = prng_u64(p) >> shift;
    if (r.type <= WAL_CHOSEN) r.chosen = prng_u64(p) >> shift;
    if (r.type == WAL_SNAPSHOT)
        r.entry =
            (struct paxos_entry){.position = prng_u64(p) >> shift, .origin = prng_u64(p) >> shift};
    if (r.type != WAL_ENTRY) return r;
    r.value = bytes_of(value, prng_below(p, 300));
    r.entry = (struct paxos_entry){.position = (prng_u64(p) >> shift) | 1,
                                   .ballot = prng_u64(p) >> shift,
                                   .origin = prng_u64(p) >> shift,
                                   .base = {prng_u64(p) >> shift, prng_u64(p) >> shift},
                                   .hash = prng_u64(p),
                                   .size = (uint32_t)r.value.size,
                                   .kind = (uint8_t)prng_below(p, 3)};
    return r;
}

static bool same(const struct wal_record *a, const struct wal_record *b)
{
    const struct paxos_entry *x = &a->entry, *y = &b->entry;
    return a->type == b->type && a->group == b->group && a->replica == b->replica &&
           a->promised == b->promised && a->chosen == b->chosen &&
           bytes_equal(a->value, b->value) && x->position == y->position &&
           x->ballot == y->ballot && x->origin == y->origin &&
           x->base.position == y->base.position && x->base.origin == y->base.origin &&
           x->hash == y->hash && x->size == y->size && x->kind == y->kind;
}

TEST(a_record_round_trips_and_truncations_and_bit_flips_are_rejected)
{
    struct prng p;
    uint8_t value[300], out[512];
    prng_init(&p, 5);
    for (size_t i = 0; i < sizeof value; i++) value[i] = (uint8_t)i;
    for (int round = 0; round < 2000; round++) {
        struct wal_record r = random_record(&p, value), back;
        uint32_t check, check_back;
        size_t size = wal_record_encode(&r, ID, out, &check);
        assert_true(size <= wal_record_size_max(&r));
        uint8_t *exact = mem_dup(out, size); /* The exact size lets ASan detect an overrun. */
        struct bytes in = bytes_of(exact, size);
        assert_true(wal_record_decode(&in, ID, &back, &check_back));
        assert_true(in.size == 0 && check == check_back && same(&r, &back));

        in = bytes_of(exact, prng_below(&p, size));
        assert_false(wal_record_decode(&in, ID, &back, &check));
        in = bytes_of(exact, size);
        assert_false(wal_record_decode(&in, ID + 1, &back, &check));
        exact[prng_below(&p, size)] ^= (uint8_t)(1u << prng_below(&p, 8));
        assert_false(wal_record_decode(&in, ID, &back, &check));
        assert_true(in.size == size);
        mem_free(exact);
    }
}

/* Returns true if a crafted record body with a valid checksum decodes. */
static bool decodes(const void *body, uint32_t size)
{
    uint8_t out[128];
    struct wal_record r;
    uint32_t check;
    memcpy(out + 8, &size, sizeof size);
    memcpy(out + 12, body, size);
    uint64_t sum = hash64(bytes_of(out + 8, 4 + size), ID);
    memcpy(out, &sum, sizeof sum);
    struct bytes in = bytes_of(out, 12 + size);
    return wal_record_decode(&in, ID, &r, &check);
}

TEST(a_malformed_body_is_refused_even_with_a_right_checksum)
{
    assert_true(decodes("\x04\x01\x01", 3)); /* A marker record. */
    assert_false(decodes("", 0));
    assert_false(decodes("\x00\x01\x01", 3)); /* An unknown type. */
    assert_false(decodes("\x06\x01\x01", 3));
    assert_false(decodes("\x04\x01\x01\x00", 4)); /* A trailing byte. */
    assert_false(decodes("\x04\x01", 2));
    assert_false(decodes("\x04\x01\x80\x80\x04", 5));         /* A replica id above 16 bits. */
    assert_false(decodes("\x04\x80\x80\x80\x80\x10\x01", 7)); /* A group id above 32 bits. */
    assert_true(decodes("\x03\x01\x01\x05", 4));
    assert_false(decodes("\x03\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02",
                         13)); /* A varint above 64 bits. */
    assert_true(decodes("\x02\x01\x01\x01\x00\x01\x01\x01\x00\x00hhhhhhhh", 18));
    /* Position 0. */
    assert_false(decodes("\x02\x01\x01\x01\x00\x00\x01\x01\x00\x00hhhhhhhh", 18));
    assert_false(
        decodes("\x02\x01\x01\x03\x00\x01\x01\x01\x00\x00hhhhhhhh", 18)); /* An unknown kind. */
    assert_false(decodes("\x02\x01\x01\x01\x00\x01\x01\x01\x00\x00hhhhhhh", 17));
}

TEST(a_block_is_accepted_only_if_intact_at_its_offset_and_from_the_same_wal)
{
    static uint8_t page[2 * IO_BLOCK];
    struct wal_block_header h = {.wal_id = ID,
                                 .sequence = 3,
                                 .epoch = 1,
                                 .lsn = 9,
                                 .synced = 8,
                                 .oldest = 1,
                                 .page_index = 5,
                                 .count = 1,
                                 .payload = 5000},
                            back;
    memset(page, 'v', sizeof page);
    wal_block_encode(&h, page);
    assert_true(page[sizeof h + 4999] == 'v' && page[sizeof h + 5000] == 0 &&
                page[sizeof page - 1] == 0);
    assert_int_equal(wal_block_disk_size(&h), sizeof page);
    struct bytes in = bytes_of(page, sizeof page);
    assert_true(wal_block_decode(in, ID, 5 * IO_BLOCK, &back) && back.lsn == 9 &&
                back.payload == 5000);
    assert_false(wal_block_decode(in, ID, 4 * IO_BLOCK, &back));
    assert_false(wal_block_decode(in, ID + 1, 5 * IO_BLOCK, &back));
    assert_false(wal_block_decode(bytes_of(page, IO_BLOCK), ID, 5 * IO_BLOCK, &back));
    for (size_t at = 0; at < sizeof h + h.payload; at += at < sizeof h ? 1 : 97) {
        if (at >= offsetof(struct wal_block_header, reserved) + 4 && at < sizeof h) continue;
        page[at] ^= 1;
        if (wal_block_decode(in, ID, 5 * IO_BLOCK, &back))
            fail_msg("a bit flip at offset %zu was not detected", at);
        page[at] ^= 1;
    }
    assert_true(wal_block_decode(in, ID, 5 * IO_BLOCK, &back));
    assert_false(wal_block_decode(bytes_of(page, sizeof h - 1), ID, 5 * IO_BLOCK, &back));
    for (int overflows = 0; overflows < 2; overflows++) {
        h.lsn = overflows ? UINT64_MAX : 0;
        wal_block_encode(&h, page);
        assert_false(wal_block_decode(in, ID, 5 * IO_BLOCK, &back));
    }
}

TEST(a_segment_header_covers_its_whole_block)
{
    uint8_t page[IO_BLOCK];
    struct wal_segment_header h = {.wal_id = ID,
                                   .sequence = 3,
                                   .epoch = 2,
                                   .lsn = 10,
                                   .synced = 4,
                                   .oldest = 1},
                              back;
    wal_segment_header_encode(&h, page);
    assert_int_equal(wal_segment_header_decode(bytes_of(page, sizeof page), &back), WAL_DECODE_OK);
    assert_true(back.sequence == 3 && back.epoch == 2 && back.lsn == 10 && back.synced == 4 &&
                back.oldest == 1);
    for (size_t at = 0; at < sizeof page; at++) {
        page[at] ^= 8;
        assert_int_equal(wal_segment_header_decode(bytes_of(page, sizeof page), &back),
                         WAL_DECODE_INVALID);
        page[at] ^= 8;
    }
    memset(page, 0, sizeof page);
    assert_int_equal(wal_segment_header_decode(bytes_of(page, sizeof page), &back),
                     WAL_DECODE_EMPTY);
    assert_int_equal(wal_segment_header_decode(bytes_of(page, 100), &back), WAL_DECODE_INVALID);
}
