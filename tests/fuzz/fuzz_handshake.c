/* libFuzzer target in which two TLS endpoints (src/host/tls.h) perform a handshake and each send
 * one message. The input selects how the bytes are fragmented and which bits are flipped in
 * transit. A message must arrive intact. It may be lost only if a bit was flipped. */
#include "host/tls.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define PEM "build-fuzz/handshake.pem"

static struct tls_context *context(void)
{
    static struct tls_context *x;
    char error[256];
    if (!x && !system("openssl req -x509 -newkey ed25519 -noenc -subj /CN=node -addext "
                      "extendedKeyUsage=serverAuth -keyout - > " PEM))
        x = tls_context_new(
            &(struct host_tls){
                .cert_file = PEM, .key_file = PEM, .ca_file = PEM, .certs_name_users = true},
            error, sizeof error);
    if (!x) abort();
    return x;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct tls end[2];
    struct buf received = {0};
    struct reader plan = reader_of(bytes_of(data, size));
    bool open[2] = {0}, changed = false;
    tls_init(&end[0], context(), TLS_CONNECT_NODE), tls_init(&end[1], context(), TLS_ACCEPT_NODE);
    enum tls_result result = tls_handshake(&end[0]);
    for (int to = 1; result <= TLS_WANT_INPUT && end[0].out.size + end[1].out.size; to = !to) {
        struct buf *wire = &end[!to].out;
        size_t piece = reader_u8(&plan), flip = reader_u8(&plan);
        if (!piece || piece > wire->size) piece = wire->size;
        if (piece && flip >= 248) wire->data[piece - 1] ^= 1 << flip % 8, changed = true;
        end[to].in = bytes_of(wire->data, piece);
        if (!open[to] && (result = tls_handshake(&end[to])) == TLS_DONE)
            open[to] = tls_write(&end[to], BYTES("word"));
        if (open[to]) result = tls_read(&end[to], &received);
        buf_drop_front(wire, piece);
    }
    if (!bytes_equal(buf_bytes(&received), BYTES("wordword")) &&
        (!changed || (received.size && !bytes_equal(buf_bytes(&received), BYTES("word")))))
        abort();
    tls_deinit(&end[0]), tls_deinit(&end[1]), buf_deinit(&received);
    return 0;
}
