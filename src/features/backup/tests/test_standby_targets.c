/* Measures a standby in simulated time, with the default settings: its lag, its downloads after an
 * outage, and the duration of a forced promotion. Each test prints its figures. */
#include "standby_fixture.h"

#include "features/backup/standby/promotion_client.h"
#include "features/backup/standby/applier.h"
#include "redis/protocol/reply.h"
#include "redis/protocol/reply_parse.h"

#include <inttypes.h>

#define DEFAULT_INTERVAL_MS 1000
#define STORE_CALL_MS       20

/* The standby's connection to the primary's archive. Its calls take time, and it counts bytes. */
struct meter {
    struct object_store base; /* must be the first field */
    struct site *site;
    uint64_t got_bytes;
};

struct pair {
    struct object_bucket *bucket;
    struct site a, b;
    struct meter meter;
    int keys;
};

/* ---- the store ---- */

static struct object_store *begin_call(struct object_store *store)
{
    struct site *s = ((struct meter *)store)->site;
    world_delay_work(s->c.w, cluster_leader(&s->c, 0), STORE_CALL_MS * MILLISECOND);
    return s->source;
}

static enum object_status meter_put(struct object_store *store, const char *name, struct bytes data,
                                    bool if_absent, struct object_error *error)
{
    struct object_store *inner = begin_call(store);
    return inner->ops->put(inner, name, data, if_absent, error);
}

static enum object_status meter_get(struct object_store *store, const char *name, size_t size_max,
                                    struct buf *out, struct object_error *error)
{
    struct object_store *inner = begin_call(store);
    enum object_status status = inner->ops->get(inner, name, size_max, out, error);
    if (status == OBJECT_DONE) ((struct meter *)store)->got_bytes += out->size;
    return status;
}

static enum object_status meter_list(struct object_store *store,
                                     const struct object_listing *listing,
                                     struct object_error *error)
{
    struct object_store *inner = begin_call(store);
    return inner->ops->list(inner, listing, error);
}

static struct object_store *open_meter(void *meter, const char *source, const char *endpoint,
                                       struct object_error *error)
{
    (void)source, (void)endpoint, (void)error;
    return meter;
}

static void set_reachable(struct pair *t, bool reachable)
{
    object_memory_set_faults(t->b.source, (struct object_faults){.unreachable = !reachable});
}

/* ---- the clusters ---- */

static void write_keys(struct pair *t, int count)
{
    for (int i = 0; i < count; i++, t->keys++)
        client_sendf(t->a.client, "MSET k%d %016" PRIx64 "%016" PRIx64 " last%d %d", t->keys,
                     prng_u64(&t->a.random), prng_u64(&t->a.random), t->keys % 16, t->keys);
    for (int i = 0; i < count; i++) client_expect(t->a.client, "+OK\r\n");
}

static void write_for(struct pair *t, int ms)
{
    for (int64_t end = site_now_ms(&t->a) + ms; site_now_ms(&t->a) < end; cluster_run(&t->a.c, 40))
        write_keys(t, 10);
}

static int64_t point_ms(struct pair *t)
{
    uint32_t leader = cluster_leader(&t->b.c, 0);
    const struct applier_status *s =
        leader == UINT32_MAX ? NULL : applier_status(t->b.c.member[leader].node);
    return s ? s->state.point_ms : 0;
}

static void await_current(struct pair *t)
{
    int64_t ms = site_await_point(&t->a);
    AWAIT(&t->b, point_ms(t) >= ms);
}

/* The standby has no backup of its own, so everything in the bucket is the primary's. */
static void start(struct pair *t, int keys)
{
    static const struct object_store_ops ops = {meter_put, meter_get, meter_list};
    *t = (struct pair){object_bucket_new(1), .meter = {{&ops, .location = "memory"}, &t->b}};
    site_prepare(&t->a, t->bucket, NULL, 3, 4);
    for (uint32_t i = 0; i < 3; i++) t->a.c.member[i].config.startup_settings = (struct bytes){0};
    site_boot(&t->a);
    site_await_backup(&t->a);
    for (int left = keys; left > 0; left -= 100) write_keys(t, 100);
    (void)site_await_point(&t->a);
    struct archive archive = site_archive(&t->a);
    site_prepare(&t->b, t->bucket, &t->a, 3, 2);
    for (uint32_t i = 0; i < 3; i++) {
        struct node_config *c = &t->b.c.member[i].config;
        c->startup_settings = (struct bytes){0};
        c->backup_store = NULL;
        c->standby = (struct node_standby_config){open_meter, &t->meter};
    }
    t->b.c.standby_source = "memory";
    (void)cluster_restore(&t->b.c, &archive, (struct restored_point){0});
    site_boot(&t->b);
    await_current(t);
}

static void stop(struct pair *t)
{
    site_deinit(&t->b), site_deinit(&t->a);
    object_bucket_free(t->bucket);
}

/* Destroys the primary. Returns the time from then until the command has ended. */
static int64_t force_ms(struct pair *t)
{
    struct promotion p = {.kind = PROMOTION_FORCED};
    struct promotion_step s;
    struct buf text = {0};
    int64_t began_ms = site_now_ms(&t->b);
    for (uint32_t i = 0; i < t->a.c.nodes; i++) cluster_kill(&t->a.c, i);
    while ((s = promotion_next(&p)).action == PROMOTION_SEND) {
        assert_true(site_now_ms(&t->b) < began_ms + 60000);
        cluster_run(&t->b.c, s.delay_ms);
        buf_clear(&text);
        reply_array(&(struct reply){&text, 2}, s.argc);
        for (uint32_t i = 0; i < s.argc; i++) reply_bulk(&(struct reply){&text, 2}, s.argv[i]);
        client_send(t->b.client, buf_bytes(&text));
        struct parsed_reply got = reply_parse(client_reply(t->b.client, &text));
        promotion_reply(&p, got.type == REPLY_TYPE_ERROR, got.bytes);
    }
    if (s.action != PROMOTION_DONE) fail_msg("%s", p.message);
    client_check(t->b.client, "MSET a 1 b 2", "+OK\r\n");
    buf_deinit(&text);
    return site_now_ms(&t->b) - began_ms;
}

/* ---- tests ---- */

TEST(the_lag_stays_below_two_backup_intervals, CI)
{
    struct pair t;
    int64_t sum_ms = 0, most_ms = 0, samples = 200;
    start(&t, 100);
    for (int i = 0; i < samples; i++) {
        write_for(&t, 1);
        int64_t lag_ms = site_now_ms(&t.a) - point_ms(&t);
        sum_ms += lag_ms;
        if (lag_ms > most_ms) most_ms = lag_ms;
    }
    print_message("lag: %" PRId64 " ms on average, at most %" PRId64 " ms\n", sum_ms / samples,
                  most_ms);
    assert_true(most_ms < 2 * DEFAULT_INTERVAL_MS);
    stop(&t);
}

/* The leader of group 1 is paused until the step gives up its first attempt. */
TEST(a_step_that_stalls_once_is_retried_without_a_long_back_off, CI)
{
    struct pair t;
    start(&t, 100);
    struct cluster *c = &t.b.c;
    for (uint32_t i = 0; i < 3; i++) { /* the pause must not look like a failure */
        cluster_kill(c, i);
        c->member[i].config.timing.lease_ms = c->member[i].config.timing.election_ms = 2000;
        c->member[i].config.timing.heartbeat_ms = 250;
    }
    site_boot(&t.b);
    cluster_run(c, 5000);
    await_current(&t);
    uint32_t applier = cluster_leader(c, 0), slow = cluster_leader(c, 1);
    const uint64_t *stalls = &c->member[applier].node->stats.txn_stalled;
    assert_int_not_equal(applier, slow);
    for (int round = 0; round < 4; round++) {
        uint64_t stalls_before = *stalls;
        write_keys(&t, 10);
        uint64_t got_bytes = t.meter.got_bytes;
        AWAIT(&t.b, t.meter.got_bytes > got_bytes);
        world_pause(c->w, slow, SECOND);
        AWAIT(&t.b, *stalls > stalls_before);
        world_resume(c->w, slow);
        int64_t before_ms = point_ms(&t);
        cluster_run(c, 100);
        assert_true(point_ms(&t) > before_ms);
        await_current(&t);
    }
    stop(&t);
}

TEST(after_an_outage_the_standby_fetches_little_more_than_the_missed_log, VERIFY)
{
    struct pair t;
    start(&t, 2000);
    for (int restarts = 0; restarts < 2; restarts++) {
        set_reachable(&t, false);
        uint64_t stored = object_bucket_stats(t.bucket).put_bytes, got = t.meter.got_bytes;
        write_for(&t, 10000);
        for (uint32_t i = 0; restarts && i < 3; i++) cluster_kill(&t.b.c, i);
        if (restarts) site_boot(&t.b);
        set_reachable(&t, true);
        await_current(&t);
        stored = object_bucket_stats(t.bucket).put_bytes - stored;
        got = t.meter.got_bytes - got;
        print_message("outage%s: fetched %" PRIu64 " bytes for %" PRIu64 "\n",
                      restarts ? " with a restart" : "", got, stored);
        assert_true(got * 10 <= stored * 12);
    }
    stop(&t);
}

TEST(a_forced_promotion_takes_less_than_two_seconds_at_any_size, VERIFY)
{
    for (int keys = 100; keys <= 10000; keys *= 100) {
        struct pair t;
        start(&t, keys);
        write_for(&t, 1500);
        int64_t ms = force_ms(&t);
        print_message("forced promotion with %d keys: %" PRId64 " ms\n", keys, ms);
        assert_true(ms < 2000);
        stop(&t);
    }
}

TEST(a_forced_promotion_without_the_store_takes_less_than_ten_seconds)
{
    struct pair t;
    start(&t, 100);
    set_reachable(&t, false);
    int64_t ms = force_ms(&t);
    print_message("forced promotion without the store: %" PRId64 " ms\n", ms);
    assert_true(ms < 10000);
    stop(&t);
}
