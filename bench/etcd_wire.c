/* A minimal gRPC client for etcd, over HTTP/2 (RFC 9113). Requests use only literal header fields
 * (RFC 7541, 6.2.2). A stream that ends after a DATA frame counts as a success. A stream that ends
 * without DATA counts as an error, because gRPC sends errors as trailers alone. The client keeps
 * the flow-control windows open and acknowledges SETTINGS and PING. */
#include "etcd_wire.h"

enum {
    FRAME_DATA,
    FRAME_HEADERS,
    FRAME_PRIORITY,
    FRAME_RST,
    FRAME_SETTINGS,
    FRAME_PUSH,
    FRAME_PING,
    FRAME_GOAWAY,
    FRAME_WINDOW
};
enum { FRAME_HEAD = 9, FLAG_END_STREAM = 1, FLAG_ACK = 1, FLAG_END_HEADERS = 4 };

#define WINDOW_STEP (1u << 20)

struct etcd_wire {
    uint8_t has_data[4 * BENCH_PIPELINE_MAX]; /* By stream: it has received a DATA frame. */
    uint32_t stream;                          /* The next stream id. */
    uint32_t data_bytes; /* Bytes received since the last flow-control window update. */
};

static void frame_head(struct buf *out, size_t size, uint8_t type, uint8_t flags, uint32_t stream)
{
    const uint8_t head[FRAME_HEAD] = {
        (uint8_t)(size >> 16),
        (uint8_t)(size >> 8),
        (uint8_t)size,
        type,
        flags,
        (uint8_t)(stream >> 24),
        (uint8_t)(stream >> 16),
        (uint8_t)(stream >> 8),
        (uint8_t)stream,
    };
    buf_append(out, head, sizeof head);
}

static void u32be(struct buf *out, uint32_t v)
{
    const uint8_t b[4] = {(uint8_t)(v >> 24), (uint8_t)(v >> 16), (uint8_t)(v >> 8), (uint8_t)v};
    buf_append(out, b, sizeof b);
}

static void window_open(struct buf *out, uint32_t bytes)
{
    frame_head(out, 4, FRAME_WINDOW, 0, 0);
    u32be(out, bytes);
}

static void etcd_open(void *wire, unsigned wait_replicas, struct buf *out)
{
    (void)wait_replicas;
    static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    buf_append(out, preface, sizeof preface - 1);
    frame_head(out, 0, FRAME_SETTINGS, 0, 0);
    window_open(out, WINDOW_STEP);
    *(struct etcd_wire *)wire = (struct etcd_wire){.stream = 1};
}

/* Appends one unary gRPC call. `path` holds the encoded :method POST and :scheme http from the
 * HPACK static table (RFC 7541), followed by :path as a literal. */
static void etcd_request(struct etcd_wire *w, struct buf *out, struct bytes path,
                         struct bytes message)
{
    /* More literals: :authority, content-type, te. */
    static const char rest[] = "\x01\x04"
                               "etcd"
                               "\x0f\x10\x10"
                               "application/grpc"
                               "\x00\x02"
                               "te"
                               "\x08"
                               "trailers";
    frame_head(out, path.size + sizeof rest - 1, FRAME_HEADERS, FLAG_END_HEADERS, w->stream);
    buf_append_bytes(out, path);
    buf_append(out, rest, sizeof rest - 1);
    frame_head(out, 5 + message.size, FRAME_DATA, FLAG_END_STREAM, w->stream);
    buf_u8(out, 0); /* not compressed */
    u32be(out, (uint32_t)message.size);
    buf_append_bytes(out, message);
    w->stream += 2;
}

static void etcd_encode(void *wire, struct buf *out, enum bench_op op, struct bytes key,
                        struct bytes value)
{
    bool writes = op == BENCH_SET || op == BENCH_HSET || op == BENCH_INCR;
    struct buf body = {0};
    buf_u8(&body, 0x0a), buf_blob(&body, key);
    if (writes) buf_u8(&body, 0x12), buf_blob(&body, value);
    etcd_request(wire, out,
                 writes ? BYTES("\x83\x86\x04\x14/etcdserverpb.KV/Put")
                        : BYTES("\x83\x86\x04\x16/etcdserverpb.KV/Range"),
                 buf_bytes(&body));
    buf_deinit(&body);
}

static enum bench_result etcd_decode(void *wire, struct bytes in, size_t *used, struct buf *out,
                                     struct bytes *error)
{
    struct etcd_wire *w = wire;
    *used = 0;
    if (in.size < FRAME_HEAD) return BENCH_MORE;
    size_t size = (size_t)in.data[0] << 16 | (size_t)in.data[1] << 8 | in.data[2];
    uint8_t type = in.data[3], flags = in.data[4];
    uint32_t stream = (uint32_t)(be64_get(in.data + 1) & 0x7fffffff);
    if (size > 1u << 24) return BENCH_BAD;
    if (in.size < FRAME_HEAD + size) return BENCH_MORE;
    *used = FRAME_HEAD + size;

    switch (type) {
    case FRAME_SETTINGS:
        if (!(flags & FLAG_ACK)) frame_head(out, 0, FRAME_SETTINGS, FLAG_ACK, 0);
        return BENCH_OTHER;
    case FRAME_PING:
        if (flags & FLAG_ACK || size != 8) return BENCH_OTHER;
        frame_head(out, 8, FRAME_PING, FLAG_ACK, 0);
        buf_append(out, in.data + FRAME_HEAD, 8);
        return BENCH_OTHER;
    case FRAME_DATA:
        w->data_bytes += (uint32_t)size;
        if (w->data_bytes >= WINDOW_STEP / 2) {
            window_open(out, w->data_bytes);
            w->data_bytes = 0;
        }
        if (size >= 5) w->has_data[(stream >> 1) % sizeof w->has_data] = 1;
        return BENCH_OTHER;
    case FRAME_HEADERS:
        if (!(flags & FLAG_END_STREAM)) return BENCH_OTHER;
        if (w->has_data[(stream >> 1) % sizeof w->has_data]) {
            w->has_data[(stream >> 1) % sizeof w->has_data] = 0;
            return BENCH_OK;
        }
        *error = BYTES("GRPC refused");
        return BENCH_ERROR;
    case FRAME_RST: *error = BYTES("GRPC stream reset"); return BENCH_ERROR;
    case FRAME_GOAWAY: return BENCH_BAD;
    default: return BENCH_OTHER;
    }
}

/* Appends a Txn with no comparison and two puts in its success branch, because etcd has no
 * increment. That is cheaper than a real transfer, which would have to read both values first. */
static void etcd_transfer(void *wire, struct buf *out, struct bytes from, struct bytes to,
                          struct bytes amount)
{
    struct buf body = {0};
    const struct bytes key[2] = {from, to};
    for (int i = 0; i < 2; i++) {
        struct buf put = {0}, request = {0};
        buf_u8(&put, 0x0a), buf_blob(&put, key[i]);
        buf_u8(&put, 0x12), buf_blob(&put, amount);
        buf_u8(&request, 0x12), buf_blob(&request, buf_bytes(&put)); /* RequestOp: request_put */
        buf_u8(&body, 0x12), buf_blob(&body, buf_bytes(&request));   /* TxnRequest: success */
        buf_deinit(&put), buf_deinit(&request);
    }
    etcd_request(wire, out, BYTES("\x83\x86\x04\x14/etcdserverpb.KV/Txn"), buf_bytes(&body));
    buf_deinit(&body);
}

const struct bench_protocol bench_etcd = {sizeof(struct etcd_wire), etcd_open, etcd_encode,
                                          etcd_transfer, etcd_decode};
