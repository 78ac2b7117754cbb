/* Two ends of src/host/tls.h shake hands and say a word. The input says in which pieces their bytes
 * arrive, and which are changed on the way: the word arrives as it was said, or (only if something
 * was changed) not at all. */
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
        x = tls_context_new(&(struct host_tls){PEM, PEM, PEM, .certs_name_users = true}, error,
                            sizeof error);
    if (!x) abort();
    return x;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct tls end[2];
    struct buf heard = {0};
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
        if (open[to]) result = tls_read(&end[to], &heard);
        buf_drop_front(wire, piece);
    }
    if (!bytes_equal(buf_bytes(&heard), BYTES("wordword")) &&
        (!changed || (heard.size && !bytes_equal(buf_bytes(&heard), BYTES("word")))))
        abort();
    tls_deinit(&end[0]), tls_deinit(&end[1]), buf_deinit(&heard);
    return 0;
}
