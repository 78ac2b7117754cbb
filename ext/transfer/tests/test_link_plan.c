/* The decisions of `synod link`. ext/transfer/tests/links.py runs the command against real
 * clusters. */
#include "base/prng.h"
#include "ext/transfer/link/plan.h"
#include "test.h"

#define ID(ms) ((struct stream_id){ms, 0})

/* ---- streams ---- */

/* The link has delivered the entries 1 to 10. */
static const struct link_mark ten = {.position = {10}, .entries = 10, .digest = 7};

static enum link_verdict check(struct link_stream_view v)
{
    return link_stream_check(&ten, &v);
}

#define CHECK(...) check((struct link_stream_view){__VA_ARGS__})

TEST(a_stream_continues_if_only_entries_before_the_last_delivered_one_were_removed)
{
    assert_int_equal(CHECK(15, 15, {15}, {0}, 7, 5), LINK_CONTINUES);
    assert_int_equal(CHECK(15, 6, {15}, {0}, 7, 5), LINK_CONTINUES);
    assert_int_equal(CHECK(15, 14, {15}, {9}, 7, 5), LINK_CONTINUES);
    assert_int_equal(link_stream_check(&(struct link_mark){0}, &(struct link_stream_view){0}),
                     LINK_CONTINUES);
}

TEST(a_removed_entry_that_was_not_delivered_is_a_gap)
{
    assert_int_equal(CHECK(15, 4, {15}, {0}, 0, 4), LINK_GAP);
    assert_int_equal(CHECK(15, 0, {15}, {0}, 0, 0), LINK_GAP);
    assert_int_equal(CHECK(15, 14, {15}, {14}, 7, 4), LINK_GAP);
    /* Trimming with ACKED can leave a hole without raising the deleted id. */
    assert_int_equal(CHECK(15, 14, {15}, {0}, 7, 4), LINK_GAP);
    struct link_mark accepted = {.position = {10}, .entries = 11, .digest = 7};
    assert_int_equal(
        link_stream_check(&accepted, &(struct link_stream_view){15, 14, {15}, {14}, 7, 4}),
        LINK_CONTINUES);
}

TEST(a_source_with_another_history_does_not_continue)
{
    assert_int_equal(CHECK(8, 8, {8}, {0}, 0, 0), LINK_REWOUND);
    assert_int_equal(CHECK(30, 30, {40}, {0}, 0, 22), LINK_REWOUND);
    assert_int_equal(CHECK(0, 0, {0}, {0}, 0, 0), LINK_REWOUND);
    assert_int_equal(CHECK(15, 15, {15}, {0}, 9, 5), LINK_REPLACED);
    assert_int_equal(CHECK(3, 3, {22}, {0}, 0, 3), LINK_REPLACED);
    assert_int_equal(CHECK(30, 30, {49}, {0}, 0, 30), LINK_REPLACED);
}

TEST(matching_counters_do_not_replace_the_last_delivered_entry)
{
    assert_int_equal(CHECK(15, 5, {15}, {0}, 0, 5), LINK_UNPROVEN);
    assert_int_equal(CHECK(15, 14, {15}, {10}, 0, 5), LINK_UNPROVEN);
    assert_int_equal(CHECK(10, 0, {10}, {0}, 0, 0), LINK_UNPROVEN);
}

TEST(a_stream_with_another_origin_does_not_continue_even_if_all_else_matches)
{
    struct link_mark m = {.position = {10}, .entries = 10, .origin = 5};
    struct link_stream_view v = {12, 2, {12}, {0}, 0, 2, 5};
    assert_int_equal(link_stream_check(&m, &v), LINK_CONTINUES);
    v.origin = 0;
    assert_int_equal(link_stream_check(&m, &v), LINK_CONTINUES);
    v.origin = 6;
    assert_int_equal(link_stream_check(&m, &v), LINK_REPLACED);
    assert_int_equal(link_stream_skip(&m, &v, LINK_REPLACED), 10);
    assert_int_equal(link_stream_check(&m, &v), LINK_CONTINUES);
}

TEST(only_entries_that_were_delivered_long_enough_ago_are_trimmed)
{
    struct link_trim t = {0};
    assert_int_equal(link_stream_plan_trim(&t, ID(5), 9000, 0).ms, 0);
    assert_int_equal(link_stream_plan_trim(&t, ID(5), 9000, 1000).ms, 0);
    assert_int_equal(link_stream_plan_trim(&t, ID(8), 9999, 1000).ms, 0);
    assert_int_equal(link_stream_plan_trim(&t, ID(8), 10000, 1000).ms, 5);
    assert_int_equal(link_stream_plan_trim(&t, ID(8), 11000, 1000).ms, 8);
}

TEST(a_time_from_the_future_does_not_end_trimming)
{
    struct link_trim t = {ID(5), 1000000};
    assert_int_equal(link_stream_plan_trim(&t, ID(8), 9000, 1000).ms, 0);
    assert_int_equal(link_stream_plan_trim(&t, ID(8), 10000, 1000).ms, 5);
}

TEST(skipping_a_gap_counts_the_missing_entries)
{
    struct link_mark m = ten;
    struct link_stream_view v = {25, 4, {25}, {0}, 0, 4};
    assert_int_equal(link_stream_skip(&m, &v, link_stream_check(&m, &v)), 11);
    assert_int_equal(link_stream_check(&m, &v), LINK_CONTINUES);
    assert_int_equal(m.position.ms, 10);
}

TEST(a_new_stream_with_lower_ids_continues_behind_the_destinations_last_id)
{
    struct link_mark m = {ID(10), ID(10), 10, 7};
    struct link_stream_view v = {3, 3, {3}};
    struct client_reply fields[2] = {{CLIENT_BULK}},
                        entry[] = {{CLIENT_BULK}, {CLIENT_ARRAY, .count = 2, .items = fields}};
    struct link_batch b = {0};
    assert_int_equal(link_stream_skip(&m, &v, link_stream_check(&m, &v)), 3);
    assert_int_equal(m.position.ms, 3);
    link_batch_entry(&b, BYTES("s"),
                     &(struct client_reply){CLIENT_ARRAY, .count = 2, .items = entry}, ID(4), &m);
    assert_true(m.position.ms == 4 && m.top.ms == 10 && m.top.seq == 1 && m.entries == 4);
    link_batch_clear(&b);
}

TEST(the_count_of_a_read_follows_the_size_of_the_entries)
{
    assert_int_equal(link_read_count(64, 64, 6400, 1 << 20), 256);
    assert_int_equal(link_read_count(4096, 4096, 4096, 1 << 20), 4096);
    assert_int_equal(link_read_count(64, 2, 8 << 20, 1 << 20), 1);
    assert_int_equal(link_read_count(64, 0, 5, 1 << 20), 64);
}

TEST(ids_and_foreign_checkpoints_are_validated)
{
    struct stream_id id;
    struct link_checkpoint c;
    assert_true(link_id_parse(BYTES("18446744073709551615-3"), &id) && id.ms == UINT64_MAX);
    const char *bad[] = {"", "-", "1", "1-", "-1", "1-x", "18446744073709551616-0"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        assert_false(link_id_parse(bytes_str(bad[i]), &id));
    struct client_reply pair[] = {{CLIENT_BULK, .text = BYTES("version")},
                                  {CLIENT_BULK, .text = BYTES("1")}};
    assert_false(
        link_checkpoint_parse(&(struct client_reply){CLIENT_ARRAY, .count = 2, .items = pair}, &c));
    assert_true(link_checkpoint_parse(&(struct client_reply){CLIENT_ARRAY}, &c) && !c.version);
}

/* ---- feeds ---- */

/* Adds the entry with this id, whose fields are the words of `text`. */
static bool try_add(struct link_window *w, uint64_t id, const char *text, size_t bytes_max)
{
    struct client_reply fields[32], entry[2];
    char name[LINK_ID_MAX];
    size_t count = 0;
    for (size_t size; *text; text += size + (text[size] != 0))
        fields[count++] =
            (struct client_reply){CLIENT_BULK, .text = bytes_of(text, size = strcspn(text, " "))};
    entry[0] = (struct client_reply){CLIENT_BULK, .text = bytes_str(link_id_text(ID(id), name))};
    entry[1] = (struct client_reply){CLIENT_ARRAY, .count = count, .items = fields};
    return link_window_add(w, &(struct client_reply){CLIENT_ARRAY, .count = 2, .items = entry},
                           bytes_max);
}

static void add(struct link_window *w, uint64_t id, const char *text, size_t bytes_max)
{
    assert_true(try_add(w, id, text, bytes_max));
}

/* Returns the arguments, each followed by a space. */
static const char *words(const struct buf *blobs)
{
    static char text[1 << 16];
    char *end = text;
    *end = 0;
    for (struct reader r = reader_of(buf_bytes(blobs)); reader_remaining(&r);) {
        struct bytes word = reader_blob(&r);
        end += sprintf(end, "%.*s ", (int)word.size, (const char *)word.data);
    }
    return text;
}

static struct link_window window;
static struct link_cut cut;

/* Plans the first cut of a feed with these entries, which end with NULL. */
static void plan(const char *const *entries, size_t bytes_max)
{
    const struct link_checkpoint start = {0};
    link_window_reset(&window, &start, 0);
    for (size_t i = 0; entries[i] && !window.full; i++) add(&window, i + 1, entries[i], bytes_max);
    link_window_plan(&window, &start, &cut);
}

#define MARKER    "op marker time 10 snapshot done"
#define PLAN(...) plan((const char *[]){__VA_ARGS__, NULL}, SIZE_MAX)

TEST(a_key_gets_only_the_commands_for_its_final_state)
{
    PLAN("key s type string time 1 value old", "key h type hash time 1 fields changed +lost 1",
         "key h type hash time 2 expire 5 fields all +a 1 +b 2", "key s type none time 2",
         "key h type hash time 3 expire 99 fields changed -a _ +c 3",
         "key t type string time 3 expire 77 value new", "db 1 key other type none time 3",
         "key x:{synod-link} type none time 3", MARKER);
    assert_string_equal(words(&cut.batch.commands),
                        "2 DEL h 6 HSET h a 1 b 2 3 HDEL h a 4 HSET h c 3 3 PEXPIREAT h 99 "
                        "2 DEL s 3 SET t new 3 PEXPIREAT t 77 ");
    assert_int_equal(cut.batch.guards.size + cut.fetch.size, 0);
}

TEST(a_document_and_the_expiry_times_of_fields_need_no_fetch)
{
    PLAN("key d type ReJSON-RL value [1] time 1",
         "key h type hash fields changed +a 1 @a 77 +b 2 time 2", MARKER);
    assert_string_equal(words(&cut.batch.commands),
                        "2 DEL d 4 JSON.SET d $ [1] 4 HSET h a 1 6 HPEXPIREAT h 77 FIELDS 1 a 4 "
                        "HSET h b 2 2 PERSIST h ");
    assert_int_equal(cut.fetch.size, 0);
}

TEST(values_that_the_events_lack_are_fetched_once)
{
    PLAN("key l type list time 1", "key l type list time 2", "key s type string time 1 omitted 1",
         "key h type hash time 1 fields all ?big _", "key h type hash time 2 fields changed +a 1",
         "key z type zset time 1", "key z type none time 2", MARKER);
    EXPECT_BYTES(buf_bytes(&cut.fetch), "\1h\1l\1s");
    assert_string_equal(words(&cut.batch.commands), "2 DEL z ");
}

TEST(an_event_of_an_unknown_form_is_fetched_and_any_other_unknown_entry_is_rejected)
{
    PLAN("key a type hash time 1 commands HSET length 1", "key b type hash time 1",
         "key c type hash time 1 fields some +f 1", "key d type hash time 1 fields changed *f 1",
         "key e type string time 1 value x offset 5", "key f type hash time 1 fields all omitted 1",
         "key g type none time 1 token 7", MARKER);
    EXPECT_BYTES(buf_bytes(&cut.fetch), "\1a\1b\1c\1d\1e\1f\1g");
    assert_int_equal(cut.batch.commands.size, 0);
    const char *unknown[] = {"op overflow", "op swapdb time 11", "op flushall time 11",
                             "op move first-slot 0 last-slot 9 time 11", "key a type none"};
    for (size_t i = 0; i < sizeof unknown / sizeof *unknown; i++)
        assert_false(try_add(&window, 99, unknown[i], SIZE_MAX));
    assert_int_equal(window.last.ms, 8);
}

TEST(the_fields_of_a_hash_are_written_in_the_order_of_its_events)
{
    PLAN("key h type hash time 1 fields all +z 1 +a 2 +m 3", "key b type none time 1",
         "key h type hash time 2 fields changed -z _ +y 4 +z 5 +b 6", MARKER);
    assert_string_equal(words(&cut.batch.commands), "2 DEL b 2 DEL h 8 HSET h z 1 a 2 m 3 3 HDEL h "
                                                    "z 8 HSET h y 4 z 5 b 6 ");
}

TEST(changed_fields_are_merged_only_into_an_existing_hash)
{
    PLAN("key a type hash time 1 fields changed +f 1", "key b type hash time 1 fields changed",
         MARKER);
    assert_string_equal(words(&cut.batch.guards), "h a  h b  ");
    struct client_reply b = {CLIENT_BULK, .text = BYTES("b")};
    assert_true(link_window_refetch(&window,
                                    &(struct client_reply){CLIENT_ARRAY, .count = 1, .items = &b}));
    link_window_plan(&window, &(struct link_checkpoint){0}, &cut);
    EXPECT_BYTES(buf_bytes(&cut.fetch), "\1b");
    assert_string_equal(words(&cut.batch.commands), "4 HSET a f 1 2 PERSIST a ");
}

TEST(there_is_a_skew_only_if_the_sources_clock_is_provably_behind)
{
    const struct link_clock near = {0, 100}, slow = {-20000, 20000}, ahead = {9000, 9100};
    assert_int_equal(link_clock_skew_ms(near, near), 0);
    assert_int_equal(link_clock_skew_ms(slow, ahead), 0);
    assert_int_equal(link_clock_skew_ms(near, ahead), 9100);
    assert_int_equal(link_clock_skew_ms(ahead, near), 0);
}

TEST(expiry_times_are_shifted_and_those_from_a_clock_that_was_set_since_are_fetched)
{
    const struct link_checkpoint start = {0};
    link_window_reset(&window, &start, 0);
    window.source_ms = 500, window.skew_ms = 7000;
    add(&window, 1, "key a type hash time 9000 expire 600 fields all +f 1 @f 550", SIZE_MAX);
    add(&window, 2, "key b type string time 9000 expire 400 value 1", SIZE_MAX);
    add(&window, 3, "key c type string time 9000 expire 9100 value 1", SIZE_MAX);
    add(&window, 4, "op marker time 9001 snapshot done", SIZE_MAX);
    link_window_plan(&window, &start, &cut);
    assert_string_equal(words(&cut.batch.commands),
                        "2 DEL a 4 HSET a f 1 6 HPEXPIREAT a 7550 FIELDS 1 f 3 PEXPIREAT a 7600 ");
    EXPECT_BYTES(buf_bytes(&cut.fetch), "\1b\1c");
}

TEST(waiting_events_with_expiry_times_are_fetched_after_a_clock_was_set)
{
    const struct link_checkpoint start = {0};
    link_window_reset(&window, &start, 0);
    window.source_ms = 9000;
    add(&window, 1, "key a type hash time 9000 fields all +f 1 @f 9550", SIZE_MAX);
    add(&window, 2, "key b type string time 9000 expire 9400 value 1", SIZE_MAX);
    add(&window, 3, "key c type string time 9000 value 1", SIZE_MAX);
    add(&window, 4, "op marker time 9001 snapshot done", SIZE_MAX);
    link_window_set_skew(&window, 70000);
    link_window_set_skew(&window, 70100);
    link_window_plan(&window, &start, &cut);
    assert_int_equal(cut.fetch.size, 0);
    link_window_set_skew(&window, 0);
    link_window_plan(&window, &start, &cut);
    assert_string_equal(words(&cut.batch.commands), "3 SET c 1 ");
    EXPECT_BYTES(buf_bytes(&cut.fetch), "\1a\1b");
}

TEST(a_flush_of_the_links_database_needs_a_copy_once_it_is_due)
{
    PLAN("op flushdb db 1 first-slot 0 time 1", "op flushall first-slot 0 time 10", MARKER);
    assert_false(cut.flushed);
    PLAN("op flushall first-slot 0 time 9", MARKER);
    assert_true(cut.flushed);
}

#define LOW_HALF  "op flushall first-slot 0 last-slot 8191 time 5"
#define HIGH_HALF "op flushall first-slot 8192 last-slot 16383 time 5"

TEST(a_flush_needs_no_copy_if_the_cut_has_all_its_entries_and_all_later_values)
{
    const struct link_checkpoint following = {.state = LINK_FOLLOWING};
    PLAN("key a slot 8191 type string time 5 value old", LOW_HALF,
         "key b slot 0 type string time 5 value new", "key c slot 8192 type list time 5", HIGH_HALF,
         "key d slot 9000 type string time 6 value new", MARKER);
    assert_true(cut.needs_copy);
    link_window_plan(&window, &following, &cut);
    assert_true(cut.flushed && !cut.needs_copy);
    assert_string_equal(words(&cut.batch.commands), "3 SET b new 3 SET d new ");
    PLAN(HIGH_HALF, MARKER);
    link_window_plan(&window, &following, &cut);
    assert_true(cut.needs_copy);
    PLAN(LOW_HALF, HIGH_HALF, "key l slot 1 type list time 6", MARKER);
    link_window_plan(&window, &following, &cut);
    assert_true(cut.needs_copy);
}

TEST(patterns_overlap_only_if_that_is_certain)
{
#define OVERLAP(a, b) link_patterns_overlap(BYTES(a), BYTES(b))
    assert_true(OVERLAP("k:*", "k:a*") && OVERLAP("k:?x", "k:*") && OVERLAP("*", "k"));
    assert_true(OVERLAP("k*:a", "k*:a"));
    assert_false(OVERLAP("k:a*", "k:b*") || OVERLAP("k:[a-m]*", "k:[n-z]*"));
    assert_false(OVERLAP("k*:a", "k*:b") || OVERLAP("shop1:*", "shop17:*") || OVERLAP("", "k*"));
}

TEST(a_cut_that_is_not_consistent_says_so)
{
    plan((const char *[]){"key a type none time 4", "key b type none time 4", NULL}, 1);
    assert_true(cut.divided && cut.next.ahead_ms == 4 && cut.next.position.ms == 1);
    assert_string_equal(words(&cut.batch.commands), "2 DEL a ");
    PLAN("op marker time 10 snapshot running");
    assert_int_equal(cut.next.ahead_ms, 10);
}

enum { KEYS = 4, ENTRIES = 300 };

/* Each key counts the transactions. The groups lag by different times, and a marker follows the
 * slowest. `seed` chooses the order. */
static void write_feed(uint64_t seed, char feed[ENTRIES][80])
{
    struct prng rng;
    unsigned sent[KEYS] = {0}, marker = 0;
    prng_init(&rng, seed);
    for (size_t i = 0; i < ENTRIES; i++) {
        unsigned key = (unsigned)prng_below(&rng, KEYS), slowest = sent[0];
        for (unsigned k = 0; k < KEYS; k++) slowest = sent[k] < slowest ? sent[k] : slowest;
        if (slowest >= marker && prng_below(&rng, 5) == 0)
            sprintf(feed[i], "op marker time %u snapshot done", marker = slowest + 1);
        else
            sent[key]++,
                sprintf(feed[i], "key %u type string time %u value %u", key, sent[key], sent[key]);
    }
}

TEST(every_cut_has_whole_transactions_once_wherever_the_link_restarts)
{
    static char feed[ENTRIES][80];
    for (uint64_t seed = 1; seed <= 50; seed++) {
        struct link_checkpoint c = {0};
        unsigned value[KEYS] = {0}, key, n, restarts = 0;
        write_feed(seed, feed);
        link_window_reset(&window, &c, 0);
        while (window.last.ms < ENTRIES) {
            add(&window, window.last.ms + 1, feed[window.last.ms], SIZE_MAX);
            if (window.marker_ms == c.complete_ms) continue;
            link_window_plan(&window, &c, &cut);
            for (const char *at = words(&cut.batch.commands); (at = strstr(at, "SET ")); at++) {
                assert_int_equal(sscanf(at, "SET %u %u", &key, &n), 2);
                assert_true(n > value[key]);
                value[key] = n;
            }
            c = cut.next;
            for (key = 0; key < KEYS; key++) assert_int_equal(value[key], c.complete_ms - 1);
            link_window_advance(&window, &cut);
            if ((seed + restarts++) % 3) continue;
            link_window_reset(&window, &c, 0);
            for (uint64_t id = c.position.ms; id < ENTRIES && !strstr(feed[id], "marker"); id++)
                add(&window, id + 1, feed[id], SIZE_MAX);
            link_window_plan(&window, &c, &cut);
            assert_int_equal(cut.batch.items, 0);
        }
        assert_true(restarts > 3);
    }
}

TEST(only_the_same_feed_may_be_copied_again_without_the_operator)
{
    const struct link_checkpoint c = {.position = {10}, .created_ms = 5};
#define FEED(...) link_feed_check(&c, &(struct link_feed_view){__VA_ARGS__})
    assert_int_equal(FEED(5, {20}, {10}, true), LINK_CONTINUES);
    assert_int_equal(FEED(0, {20}, {0}, true), LINK_CONTINUES);
    assert_int_equal(FEED(5, {20}, {11}, false, true), LINK_GAP);
    assert_int_equal(FEED(5, {20}, {11}, false, false), LINK_UNPROVEN);
    assert_int_equal(FEED(6, {20}, {11}, false, true), LINK_REPLACED);
    assert_int_equal(FEED(0, {20}, {11}, false, true), LINK_UNPROVEN);
    assert_int_equal(FEED(5, {20}, {0}, false), LINK_REPLACED);
    assert_int_equal(FEED(5, {9}, {0}, true), LINK_REPLACED);
}
