/* Large frames are sent in chunks, so that they do not delay unrelated frames. */
#include "cluster.h"
#include "base/prng.h"
#include "node/wire/chunking.h"
#include "node/wire/wire.h"

/* ---- one connection, whose output the test delivers by hand ---- */

struct end {
    struct io io;
    struct io_conn conn;
    struct chunker chunker;
};

static void dirty(struct io *io, struct io_conn *c)
{
    (void)io, (void)c;
}

static void end_init(struct end *e)
{
    static const struct io_ops ops = {.conn_dirty = dirty};
    *e = (struct end){.io.ops = &ops};
    e->conn.io = &e->io;
    chunker_init(&e->chunker);
}

static void end_deinit(struct end *e)
{
    chunker_reset(&e->chunker);
    buf_deinit(&e->conn.out);
}

/* Returns a frame with `number` followed by `size` random bytes. */
static struct buf frame_of(uint8_t number, size_t size)
{
    struct buf b = {0};
    struct prng r;
    size_t begun = wire_begin(&b, WIRE_REFUSE);
    prng_init(&r, number);
    buf_u8(&b, number);
    for (size_t i = 0; i < size; i++) buf_u8(&b, (uint8_t)prng_u64(&r));
    wire_end(&b, begun);
    return b;
}

static void put(struct end *e, uint64_t order, uint8_t number, size_t size)
{
    struct buf b = frame_of(number, size);
    chunker_send(&e->chunker, order, &b, NULL, 0);
}

/* Delivers the output buffer in pieces of random sizes. Appends the number of each complete frame
 * to `numbers`. */
static void arrive(struct end *from, struct chunker *to, struct prng *r, struct buf *numbers)
{
    struct buf held = {0};
    size_t at = 0;
    while (at < from->conn.out.size || held.size) {
        size_t left = from->conn.out.size - at, bite = prng_below(r, 40000) + 1;
        buf_append(&held, from->conn.out.data + at, bite < left ? bite : left);
        at += bite < left ? bite : left;
        size_t done = 0, size;
        struct bytes frame, payload;
        struct shared_buf *whole;
        uint8_t type;
        while (done < held.size &&
               (size = chunker_receive(to, bytes_of(held.data + done, held.size - done), &frame,
                                       &whole))) {
            assert_int_not_equal(size, SIZE_MAX);
            done += size;
            if (!frame.size) continue;
            assert_true(wire_open(frame, &type, &payload));
            buf_u8(numbers, payload.data[0]);
            shared_buf_release(whole);
        }
        buf_drop_front(&held, done);
        if (at == from->conn.out.size && done == 0) break;
    }
    assert_int_equal(held.size, 0);
    buf_deinit(&held);
    buf_clear(&from->conn.out);
}

TEST(small_frames_overtake_a_large_one_unless_they_share_its_ordering_key)
{
    struct end from;
    struct chunker to;
    struct buf numbers = {0};
    struct prng r;
    prng_init(&r, 3);
    end_init(&from);
    chunker_init(&to);
    put(&from, 7, 1, 3u << 20);
    put(&from, 7, 2, 10);       /* same ordering key: queued behind frame 1 */
    put(&from, 8, 3, 2u << 20); /* another ordering key: the next large frame */
    put(&from, 7, 4, 1u << 20); /* after frame 3, because the keys alternate */
    assert_true(chunker_has_queued(&from.chunker, 7) && !chunker_has_queued(&from.chunker, 9));
    for (uint8_t i = 0; from.chunker.queued_bytes; i++) {
        struct buf small = frame_of((uint8_t)(100 + i), 20);
        chunker_flush(&from.chunker, &from.conn);
        /* the backlog ahead of a small frame is bounded */
        assert_true(from.conn.out.size < CHUNKER_BACKLOG_MAX + 2 * WIRE_CHUNK_BYTES);
        buf_append_bytes(&from.conn.out, buf_bytes(&small));
        buf_deinit(&small);
        arrive(&from, &to, &r, &numbers);
        assert_non_null(memchr(numbers.data, 100 + i, numbers.size)); /* it arrived immediately */
    }
    uint8_t large[4] = {0};
    for (size_t i = 0, count = 0; i < numbers.size; i++)
        if (numbers.data[i] < 100) large[count++] = numbers.data[i];
    assert_memory_equal(large, ((uint8_t[]){1, 2, 3, 4}), 4);
    assert_false(chunker_has_queued(&from.chunker, 7));
    buf_deinit(&numbers);
    chunker_reset(&to);
    end_deinit(&from);
}

TEST(queued_values_are_referenced_and_not_copied_until_they_are_sent)
{
    struct end from;
    struct chunker to;
    struct buf head = {0}, text = frame_of(1, 300000);
    struct buf numbers = {0};
    struct prng r;
    prng_init(&r, 4);
    end_init(&from);
    chunker_init(&to);
    struct shared_buf *a = shared_buf_copy(bytes_of(text.data + 40, 100000)),
                      *b = shared_buf_copy(bytes_of(text.data + 100040, text.size - 100040));
    buf_append(&head, text.data, 40);
    chunker_send(&from.chunker, 1, &head, (struct shared_buf *[]){a, NULL, b}, 3);
    assert_int_equal(a->refs, 2);
    shared_buf_release(a), shared_buf_release(b);
    while (from.chunker.queued_bytes) {
        chunker_flush(&from.chunker, &from.conn);
        arrive(&from, &to, &r, &numbers);
    }
    assert_int_equal(numbers.size, 1);
    buf_deinit(&text), buf_deinit(&numbers);
    chunker_reset(&to);
    end_deinit(&from);
}

TEST(a_partial_frame_is_discarded_when_its_connection_breaks)
{
    struct end from;
    struct chunker to;
    struct bytes frame;
    struct shared_buf *whole;
    end_init(&from);
    chunker_init(&to);
    put(&from, 7, 1, 1u << 20);
    chunker_flush(&from.chunker, &from.conn);
    struct bytes first = buf_bytes(&from.conn.out);
    for (size_t n; first.size; first = bytes_of(first.data + n, first.size - n)) {
        n = chunker_receive(&to, first, &frame, &whole);
        assert_true(n && n != SIZE_MAX && !frame.size);
    }
    buf_clear(&from.conn.out);
    chunker_reset(&to);
    assert_null(to.incoming);
    chunker_flush(&from.chunker,
                  &from.conn); /* the sender continues, but the remaining chunks are rejected */
    assert_int_equal(chunker_receive(&to, buf_bytes(&from.conn.out), &frame, &whole), SIZE_MAX);
    chunker_reset(&from.chunker);
    assert_true(!from.chunker.queued_bytes && !chunker_has_queued(&from.chunker, 7));
    end_deinit(&from);
}

static size_t receive_chunk(struct chunker *to, uint32_t total, uint32_t at, uint32_t size)
{
    struct buf b = {0};
    struct bytes frame;
    struct shared_buf *whole;
    wire_put_chunk(&b, total, at, size);
    memset(buf_reserve(&b, size + 1), 7, size);
    b.size += size;
    size_t taken = chunker_receive(to, buf_bytes(&b), &frame, &whole);
    assert_false(frame.size);
    buf_deinit(&b);
    return taken;
}

TEST(malformed_chunks_are_rejected)
{
    const uint32_t mib = 1u << 20, most = WIRE_CHUNK_BYTES;
    const uint32_t bad[][3] = {
        {mib, 0, most},        /* a second frame starts */
        {mib, 2 * most, most}, /* a gap */
        {mib, most, 0},        /* an empty chunk */
        {mib, most, most + 1}, /* an oversized chunk */
        {2 * mib, most, most}, /* a different total size */
        {UINT32_MAX, most, most},
    };
    const uint32_t first[][3] = {
        {WIRE_HEAD + WIRE_FRAME_MAX + 1, 0, most}, /* larger than any frame */
        {100, 0, 100},                             /* too small to be chunked */
        {mib, most, most},                         /* does not start at offset 0 */
    };
    struct chunker to;
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        chunker_init(&to);
        assert_int_equal(receive_chunk(&to, mib, 0, most), WIRE_HEAD + WIRE_CHUNK_HEAD + most);
        assert_int_equal(receive_chunk(&to, bad[i][0], bad[i][1], bad[i][2]), SIZE_MAX);
        chunker_reset(&to);
    }
    for (size_t i = 0; i < sizeof first / sizeof *first; i++) {
        chunker_init(&to);
        assert_int_equal(receive_chunk(&to, first[i][0], first[i][1], first[i][2]), SIZE_MAX);
        assert_null(to.incoming);
        chunker_reset(&to);
    }
}

/* ---- a cluster with slow links ---- */

TEST(a_large_value_on_slow_links_causes_no_failover)
{
    const size_t size = 6u << 20; /* takes 600 ms to each follower at 10 MB/s */
    struct cluster c;
    struct buf text = {0};
    cluster_init_large(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0);
    for (uint32_t from = 0; from < 3; from++)
        for (uint32_t to = 0; to < 3; to++)
            if (from != to) world_link(c.w, from, to)->ns_per_kib = 100 * MICROSECOND;

    struct client *large = client_open(&c, leader), *small = client_open(&c, leader);
    buf_printf(&text, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%zu\r\n", size);
    memset(buf_reserve(&text, size), 'v', size);
    text.size += size;
    buf_append_bytes(&text, BYTES("\r\n"));
    client_send(large, buf_bytes(&text));
    for (int i = 0; i < 40 && !large->got.size; i++) {
        cluster_run(&c, 50);
        assert_int_equal(cluster_leader(&c, 0), leader);
    }
    client_expect(large, "+OK\r\n");
    client_check(small, "STRLEN k", ":6291456\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}
