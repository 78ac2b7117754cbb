/* The times that `synod restore --to` accepts. */
#include "test.h"

#include "base/date.h"
#include "features/backup/cli/backup_args.h"

#define NOW_MS INT64_C(1772375400000) /* 2026-03-01T14:30:00Z */

static void expect_time(const char *text, int64_t expected_ms)
{
    int64_t ms;
    if (!backup_time_parse(text, NOW_MS, &ms)) fail_msg("'%s' was rejected", text);
    assert_int_equal(ms, expected_ms);
}

TEST(a_date_is_read_in_its_own_zone_whatever_the_local_one_is)
{
    setenv("TZ", "LOCAL-9", 1);
    expect_time("2026-03-01T14:30:00Z", NOW_MS);
    expect_time("2026-03-01 14:30 UTC", NOW_MS);
    expect_time("2026-03-01 15:30:00.25 +01:00", NOW_MS + 250);
    expect_time("2026-03-01T11:00:00-0330", NOW_MS);
    expect_time("2026-03-02T00:30:00+10", NOW_MS);
}

TEST(a_fraction_is_rounded_down_so_that_no_later_write_is_restored)
{
    expect_time("2026-03-01T14:30:00.001999999Z", NOW_MS + 1);
    expect_time("1772375400.9999", NOW_MS + 999);
}

TEST(unix_times_and_durations_are_accepted)
{
    expect_time("1772375400", NOW_MS);
    expect_time("1772375400123", NOW_MS + 123);
    expect_time("10m ago", NOW_MS - 600000);
    expect_time("1.5s ago", NOW_MS - 1500);
}

TEST(ambiguous_and_impossible_times_are_rejected)
{
    static const char *const texts[] = {"",
                                        "2026-03-01",
                                        "2026-03-01T14:30:00",
                                        "2026-03-01T14:30:00 CET",
                                        "2026-03-01T14:30:00.Z",
                                        "2026-03-01T14:30:00+01:",
                                        "2026-03-01T14:30:00Z x",
                                        "2026-02-29T14:30:00Z",
                                        "2026-13-01T14:30:00Z",
                                        "2026-03-01T24:00:00Z",
                                        "2026-03-01T14:30:60Z",
                                        "20260301",
                                        "1772375400123456",
                                        "10 ago",
                                        "10m",
                                        "-10m ago",
                                        "99999d ago"};
    int64_t ms;
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++)
        if (backup_time_parse(texts[i], NOW_MS, &ms)) fail_msg("'%s' was accepted", texts[i]);
}

TEST(a_printed_time_can_be_given_back)
{
    char text[DATE_SIZE];
    assert_string_equal(date_format(NOW_MS + 7, DATE_EXACT, text), "2026-03-01T14:30:00.007Z");
    for (int64_t ms = NOW_MS; ms < 2 * NOW_MS; ms += INT64_C(1234567891))
        expect_time(date_format(ms, DATE_EXACT, text), ms);
}
