/* Compares the simulator's reference models with the real commands. For collections of many sizes,
 * each reply must equal the model's expectation. */
#include "redis/world.h"
#include "sim/unit/model.h"

/* Runs the RESP request and returns its reply. */
static struct bytes run(struct world *w, const struct buf *request)
{
    resp_reset(&w->args);
    assert_int_equal(resp_parse(&w->args, buf_bytes(request)), request->size);
    return world_run_raw(w, w->args.v, w->args.count);
}

/* Runs random commands. The clock sometimes lags, as another node's clock would, but never falls
 * behind the last write (shard/shard.h). */
static void run_seed(uint64_t seed, int commands)
{
    int64_t now_ms = 1700000000000, late_ms = 0, written_ms = 0;
    struct world w;
    struct prng random;
    struct buf request = {0}, expected = {0};
    world_init(&w);
    prng_init(&random, seed);
    struct model *t = model_new("key", &random);
    while (commands--) {
        buf_clear(&request), buf_clear(&expected);
        w.unchecked =
            prng_below(&random, 8); /* otherwise the command runs twice, with full checks */
        now_ms += (int64_t)prng_below(&random, 400);
        if (prng_below(&random, 10) == 0) late_ms = (int64_t)prng_below(&random, 3000);
        w.now_ms = now_ms - late_ms > written_ms ? now_ms - late_ms : written_ms;
        if (prng_below(&random, 3))
            model_next_write(t, (uint64_t)now_ms, &request, &expected);
        else
            model_next_read(t, (uint32_t)prng_below(&random, MODEL_READ_KINDS), (uint64_t)now_ms,
                            &request, &expected);
        struct bytes whole = run(&w, &request);
        if (w.wrote) written_ms = w.now_ms;
        if (!bytes_equal(whole, buf_bytes(&expected)) &&
            !model_accepts_reply(t, buf_bytes(&expected), whole))
            fail_msg("seed %d: %.*s returned %.*s, expected %.*s", (int)seed, (int)request.size,
                     (const char *)request.data, (int)whole.size, (const char *)whole.data,
                     (int)expected.size, (const char *)expected.data);
    }
    model_free(t);
    buf_deinit(&request), buf_deinit(&expected);
    world_deinit(&w);
}

TEST(collections_reply_as_their_reference_models_expect)
{
    for (uint64_t seed = 1; seed <= test_rounds(60); seed++) run_seed(seed, 600);
}
