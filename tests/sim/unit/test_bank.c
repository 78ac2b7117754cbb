/* The checker of the bank workload. Correct histories pass, and each kind of incorrect history is
 * caught. */
#include "test.h"
#include "base/prng.h"
#include "sim/checkers/bank_check.h"

#define TELLERS  3
#define ACCOUNTS 6

/* A correct, serial bank. Tests tamper with its state to produce incorrect histories. */
struct bank_model {
    struct bank_checker j;
    struct bank_view now;
    int64_t pair[2];
};

static void setup(struct bank_model *k)
{
    *k = (struct bank_model){0};
    bank_checker_init(&k->j, TELLERS, ACCOUNTS);
}

static void apply(struct bank_model *k, uint32_t teller, uint32_t serial, uint32_t low,
                  uint32_t high)
{
    uint32_t from = teller % 2 ? high : low, to = teller % 2 ? low : high;
    k->now.account[from] -= bank_amount(from, to);
    k->now.account[to] += bank_amount(from, to);
    k->now.counter[teller]++;
    k->now.last[teller] = serial;
}

static bool audit(struct bank_model *k)
{
    struct bank_audit a = bank_audit_sent(&k->j);
    return bank_audit_done(&k->j, &a, &k->now);
}

/* Sends, applies and acknowledges one transfer. Returns the checker's verdict. */
static bool transfer(struct bank_model *k, uint32_t teller)
{
    uint32_t serial = bank_transfer_sent(&k->j, teller);
    int64_t before = k->now.last[teller];
    apply(k, teller, serial, serial % 3, 3 + serial % 3);
    return bank_transfer_done(&k->j, teller, serial, k->now.counter[teller], before);
}

#define GOOD(k, call)                                                                              \
    do {                                                                                           \
        if (!(call)) fail_msg("%s: %s", #call, (k)->j.why);                                        \
    } while (0)

/* Expects the checker to reject `call` with a message that contains `words`, and frees the
 * checker. */
#define BAD(k, words, call)                                                                        \
    do {                                                                                           \
        if (call) fail_msg("%s is not caught", #call);                                             \
        if (!strstr((k)->j.why, words)) fail_msg("'%s' does not contain '%s'", (k)->j.why, words); \
        bank_checker_deinit(&(k)->j);                                                              \
    } while (0)

/* ---- correct histories ---- */

TEST(a_sequence_of_transfers_and_audits_passes)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, audit(&k));
    for (uint32_t i = 0; i < 300; i++) {
        GOOD(&k, transfer(&k, i % TELLERS));
        GOOD(&k, audit(&k));
    }
    bank_checker_deinit(&k.j);
}

TEST(a_transfer_without_a_reply_may_be_applied_at_once_late_or_never)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    uint32_t at_once = bank_transfer_sent(&k.j, 0);
    apply(&k, 0, at_once, 1, 4);
    uint32_t late = bank_transfer_sent(&k.j, 0);
    (void)bank_transfer_sent(&k.j, 0); /* never applied */
    GOOD(&k, transfer(&k, 0));
    GOOD(&k, audit(&k));
    apply(&k, 0, late, 2, 3);
    GOOD(&k, audit(&k));
    GOOD(&k, transfer(&k, 0));
    assert_int_equal(k.now.counter[0], 5);
    bank_checker_deinit(&k.j);
}

TEST(an_audit_may_or_may_not_see_a_concurrent_transfer)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 1));
    struct bank_audit early = bank_audit_sent(&k.j), late = bank_audit_sent(&k.j);
    struct bank_view was = k.now;
    GOOD(&k, transfer(&k, 1));
    GOOD(&k, bank_audit_done(&k.j, &late, &k.now));
    GOOD(&k, bank_audit_done(&k.j, &early, &was));
    bank_checker_deinit(&k.j);
}

/* A teller's transfer in progress, in a random history. */
struct pending {
    uint32_t serial, low, high;
    int64_t counter, before;
    bool applied;
};

/* Every teller has one transfer in flight, which is applied at some time before its reply. Some
 * transfers are rejected. Others get no reply, and are applied later or never. */
TEST(random_correct_histories_pass)
{
    for (uint64_t seed = 0; seed < test_rounds(200); seed++) {
        struct prng random;
        struct bank_model k;
        struct pending p[TELLERS] = {0}, lost[TELLERS] = {0};
        prng_init(&random, seed);
        setup(&k);
        for (int i = 0; i < 400; i++) {
            uint32_t t = (uint32_t)prng_below(&random, TELLERS);
            struct pending *q = prng_below(&random, 8) ? &p[t] : &lost[t];
            uint64_t dice = prng_below(&random, 10);
            if (!q->serial && q == &p[t]) {
                uint32_t low = (uint32_t)prng_below(&random, ACCOUNTS - 1);
                uint32_t high = low + 1 + (uint32_t)prng_below(&random, ACCOUNTS - 1 - low);
                *q = (struct pending){bank_transfer_sent(&k.j, t), low, high, 0, 0, false};
            } else if (q->serial && !q->applied && dice < 6) {
                q->before = k.now.last[t];
                apply(&k, t, q->serial, q->low, q->high);
                q->counter = k.now.counter[t];
                q->applied = true;
            } else if (q->serial && q == &p[t] && dice < 8) {
                GOOD(&k, q->applied ? bank_transfer_done(&k.j, t, q->serial, q->counter, q->before)
                                    : bank_transfer_rejected(&k.j, t, q->serial));
                q->serial = 0;
            } else if (q == &p[t] && dice == 8) {
                lost[t] = *q;
                q->serial = 0;
            } else {
                GOOD(&k, audit(&k));
            }
        }
        bank_checker_deinit(&k.j);
    }
}

/* ---- incorrect audits ---- */

TEST(a_transfer_of_which_an_audit_sees_one_account_is_torn)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    k.now.account[1] += bank_amount(1, 4);
    BAD(&k, "the accounts sum to", audit(&k));
}

TEST(a_transfer_of_which_an_audit_sees_the_accounts_but_no_count_is_torn)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    (void)bank_transfer_sent(&k.j, 0);
    k.now.account[1] -= bank_amount(1, 4);
    k.now.account[4] += bank_amount(1, 4);
    BAD(&k, "in the counters", audit(&k));
}

TEST(a_transfer_of_which_an_audit_sees_the_count_but_no_serial_is_torn)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    uint32_t serial = bank_transfer_sent(&k.j, 0);
    apply(&k, 0, serial, 1, 4);
    k.now.last[0] = 1;
    BAD(&k, "applied twice", audit(&k));
}

TEST(an_audit_that_misses_an_acknowledged_transfer_is_stale)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 1));
    struct bank_view was = k.now;
    GOOD(&k, transfer(&k, 1));
    struct bank_audit a = bank_audit_sent(&k.j);
    BAD(&k, "already 2 before", bank_audit_done(&k.j, &a, &was));
}

TEST(an_audit_that_misses_a_transfer_seen_by_an_earlier_audit_is_stale)
{
    struct bank_model k;
    setup(&k);
    struct bank_view was = k.now;
    uint32_t serial = bank_transfer_sent(&k.j, 2); /* never gets a reply */
    apply(&k, 2, serial, 0, 5);
    GOOD(&k, audit(&k));
    struct bank_audit a = bank_audit_sent(&k.j);
    BAD(&k, "already 1 before", bank_audit_done(&k.j, &a, &was));
}

TEST(two_audits_that_see_two_transfers_in_different_orders_are_caught)
{
    struct bank_model k;
    setup(&k);
    struct bank_audit a = bank_audit_sent(&k.j), b = bank_audit_sent(&k.j);
    struct bank_model other = k;
    uint32_t first = bank_transfer_sent(&k.j, 0), second = bank_transfer_sent(&k.j, 1);
    apply(&k, 0, first, 0, 1);
    apply(&other, 1, second, 0, 1);
    GOOD(&k, bank_audit_done(&k.j, &a, &k.now));
    BAD(&k, "different orders", bank_audit_done(&k.j, &b, &other.now));
}

TEST(two_audits_after_the_same_transfers_see_the_same_accounts)
{
    struct bank_model k;
    setup(&k);
    struct bank_model other = k;
    uint32_t serial = bank_transfer_sent(&k.j, 0);
    apply(&k, 0, serial, 0, 1);
    apply(&other, 0, serial, 1, 2);
    GOOD(&k, audit(&k));
    struct bank_audit a = bank_audit_sent(&k.j);
    BAD(&k, "different account balances", bank_audit_done(&k.j, &a, &other.now));
}

TEST(a_counter_above_the_number_of_sent_transfers_is_caught)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    apply(&k, 0, 1, 1, 4);
    BAD(&k, "sent 1 transfers and 0 were rejected", audit(&k));
}

/* ---- incorrect transfers ---- */

TEST(an_acknowledged_transfer_that_is_lost_is_caught_by_its_teller)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    struct bank_view was = k.now;
    GOOD(&k, transfer(&k, 0));
    k.now = was;
    BAD(&k, "was already", transfer(&k, 0));
}

/* The count is correct, because a transfer without a reply was applied instead. */
TEST(an_acknowledged_transfer_that_is_lost_is_caught_among_unknown_ones)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    struct bank_view was = k.now;
    GOOD(&k, transfer(&k, 0));
    uint32_t unknown = bank_transfer_sent(&k.j, 0);
    k.now = was;
    apply(&k, 0, unknown, 1, 4);
    BAD(&k, "one of them was lost", audit(&k));
}

TEST(a_transfer_applied_twice_is_caught_by_its_teller)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    apply(&k, 0, 1, 1, 4);
    BAD(&k, "sent 2 transfers and 0 were rejected", transfer(&k, 0));
}

/* The count is within bounds, because another transfer was never applied. */
TEST(a_transfer_applied_twice_is_caught_among_unknown_ones)
{
    struct bank_model k;
    setup(&k);
    (void)bank_transfer_sent(&k.j, 0);
    GOOD(&k, transfer(&k, 0));
    apply(&k, 0, 2, 1, 4);
    BAD(&k, "applied twice", transfer(&k, 0));
}

TEST(a_transfer_applied_twice_is_caught_by_an_audit)
{
    struct bank_model k;
    setup(&k);
    (void)bank_transfer_sent(&k.j, 0);
    GOOD(&k, transfer(&k, 0));
    apply(&k, 0, 2, 1, 4);
    BAD(&k, "applied twice", audit(&k));
}

TEST(a_rejected_transfer_that_is_applied_is_caught)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    (void)bank_transfer_sent(&k.j, 0); /* gets no reply, so the count is within bounds */
    uint32_t serial = bank_transfer_sent(&k.j, 0);
    GOOD(&k, bank_transfer_rejected(&k.j, 0, serial));
    apply(&k, 0, serial, 1, 4);
    BAD(&k, "was rejected but took effect", audit(&k));
}

TEST(a_transfer_that_was_seen_before_it_is_rejected_is_caught)
{
    struct bank_model k;
    setup(&k);
    uint32_t serial = bank_transfer_sent(&k.j, 0);
    apply(&k, 0, serial, 1, 4);
    GOOD(&k, audit(&k));
    BAD(&k, "after it had taken effect", bank_transfer_rejected(&k.j, 0, serial));
}

TEST(rejections_leave_the_bounds_exact)
{
    struct bank_model k;
    setup(&k);
    GOOD(&k, transfer(&k, 0));
    for (int i = 0; i < 3; i++)
        GOOD(&k, bank_transfer_rejected(&k.j, 0, bank_transfer_sent(&k.j, 0)));
    GOOD(&k, transfer(&k, 0));
    uint32_t serial = bank_transfer_sent(&k.j, 0);
    BAD(&k, "sent 6 transfers and 3 were rejected", bank_transfer_done(&k.j, 0, serial, 4, 5));
}

/* ---- the pair of keys that are written together ---- */

TEST(a_pair_may_be_absent_and_then_take_successive_values)
{
    struct bank_model k;
    setup(&k);
    uint64_t early = bank_pair_read_sent(&k.j);
    GOOD(&k, bank_pair_read(&k.j, early, 0, 0));
    uint32_t first = bank_pair_sent(&k.j), lost = bank_pair_sent(&k.j);
    bank_pair_done(&k.j, first);
    uint64_t before = bank_pair_read_sent(&k.j);
    uint32_t second = bank_pair_sent(&k.j);
    GOOD(&k, bank_pair_read(&k.j, before, first, first));
    bank_pair_done(&k.j, second);
    GOOD(&k, bank_pair_read(&k.j, before, first, first)); /* a slow read */
    GOOD(&k, bank_pair_read(&k.j, bank_pair_read_sent(&k.j), second, second));
    GOOD(&k, bank_pair_read(&k.j, bank_pair_read_sent(&k.j), lost, lost));
    GOOD(&k, bank_pair_read(&k.j, early, 0, 0));
    bank_checker_deinit(&k.j);
}

TEST(a_torn_pair_is_caught)
{
    struct bank_model k;
    setup(&k);
    bank_pair_done(&k.j, bank_pair_sent(&k.j));
    (void)bank_pair_sent(&k.j);
    BAD(&k, "the pair differ: 1 and 2", bank_pair_read(&k.j, bank_pair_read_sent(&k.j), 1, 2));
}

TEST(a_pair_half_absent_is_caught)
{
    struct bank_model k;
    setup(&k);
    (void)bank_pair_sent(&k.j);
    BAD(&k, "the pair differ", bank_pair_read(&k.j, bank_pair_read_sent(&k.j), 1, 0));
}

TEST(a_stale_pair_is_caught)
{
    struct bank_model k;
    setup(&k);
    bank_pair_done(&k.j, bank_pair_sent(&k.j));
    BAD(&k, "is missing", bank_pair_read(&k.j, bank_pair_read_sent(&k.j), 0, 0));
    setup(&k);
    bank_pair_done(&k.j, bank_pair_sent(&k.j));
    bank_pair_done(&k.j, bank_pair_sent(&k.j));
    BAD(&k, "overwritten", bank_pair_read(&k.j, bank_pair_read_sent(&k.j), 1, 1));
}

TEST(a_rejected_pair_that_is_read_is_caught)
{
    struct bank_model k;
    setup(&k);
    uint32_t value = bank_pair_sent(&k.j);
    GOOD(&k, bank_pair_rejected(&k.j, value));
    BAD(&k, "was rejected", bank_pair_read(&k.j, 0, value, value));
    setup(&k);
    value = bank_pair_sent(&k.j);
    GOOD(&k, bank_pair_read(&k.j, 0, value, value));
    BAD(&k, "after a client had read it", bank_pair_rejected(&k.j, value));
}

TEST(a_request_must_see_what_earlier_requests_of_its_pipeline_saw)
{
    struct bank_model k;
    struct bank_audit pipeline = {0};
    setup(&k);
    GOOD(&k, bank_pipeline_saw(&k.j, &pipeline, 0, 3, true));
    GOOD(&k, bank_pipeline_saw(&k.j, &pipeline, 0, 3, false));
    GOOD(&k, bank_pipeline_saw(&k.j, &pipeline, 1, 0, false));
    BAD(&k, "at 2, but an earlier request", bank_pipeline_saw(&k.j, &pipeline, 0, 2, false));
    setup(&k);
    BAD(&k, "at 2, but an earlier request", bank_pipeline_saw(&k.j, &pipeline, 0, 3, true));
}
