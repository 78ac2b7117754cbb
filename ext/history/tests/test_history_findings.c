/* The findings that the history adds to `synod doctor`. */
#include "remedy.h"

#include "redis/command/command.h"
#include "node/core/core.h"

static void write_once(struct remedy *r)
{
    remedy_call(r, "INCR n");
    cluster_run(r->c, 1000);
}

REMEDY(SLOW_COMMANDS, commands_become_fast_when_the_other_finding_is_resolved)
{
    remedy_start(r, 1);
    world_disk(r->c->w, 0)->write_ns = 600 * MILLISECOND;
    r->load = write_once;
    remedy_await(r, 330);
    remedy_follow(r, "Resolve any other warning");
    world_disk(r->c->w, 0)->write_ns = MILLISECOND;
    assert_non_null(strstr((const char *)r->reply.data, "slow-sync"));
}

/* Expects findings that match the glob `pattern`, and that lack `absent` unless that is NULL. */
static void expect_findings(struct remedy *r, const char *pattern, const char *absent)
{
    const char *got = remedy_call(r, "SYNOD STATUS FINDINGS");
    if (!bytes_glob(bytes_str(pattern), bytes_str(got), false) || (absent && strstr(got, absent)))
        fail_msg("%s", got);
}

TEST(past_trouble_is_mentioned_for_six_hours_even_after_a_restart)
{
    struct remedy r = {.c = &r.own};
    remedy_prepare(&r, 2);
    remedy_boot(&r);
    struct client *k = client_open(r.c, 0);
    for (int s = 0; s < 16; s++) client_sendf(k, "KEYS 0"), cluster_run(r.c, 1000);
    bool has_incidents = command_named("synod|incidents");

    cluster_kill(r.c, 1), cluster_run(r.c, 20000);
    cluster_start(r.c, 1), cluster_run(r.c, 20000);
    expect_findings(&r, has_incidents ? "*past-outage*past-incident*" : "*past-outage*",
                    "past-crash");

    cluster_kill(r.c, 0), cluster_start(r.c, 0), cluster_run(r.c, 5000);
    expect_findings(
        &r, has_incidents ? "*past-crash*past-outage*past-incident*" : "*past-crash*past-outage*",
        NULL);

    for (uint32_t i = 0; i < 2; i++) world_wall_jump(r.c->w, i, 6 * 3600000);
    cluster_run(r.c, 70000);
    expect_findings(&r, "*", "past-");
    cluster_deinit(r.c);
    buf_deinit(&r.reply);
}
