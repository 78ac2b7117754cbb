/* Tokens, key sets and options, without a node. */
#include "test.h"

#include "ext/oidc/key_set.h"
#include "ext/oidc/options.h"
#include "ext/oidc/tests/fake_issuer.h"
#include "ring/parameters.h"

#include <openssl/err.h>

#define NOW_MS 1000000

static const char *verdict_on(const char *claims, int64_t *ends_ms)
{
    struct token t = {.claims = json_loads(claims, 0, NULL)};
    assert_non_null(t.claims);
    const char *why = token_check_claims(&t, "db", NOW_MS, ends_ms);
    token_deinit(&t);
    return why ? why : "valid";
}

TEST(a_token_needs_the_audience_and_must_be_within_its_period)
{
    static const char *const cases[][2] = {
        {"{\"aud\":\"db\",\"exp\":1001}", "valid"},
        {"{\"aud\":[7,\"web\",\"db\"],\"exp\":1e300,\"nbf\":1060}", "valid"},
        {"{\"aud\":\"db2\",\"exp\":1001}", "is for another audience"},
        {"{\"aud\":[],\"exp\":1001}", "is for another audience"},
        {"{\"exp\":1001}", "is for another audience"},
        {"{\"aud\":\"db\",\"exp\":1000}", "has expired"},
        {"{\"aud\":\"db\"}", "has no expiry"},
        {"{\"aud\":\"db\",\"exp\":\"1001\"}", "has no expiry"},
        {"{\"aud\":\"db\",\"exp\":2000,\"nbf\":1061}", "is not valid yet"},
        {"{\"aud\":\"db\",\"exp\":2000,\"cnf\":{}}", "is bound to a key"},
    };
    int64_t ends_ms;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        if (!bytes_starts_with(bytes_str(verdict_on(cases[i][0], &ends_ms)), cases[i][1]))
            fail_msg("%s %s", cases[i][0], verdict_on(cases[i][0], &ends_ms));
    assert_string_equal(verdict_on("{\"aud\":\"db\",\"exp\":1000.5}", &ends_ms), "valid");
    assert_int_equal(ends_ms, 1000500);
}

TEST(a_token_has_three_parts_of_base64url_and_two_objects)
{
    /* "e30" is {}, "W10" is [], and the long part is {"a":1,"a":2}. */
    static const char *const malformed[] = {
        "e30.e30", "e30.e30.AAAA.AAAA.AAAA",     "e30..AAAA", "e30.W10.AAAA", "e30=.e30.AAAA",
        "",        "e30.eyJhIjoxLCJhIjoyfQ.AAAA"};
    struct token t;
    for (size_t i = 0; i < sizeof malformed / sizeof *malformed; i++) {
        assert_non_null(token_parse(bytes_str(malformed[i]), &t));
        token_deinit(&t);
    }
    assert_null(token_parse(BYTES("e30.e30.AAAA\r\n"), &t));
    EXPECT_BYTES(t.text, "e30.e30.AAAA");
    token_deinit(&t);
    assert_false(token_is_recognized(BYTES("a.password.with.dots.that.is.longer.than.40.bytes")));
}

TEST(a_claim_may_be_nested_and_an_unverified_email_address_is_none)
{
    struct token t = {.claims = json_pack("{s:s,s:{s:[s,s]},s:s,s:b}", "a.b/c", "flat", "realm",
                                          "roles", "x", "y", "email", "a@b", "email_verified", 1)};
    assert_string_equal(token_value_at(token_claim(&t, "a.b/c"), 0), "flat");
    assert_string_equal(token_value_at(token_claim(&t, "realm.roles"), 1), "y");
    assert_null(token_value_at(token_claim(&t, "realm.roles"), 2));
    assert_null(token_claim(&t, "email.x.y"));
    assert_non_null(token_claim(&t, "email"));
    json_object_set_new(t.claims, "email_verified", json_false());
    assert_null(token_claim(&t, "email"));
    token_deinit(&t);
}

static struct key_set *published_keys(void)
{
    json_t *document = json_pack("{s:O}", "keys", fake_issuer.keys);
    struct key_set *s = key_set_new(document);
    json_decref(document);
    return s;
}

static enum key_verdict verify(const cjose_jwk_t *signer, const char *algorithm)
{
    struct token t;
    uint64_t cost_us = 0;
    struct key_set *s = published_keys();
    assert_null(token_parse(bytes_str(fake_sign(signer, algorithm, json_object())), &t));
    enum key_verdict verdict =
        key_set_verify(s, &t, algorithm_find(bytes_str(algorithm)), &cost_us);
    assert_int_equal(ERR_peek_error(), 0);
    token_deinit(&t);
    key_set_free(s);
    return verdict;
}

TEST(only_a_published_signature_key_verifies_a_token)
{
    cjose_jwk_t *key[] = {fake_key_new("a"), fake_key_new("a"), fake_key_new("b"),
                          fake_key_new(NULL)};
    fake_issuer_init();
    fake_issuer_publish(key[0]);
    fake_issuer_publish(key[3]);
    assert_int_equal(verify(key[0], "ES256"), KEY_VERIFIED);
    assert_int_equal(verify(key[1], "ES256"), KEY_MISMATCH);
    assert_int_equal(verify(key[2], "ES256"), KEY_UNKNOWN);
    assert_int_equal(verify(key[3], "ES256"), KEY_VERIFIED);
    json_object_set_new(json_array_get(fake_issuer.keys, 0), "use", json_string("enc"));
    assert_int_equal(verify(key[0], "ES256"), KEY_UNKNOWN);
    for (int i = 0; i < 4; i++) cjose_jwk_release(key[i]);
    fake_issuer_deinit();
}

TEST(a_coordinate_may_lack_its_leading_zero)
{
    /* The public key of the private key 43, whose y has 31 bytes. */
    json_t *document = json_pack("{s:[{s:s,s:s,s:s,s:s}]}", "keys", "kty", "EC", "crv", "P-256",
                                 "x", "mGriUG8f8QTQQjCGHY9LSY9LxMbQCbMPdUTcEpuC0o0", "y",
                                 "PMzApkYOCuMopNl9PHth2G_GKJwYnyUlEQxEG7B-lw");
    struct key_set *s = key_set_new(document);
    assert_int_equal(key_set_count(s), 1);
    key_set_free(s);
    json_decref(document);
}

TEST(each_algorithm_works_and_a_key_may_be_limited_to_one, CI)
{
    static const char *const names[] = {"RS256", "RS384", "RS512", "PS256", "PS384", "PS512"};
    cjose_jwk_t *key[] = {cjose_jwk_create_RSA_random(2048, NULL, 0, NULL),
                          cjose_jwk_create_RSA_random(1024, NULL, 0, NULL),
                          cjose_jwk_create_EC_random(CJOSE_JWK_EC_P_384, NULL),
                          cjose_jwk_create_EC_random(CJOSE_JWK_EC_P_521, NULL)};
    fake_issuer_init();
    for (int i = 0; i < 4; i++) fake_issuer_publish(key[i]);
    for (int i = 0; i < 6; i++) assert_int_equal(verify(key[0], names[i]), KEY_VERIFIED);
    assert_int_equal(verify(key[1], "RS256"), KEY_MISMATCH); /* too short to be in the set */
    assert_int_equal(verify(key[2], "ES384"), KEY_VERIFIED);
    assert_int_equal(verify(key[3], "ES512"), KEY_VERIFIED);
    json_object_set_new(json_array_get(fake_issuer.keys, 0), "alg", json_string("RS256"));
    assert_int_equal(verify(key[0], "PS256"), KEY_UNKNOWN);
    for (int i = 0; i < 4; i++) cjose_jwk_release(key[i]);
    fake_issuer_deinit();
}

/* `words` has names and values in turn. A later value replaces an earlier one. */
static void expect_options(const char *words, const char *error)
{
    SCOPED_BUF values = {0};
    SCOPED_BUF why = {0};
    bool is_valid = true;
    for (struct bytes rest = bytes_str(words), name; (name = setting_next_word(&rest)).size;) {
        SCOPED_BUF one = {0};
        parameters_append(&one, name, setting_next_word(&rest));
        parameters_update(&values, buf_bytes(&one), BYTES(""));
    }
    EXTENSION_FOR_EACH (setting_rows, rows)
        is_valid &= !rows->check || rows->check(buf_bytes(&values), &why);
    if (error ? is_valid || !bytes_starts_with(buf_bytes(&why), error) : !is_valid)
        fail_msg("%s: '%.*s'", words, (int)why.size, (const char *)why.data);
}

TEST(options_that_would_weaken_the_checks_are_rejected)
{
#define GOOD "oidc-issuer https://a oidc-audience db "
    expect_options("", NULL);
    expect_options(GOOD, NULL);
    expect_options(GOOD "oidc-issuer http://127.0.0.1:80/realm", NULL);
    expect_options(GOOD "oidc-issuer legacy oidc-keys /etc/keys.json", NULL);
    expect_options("oidc-issuer https://a", "oidc-audience is required");
    expect_options("oidc-audience db", "oidc-issuer is missing");
    expect_options(GOOD "oidc-issuer http://a", "oidc-issuer must begin");
    expect_options(GOOD "oidc-issuer http://localhost.example", "oidc-issuer must begin");
    expect_options(GOOD "oidc-keys http://a", "oidc-keys must begin");
    expect_options(GOOD "oidc-user-prefix", "oidc-user-prefix must end");
    expect_options(GOOD "oidc-user-prefix de", "oidc-user-prefix must end");
    expect_options(GOOD "oidc-algorithms HS256", "oidc-algorithms must list");
    expect_options(GOOD "oidc-algorithms", "oidc-algorithms must list");
    expect_options(GOOD "oidc2-issuer https://a oidc2-audience b", "oidc2-issuer must differ");
}
