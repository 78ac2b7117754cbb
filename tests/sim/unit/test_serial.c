/* Gives short histories to the checker of the general workload (sim/checkers/serial_history.h). One
 * leader of group 0 reports all evaluations, and every entry is committed. */
#include "test.h"

#include "node/core/evaluation.h"
#include "redis/internal/participant.h"
#include "sim/checkers/commit_log.h"
#include "sim/checkers/serial_copies.h"

#define BALLOT    1
#define WORDS_MAX 8

struct fixture {
    struct sim sim;
    struct sim_result result;
    struct serial_history *history;
    struct view view;
    uint64_t applied;
};

static struct fixture *start(void)
{
    struct fixture *t = mem_zalloc(sizeof *t);
    t->sim.result = &t->result;
    t->sim.w = world_new(&(struct world_options){.seed = 1, .hosts = 1});
    t->sim.commit_log = commit_log_new(&t->sim);
    t->history = serial_history_new(&t->sim);
    t->view.cluster_version = 0xff;
    return t;
}

/* Returns true if the checker accepts the history. */
static bool finish(struct fixture *t)
{
    serial_history_check(t->history);
    bool accepted = t->result.class == SIM_PASSED;
    serial_history_free(t->history);
    commit_log_free(t->sim.commit_log);
    world_free(t->sim.w);
    mem_free(t);
    return accepted;
}

static uint32_t split_words(const char *line, struct bytes word[static WORDS_MAX])
{
    uint32_t count = 0;
    for (size_t size; *line; line += size + (line[size] == ' '))
        word[count++] = bytes_of(line, size = strcspn(line, " "));
    return count;
}

static void add_step(struct serial_request *r, const char *line)
{
    struct bytes word[WORDS_MAX];
    serial_request_add(r, &(struct cmd_args){.v = word, .count = split_words(line, word)});
}

static struct serial_attempt *send_line(struct fixture *t, const char *line)
{
    struct serial_request *r = serial_request_new(t->history, SERIAL_SINGLE);
    add_step(r, line);
    assert_true(serial_request_register(t->history, r));
    return serial_attempt_begin(t->history, r, NULL);
}

static void reply(struct fixture *t, struct serial_attempt *a, const char *text)
{
    serial_attempt_end(t->history, a, SEEN_DONE, bytes_str(text));
}

/* An evaluation with effects gets an entry of its own. */
static void report(struct fixture *t, struct node_evaluation e)
{
    e.db = t->history->db;
    e.view = &t->view;
    e.ballot = BALLOT;
    e.position = t->applied + (e.site != EVALUATION_OF_PINNED_STATE);
    serial_history_on_evaluation(t->history, &e);
    if (e.site == EVALUATION_AT_LEADER && e.effects.size)
        serial_history_on_applied(
            t->history, 0, &(struct paxos_entry){.origin = BALLOT, .position = ++t->applied});
}

/* The checker takes the writes from its model, so any bytes serve as the effects. */
static void evaluate(struct fixture *t, const struct serial_attempt *a, enum evaluation_site site,
                     int64_t now_ms)
{
    const struct serial_step *s = a->request->step;
    t->view.now_ms = now_ms;
    report(t, (struct node_evaluation){site, s->command, &s->args,
                                       .effects = a->request->writes ? BYTES("w") : BYTES("")});
}

static void run_at_leader(struct fixture *t, int64_t now_ms, const char *line, const char *text)
{
    struct serial_attempt *a = send_line(t, line);
    evaluate(t, a, EVALUATION_AT_LEADER, now_ms);
    reply(t, a, text);
}

static void run_as_transaction(struct fixture *t, int64_t now_ms, const char *line,
                               const char *text)
{
    struct serial_attempt *a = send_line(t, line);
    struct bytes word[] = {BYTES("apply"), BYTES(""), BYTES("\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0")};
    evaluate(t, a, EVALUATION_AT_COORDINATOR, now_ms);
    report(t, (struct node_evaluation){EVALUATION_ENDS, .effects = BYTES("w")});
    report(t, (struct node_evaluation){EVALUATION_AT_LEADER, &(struct command){.fn = txn_apply},
                                       &(struct cmd_args){.v = word, .count = 3},
                                       .effects = BYTES("w")});
    reply(t, a, text);
}

/* The read is offloaded at 10 ms. Before its state is pinned, a transaction writes `b`, and another
 * read finds `a` expired. */
static bool accepts_pinned_read(const char *text)
{
    struct fixture *t = start();
    run_at_leader(t, 1, "SET a 1 PXAT 15", "+OK\r\n");
    struct serial_attempt *pinned = send_line(t, "MGET a b");
    run_at_leader(t, 11, "GET c", "$-1\r\n");
    run_as_transaction(t, 12, "SET b 2", "+OK\r\n");
    run_at_leader(t, 20, "GET a", "$-1\r\n");
    evaluate(t, pinned, EVALUATION_OF_PINNED_STATE, 10);
    reply(t, pinned, text);
    return finish(t);
}

TEST(a_read_of_a_pinned_state_may_see_a_transaction_that_ran_at_a_later_time)
{
    assert_true(accepts_pinned_read("*2\r\n$1\r\n1\r\n$1\r\n2\r\n"));
    assert_true(accepts_pinned_read("*2\r\n$-1\r\n$1\r\n2\r\n"));
}

TEST(a_read_of_a_pinned_state_must_see_a_state_that_has_existed)
{
    assert_false(accepts_pinned_read("*2\r\n$-1\r\n$-1\r\n"));
}

/* A request writes and finds `a` expired, while a transaction locks `locked_key`. */
static bool accepts_count_of_expired_key(const char *locked_key)
{
    struct fixture *t = start();
    struct lock_table locks = {0};
    struct buf items = {0};
    locks_put_item(&items, LOCK_SHARED, t->history->db, bytes_str(locked_key));
    (void)locks_take(&locks, (struct txn_id){1, 1}, 0, buf_bytes(&items), 0);
    run_at_leader(t, 1, "SET a 1 PXAT 15", "+OK\r\n");
    t->view.leader.locks = &locks;
    run_at_leader(t, 20, "BITOP OR b a c", ":0\r\n");
    struct serial_request *r = serial_request_new(t->history, SERIAL_KEYSPACE);
    add_step(r, "DBSIZE");
    reply(t, serial_attempt_begin(t->history, r, NULL), ":1\r\n");
    locks_clear(&locks);
    buf_deinit(&items);
    return finish(t);
}

TEST(dbsize_may_count_a_key_that_a_write_found_expired_only_if_the_key_was_locked)
{
    assert_true(accepts_count_of_expired_key("a"));
    assert_false(accepts_count_of_expired_key("d"));
}

/* Returns the value of the hash "h" after the commands in `lines`, which end with NULL. */
static struct buf dump_of_hash(const char *const *lines)
{
    struct sequential *m = sequential_new(NULL);
    struct buf dump = {0};
    SCOPED_BUF replies = {0};
    for (; *lines; lines++) {
        struct bytes word[WORDS_MAX];
        (void)sequential_begin(m, 0, &(struct circumstances){1, .cluster_version = 0xff});
        sequential_run(m, &(struct cmd_args){word, split_words(*lines, word)}, false, &replies);
        sequential_commit(m);
    }
    (void)sequential_key_state(m, 0, BYTES("h"), &dump);
    sequential_free(m);
    return dump;
}

/* The field "a" expires at 100 ms, and "b" at 200 ms. A snapshot is taken at `now_ms`, and shows
 * the hash that the commands in `shown` create. A later write finds both fields expired. */
static bool accepts_snapshot(int64_t now_ms, const char *const *shown)
{
    struct fixture *t = start();
    SCOPED_BUF dump = dump_of_hash(shown);
    run_at_leader(t, 1, "HSETEX h PXAT 100 FIELDS 1 a 1", ":1\r\n");
    run_at_leader(t, 1, "HSETEX h PXAT 200 FIELDS 1 b 2", ":1\r\n");
    t->sim.commit_log->group_time_ms = now_ms;
    uint64_t sent = serial_history_now(t->history);
    serial_copies_begin_snapshot(t->history->copies, sent, serial_history_now(t->history));
    if (dump.size)
        serial_copies_add_snapshot_key(t->history->copies, BYTES("h"), -1, buf_bytes(&dump));
    serial_copies_end_snapshot(t->history->copies);
    run_at_leader(t, 300, "HSET h c 3", ":1\r\n");
    return finish(t);
}

#define HASH(...) ((const char *const[]){__VA_ARGS__, NULL})

TEST(a_snapshot_may_lack_only_the_fields_that_had_expired_at_its_time)
{
    const char *a = "HSETEX h PXAT 100 FIELDS 1 a 1", *b = "HSETEX h PXAT 200 FIELDS 1 b 2";
    assert_true(accepts_snapshot(50, HASH(a, b)));
    assert_false(accepts_snapshot(50, HASH(b)));
    assert_true(accepts_snapshot(150, HASH(b)));
    assert_false(accepts_snapshot(150, HASH("DEL h")));
    assert_true(accepts_snapshot(250, HASH("DEL h")));
    assert_false(accepts_snapshot(150, HASH("HSETEX h PXAT 200 FIELDS 1 b 3")));
    assert_false(accepts_snapshot(150, HASH("HSETEX h PXAT 201 FIELDS 1 b 2")));
    assert_false(accepts_snapshot(150, HASH(b, "HSET h c 3")));
}

/* The key expires at 100 ms, and a read finds that after the snapshot. */
static bool accepts_empty_snapshot(int64_t now_ms)
{
    struct fixture *t = start();
    run_at_leader(t, 1, "SET k 1 PXAT 100", "+OK\r\n");
    t->sim.commit_log->group_time_ms = now_ms;
    uint64_t sent = serial_history_now(t->history);
    serial_copies_begin_snapshot(t->history->copies, sent, serial_history_now(t->history));
    serial_copies_end_snapshot(t->history->copies);
    run_at_leader(t, 300, "GET k", "$-1\r\n");
    return finish(t);
}

TEST(a_snapshot_may_lack_a_key_only_if_it_had_expired_at_its_time)
{
    assert_false(accepts_empty_snapshot(50));
    assert_true(accepts_empty_snapshot(150));
}
