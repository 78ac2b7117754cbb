/* Tests TLS sessions with a pre-shared key, on memory buffers. */
#include "host/tls.h"
#include "test.h"

#include <openssl/ssl.h>

#define OLD BYTES("the secret of last year")
#define NEW BYTES("the secret of this year")

struct end {
    struct tls_context *context;
    struct tls tls;
    enum tls_result result;
};

static void end_init(struct end *e, enum tls_role role, struct bytes secret, struct bytes other)
{
    char error[256];
    e->context = tls_context_new_psk(secret, other, error, sizeof error);
    assert_non_null(e->context);
    tls_init(&e->tls, e->context, role);
    e->result = TLS_WANT_INPUT;
}

static void end_deinit(struct end *e)
{
    tls_deinit(&e->tls);
    tls_context_free(e->context);
}

static void handshake_step(struct end *to, struct end *from)
{
    if (to->result != TLS_WANT_INPUT) return;
    to->tls.in = buf_bytes(&from->tls.out);
    to->result = tls_handshake(&to->tls);
    buf_clear(&from->tls.out);
}

static void handshake(struct end *client, struct end *server)
{
    for (int round = 0; round < 2; round++) {
        handshake_step(client, server);
        handshake_step(server, client);
    }
}

static enum tls_result receive(struct end *to, struct end *from, struct buf *plain)
{
    buf_clear(plain);
    to->tls.in = buf_bytes(&from->tls.out);
    enum tls_result result = tls_read(&to->tls, plain);
    buf_clear(&from->tls.out);
    return result;
}

TEST(a_listener_accepts_its_two_secrets_and_a_dialler_offers_only_the_first)
{
    const struct {
        struct bytes client[2], server[2];
        bool accepted;
    } cases[] = {{{OLD}, {OLD}, true},
                 {{OLD}, {NEW, OLD}, true},
                 {{NEW, OLD}, {OLD, NEW}, true},
                 {{OLD}, {NEW}, false},
                 {{NEW, OLD}, {OLD}, false}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct end client, server;
        end_init(&client, TLS_CONNECT_PSK, cases[i].client[0], cases[i].client[1]);
        end_init(&server, TLS_ACCEPT_PSK, cases[i].server[0], cases[i].server[1]);
        handshake(&client, &server);
        assert_int_equal(client.result, cases[i].accepted ? TLS_DONE : TLS_FAILED);
        assert_int_equal(server.result, client.result);
        assert_int_equal(client.tls.key_rejected, !cases[i].accepted);
        assert_int_equal(server.tls.key_rejected, !cases[i].accepted);
        end_deinit(&client), end_deinit(&server);
    }
}

TEST(a_session_has_an_ephemeral_key_and_no_ticket)
{
    struct end client, server;
    end_init(&client, TLS_CONNECT_PSK, OLD, BYTES(""));
    end_init(&server, TLS_ACCEPT_PSK, OLD, BYTES(""));
    handshake(&client, &server);
    assert_int_equal(server.result, TLS_DONE);
    assert_int_equal(server.tls.out.size, 0); /* a ticket would follow the handshake */
    EVP_PKEY *ephemeral = NULL;
    assert_true(SSL_get_peer_tmp_key(client.tls.ssl, &ephemeral));
    EVP_PKEY_free(ephemeral);
    end_deinit(&client), end_deinit(&server);
}

TEST(a_long_session_changes_its_key_and_rejects_a_modified_record, CI)
{
    struct end client, server;
    struct buf plain = {0};
    size_t record_bytes = 0, key_updates = 0;
    end_init(&client, TLS_CONNECT_PSK, OLD, BYTES(""));
    end_init(&server, TLS_ACCEPT_PSK, OLD, BYTES(""));
    handshake(&client, &server);
    for (uint32_t i = 0; i <= 2 * TLS_PSK_RECORDS_PER_KEY; i++) {
        assert_true(tls_write(&client.tls, BYTES("frame")));
        if (i == 0) record_bytes = client.tls.out.size;
        key_updates += client.tls.out.size > record_bytes;
        assert_int_equal(receive(&server, &client, &plain), TLS_WANT_INPUT);
        EXPECT_BYTES(buf_bytes(&plain), "frame");
    }
    assert_int_equal(key_updates, 2);

    assert_true(tls_write(&client.tls, BYTES("frame")));
    client.tls.out.data[client.tls.out.size - 1] ^= 1;
    assert_int_equal(receive(&server, &client, &plain), TLS_FAILED);
    assert_int_equal(plain.size, 0);
    buf_deinit(&plain);
    end_deinit(&client), end_deinit(&server);
}
