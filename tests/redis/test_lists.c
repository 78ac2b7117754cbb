/* List tests that differential.py cannot cover: the number of bytes that a change writes, and the
 * integrity of long items and long lists. */
#include "redis/world.h"
#include "shard/key_layout.h"

TEST(a_change_of_a_long_list_writes_little, CI)
{
    WORLD(w);
    world_add(&w, "rpush l", "item number ", 0, 50000);
    EXPECT_RUN(&w, "lindex l 31415", "'item number 31415'");
    EXPECT_RUN(&w, "linsert l before \"item number 25000\" here", "50001");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "lindex l 25000", "'here'");
    EXPECT_RUN(&w, "lpop l", "'item number 0'");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "ltrim l 24998 25000", "OK");
    EXPECT_RUN(&w, "lrange l 0 -1", "['item number 24999', 'here', 'item number 25000']");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

TEST(a_long_item_is_not_rewritten_when_its_neighbors_change)
{
    WORLD(w);
    struct buf item = {0};
    while (item.size < 100000) buf_u8(&item, 'x');
    for (int i = 0; i < 20; i++) (void)world_run(&w, "rpush l short");
    EXPECT_RUN(&w, "linsert l before short here", "21");
    struct bytes set[] = {BYTES("lset"), BYTES("l"), BYTES("10"), buf_bytes(&item)};
    assert_string_equal(world_run_args(&w, set, 4), "OK");
    EXPECT_RUN(&w, "lset l 9 before", "OK");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "lset l 11 behind", "OK");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "copy l m", "1");
    EXPECT_RUN(&w, "rename m n", "OK");
    EXPECT_RUN(&w, "lpop n 10",
               "['here', 'short', 'short', 'short', 'short', 'short', 'short', "
               "'short', 'short', 'before']");
    struct bytes pop[] = {BYTES("lpop"), BYTES("n")};
    assert_int_equal(world_run_raw(&w, pop, 2).size, item.size + 11);
    EXPECT_RUN(&w, "lindex n 0", "'behind'");
    buf_deinit(&item);
    world_deinit(&w);
}

TEST(lmovem_moves_items_one_by_one_or_in_bulk)
{
    WORLD(w);
    EXPECT_RUN(&w, "rpush a 1 2 3 4 5 6 7 8 9", "9");
    EXPECT_RUN(&w, "lmovem a b left left count 2 obo", "['2', '1']");
    EXPECT_RUN(&w, "lmovem a b left left count 2 bulk", "['3', '4']");
    EXPECT_RUN(&w, "lmovem a b right right exactly 2 obo", "['9', '8']");
    EXPECT_RUN(&w, "lmovem a b right left exactly 4 obo", "nil-array");
    EXPECT_RUN(&w, "lmovem a a left right", "['5']");
    EXPECT_RUN(&w, "lmovem a a left left count 9 obo", "['5', '7', '6']");
    EXPECT_RUN(&w, "lmovem a b right left count 9 obo", "['5', '7', '6']");
    EXPECT_RUN(&w, "lrange b 0 -1", "['5', '7', '6', '3', '4', '2', '1', '9', '8']");
    EXPECT_RUN(&w, "exists a", "0");
    EXPECT_RUN(&w, "lmovem b a left left count 0 obo", "ERR count should be greater than 0");
    EXPECT_RUN(&w, "lmovem b a left left count 1", "ERR syntax error");
    world_add(&w, "rpush l", "item ", 0, 3000);
    (void)world_run(&w, "lmovem l b right left count 2000 bulk");
    EXPECT_RUN(&w, "lrange b 1999 2000", "['item 2999', '5']");
    EXPECT_RUN(&w, "lindex l -1", "'item 999'");
    world_deinit(&w);
}
