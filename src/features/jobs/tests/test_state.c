/* Tests the job state machine with short step-by-step scenarios, and with whole jobs in a simulator
 * that injects faults. The output of a simulated job must equal a direct word count. J1 to J6 are
 * the rules in src/features/jobs/README.md. */
#include "test.h"
#include "job_world.h"
#include "base/mem.h"

enum { TASKS_MAX = 64 };

struct rig {
    struct job job;
    struct job_task task[TASKS_MAX];
    struct job_node node[8];
    struct job_effect fx[256];
    int count;
    int64_t now_ms;
};

static void record_effect(void *ctx, const struct job_effect *fx)
{
    struct rig *r = ctx;
    assert_true(r->count < 256);
    r->fx[r->count++] = *fx;
}

static void deliver(struct rig *r, struct job_event ev)
{
    r->count = 0;
    ev.now_ms = r->now_ms;
    job_step(&r->job, &ev, record_effect, r);
}
#define DELIVER(r, ...) deliver(r, (struct job_event){__VA_ARGS__})

static const struct job_effect *find(struct rig *r, uint8_t type)
{
    for (int i = 0; i < r->count; i++)
        if (r->fx[i].type == type) return &r->fx[i];
    return NULL;
}

static int count(struct rig *r, uint8_t type)
{
    int n = 0;
    for (int i = 0; i < r->count; i++) n += r->fx[i].type == type;
    return n;
}

static void complete_write(struct rig *r)
{
    DELIVER(r, .type = JOB_EV_WRITTEN, .revision = r->job.revision);
}

/* Starts a job with `maps` tasks and no database snapshot on `nodes` nodes, and runs it until its
 * first tasks start. */
static void start_job(struct rig *r, uint32_t maps, uint32_t nodes, uint16_t slots)
{
    struct job_options o = {.epoch = 1, .reduces = 1, .task_count = maps, .limit_ms = 600000};
    *r = (struct rig){.now_ms = 1000};
    job_init(&r->job, &o, r->task, TASKS_MAX, r->node, 8);
    for (uint32_t n = 1; n <= nodes; n++)
        DELIVER(r, .type = JOB_EV_NODE_UP, .node = n, .slots = slots);
    DELIVER(r, .type = JOB_EV_BEGIN);
    assert_non_null(find(r, JOB_FX_FENCE));
    assert_int_equal(count(r, JOB_FX_WRITE), 1);
    assert_int_equal(count(r, JOB_FX_START), 0);
    complete_write(r);
}

static void copy(struct rig *to, const struct rig *from)
{
    *to = *from;
    to->job.task = to->task;
    to->job.node = to->node;
}

static struct job_event attempt_event(uint8_t type, const struct job_effect *start)
{
    return (struct job_event){.type = type, .task = start->task, .attempt = start->attempt};
}

TEST(tasks_spread_over_the_slots_of_all_nodes)
{
    struct rig r;
    int on[5] = {0};
    start_job(&r, 8, 4, 2);
    assert_int_equal(count(&r, JOB_FX_START), 8);
    for (int i = 0; i < r.count; i++) on[r.fx[i].node]++;
    for (int n = 1; n <= 4; n++) assert_int_equal(on[n], 2);
}

TEST(a_map_task_runs_on_a_node_with_its_data_and_on_the_leader_last)
{
    struct rig r = {.now_ms = 5};
    uint32_t holder[2][2] = {{3, 1}, {3, 1}};
    struct job_options o = {.epoch = 1, .reduces = 1};
    job_init(&r.job, &o, r.task, TASKS_MAX, r.node, 8);
    for (uint32_t n = 1; n <= 3; n++)
        DELIVER(&r, .type = JOB_EV_NODE_UP, .node = n, .slots = n == 3 ? 1 : 4);
    DELIVER(&r, .type = JOB_EV_BEGIN);
    complete_write(&r);
    assert_int_equal(count(&r, JOB_FX_SNAPSHOT), 1);
    assert_true(job_set_maps(&r.job, 2));
    for (uint32_t m = 0; m < 2; m++) job_set_holders(&r.job, m, holder[m], 2);
    DELIVER(&r, .type = JOB_EV_SNAPSHOT_CREATED, .snapshot = 9);
    complete_write(&r);
    assert_int_equal(count(&r, JOB_FX_START), 2);
    assert_int_equal(r.fx[0].node, 3); /* although node 1 has more free slots */
    assert_int_equal(r.fx[1].node, 1);
}

TEST(a_task_that_fails_runs_elsewhere_and_five_failures_end_the_job)
{
    struct rig r;
    start_job(&r, 1, 2, 1);
    for (int i = 0; i < 5; i++) {
        const struct job_effect start = *find(&r, JOB_FX_START);
        struct job_event ev = attempt_event(JOB_EV_TASK_FAILED, &start);
        ev.text = BYTES("line 3: no");
        deliver(&r, ev);
        if (i < 4) assert_int_not_equal(find(&r, JOB_FX_START)->node, start.node);
    }
    assert_null(find(&r, JOB_FX_START));
    assert_int_equal(r.job.phase, JOB_FAILED);
    EXPECT_BYTES(bytes_of(r.job.error, r.job.error_size), "line 3: no");
}

TEST(a_task_that_failed_waits_for_another_node_unless_there_is_none)
{
    struct rig r;
    start_job(&r, 2, 2, 1);
    const struct job_effect first = r.fx[0], second = r.fx[1];
    deliver(&r, attempt_event(JOB_EV_TASK_FAILED, &first));
    /* Only the node on which the task failed has a free slot. */
    assert_null(find(&r, JOB_FX_START));
    deliver(&r, attempt_event(JOB_EV_TASK_DONE, &second));
    assert_int_equal(find(&r, JOB_FX_START)->node, second.node);
    const struct job_effect again = *find(&r, JOB_FX_START);
    DELIVER(&r, .type = JOB_EV_NODE_LOST, .node = first.node);
    deliver(&r, attempt_event(JOB_EV_TASK_FAILED, &again));
    assert_int_equal(find(&r, JOB_FX_START)->node, second.node); /* the only node left */
}

TEST(a_straggler_gets_a_speculative_attempt_and_the_loser_is_killed)
{
    struct rig r;
    struct job_effect slow = {0};
    start_job(&r, 8, 4, 2);
    struct rig all;
    copy(&all, &r);
    r.now_ms += 1000;
    for (int i = 0; i < 7; i++) deliver(&r, attempt_event(JOB_EV_TASK_DONE, &all.fx[i]));
    slow = all.fx[7];
    complete_write(&r);
    complete_write(&r); /* The first record write covered only the first task. */
    /* 2.5 s in total is less than three times the 1 s that the other tasks took. */
    r.now_ms += 1500;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_null(find(&r, JOB_FX_START));
    r.now_ms += 1500;
    DELIVER(&r, .type = JOB_EV_TICK);
    const struct job_effect *second = find(&r, JOB_FX_START);
    assert_non_null(second);
    assert_int_equal(second->task, slow.task);
    assert_int_not_equal(second->node, slow.node);
    struct job_effect won = *second;
    r.now_ms += 9000;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_null(find(&r, JOB_FX_START)); /* A task has at most two concurrent attempts. */
    deliver(&r, attempt_event(JOB_EV_TASK_DONE, &won));
    assert_int_equal(find(&r, JOB_FX_KILL)->attempt.number, slow.attempt.number);
    assert_int_equal(r.task[slow.task].winner.number, won.attempt.number);
    deliver(&r, attempt_event(JOB_EV_TASK_DONE, &slow)); /* a late report from the loser */
    assert_int_equal(r.task[slow.task].winner.number, won.attempt.number);
}

TEST(an_attempt_without_progress_reports_times_out_and_is_retried)
{
    struct rig r;
    start_job(&r, 1, 2, 1);
    struct job_effect first = *find(&r, JOB_FX_START);
    r.now_ms += JOB_ATTEMPT_TIMEOUT_MS;
    deliver(&r, attempt_event(JOB_EV_PROGRESS, &first));
    r.now_ms += JOB_ATTEMPT_TIMEOUT_MS;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_null(find(&r, JOB_FX_KILL));
    r.now_ms += 1;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_non_null(find(&r, JOB_FX_KILL));
    assert_int_not_equal(find(&r, JOB_FX_START)->node, first.node);
}

TEST(a_job_that_exceeds_its_time_limit_fails)
{
    struct rig r;
    start_job(&r, 1, 1, 1);
    r.now_ms += 600001;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_int_equal(r.job.phase, JOB_FAILED);
    assert_non_null(find(&r, JOB_FX_KILL));
    assert_non_null(find(&r, JOB_FX_WRITE));
    assert_null(find(&r, JOB_FX_DROP)); /* J5 */
    complete_write(&r);
    assert_non_null(find(&r, JOB_FX_DROP));
}

/* Starts a job with one map task on three nodes that have one slot each. Nodes 1 and 2 hold the
 * task's snapshot data. */
static void start_job_with_two_holders(struct rig *r)
{
    uint32_t holder[2] = {1, 2};
    struct job_options o = {.epoch = 1, .reduces = 1};
    *r = (struct rig){.now_ms = 5};
    job_init(&r->job, &o, r->task, TASKS_MAX, r->node, 8);
    for (uint32_t n = 1; n <= 3; n++) DELIVER(r, .type = JOB_EV_NODE_UP, .node = n, .slots = 1);
    DELIVER(r, .type = JOB_EV_BEGIN);
    complete_write(r);
    assert_true(job_set_maps(&r->job, 1));
    job_set_holders(&r->job, 0, holder, 2);
    DELIVER(r, .type = JOB_EV_SNAPSHOT_CREATED, .snapshot = 9);
    complete_write(r);
}

TEST(a_job_fails_when_no_node_has_its_snapshot_any_more)
{
    struct rig r;
    start_job_with_two_holders(&r);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(r.job.phase, JOB_MAP);
        struct job_effect s = *find(&r, JOB_FX_START);
        deliver(&r, attempt_event(JOB_EV_TASK_UNFIT, &s));
    }
    assert_int_equal(r.job.phase, JOB_FAILED);
    assert_non_null(strstr(r.job.error, "snapshot"));
}

/* If the last node with a task's data never returns, the job must not wait until its time limit. */
TEST(a_job_fails_after_a_timeout_if_all_nodes_with_its_snapshot_are_down)
{
    struct rig r;
    start_job_with_two_holders(&r);
    struct job_effect s = *find(&r, JOB_FX_START);
    deliver(&r, attempt_event(JOB_EV_TASK_UNFIT, &s));
    DELIVER(&r, .type = JOB_EV_NODE_LOST, .node = s.node == 1 ? 2 : 1);
    DELIVER(&r, .type = JOB_EV_TICK);
    r.now_ms += JOB_STRANDED_MS;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_int_equal(r.job.phase, JOB_MAP);
    r.now_ms += 1;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_int_equal(r.job.phase, JOB_FAILED);
    assert_non_null(strstr(r.job.error, "snapshot"));
}

/* Each new owner restarts the timeout, so frequent failovers could keep such a job running. */
TEST(a_job_fails_without_a_timeout_once_all_nodes_with_its_snapshot_are_removed)
{
    struct rig r;
    start_job_with_two_holders(&r);
    DELIVER(&r, .type = JOB_EV_NODE_LOST, .node = 1);
    DELIVER(&r, .type = JOB_EV_NODE_REMOVED, .node = 2);
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_int_equal(r.job.phase, JOB_MAP); /* Node 1 may still return. */
    DELIVER(&r, .type = JOB_EV_NODE_REMOVED, .node = 1);
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_int_equal(r.job.phase, JOB_FAILED);
    assert_non_null(strstr(r.job.error, "snapshot"));
}

static void change_owner(struct rig *r)
{
    SCOPED_BUF record = {0};
    struct job_options o = {.epoch = r->job.epoch + 1, .reduces = 1};
    job_record_encode(&r->job, &record);
    job_init(&r->job, &o, r->task, TASKS_MAX, r->node, 8);
    assert_true(job_record_decode(&r->job, buf_bytes(&record)));
    DELIVER(r, .type = JOB_EV_NODE_UP, .node = 3, .slots = 1);
    DELIVER(r, .type = JOB_EV_BEGIN);
    complete_write(r);
}

TEST(a_job_whose_snapshot_is_on_absent_nodes_fails_although_its_owners_keep_changing)
{
    struct rig r;
    start_job_with_two_holders(&r);
    for (int owner = 0; owner <= JOB_RETRIES; owner++) {
        assert_int_equal(r.job.phase, JOB_MAP);
        change_owner(&r);
        for (int tick = 0; tick < 5; tick++, r.now_ms += JOB_STRANDED_COUNTS_MS)
            DELIVER(&r, .type = JOB_EV_TICK);
    }
    assert_int_equal(r.job.phase, JOB_FAILED);
    assert_non_null(strstr(r.job.error, "snapshot"));
}

TEST(a_job_continues_if_a_node_with_its_snapshot_returns_in_time)
{
    struct rig r;
    start_job_with_two_holders(&r);
    DELIVER(&r, .type = JOB_EV_NODE_LOST, .node = 1);
    DELIVER(&r, .type = JOB_EV_NODE_LOST, .node = 2);
    DELIVER(&r, .type = JOB_EV_TICK);
    r.now_ms += JOB_STRANDED_MS;
    DELIVER(&r, .type = JOB_EV_NODE_UP, .node = 1, .slots = 1);
    assert_non_null(find(&r, JOB_FX_START));
    r.now_ms += 1;
    DELIVER(&r, .type = JOB_EV_TICK);
    DELIVER(&r, .type = JOB_EV_NODE_LOST, .node = 1); /* The timeout restarts. */
    DELIVER(&r, .type = JOB_EV_TICK);
    r.now_ms += JOB_STRANDED_MS;
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_int_equal(r.job.phase, JOB_MAP);
}

TEST(cancel_during_publication_waits_for_the_outcome)
{
    for (int published = 0; published < 2; published++) {
        struct rig r;
        start_job(&r, 1, 1, 1);
        deliver(&r, attempt_event(JOB_EV_TASK_DONE, find(&r, JOB_FX_START)));
        complete_write(&r);
        deliver(&r, attempt_event(JOB_EV_TASK_DONE, find(&r, JOB_FX_START)));
        complete_write(&r);
        assert_non_null(find(&r, JOB_FX_PUBLISH));
        DELIVER(&r, .type = JOB_EV_CANCEL);
        assert_int_equal(r.count, 0);
        DELIVER(&r, .type = published ? JOB_EV_PUBLISHED : JOB_EV_PUBLISH_FAILED, .retry = true);
        assert_int_equal(r.job.phase, published ? JOB_DONE : JOB_CANCELLED);
    }
}

/* Initializes `next` as a new owner that has loaded the job record of `r`. */
static void take_over(struct rig *next, const struct rig *r, uint64_t epoch)
{
    struct buf record = {0};
    struct job_options o = {.epoch = epoch, .reduces = 1, .limit_ms = 600000};
    *next = (struct rig){.now_ms = 5000000};
    job_record_encode(&r->job, &record);
    job_init(&next->job, &o, next->task, TASKS_MAX, next->node, 8);
    assert_true(job_record_decode(&next->job, buf_bytes(&record)));
    buf_deinit(&record);
}

TEST(a_report_from_an_attempt_of_an_older_owner_is_ignored)
{
    struct rig r, next;
    start_job(&r, 1, 1, 1);
    struct job_effect old = *find(&r, JOB_FX_START);
    take_over(&next, &r, 2);
    DELIVER(&next, .type = JOB_EV_NODE_UP, .node = 1, .slots = 1);
    DELIVER(&next, .type = JOB_EV_BEGIN);
    complete_write(&next);
    struct job_effect young = *find(&next, JOB_FX_START);
    assert_int_equal(young.attempt.number, old.attempt.number);
    deliver(&next, attempt_event(JOB_EV_TASK_DONE, &old));
    assert_int_equal(next.task[0].state, JOB_TASK_RUNNING);
    deliver(&next, attempt_event(JOB_EV_TASK_DONE, &young));
    assert_int_equal(next.task[0].state, JOB_TASK_REPORTED);
}

TEST(a_new_owner_recovers_the_job_state_from_the_record)
{
    struct rig r = {.now_ms = 5}, next;
    uint32_t holder[2] = {1, 2};
    struct job_options o = {.epoch = 1, .reduces = 1, .limit_ms = 600000, .submitted_ms = 1234};
    job_init(&r.job, &o, r.task, TASKS_MAX, r.node, 8);
    for (uint32_t n = 1; n <= 2; n++) DELIVER(&r, .type = JOB_EV_NODE_UP, .node = n, .slots = 1);
    DELIVER(&r, .type = JOB_EV_BEGIN);
    complete_write(&r);
    assert_true(job_set_maps(&r.job, 2));
    for (uint32_t m = 0; m < 2; m++) job_set_holders(&r.job, m, holder, 2);
    DELIVER(&r, .type = JOB_EV_SNAPSHOT_CREATED, .snapshot = 9);
    complete_write(&r);
    struct job_effect a = r.fx[0], b = r.fx[1];
    r.now_ms += 1000;
    deliver(&r, attempt_event(JOB_EV_TASK_UNFIT, &a));
    struct job_event done = attempt_event(JOB_EV_TASK_DONE, &b);
    done.records = 7, done.bytes = 70;
    deliver(&r, done);
    take_over(&next, &r, 2);
    assert_int_equal(next.job.snapshot, 9);
    assert_int_equal(next.job.submitted_ms, 1234);
    assert_int_equal(next.job.spent_ms, 1000);
    assert_int_equal(next.task[a.task].unfit, 1);
    assert_int_equal(next.task[a.task].holder[1], 2);
    assert_int_equal(next.task[b.task].winner_node, 2);
    assert_int_equal(next.task[b.task].records, 7);
    assert_int_equal(next.task[b.task].bytes, 70);
    DELIVER(&next, .type = JOB_EV_BEGIN);
    /* Together with the previous owner's 1 s, this exceeds the time limit. */
    next.now_ms += 599001;
    DELIVER(&next, .type = JOB_EV_TICK);
    assert_int_equal(next.job.phase, JOB_FAILED);
}

TEST(a_publication_succeeds_even_if_the_time_limit_passes_meanwhile)
{
    struct rig r;
    start_job(&r, 1, 1, 1);
    for (int i = 0; i < 2; i++) {
        deliver(&r, attempt_event(JOB_EV_TASK_DONE, find(&r, JOB_FX_START)));
        complete_write(&r);
    }
    assert_non_null(find(&r, JOB_FX_PUBLISH));
    r.now_ms += 700000;
    DELIVER(&r, .type = JOB_EV_TICK);
    DELIVER(&r, .type = JOB_EV_PUBLISHED);
    assert_int_equal(r.job.phase, JOB_DONE);
    assert_int_equal(count(&r, JOB_FX_DROP), 1);
    DELIVER(&r, .type = JOB_EV_TICK);
    assert_int_equal(count(&r, JOB_FX_DROP), 0); /* The drop is not repeated. */
}

/* A reduce reports that the output of a map's first winner is lost, but the map already has a new
 * winner, so it must not run again. The test also checks that a repeated map is killed once no
 * reduce needs its output. */
TEST(a_map_runs_again_only_if_the_output_of_its_current_winner_is_lost)
{
    struct rig r;
    start_job(&r, 1, 3, 1);
    deliver(&r, attempt_event(JOB_EV_TASK_DONE, find(&r, JOB_FX_START)));
    struct job_attempt first = r.task[0].winner;
    DELIVER(&r, .type = JOB_EV_NODE_UP, .node = 2, .slots = 2);
    complete_write(&r);
    struct job_effect reduce = *find(&r, JOB_FX_START);
    assert_int_equal(reduce.node, 2);
    DELIVER(&r, .type = JOB_EV_NODE_LOST, .node = r.task[0].winner_node);
    struct job_effect again = *find(&r, JOB_FX_START);
    complete_write(&r);
    assert_int_equal(again.task, 0);
    struct rig other;
    copy(&other, &r); /* In this copy, the reduce finishes before the map. */
    deliver(&other, attempt_event(JOB_EV_TASK_DONE, &reduce));
    assert_int_equal(find(&other, JOB_FX_KILL)->attempt.number, again.attempt.number);
    assert_int_equal(other.job.phase, JOB_COMMITTING);

    deliver(&r, attempt_event(JOB_EV_TASK_DONE, &again));
    complete_write(&r);
    struct job_event lost = attempt_event(JOB_EV_INPUT_LOST, &reduce);
    lost.winner = first;
    deliver(&r, lost);
    assert_int_equal(r.task[0].state, JOB_TASK_DONE);
    struct job_effect fresh = *find(&r, JOB_FX_START);
    assert_int_equal(fresh.task, 1);
    /* A lost input does not count as a failure of the reduce. */
    assert_int_equal(r.task[1].failures, 0);
    lost = attempt_event(JOB_EV_INPUT_LOST, &fresh);
    lost.winner = again.attempt;
    deliver(&r, lost);
    assert_int_not_equal(r.task[0].state, JOB_TASK_DONE);
}

TEST(a_corrupt_or_truncated_job_record_is_rejected)
{
    struct rig r;
    struct buf b = {0};
    start_job(&r, 3, 2, 2);
    deliver(&r, attempt_event(JOB_EV_TASK_DONE, find(&r, JOB_FX_START)));
    job_record_encode(&r.job, &b);
    struct job_options o = {.epoch = 2, .reduces = 1};
    struct rig next = {0};
    for (size_t i = 0; i < b.size; i++) {
        b.data[i] ^= 0x10;
        job_init(&next.job, &o, next.task, TASKS_MAX, next.node, 8);
        assert_false(job_record_decode(&next.job, buf_bytes(&b)));
        b.data[i] ^= 0x10;
        assert_false(job_record_decode(&next.job, bytes_of(b.data, i)));
    }
    job_init(&next.job, &o, next.task, 3, next.node, 8);
    assert_false(job_record_decode(&next.job, buf_bytes(&b))); /* The task array is too small. */
    job_init(&next.job, &o, next.task, TASKS_MAX, next.node, 8);
    assert_true(job_record_decode(&next.job, buf_bytes(&b)));
    assert_int_equal(next.task[0].state + next.task[1].state + next.task[2].state, JOB_TASK_DONE);
    buf_deinit(&b);
}

TEST(without_faults_every_job_succeeds)
{
    for (uint64_t seed = 1; seed <= test_rounds(300); seed++)
        assert_int_equal(world_run(seed, 0), JOB_DONE);
}

TEST(a_cancelled_job_publishes_all_of_its_output_or_none, CI)
{
    int end[JOB_CANCELLED + 1] = {0};
    for (uint64_t seed = 1; seed <= 500; seed++) end[world_run(seed, WORLD_CANCELS)]++;
    assert_int_equal(end[JOB_FAILED], 0);
    assert_true(end[JOB_DONE] > 20 && end[JOB_CANCELLED] > 20);
}

TEST(under_faults_every_job_ends_and_publishes_the_correct_result_at_most_once, VERIFY)
{
    int end[JOB_CANCELLED + 1] = {0};
    for (uint64_t seed = 1; seed <= 3000; seed++)
        end[world_run(seed, WORLD_FAULTS | (seed % 4 ? 0 : WORLD_CANCELS))]++;
    print_message("done %d, failed %d, cancelled %d\n", end[JOB_DONE], end[JOB_FAILED],
                  end[JOB_CANCELLED]);
    assert_true(end[JOB_DONE] > 1000 && end[JOB_FAILED] > 20 && end[JOB_CANCELLED] > 20);
}
