/* The forecast of disk space, on made-up samples of six hours. */
#include "test.h"

#include "ext/history/history_trend.h"

#define GB      1000000000ll
#define STEP_MS 120000

static int64_t steady_fall(int step)
{
    return 30 * GB - step * (GB / 30);
}

static int64_t fall_with_a_gap(int step)
{
    return step > 40 && step < 130 ? -1 : steady_fall(step);
}

static int64_t one_import(int step)
{
    return step < 170 ? 90 * GB : 24 * GB;
}

static int64_t sawtooth(int step)
{
    return 30 * GB - step % 50 * (GB / 5);
}

static int64_t bytes_per_hour(int steps, int64_t (*free_bytes)(int step))
{
    struct history_trend t = {0};
    int64_t ms = 1700000000000;
    for (int i = 0; i < steps; i++, ms += STEP_MS) {
        struct history_sample s = {.value[HISTORY_DISK_FREE_BYTES] = (uint64_t)free_bytes(i)};
        if (free_bytes(i) >= 0) history_trend_add(&t, ms, ms + STEP_MS, &s);
    }
    return (int64_t)(history_trend_fill_rate(&t, ms, true) * 3600);
}

TEST(only_lasting_growth_is_extrapolated)
{
    assert_in_range(bytes_per_hour(180, steady_fall), GB / 100 * 95, GB / 100 * 105);
    assert_in_range(bytes_per_hour(500, steady_fall), GB / 100 * 95, GB / 100 * 105);
    assert_in_range(bytes_per_hour(180, fall_with_a_gap), GB / 100 * 90, GB / 100 * 105);
    assert_int_equal(bytes_per_hour(180, one_import), 0);
    assert_int_equal(bytes_per_hour(180, sawtooth), 0);
    assert_true(bytes_per_hour(20, steady_fall) < 0);
}
