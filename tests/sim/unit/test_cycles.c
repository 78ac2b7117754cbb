/* The checker for dependency cycles: one history for each anomaly, correct histories, and a
 * comparison with a brute-force search over all orders. Each line of a history is a transaction:
 *
 *     CALL RETURN OUTCOME OPERATION...      OUTCOME: ok, no (aborted), ? (unknown)
 *
 * a+5 appends 5 to the list a. b=1,2 reads the list b and finds 1 and 2. b= finds the list
 * empty. a+5? is an append that may have been undone. The word 1| before the operations puts the
 * transaction into pipeline 1. */
#include "test.h"
#include "base/mem.h"
#include "base/prng.h"
#include "sim/checkers/check_cycles.h"

#define OPS_MAX     8
#define KEYS_MAX    12
#define READ_MAX    200
#define TXNS_MAX    400
#define CLIENTS_MAX 8

struct op {
    bool append, optional;
    uint32_t key, value, count, values[READ_MAX];
};

struct txn {
    uint64_t call, ret, pipeline;
    enum cycles_outcome outcome;
    uint32_t ops;
    struct op op[OPS_MAX];
};

static void history_add(struct cycles_history *h, const struct txn *t, uint32_t client)
{
    struct cycles_op op[OPS_MAX];
    for (uint32_t o = 0; o < t->ops; o++) {
        const struct op *from = &t->op[o];
        op[o] = (struct cycles_op){from->key,    from->append, from->value,
                                   from->values, from->count,  from->optional};
    }
    (void)cycles_add(
        h, &(struct cycles_txn){client, t->outcome, t->call, t->ret, op, t->ops, t->pipeline});
}

static struct op op_of(const char *word)
{
    struct op op = {.append = word[1] == '+', .key = (uint32_t)(word[0] - 'a')};
    char *at = (char *)&word[2];
    if (word[1] != '+' && word[1] != '=') fail_msg("'%s' is not an operation", word);
    if (op.append) op.value = (uint32_t)strtoul(at, &at, 10);
    op.optional = *at == '?';
    while (!op.append && *at) {
        op.values[op.count++] = (uint32_t)strtoul(at, &at, 10);
        if (*at == ',') at++;
    }
    return op;
}

static struct txn txn_of(char *line)
{
    struct txn t = {0};
    char *rest, *word = strtok_r(line, " ", &rest);
    t.call = strtoull(word, NULL, 10);
    t.ret = strtoull(strtok_r(NULL, " ", &rest), NULL, 10);
    word = strtok_r(NULL, " ", &rest);
    t.outcome = *word == 'o' ? CYCLES_COMMITTED : *word == 'n' ? CYCLES_ABORTED : CYCLES_UNKNOWN;
    while ((word = strtok_r(NULL, " ", &rest))) {
        if (word[1] == '|')
            t.pipeline = strtoull(word, NULL, 10);
        else
            t.op[t.ops++] = op_of(word);
    }
    return t;
}

static enum cycles_anomaly check_text(const char *text, struct buf *why)
{
    struct cycles_history *h = cycles_new();
    char *copy = mem_strdup(text), *rest, *line = strtok_r(copy, "\n", &rest);
    for (uint32_t i = 0; line; i++, line = strtok_r(NULL, "\n", &rest)) {
        struct txn t = txn_of(line);
        history_add(h, &t, i);
    }
    enum cycles_anomaly found = cycles_check(h, why);
    cycles_free(h);
    mem_free(copy);
    return found;
}

static void expect(const char *text, enum cycles_anomaly expected, const char *words)
{
    struct buf why = {0};
    char message[2000];
    enum cycles_anomaly found = check_text(text, &why);
    snprintf(message, sizeof message, "%.*s", (int)why.size, (const char *)why.data);
    if (found != expected)
        fail_msg("found %s, expected %s: %s\nin\n%s", cycles_anomaly_name(found),
                 cycles_anomaly_name(expected), message, text);
    if (!strstr(message, words)) fail_msg("'%s' does not contain '%s'", message, words);
    buf_deinit(&why);
}

#define GOOD(text)             expect(text, CYCLES_NONE, "")
#define BAD(name, words, text) expect(text, CYCLES_##name, words)

/* ---- correct histories ---- */

TEST(empty_and_single_transaction_histories_pass)
{
    GOOD("");
    GOOD("1 2 ok a= a+1 a=1 b+2 b=2 a=1\n");
}

TEST(a_serial_history_passes)
{
    GOOD("1 2 ok a+1 b+2\n"
         "3 4 ok a=1 b=2 a+3\n"
         "5 6 ok a=1,3 b=2\n");
}

TEST(transactions_that_overlap_may_be_in_either_order)
{
    GOOD("1 9 ok a+1 b+2\n"
         "2 3 ok a=1 b=2\n"
         "2 9 ok a= b=\n"
         "9 10 ok a=1\n"); /* equal times overlap */
}

TEST(a_transaction_without_a_reply_may_be_applied_at_once_late_or_never)
{
    GOOD("1 - ? a+1\n"
         "2 3 ok a=1\n");
    GOOD("1 - ? a+1\n"
         "2 3 ok a=\n"
         "4 5 ok a+2\n"
         "6 7 ok a=2,1\n");
    GOOD("1 - ? a+1 b+1\n"
         "2 3 ok a= b=\n");
}

TEST(an_aborted_transaction_that_is_never_read_is_ignored)
{
    GOOD("1 2 no a+1 b+1\n"
         "3 4 ok a= b=\n");
}

TEST(an_append_that_is_never_read_is_ordered_last)
{
    GOOD("1 2 ok a+1\n"
         "3 4 ok a=1\n"
         "5 6 ok a+2\n"
         "5 6 ok a+3\n");
}

/* ---- anomalies that a single read shows ---- */

TEST(a_read_of_a_value_that_was_never_appended_is_garbage)
{
    BAD(GARBAGE, "T1 read 2 from k0, which no transaction appended",
        "1 2 ok a+1\n"
        "3 4 ok a=1,2\n");
}

TEST(an_append_applied_twice_is_a_duplicate)
{
    BAD(DUPLICATE, "T1 read 1 from k0, twice",
        "1 2 ok a+1\n"
        "3 4 ok a=1,1\n");
}

TEST(a_read_that_contradicts_its_own_transaction_is_internal)
{
    BAD(INTERNAL, "T0 read a state of k0", "1 2 ok a+1 a=\n");
    BAD(INTERNAL, "T0 read a state of k0", "1 2 ok a=1 a+1\n");
    BAD(INTERNAL, "T1 read a state of k0",
        "1 2 ok a+1\n"
        "3 4 ok a= a=1\n");
    BAD(INTERNAL, "T1 read a state of k0",
        "1 2 ok a+1\n"
        "3 4 ok a+2 a=2,1\n");
    BAD(INTERNAL, "T1 read a state of k0",
        "1 2 ok a+1\n"
        "3 4 ok a=1 a+2 a+3 a=1,3,2\n");
}

TEST(a_read_of_an_aborted_append_is_g1a)
{
    BAD(G1A, "T1 read 1 from k0, which T0 appended, but T0 aborted",
        "1 2 no a+1\n"
        "3 4 ok a=1\n");
}

TEST(a_read_between_two_appends_of_another_transaction_is_g1b)
{
    BAD(G1B, "after T0 had appended 1 to it, but before the last",
        "1 9 ok a+1 a+2\n"
        "2 9 ok a=1\n"
        "9 9 ok a=1,2\n");
    BAD(G1B, "after T0 had appended 1", /* regardless of its outcome */
        "1 - ? a+1 a+2\n"
        "2 9 ok a=1\n");
}

TEST(two_reads_of_a_key_in_different_orders_are_incompatible)
{
    BAD(ORDER, "neither result is a prefix",
        "1 9 ok a+1\n"
        "1 9 ok a+2\n"
        "1 9 ok a=1,2\n"
        "1 9 ok a=2,1\n");
    BAD(ORDER, "neither result is a prefix", /* one of the two appends is lost */
        "1 9 ok a+1\n"
        "1 9 ok a+2\n"
        "1 9 ok a=1\n"
        "1 9 ok a=2\n");
}

/* ---- cycles ---- */

TEST(writes_of_two_transactions_in_two_orders_are_g0)
{
    BAD(G0, "T1 appended 2 to k1 before T0 appended 1 [ww]",
        "1 9 ok a+1 b+1\n"
        "1 9 ok a+2 b+2\n"
        "1 9 ok a=1,2 b=2,1\n");
    BAD(G0, "cycle of 2", /* one append lies between two of another transaction */
        "1 9 ok a+1 a+3\n"
        "1 9 ok a+2\n"
        "1 9 ok a=1,2,3\n");
    BAD(G0, "cycle of 2", /* no read shows 3, so it comes after 2 */
        "1 9 ok a+1 a+3\n"
        "1 9 ok a+2\n"
        "1 9 ok a=1,2\n");
}

TEST(two_transactions_that_read_each_others_writes_are_g1c)
{
    BAD(G1C, "T1 appended 2 to k1, which T0 read [wr]",
        "1 9 ok a+1 b=2\n"
        "1 9 ok a=1 b+2\n");
    BAD(G1C, "[ww]",
        "1 9 ok a+1 b=3\n"
        "1 9 ok a+2 b+3\n"
        "1 9 ok a=1,2\n");
}

TEST(a_read_of_half_of_another_transaction_is_g_single)
{
    BAD(G_SINGLE, "T1 read k1 before T0 appended 2 to it [rw]",
        "1 9 ok a+1 b+2\n"
        "1 9 ok a=1 b=\n");
    BAD(G_SINGLE, "T1 read k0 before T0", /* a lost update */
        "1 9 ok a= a+1\n"
        "1 9 ok a= a+2\n"
        "1 9 ok a=1,2\n");
}

TEST(two_transactions_that_miss_each_others_writes_are_g2)
{
    BAD(G2, "cycle of 2", /* write skew */
        "1 9 ok a= b+1\n"
        "1 9 ok b= a+2\n");
    BAD(G2, "cycle of 4", /* two readers see two writes in opposite orders */
        "1 9 ok a+1\n"
        "1 9 ok b+2\n"
        "1 9 ok a=1 b=\n"
        "1 9 ok b=2 a=\n");
}

TEST(the_strongest_broken_guarantee_names_the_anomaly)
{
    BAD(G0, "[ww]",
        "1 9 ok a+1 b+1\n"
        "1 9 ok a+2 b+2 c+1\n"
        "1 9 ok a=1,2 b=2,1\n"
        "1 9 ok c=1 a=\n"); /* G-single */
}

/* ---- cycles that include real-time order ---- */

TEST(a_write_ordered_before_an_earlier_completed_write_is_g0_realtime)
{
    BAD(G0_REALTIME, "T0 ended before T1 began [rt]",
        "1 2 ok a+1\n"
        "3 4 ok a+2\n"
        "1 9 ok a=2,1\n");
}

TEST(a_read_of_a_later_write_is_g1c_realtime)
{
    BAD(G1C_REALTIME, "[wr]",
        "1 2 ok a=1\n"
        "3 4 ok a+1\n");
    BAD(G1C_REALTIME, "[wr]", /* a transaction without a reply still has a start time */
        "1 2 ok a=1\n"
        "3 - ? a+1\n");
}

TEST(a_read_that_misses_an_acknowledged_write_is_g_single_realtime)
{
    BAD(G_SINGLE_REALTIME, "T1 read k0 before T0 appended 1 to it [rw]",
        "1 2 ok a+1\n"
        "3 4 ok a=\n");
    BAD(G_SINGLE_REALTIME, "[rw]", /* another client's acknowledged write is lost permanently */
        "1 2 ok a+1\n"
        "1 2 ok b+1\n"
        "3 4 ok b=1\n"
        "5 6 ok a= b=1\n");
    BAD(G_SINGLE_REALTIME, "T2 read k0", /* a later version is read, and then an earlier one */
        "1 - ? a+1\n"
        "2 3 ok a=1\n"
        "4 5 ok a=\n");
}

TEST(two_missed_writes_that_form_a_cycle_only_in_real_time_are_g2_realtime)
{
    BAD(G2_REALTIME, "cycle of 4",
        "1 20 ok b+1\n"
        "1 20 ok b=1 a=\n"
        "5 6 ok a+1\n"
        "7 8 ok b=\n");
}

/* ---- pipelines and undone appends ---- */

TEST(transactions_of_one_pipeline_with_a_common_key_must_keep_their_order)
{
    GOOD("1 2 ok 1| a+1\n"
         "1 3 ok 1| a=1 a+2\n"
         "4 5 ok a=1,2\n");
    BAD(PIPELINE, "T0 preceded T2 in a pipeline, and both use k0",
        "1 2 ok 1| a+1\n"
        "1 3 ok 1| b+2\n"
        "1 4 ok 1| a=\n");
    BAD(PIPELINE, "cycle of 3", /* the second read is older than the first */
        "1 9 ok a+1\n"
        "1 2 ok 1| a=1\n"
        "1 3 ok 1| a=\n");
    BAD(PIPELINE, "cycle of 2", /* the order also holds if the replies were lost */
        "1 - ? 1| a+1\n"
        "1 - ? 1| a+2\n"
        "4 5 ok a=2,1\n");
}

TEST(other_pipelines_and_other_keys_are_not_ordered)
{
    GOOD("1 2 ok 1| a+1\n"
         "1 3 ok 2| a=\n");
    GOOD("1 8 ok 1| a+1\n"
         "1 9 ok 1| b+2\n"
         "2 3 ok a= b=2\n");
}

TEST(only_an_optional_append_may_be_missing_from_an_applied_transaction)
{
    GOOD("1 - ? a+1 a+2? b+3?\n"
         "2 3 ok a=1 b=\n");
    BAD(G_SINGLE, "cycle of 2",
        "1 - ? a+1? b+3\n"
        "2 3 ok a=1 b=\n");
}

/* ---- random histories ---- */

/* A correct model of the lists. It applies each transaction at one moment between its call and its
 * return. */
struct model {
    struct prng random;
    struct op list[KEYS_MAX]; /* each list is stored as a read of it */
    uint32_t keys, value;
    uint64_t time;
};

static uint32_t draw(struct model *k, uint32_t bound)
{
    return (uint32_t)prng_below(&k->random, bound);
}

static struct txn txn_draw(struct model *k, uint32_t ops_max)
{
    struct txn t = {.call = ++k->time, .ops = 1 + draw(k, ops_max)};
    for (uint32_t o = 0; o < t.ops; o++) {
        t.op[o] = (struct op){.append = draw(k, 2), .key = draw(k, k->keys)};
        if (t.op[o].append) t.op[o].value = ++k->value;
    }
    return t;
}

/* Applies the transaction's appends to `list`. If `fill` is true, stores the correct results in its
 * reads. Otherwise returns whether the reads are correct. */
static bool txn_apply(struct op list[KEYS_MAX], struct txn *t, bool fill)
{
    bool right = true;
    for (uint32_t o = 0; o < t->ops; o++) {
        struct op *op = &t->op[o], *now = &list[op->key];
        if (op->append) {
            now->values[now->count++] = op->value;
        } else if (fill) {
            op->count = now->count;
            memcpy(op->values, now->values, sizeof op->values);
        } else {
            right &= op->count == now->count &&
                     memcmp(op->values, now->values, now->count * sizeof(uint32_t)) == 0;
        }
    }
    return right;
}

enum { IDLE, CALLED, APPLIED };
struct client {
    int state;
    struct txn txn;
};

/* Advances a client by one step. Returns true if a transaction has ended, and stores it in *t. */
static bool client_step(struct model *k, struct client *c, struct txn *t, uint32_t ops_max)
{
    uint32_t dice = draw(k, 12);
    if (c->state == IDLE) {
        c->txn = txn_draw(k, ops_max);
        c->state = CALLED;
        return false;
    }
    if (c->state == CALLED && dice > 1) {
        (void)txn_apply(k->list, &c->txn, true);
        c->state = APPLIED;
        return false;
    }
    c->txn.outcome = dice == 0             ? CYCLES_UNKNOWN
                     : c->state == APPLIED ? CYCLES_COMMITTED
                                           : CYCLES_ABORTED;
    c->txn.ret = ++k->time;
    *t = c->txn;
    c->state = IDLE;
    return true;
}

/* Generates at most `count` finished transactions, followed by those still in progress. Returns the
 * total number. */
static uint32_t history_draw(struct model *k, uint32_t clients, uint32_t count, uint32_t ops_max,
                             struct txn *t)
{
    struct client client[CLIENTS_MAX] = {0};
    uint32_t ended = 0;
    bool full = false;
    while (ended < count && !full) {
        ended += client_step(k, &client[draw(k, clients)], &t[ended], ops_max);
        for (uint32_t key = 0; key < k->keys; key++)
            full |= k->list[key].count + OPS_MAX * clients > READ_MAX;
    }
    for (uint32_t i = 0; i < clients; i++) {
        if (client[i].state == IDLE) continue;
        client[i].txn.outcome = CYCLES_UNKNOWN;
        t[ended++] = client[i].txn;
    }
    return ended;
}

static enum cycles_anomaly check_txns(const struct txn *t, uint32_t count, struct buf *why)
{
    struct cycles_history *h = cycles_new();
    for (uint32_t i = 0; i < count; i++) history_add(h, &t[i], i);
    enum cycles_anomaly found = cycles_check(h, why);
    cycles_free(h);
    return found;
}

TEST(random_correct_histories_pass)
{
    static struct txn t[TXNS_MAX + CLIENTS_MAX];
    struct buf why = {0};
    uint64_t checked = 0;
    for (uint64_t seed = 0; seed < 300; seed++) {
        struct model k = {.keys = 12};
        prng_init(&k.random, seed);
        uint32_t count = history_draw(&k, 2 + (uint32_t)seed % 6, TXNS_MAX, 4, t);
        enum cycles_anomaly found = check_txns(t, count, &why);
        if (found)
            fail_msg("seed %u: %s: %.*s", (uint32_t)seed, cycles_anomaly_name(found), (int)why.size,
                     (char *)why.data);
        checked += count;
    }
    assert_true(checked > 300 * 100);
    buf_deinit(&why);
}

/* Returns true if the transactions not in `placed` have an order that respects real time and makes
 * every read correct. Transactions with an unknown outcome may be omitted. */
static bool is_serializable(struct txn *t, uint32_t count, uint32_t placed,
                            const struct op list[KEYS_MAX])
{
    bool all = true;
    for (uint32_t i = 0; i < count; i++) all &= t[i].outcome != CYCLES_COMMITTED || placed >> i & 1;
    for (uint32_t i = 0; !all && i < count; i++) {
        bool next = t[i].outcome != CYCLES_ABORTED && !(placed >> i & 1);
        for (uint32_t j = 0; j < count; j++)
            next &= t[j].outcome != CYCLES_COMMITTED || placed >> j & 1 || t[j].ret >= t[i].call;
        if (!next) continue;
        struct op now[KEYS_MAX];
        struct txn copy = t[i];
        memcpy(now, list, sizeof now);
        if (!txn_apply(now, &copy, false) && t[i].outcome == CYCLES_COMMITTED) continue;
        all = is_serializable(t, count, placed | 1u << i, now);
    }
    return all;
}

/* Injects one error that a faulty database might make. */
static void history_corrupt(struct model *k, struct txn *t, uint32_t count)
{
    struct txn *x = &t[draw(k, count)], *y = &t[draw(k, count)];
    struct op *a = &x->op[draw(k, x->ops)], *b = &y->op[draw(k, y->ops)];
    switch (draw(k, 5)) {
    case 0: /* a stale read */
        if (!a->append && a->count) a->count--;
        break;
    case 1: /* two reads exchange their results */
        if (!a->append && !b->append && a->key == b->key) {
            struct op was = *a;
            *a = *b, *b = was;
        }
        break;
    case 2: /* a transaction is applied but reported as aborted */
        if (x->outcome == CYCLES_COMMITTED) x->outcome = CYCLES_ABORTED;
        break;
    case 3: /* two elements change places */
        if (!a->append && a->count > 1) {
            uint32_t last = a->values[a->count - 1];
            a->values[a->count - 1] = a->values[a->count - 2];
            a->values[a->count - 2] = last;
        }
        break;
    default: /* different timestamps */
        x->call = 1 + draw(k, (uint32_t)k->time);
        x->ret = x->call + draw(k, 6);
        break;
    }
}

/* Every history that the checker rejects must have no valid order. The checker does not try all
 * orders, so it may miss a few invalid histories. */
TEST(small_histories_get_the_verdict_of_brute_force)
{
    uint32_t wrong = 0, found = 0;
    struct buf why = {0};
    for (uint64_t seed = 0; seed < 60000; seed++) {
        struct model k = {.keys = 2};
        struct txn t[4 + CLIENTS_MAX];
        const struct op empty[KEYS_MAX] = {0};
        prng_init(&k.random, seed);
        uint32_t count = history_draw(&k, 2 + (uint32_t)seed % 3, 4, 3, t);
        for (uint32_t i = draw(&k, 8); i > 0; i--) history_corrupt(&k, t, count);
        bool right = is_serializable(t, count, 0, empty);
        bool caught = check_txns(t, count, &why) != CYCLES_NONE;
        if (right && caught) fail_msg("seed %u: %.*s", (uint32_t)seed, (int)why.size, why.data);
        wrong += !right;
        found += caught;
    }
    print_message("%u invalid histories, of which %u were caught\n", wrong, found);
    assert_true(wrong > 10000 && (uint64_t)found * 1000 >= (uint64_t)wrong * 990);
    buf_deinit(&why);
}
