/* Login by token on simulated clusters. tests/node/test_login.c covers the end of a login. */
#include "remedy.h"

#include "ext/oidc/tests/fake_issuer.h"
#include "ring/parameters.h"

#define OK       "+OK\r\n"
#define REJECTED "-WRONGPASS the token "

static struct {
    struct cluster own, *c;
    struct client *admin;
    cjose_jwk_t *key, *next_key;
    struct buf options, reply;
    uint64_t fetch_ms;
} rig;

static void delay_fetch(void)
{
    for (uint32_t i = 0; i < rig.c->nodes; i++)
        if (world_runs_work(rig.c->w, i)) world_delay_work(rig.c->w, i, rig.fetch_ms * 1000000);
}

static void set_option(const char *name, const char *value)
{
    SCOPED_BUF one = {0};
    parameters_append(&one, bytes_str(name), bytes_str(value));
    parameters_update(&rig.options, buf_bytes(&one), BYTES(""));
    for (uint32_t i = 0; i < rig.c->nodes; i++)
        rig.c->member[i].config.startup_settings = buf_bytes(&rig.options);
}

static void configure(struct cluster *c)
{
    rig.c = c;
    rig.key = fake_key_new("first");
    rig.next_key = fake_key_new("next");
    rig.fetch_ms = 20;
    fake_issuer_init();
    fake_issuer.on_request = delay_fetch;
    fake_issuer_publish(rig.key);
    set_option("oidc-issuer", FAKE_ISSUER);
    set_option("oidc-audience", "db");
    for (uint32_t i = 0; i < c->nodes; i++) c->member[i].config.callbacks.fetch = fake_issuer_fetch;
}

static void unconfigure(void)
{
    fake_issuer_deinit();
    cjose_jwk_release(rig.key);
    cjose_jwk_release(rig.next_key);
    buf_deinit(&rig.options);
    buf_deinit(&rig.reply);
}

static void restart(void)
{
    if (rig.c->member[0].node) cluster_kill(rig.c, 0);
    cluster_start(rig.c, 0);
    cluster_settle(rig.c);
    rig.admin = client_open(rig.c, 0);
}

static int set_up(void **state)
{
    (void)state;
    cluster_prepare(&rig.own, 1, 1, 1);
    configure(&rig.own);
    restart();
    client_check(rig.admin, "ACL SETUSER oidc:ann on ~* +@all", OK);
    cluster_run(rig.c, 6000);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    cluster_deinit(rig.c);
    unconfigure();
    return 0;
}

#define OIDC_TEST(name) TEST_WITH(name, set_up, tear_down)

/* Returns a token that lasts for an hour. The members of the JSON object replace its claims. */
static const char *token_of(const cjose_jwk_t *key, const char *changes)
{
    json_t *changed = json_loads(changes, 0, NULL);
    json_t *claims = json_pack("{s:s,s:s,s:s,s:I}", "iss", FAKE_ISSUER, "aud", "db", "sub", "ann",
                               "exp", (json_int_t)io_wall_ms(world_io(rig.c->w, 0)) / 1000 + 3600);
    assert_int_equal(json_object_update_new(claims, changed), 0);
    return fake_sign(key, "ES256", claims);
}

static void expect_start(struct client *k, const char *start)
{
    struct bytes reply = client_reply(k, &rig.reply);
    if (!bytes_starts_with(reply, start)) fail_msg("got %.*s", (int)reply.size, reply.data);
}

static void try_login(const char *name, const char *token, const char *reply)
{
    struct client *k = client_open(rig.c, 0);
    client_sendf(k, "AUTH %s %s", name, token);
    expect_start(k, reply);
}

static void expect_user(const char *name, const char *token, const char *user)
{
    struct client *k = client_open(rig.c, 0);
    client_sendf(k, "AUTH %s %s\r\nACL WHOAMI", name, token);
    expect_start(k, OK);
    assert_true(bytes_equal(client_reply(k, &rig.reply), bytes_str(user)));
}

static uint64_t counter(const char *name)
{
    client_sendf(rig.admin, "INFO oidc");
    struct bytes info = client_reply(rig.admin, &rig.reply);
    const char *at = memmem(info.data, info.size, name, strlen(name));
    assert_non_null(at);
    return strtoull(at + strlen(name) + 1, NULL, 10);
}

OIDC_TEST(a_token_logs_in_with_auth_and_hello_until_it_expires)
{
    struct client *k = client_open(rig.c, 0);
    client_sendf(k, "HELLO 3 AUTH default %s", token_of(rig.key, "{}"));
    expect_start(k, "%");
    client_check(k, "ACL WHOAMI", "$8\r\noidc:ann\r\n");
    expect_user("", token_of(rig.key, "{}"), "$8\r\noidc:ann\r\n");
    expect_user("4f0c-not-a-user", token_of(rig.key, "{}"), "$8\r\noidc:ann\r\n");
    cluster_run(rig.c, 3596000);
    assert_non_null(k->conn);
    cluster_run(rig.c, 2100);
    assert_null(k->conn);
    assert_int_equal(counter("oidc_logins"), 3);
    assert_int_equal(counter("oidc_expired_connections"), 3);
}

OIDC_TEST(the_issuer_audience_expiry_algorithm_and_signature_are_checked)
{
    cjose_jwk_t *other = fake_key_new("first");
    try_login("", token_of(rig.key, "{\"iss\":\"https://b\"}"), REJECTED "is from another issuer");
    try_login("", token_of(rig.key, "{\"aud\":\"web\"}"), REJECTED "is for another audience");
    try_login("", token_of(rig.key, "{\"exp\":1}"), REJECTED "has expired");
    try_login("", token_of(other, "{}"), REJECTED "has a wrong signature");
    try_login("", token_of(rig.next_key, "{}"), REJECTED "is signed with an unknown key");
    assert_int_equal(counter("oidc_rejections"), 5);
    set_option("oidc-algorithms", "RS256 ES384");
    restart();
    try_login("", token_of(rig.key, "{}"), REJECTED "is signed with an algorithm");
    cjose_jwk_release(other);
}

OIDC_TEST(a_token_selects_only_an_enabled_user_with_the_prefix)
{
    client_check(rig.admin, "ACL SETUSER admin on >pw ~* +@all", OK);
    client_check(rig.admin, "ACL SETUSER oidc:off off ~* +@all", OK);
    client_check(rig.admin, "ACL SETUSER oidc: on ~* +@all", OK);
    try_login("", token_of(rig.key, "{\"sub\":\"default\"}"),
              REJECTED "selects no enabled user; create 'oidc:default'");
    try_login("", token_of(rig.key, "{\"sub\":\"off\"}"), REJECTED "selects no enabled user");
    try_login("", token_of(rig.key, "{\"sub\":\"\"}"), REJECTED "selects no enabled user");
    try_login("", token_of(rig.key, "{\"sub\":\"a\\r\\nb\"}"),
              REJECTED "selects no enabled user; create 'oidc:a??b'");
    try_login("admin", token_of(rig.key, "{\"sub\":\"admin\"}"), REJECTED "does not select");
    try_login("admin", token_of(rig.key, "{}"), REJECTED "does not select");
    try_login("admin", "pw", OK);
    try_login("oidc:ann", "pw", "-WRONGPASS invalid");
}

OIDC_TEST(the_user_name_chooses_among_the_values_of_a_claim)
{
    const char *both = "{\"groups\":[\"x\",\"ann\",\"dba\"]}";
    client_check(rig.admin, "ACL SETUSER oidc:dba on +@all", OK);
    set_option("oidc-claim", "groups");
    restart();
    expect_user("", token_of(rig.key, "{\"groups\":[\"x\",\"dba\"]}"), "$8\r\noidc:dba\r\n");
    try_login("", token_of(rig.key, both), REJECTED "selects several users");
    expect_user("oidc:dba", token_of(rig.key, both), "$8\r\noidc:dba\r\n");
    try_login("", token_of(rig.key, "{}"), REJECTED "has no verified value for the claim 'groups'");
}

OIDC_TEST(each_issuer_has_its_own_users)
{
    client_check(rig.admin, "ACL SETUSER oidc2:ann on +@all", OK);
    set_option("oidc2-issuer", "pods");
    set_option("oidc2-audience", "db");
    set_option("oidc2-keys", "https://pods/keys");
    restart();
    expect_user("", token_of(rig.key, "{\"iss\":\"pods\"}"), "$9\r\noidc2:ann\r\n");
    expect_user("", token_of(rig.key, "{}"), "$8\r\noidc:ann\r\n");
}

OIDC_TEST(a_client_cannot_change_the_issuer)
{
    client_sendf(rig.admin, "CONFIG SET oidc-issuer https://other");
    expect_start(rig.admin, "-ERR CONFIG SET failed");
    client_check(rig.admin, "CONFIG SET oidc-audience db", OK);
    client_check(rig.admin, "CONFIG GET oidc-issuer",
                 "*2\r\n$11\r\noidc-issuer\r\n$22\r\n" FAKE_ISSUER "\r\n");
}

OIDC_TEST(logins_with_a_new_key_wait_for_a_single_fetch)
{
    struct client *k[100];
    fake_issuer_publish(rig.next_key);
    fake_issuer.requests = 0;
    const char *token = token_of(rig.next_key, "{}");
    for (int i = 0; i < 100; i++) client_sendf(k[i] = client_open(rig.c, 0), "AUTH %s", token);
    for (int i = 0; i < 100; i++) expect_start(k[i], OK);
    assert_int_equal(fake_issuer.requests, 2);
}

OIDC_TEST(a_withdrawn_key_stops_working_within_five_minutes_and_after_a_restart)
{
    json_array_clear(fake_issuer.keys);
    fake_issuer_publish(rig.next_key);
    cluster_run(rig.c, 300000);
    try_login("", token_of(rig.key, "{}"), REJECTED "is signed with an unknown key");
    fake_issuer.is_down = true;
    restart();
    try_login("", token_of(rig.key, "{}"), REJECTED "needs a key");
    try_login("", token_of(rig.next_key, "{}"), OK);
}

OIDC_TEST(saved_keys_are_not_used_for_another_source)
{
    fake_issuer.is_down = true;
    set_option("oidc-keys", "https://elsewhere");
    restart();
    try_login("", token_of(rig.key, "{}"), REJECTED "needs a key");
}

OIDC_TEST(a_hanging_issuer_delays_only_unknown_keys_and_only_for_three_seconds)
{
    struct client *k = client_open(rig.c, 0);
    rig.fetch_ms = 60000;
    client_sendf(k, "AUTH %s", token_of(rig.next_key, "{}"));
    cluster_run(rig.c, 2800);
    try_login("", token_of(rig.key, "{}"), OK);
    assert_int_equal(k->got.size, 0);
    cluster_run(rig.c, 300);
    assert_true(k->got.size);
    expect_start(k, REJECTED);
}

OIDC_TEST(a_faulty_reply_of_the_issuer_changes_no_key)
{
    json_array_clear(fake_issuer.keys);
    cluster_run(rig.c, 300000);
    fake_issuer_publish(rig.next_key);
    fake_issuer.name = "https://other";
    cluster_run(rig.c, 60000);
    fake_issuer.name = FAKE_ISSUER;
    fake_issuer.keys_url = "http://127.0.0.1/keys";
    cluster_run(rig.c, 60000);
    assert_int_equal(counter("oidc_fetches") - counter("oidc_fetch_failures"), 1);
    try_login("", token_of(rig.key, "{}"), OK);
}

OIDC_TEST(a_flood_causes_little_work_and_spares_renewals)
{
    client_check(rig.admin, "CONFIG SET requirepass pw", OK);
    try_login("", token_of(rig.key, "{}"), OK);
    struct client *renewing = &rig.c->client[rig.c->clients - 1], *k = client_open(rig.c, 0);
    cjose_jwk_t *other = fake_key_new("first");
    const char *token = token_of(other, "{}");
    fake_issuer.requests = 0;
    for (int round = 0; round < 50; round++) {
        for (int i = 0; i < 100; i++) client_sendf(k, "AUTH %s", token);
        for (int i = 0; i < 100; i++) expect_start(k, "-");
    }
    client_sendf(renewing, "AUTH %s", token_of(rig.key, "{}"));

    expect_start(renewing, OK);
    assert_in_range(counter("oidc_rejections"), 400, 1000);
    assert_int_equal(counter("oidc_rejections") + counter("oidc_unchecked"), 5000);
    assert_int_equal(fake_issuer.requests, 2);
    cluster_run(rig.c, 100);
    try_login("", token_of(rig.key, "{}"), OK);
    cjose_jwk_release(other);
}

REMEDY(ISSUER_KEYS, the_issuer_comes_back)
{
    remedy_prepare(r, 1);
    configure(r->c);
    remedy_boot(r);
    remedy_call(r, "ACL SETUSER oidc:ann on");
    fake_issuer.is_down = true;
    remedy_await(r, 100);
    assert_non_null(strstr(r->text, "only tokens with known keys work"));
    assert_non_null(strstr(r->text, "connection refused"));
    try_login("", token_of(rig.key, "{}"), OK);
    remedy_follow(r, "Restore the issuer");
    fake_issuer.is_down = false;
    remedy_await_clear(r);
    unconfigure();
}
