/* The table of stamps by which a node detects late messages (guarantee G21). */
#include "base/hash.h"
#include "base/mem.h"
#include "node/frontend/pubsub/pubsub_bus.h"
#include "test.h"

/* Passes the stamp of a write to the keys numbered from `first` to `last`. */
static bool admits(struct pubsub_bus *bus, uint32_t group, uint64_t version, uint32_t first,
                   uint32_t last)
{
    SCOPED_BUF keys = {};
    SCOPED_BUF stamp = {};
    for (uint32_t i = first; i <= last; i++) buf_u64(&keys, hash_mix(i));
    message_stamp_put(&stamp,
                      &(struct message_stamp){group, version, (int64_t)version, buf_bytes(&keys)});
    return message_order_admit(bus, buf_bytes(&stamp), true);
}

TEST(a_late_message_is_detected_after_its_key_has_left_the_table)
{
    struct pubsub_bus *bus = mem_zalloc(sizeof *bus);
    assert_true(admits(bus, MESSAGE_STAMP_PUBLISHER, 2, 1, 1));
    assert_true(admits(bus, 1, 20, 2, 2));
    assert_true(admits(bus, 1, 22, 3, 200'000));
    assert_false(admits(bus, 1, 18, 2, 2));
    assert_false(admits(bus, 0, 18, 2, 2)); /* from before a split */
    assert_false(admits(bus, MESSAGE_STAMP_PUBLISHER, 1, 1, 1));
    /* A transaction's messages may follow those of later writes to other keys. */
    assert_true(admits(bus, 1, 26, 300'000, 310'000));
    assert_true(admits(bus, 1, 25, 400'000, 410'000));
    mem_free(bus->order);
    mem_free(bus);
}
