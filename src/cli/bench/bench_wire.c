/* RESP2 and a minimal gRPC client for the load generator. gRPC requests use only literal header
 * fields (RFC 7541, 6.2.2). A stream that ends after a DATA frame counts as a success. A stream
 * that ends without DATA counts as an error, because gRPC sends errors as trailers alone. The
 * client keeps the flow-control windows open and acknowledges SETTINGS and PING. */
#include "cli/bench/bench_wire.h"

#include "base/assert.h"
#include "redis/protocol/reply_parse.h"

#include <stdio.h>

/* ---- RESP ---- */

enum { EXPECT_OP, EXPECT_BEFORE_WAIT, EXPECT_WAIT, EXPECT_BEFORE_EXEC, EXPECT_EXEC };

static void resp_put_arg(struct buf *out, struct bytes arg)
{
    char head[24];
    int size = snprintf(head, sizeof head, "$%zu\r\n", arg.size);
    buf_append(out, head, (size_t)size);
    buf_append_bytes(out, arg);
    buf_append(out, "\r\n", 2);
}

static void resp_expect(struct bench_wire *w, uint8_t kind)
{
    ASSERT(w->count < sizeof w->outstanding);
    w->outstanding[(w->first + w->count++) % sizeof w->outstanding] = kind;
}

static void resp_encode(struct bench_wire *w, struct buf *out, enum bench_op op, struct bytes key,
                        struct bytes value)
{
    static const struct {
        const char *head;
        bool keyed, field, valued, writes;
    } form[BENCH_OPS] = {
        [BENCH_SET] = {"*3\r\n$3\r\nSET\r\n", true, false, true, true},
        [BENCH_GET] = {"*2\r\n$3\r\nGET\r\n", true, false, false, false},
        [BENCH_HSET] = {"*4\r\n$4\r\nHSET\r\n", true, true, true, true},
        [BENCH_HGET] = {"*3\r\n$4\r\nHGET\r\n", true, true, false, false},
        [BENCH_INCR] = {"*2\r\n$4\r\nINCR\r\n", true, false, false, true},
        [BENCH_PING] = {"*1\r\n$4\r\nPING\r\n", false, false, false, false},
    };
    buf_append(out, form[op].head, strlen(form[op].head));
    if (form[op].keyed) resp_put_arg(out, key);
    if (form[op].field) resp_put_arg(out, BYTES("field"));
    if (form[op].valued) resp_put_arg(out, value);

    bool wait = w->wait_replicas && form[op].writes;
    resp_expect(w, wait ? EXPECT_BEFORE_WAIT : EXPECT_OP);
    if (!wait) return;
    char request[64];
    int size = snprintf(request, sizeof request, "*3\r\n$4\r\nWAIT\r\n$%d\r\n%u\r\n$1\r\n0\r\n",
                        w->wait_replicas < 10 ? 1 : 2, w->wait_replicas);
    buf_append(out, request, (size_t)size);
    resp_expect(w, EXPECT_WAIT);
}

static void resp_transfer(struct bench_wire *w, struct buf *out, struct bytes from, struct bytes to,
                          struct bytes amount)
{
    buf_append_bytes(out, BYTES("*1\r\n$5\r\nMULTI\r\n*3\r\n$6\r\nDECRBY\r\n"));
    resp_put_arg(out, from), resp_put_arg(out, amount);
    buf_append_bytes(out, BYTES("*3\r\n$6\r\nINCRBY\r\n"));
    resp_put_arg(out, to), resp_put_arg(out, amount);
    buf_append_bytes(out, BYTES("*1\r\n$4\r\nEXEC\r\n"));
    for (int i = 0; i < 3; i++) resp_expect(w, EXPECT_BEFORE_EXEC);
    resp_expect(w, EXPECT_EXEC);
}

/* Returns true if the reply of EXEC is a non-empty array of integers. */
static bool exec_succeeded(struct parsed_reply reply)
{
    bool ok = reply.type == REPLY_TYPE_ARRAY && reply.number > 0;
    for (struct parsed_reply item; ok && reply_parse_next(&reply, &item);)
        ok = item.type == REPLY_TYPE_INTEGER;
    return ok;
}

static enum bench_result resp_decode(struct bench_wire *w, struct bytes in, size_t *used,
                                     struct bytes *error)
{
    struct parsed_reply reply;
    int64_t size = reply_parse_element(in, &reply);
    if (size > 0 && reply_is_aggregate(reply))
        size = w->outstanding[w->first] == EXPECT_EXEC ? reply_parse_size(in) : REPLY_MALFORMED;
    if (size == REPLY_INCOMPLETE) return BENCH_MORE;
    if (size == REPLY_MALFORMED || w->count == 0) return BENCH_BAD;
    *used = (size_t)size;

    uint8_t kind = w->outstanding[w->first];
    w->first = (w->first + 1) % sizeof w->outstanding;
    w->count--;
    bool failed = reply.type == REPLY_TYPE_ERROR;
    if (kind == EXPECT_BEFORE_WAIT) w->write_failed = failed;
    if (kind == EXPECT_BEFORE_WAIT || kind == EXPECT_BEFORE_EXEC) return BENCH_OTHER;
    if (failed)
        *error = reply.bytes;
    else if (kind == EXPECT_EXEC && !exec_succeeded(reply))
        *error = BYTES("EXEC with an error in it");
    else if (kind == EXPECT_WAIT && w->write_failed)
        *error = BYTES("WRITE refused before WAIT");
    else if (kind == EXPECT_WAIT && reply.number < (int64_t)w->wait_replicas)
        *error = BYTES("WAIT reached too few replicas");
    else
        return BENCH_OK;
    return BENCH_ERROR;
}

/* ---- etcd: gRPC over HTTP/2 (RFC 9113) ---- */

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

static void etcd_open(struct bench_wire *w, struct buf *out)
{
    static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    buf_append(out, preface, sizeof preface - 1);
    frame_head(out, 0, FRAME_SETTINGS, 0, 0);
    window_open(out, WINDOW_STEP);
    w->stream = 1;
}

/* Appends one unary gRPC call. `path` holds the encoded :method POST and :scheme http from the
 * HPACK static table (RFC 7541), followed by :path as a literal. */
static void etcd_request(struct bench_wire *w, struct buf *out, struct bytes path,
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

static void etcd_encode(struct bench_wire *w, struct buf *out, enum bench_op op, struct bytes key,
                        struct bytes value)
{
    bool writes = op == BENCH_SET || op == BENCH_HSET || op == BENCH_INCR;
    struct buf body = {0};
    buf_u8(&body, 0x0a), buf_blob(&body, key);
    if (writes) buf_u8(&body, 0x12), buf_blob(&body, value);
    etcd_request(w, out,
                 writes ? BYTES("\x83\x86\x04\x14/etcdserverpb.KV/Put")
                        : BYTES("\x83\x86\x04\x16/etcdserverpb.KV/Range"),
                 buf_bytes(&body));
    buf_deinit(&body);
}

static enum bench_result etcd_decode(struct bench_wire *w, struct bytes in, size_t *used,
                                     struct buf *out, struct bytes *error)
{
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
        if (size >= 5) w->outstanding[(stream >> 1) % sizeof w->outstanding] = 1;
        return BENCH_OTHER;
    case FRAME_HEADERS:
        if (!(flags & FLAG_END_STREAM)) return BENCH_OTHER;
        if (w->outstanding[(stream >> 1) % sizeof w->outstanding]) {
            w->outstanding[(stream >> 1) % sizeof w->outstanding] = 0;
            return BENCH_OK;
        }
        *error = BYTES("GRPC refused");
        return BENCH_ERROR;
    case FRAME_RST: *error = BYTES("GRPC stream reset"); return BENCH_ERROR;
    case FRAME_GOAWAY: return BENCH_BAD;
    default: return BENCH_OTHER;
    }
}

/* Appends a Txn with no comparison and two puts in its success branch. */
static void etcd_transfer(struct bench_wire *w, struct buf *out, struct bytes from, struct bytes to,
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
    etcd_request(w, out, BYTES("\x83\x86\x04\x14/etcdserverpb.KV/Txn"), buf_bytes(&body));
    buf_deinit(&body);
}

/* ---- both protocols ---- */

void bench_wire_open(struct bench_wire *w, struct buf *out)
{
    w->first = w->count = 0;
    w->write_failed = false;
    w->data_bytes = 0;
    memset(w->outstanding, 0, sizeof w->outstanding);
    if (w->etcd) etcd_open(w, out);
}

void bench_wire_encode(struct bench_wire *w, struct buf *out, enum bench_op op, struct bytes key,
                       struct bytes value)
{
    if (w->etcd)
        etcd_encode(w, out, op, key, value);
    else
        resp_encode(w, out, op, key, value);
}

void bench_wire_transfer(struct bench_wire *w, struct buf *out, struct bytes from, struct bytes to,
                         uint32_t amount)
{
    char text[16];
    int size = snprintf(text, sizeof text, "%u", amount);
    struct bytes number = bytes_of(text, (size_t)size);
    if (w->etcd)
        etcd_transfer(w, out, from, to, number);
    else
        resp_transfer(w, out, from, to, number);
}

enum bench_result bench_wire_decode(struct bench_wire *w, struct bytes in, size_t *used,
                                    struct buf *out, struct bytes *error)
{
    *used = 0;
    enum bench_result result =
        w->etcd ? etcd_decode(w, in, used, out, error) : resp_decode(w, in, used, error);
    if (result == BENCH_MORE) *used = 0;
    ASSERT(*used <= in.size);
    return result;
}
