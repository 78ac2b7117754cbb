/* Tests of the gRPC client that the benchmarks use for etcd. */
#include "test.h"
#include "../../bench/etcd_wire.h"
#include "base/mem.h"

TEST(an_etcd_stream_succeeds_when_it_ends_and_only_with_data)
{
    /* SETTINGS; HEADERS 1, 3; DATA 3, 1; trailers 1, 3; stream 5 has trailers alone. */
    struct bytes in = BYTES("\0\0\0\4\0\0\0\0\0"
                            "\0\0\1\1\4\0\0\0\1z\0\0\1\1\4\0\0\0\3z"
                            "\0\0\5\0\0\0\0\0\3\0\0\0\0\0\0\0\5\0\0\0\0\0\1\0\0\0\0\0"
                            "\0\0\1\1\5\0\0\0\1z\0\0\1\1\5\0\0\0\3z\0\0\1\1\5\0\0\0\5z");
    void *wire = mem_alloc(bench_etcd.wire_bytes);
    struct buf out = {0}, results = {0};
    struct bytes error;
    bench_etcd.open(wire, 0, &out);
    for (int i = 0; i < 3; i++) bench_etcd.encode(wire, &out, BENCH_SET, BYTES("k"), BYTES("v"));

    for (size_t at = 0, end = 1, used; end <= in.size; end++, at += used) {
        enum bench_result result =
            bench_etcd.decode(wire, bytes_of(in.data + at, end - at), &used, &out, &error);
        assert_int_not_equal(result, BENCH_BAD);
        if (result == BENCH_OK || result == BENCH_ERROR)
            buf_u8(&results, result == BENCH_OK ? 'o' : 'e');
    }

    assert_true(bytes_equal(buf_bytes(&results), BYTES("ooe")));
    buf_deinit(&out), buf_deinit(&results);
    mem_free(wire);
}
