/* Tests the walk over a snapshot with transcripts of its requests and the pieces that it emits. */
#include "test.h"

#include "rdb/format.h"
#include "redis/internal/db_snapshot_walk.h"

#define TEXT(b) (int)(b).size, (const char *)(b).data

static void log_piece(void *log, const struct snapshot_piece *p)
{
    buf_printf(log, "%s%u:%.*s=%.*s@%lld; ", p->continues ? "+" : "", p->db, TEXT(p->key),
               TEXT(p->value), (long long)p->expire_ms);
}

/* Gives the walk a reply. `expected` is the resulting pieces, followed by the next request. */
static void expect(struct snapshot_walk *w, const char *reply, bool valid, const char *expected)
{
    struct buf *log = w->ctx;
    struct bytes argv[SNAPSHOT_WALK_ARGS_MAX];
    buf_clear(log);
    assert_int_equal(snapshot_walk_take(w, reply_parse(bytes_str(reply))), valid);
    size_t argc = w->step == WALK_DONE ? 0 : snapshot_walk_request(w, argv);
    if (argc) buf_printf(log, "db%u", snapshot_walk_database(w));
    for (size_t i = 1; i < argc; i++) buf_printf(log, " %.*s", TEXT(argv[i]));
    buf_u8(log, 0);
    assert_string_equal((const char *)log->data, expected);
}

#define SCAN(db, cursor)    "db" #db " SCAN id 0-9 " #cursor " COUNT 5 WITHDUMPS FOR redis"
#define PART(db, key, from) "db" #db " PART id 0-9 " #key " " #from " FOR redis"

TEST(a_walk_scans_each_database_and_reads_large_values_in_parts)
{
    struct buf log = {0};
    struct snapshot_walk w = {RDB_FOR_REDIS, "5", log_piece, &log};
    snapshot_walk_begin(&w, "id", "0-9");
    expect(&w, "*2\r\n:1\r\n:63\r\n", true, SCAN(1, 0));
    expect(&w, "*2\r\n$1\r\n7\r\n*3\r\n$1\r\na\r\n:-1\r\n$1\r\nA\r\n", true,
           "1:a=A@-1; " SCAN(1, 7));
    expect(&w, "*2\r\n$1\r\n0\r\n*6\r\n$1\r\nb\r\n:8\r\n$-1\r\n$1\r\nc\r\n:-1\r\n$-1\r\n", true,
           PART(1, b, 0));
    assert_false(snapshot_walk_is_inside_value(&w));
    expect(&w, "*2\r\n:4\r\n$1\r\nB\r\n", true, "1:b=B@8; " PART(1, b, 4));
    assert_true(snapshot_walk_is_inside_value(&w));
    expect(&w, "*2\r\n:0\r\n$1\r\nb\r\n", true, "+1:b=b@8; " PART(1, c, 0));
    expect(&w, "*2\r\n:0\r\n$1\r\nC\r\n", true, "1:c=C@-1; " SCAN(63, 0));
    expect(&w, "*2\r\n$1\r\n0\r\n*0\r\n", true, "");
    snapshot_walk_begin(&w, "id", "10-19");
    expect(&w, "*0\r\n", true, "");
    snapshot_walk_deinit(&w), buf_deinit(&log);
}

/* The owner repeats the request, so a key that was emitted early would be in the dump twice. */
TEST(an_error_or_a_malformed_reply_has_no_effect)
{
    struct buf log = {0};
    struct snapshot_walk w = {RDB_FOR_REDIS, "5", log_piece, &log};
    snapshot_walk_begin(&w, "id", "0-9");
    expect(&w, "*2\r\n:0\r\n:64\r\n", false, "db0 DATABASES id 0-9");
    expect(&w, "*1\r\n:2\r\n", true, SCAN(2, 0));
    expect(&w, "-NOSNAPSHOT\r\n", false, SCAN(2, 0));
    expect(&w, "*2\r\n$1\r\n7\r\n*4\r\n$1\r\na\r\n:-1\r\n$1\r\nA\r\n$1\r\nb\r\n", false,
           SCAN(2, 0));
    expect(&w, "*2\r\n$1\r\n7\r\n*3\r\n$1\r\na\r\n:-1\r\n$-1\r\n", true, PART(2, a, 0));
    expect(&w, "*2\r\n:4\r\n$-1\r\n", false, PART(2, a, 0));
    snapshot_walk_deinit(&w), buf_deinit(&log);
}
