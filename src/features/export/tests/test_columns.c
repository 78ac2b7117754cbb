/* SNAPSHOT SCAN ... COLUMNS continues inside a value on another node.
 * src/features/export/tests/columns.py has the cases for each kind of column. */
#include "node/snapshot_reader.h"
#include "redis/protocol/reply_parse.h"

static void expect_one_row_per_field(int value_bytes)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k[] = {client_open(&c, 0), client_open(&c, 1), client_open(&c, 2)};
    for (int i = 0; i < 100; i++) {
        client_sendf(k[0], "HSET h field%d %0*d", i, value_bytes, i);
        client_expect(k[0], ":1\r\n");
    }
    struct snapshot s = create(k[0]);
    cluster_run(&c, 100);
    SCOPED_BUF storage = {0};
    char cursor[64] = "0";
    int rows = 0, calls = 0;
    do {
        struct client *at = k[calls++ % 3];
        client_sendf(at, "SNAPSHOT SCAN %s 0-16383 %s COUNT 7 TYPE hash ELEMENTS COLUMNS 0", s.id,
                     cursor);
        struct parsed_reply all = reply_parse(client_reply(at, &storage)), next, count;
        assert_true(reply_parse_next(&all, &next));
        assert_true(reply_parse_next(&all, &count));
        snprintf(cursor, sizeof cursor, "%.*s", (int)next.bytes.size,
                 (const char *)next.bytes.data);
        rows += (int)count.number;
    } while (strcmp(cursor, "0") != 0);
    assert_int_equal(rows, 100);
    assert_int_equal(calls, 15);
    cluster_deinit(&c);
}

TEST(each_field_of_a_hash_is_one_row_wherever_a_batch_ends)
{
    expect_one_row_per_field(50);  /* read in the order of insertion */
    expect_one_row_per_field(800); /* beyond COMPACT_BYTES_MAX, so in the order of hashes */
}
