/* A machine that was paused with its clocks stopped cannot know that it has missed a change of
 * users or functions (G16). */
#include "cluster.h"

#define OK "+OK\r\n"
#define LIBRARY(v)                                                                                 \
    "FUNCTION LOAD REPLACE \"#!lua name=l\\nredis.register_function('f', function(keys) "          \
    "for _, k in ipairs(keys) do redis.call('set', k, '" v "') end end)\""

struct trial {
    const char *change, *changed; /* the operator's command, and its reply */
    const char *command;          /* what the paused node's client sends afterwards */
};

/* The client may lose its connection, but `a` must not be read or get the value "old". */
static void run_trial(const struct trial *t, bool pauses_leader, uint32_t change_after_ms,
                      uint32_t isolated_ms)
{
    struct cluster c;
    SCOPED_BUF reply = {};
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 3000);
    uint32_t paused = (cluster_leader(&c, 1) + !pauses_leader) % 3; /* group 1 has `a` */
    struct client *admin = client_open(&c, (paused + 1) % 3), *k = client_open(&c, paused);
    client_check(admin, "ACL SETUSER ann on >pw ~* +@all\r\n" LIBRARY("old"), OK "$1\r\nl\r\n");
    client_check(k, "AUTH ann pw\r\nFCALL f 1 a\r\nFCALL f 2 a b\r\nSET a secret",
                 OK "$-1\r\n$-1\r\n" OK);
    cluster_run(&c, 2000);

    world_pause_with_clock(c.w, paused, 60 * SECOND);
    cluster_run(&c, change_after_ms);
    client_check(admin, t->change, t->changed);
    cluster_isolate(&c, paused, isolated_ms);
    client_sendf(k, "%s", t->command);
    world_resume(c.w, paused);
    cluster_run(&c, isolated_ms);
    cluster_isolate(&c, paused, false);
    cluster_run(&c, 3000);

    client_sendf(admin, "GET a");
    if (bytes_glob(BYTES("*old*"), client_reply(admin, &reply), false) ||
        bytes_glob(BYTES("*secret*"), buf_bytes(&k->got), false))
        fail_msg("%s used the old rules (leader %d, change after %u ms, isolated for %u ms)",
                 t->command, pauses_leader, change_after_ms, isolated_ms);
    cluster_deinit(&c);
}

static void run_trials(const struct trial *t)
{
    for (int variant = 0; variant < 8; variant++)
        run_trial(t, variant & 1, variant & 2 ? 1000 : 0, variant & 4 ? 100 : 0);
}

TEST(a_paused_node_runs_no_command_with_a_right_that_was_revoked_meanwhile)
{
    run_trials(&(struct trial){"ACL SETUSER ann -set", OK, "SET a old"});
    run_trials(&(struct trial){"ACL SETUSER ann -get", OK, "GET a"});
}

TEST(a_paused_node_runs_no_transaction_for_a_user_that_was_removed_meanwhile, CI)
{
    run_trials(&(struct trial){"ACL DELUSER ann", ":1\r\n", "MSET a old b old"});
    run_trials(&(struct trial){"ACL SETUSER ann resetkeys", OK, "MGET a b"});
}

TEST(a_paused_node_runs_no_function_that_was_replaced_meanwhile, CI)
{
    static const char *const calls[] = {"FCALL f 1 a", "FCALL f 2 a b",
                                        "MULTI\r\nFCALL f 1 a\r\nEXEC", "IDEMPOTENT t FCALL f 1 a"};
    for (size_t i = 0; i < sizeof calls / sizeof *calls; i++)
        run_trials(&(struct trial){LIBRARY("new"), "$1\r\nl\r\n", calls[i]});
}
