/* The stored rows of jobs, on a cluster of real nodes. Publishing a result is one transaction over
 * the groups of its keys and of the job record, and is atomic under crashes. Keys a, b, c and d are
 * in slots 15495, 3300, 7365 and 11298, in four different groups. */
#include "node/cluster.h"
#include "node/internal_requests.h"

#include "features/jobs/job.h"
#include "features/jobs/tests/job_record_of.h"
#include "redis/internal/participant.h"

/* ---- internal requests ---- */

struct received {
    struct buf text;
    uint32_t times;
};

static void on_reply(void *ctx, struct parsed_reply got)
{
    struct received *a = ctx;
    struct reply out = {&a->text, 2};
    switch (got.type) {
    case REPLY_TYPE_ERROR: reply_relay(&out, got.failure, got.bytes); break;
    case REPLY_TYPE_NIL: reply_nil(&out); break;
    case REPLY_TYPE_INTEGER: reply_i64(&out, got.number); break;
    case REPLY_TYPE_STRING: reply_bulk(&out, got.bytes); break;
    case REPLY_TYPE_ARRAY:
        reply_array(&out, (size_t)got.number), buf_append_bytes(&a->text, got.bytes);
        break;
    default: reply_ok(&out);
    }
    a->times++;
}

#define ARGS 24
struct arg_list {
    struct bytes v[ARGS];
    uint8_t number[ARGS][8];
    uint32_t count;
};

static void put(struct arg_list *c, struct bytes v)
{
    c->v[c->count++] = v;
}

static void put_number(struct arg_list *c, uint64_t n)
{
    for (int i = 0; i < 8; i++) c->number[c->count][i] = (uint8_t)(n >> 8 * i);
    put(c, bytes_of(c->number[c->count], 8));
}

static void send_internal(struct cluster *c, uint32_t node, const char *name, struct arg_list *list,
                          struct received *a)
{
    world_enter(c->w, node);
    internal_send(c->member[node].node, name, &(struct cmd_args){list->v, list->count}, on_reply,
                  a);
    world_leave(c->w, node);
}

static void expect(struct cluster *c, struct received *a, const char *text)
{
    for (int i = 0; i < 1000 && !a->times; i++) cluster_run(c, 10);
    assert_int_equal(a->times, 1);
    assert_int_equal(a->text.size, strlen(text));
    assert_memory_equal(a->text.data, text, a->text.size);
    buf_deinit(&a->text);
    *a = (struct received){0};
}

static uint64_t new_job(struct cluster *c, uint32_t node)
{
    struct bytes words[] = {BYTES("a"), BYTES("MAP"), BYTES("COUNT")};
    struct arg_list list = {0};
    struct received a = {0};
    struct job_spec spec;
    struct job_spec_error error;
    struct buf text = {0};
    for (uint32_t i = 0; i < c->nodes; i++) internal_disable_job_owner(c->member[i].node);
    assert_true(job_spec_submit(words, 3, &spec, &error));
    job_spec_encode(&spec, &text);
    put(&list, BYTES("NEW")), put(&list, BYTES("a")), put(&list, buf_bytes(&text));
    put(&list, BYTES("\0\0\0\0\0\0\0\0")); /* the user */
    send_internal(c, node, "synod|job", &list, &a);
    for (int i = 0; i < 1000 && !a.times; i++) cluster_run(c, 10);
    assert_int_equal(a.text.size, 4 + 8 + 2);
    struct reader r = reader_of(bytes_of(a.text.data + 4, 8));
    uint64_t job = reader_u64(&r);
    buf_deinit(&text), buf_deinit(&a.text);
    return job;
}

static void send_record(struct cluster *c, uint32_t node, uint64_t job, struct record_fields at,
                        struct received *a)
{
    struct arg_list list = {0};
    struct buf record = record_of(at);
    put(&list, BYTES("RECORD"));
    put_number(&list, job);
    put_number(&list, at.epoch), put_number(&list, at.revision);
    put_number(&list, 0), put_number(&list, 0);
    put(&list, buf_bytes(&record));
    send_internal(c, node, "synod|job", &list, a);
    buf_deinit(&record);
}

static void expect_record(struct cluster *c, uint32_t node, uint64_t job, struct record_fields at,
                          const char *text)
{
    struct received a = {0};
    send_record(c, node, job, at, &a);
    expect(c, &a, text);
}

/* Publishes the job. Its record changes from COMMITTING at (epoch 1, revision 1) to DONE at (1,
 * 2). */
static void send_publish(struct cluster *c, uint32_t node, uint64_t job, bool keys,
                         struct received *a)
{
    struct arg_list list = {0};
    struct buf record = record_of((struct record_fields){1, 2, JOB_DONE, false});
    static const char *const key[] = {"a", "b", "c", "d"};
    put(&list, BYTES("SYNOD")), put(&list, BYTES("JOB-PUBLISH"));
    put_number(&list, job), put_number(&list, 1), put_number(&list, 1);
    put(&list, buf_bytes(&record));
    for (int i = 0; keys && i < 4; i++) put(&list, bytes_str(key[i])), put(&list, BYTES("\0011"));
    world_enter(c->w, node);
    internal_run_txn(c->member[node].node, "synod|job-publish",
                     &(struct cmd_args){list.v, list.count}, on_reply, a);
    world_leave(c->w, node);
    buf_deinit(&record);
}

#define NOTHING "*4\r\n$-1\r\n$-1\r\n$-1\r\n$-1\r\n"
#define ALL     "*4\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n"

TEST(a_publication_is_one_transaction_over_groups)
{
    for (uint32_t node = 0; node < 3; node++) {
        struct cluster c;
        struct received a = {0};
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, node);
        uint64_t job = new_job(&c, node);
        client_check(k, "HSET b f v", ":1\r\n");
        send_publish(&c, node, job, true, &a);
        expect(&c, &a, ":0\r\n");
        expect_record(&c, node, job, (struct record_fields){1, 1, JOB_COMMITTING, false}, ":1\r\n");
        client_check(k, "EXISTS a b c d", ":1\r\n");
        send_publish(&c, node, job, true, &a);
        expect(&c, &a, ":1\r\n");
        client_check(k, "MGET a b c d", ALL);
        client_check(k, "DEL a b c d", ":4\r\n");
        send_publish(&c, (node + 1) % 3, job, true, &a); /* already published */
        expect(&c, &a, ":1\r\n");
        client_check(k, "MGET a b c d", NOTHING);
        expect_record(&c, node, job, (struct record_fields){1, 3, JOB_FAILED, false}, ":0\r\n");
        expect_record(&c, node, job, (struct record_fields){1, 3, JOB_DONE, true}, ":1\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_publication_without_keys_changes_only_the_job_record)
{
    struct cluster c;
    struct received a = {0};
    cluster_init(&c, 3, 4, 3);
    uint32_t node = cluster_other(&c, 0);
    uint64_t job = new_job(&c, node);
    expect_record(&c, node, job, (struct record_fields){1, 1, JOB_COMMITTING, false}, ":1\r\n");
    send_publish(&c, node, job, false, &a);
    expect(&c, &a, ":1\r\n");
    expect_record(&c, node, job, (struct record_fields){1, 2, JOB_FAILED, false}, ":0\r\n");
    cluster_deinit(&c);
}

/* Locks the job record, as the coordinator of a publication does. */
static void send_lock(struct cluster *c, uint32_t node, uint64_t job, struct txn_id id)
{
    struct received a = {0};
    struct arg_list lock = {0}, publish = {0};
    struct buf text = {0}, items = {0}, row = {0};
    put(&publish, BYTES("SYNOD")), put(&publish, BYTES("JOB-PUBLISH"));
    put_number(&publish, job);
    for (int i = 0; i < 3; i++) put(&publish, BYTES(""));
    struct cmd_args args = {publish.v, publish.count};
    assert_true(txn_row_key(NULL, command_named("synod|job-publish"), &args, &row));
    locks_put_item(&items, LOCK_RECORD, 0, buf_bytes(&row));
    txn_put_id(&text, id);
    put(&lock, buf_bytes(&text));
    put_number(&lock, 1), put_number(&lock, 0);
    put(&lock, BYTES("")), put(&lock, BYTES(""));
    put_number(&lock, 0);
    put(&lock, BYTES(""));
    put(&lock, buf_bytes(&items));
    send_internal(c, node, "synod|lock", &lock, &a);
    for (int i = 0; i < 1000 && !a.times; i++) cluster_run(c, 1);
    assert_int_equal(a.text.data[0], '$');
    buf_deinit(&text), buf_deinit(&items), buf_deinit(&row), buf_deinit(&a.text);
}

TEST(a_record_update_waits_for_a_publication_but_other_jobs_do_not)
{
    struct cluster c;
    struct received a = {0}, done = {0};
    struct arg_list finish = {0};
    struct buf text = {0};
    cluster_init(&c, 3, 4, 3);
    uint32_t node = cluster_other(&c, 0);
    uint64_t job = new_job(&c, node);
    struct txn_id id = internal_txn_id(c.member[node].node, 1u << 30);
    send_lock(&c, node, job, id);
    send_record(&c, node, job, (struct record_fields){1, 1, JOB_MAP, false}, &a);
    expect_record(&c, node, job + 1, (struct record_fields){1, 1, JOB_MAP, false}, "$-1\r\n");
    struct client *k = client_open(&c, node);
    client_check(k, "SCRIPT EXISTS x", "*1\r\n:0\r\n");
    cluster_run(&c, 200); /* the leader soon finds that no coordinator runs this transaction */
    assert_int_equal(a.times, 0);
    txn_put_id(&text, id);
    put(&finish, buf_bytes(&text)), put_number(&finish, 0);
    send_internal(&c, node, "synod|finish", &finish, &done);
    expect(&c, &a, ":1\r\n");
    expect(&c, &done, "+OK\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

/* The publishing node crashes after `steps` steps of 100 us. Other nodes then find all keys or
 * none, consistent with the job record. */
TEST(a_publication_is_atomic_when_its_coordinator_crashes)
{
    uint32_t outcomes[2] = {0};
    for (int steps = 0; steps < 60; steps += 5) {
        struct cluster c;
        struct received a = {0};
        struct buf reply = {0};
        cluster_init(&c, 3, 4, 3);
        uint32_t node = cluster_other(&c, 0), observer = cluster_leader(&c, 0);
        uint64_t job = new_job(&c, node);
        expect_record(&c, node, job, (struct record_fields){1, 1, JOB_COMMITTING, false}, ":1\r\n");
        send_publish(&c, node, job, true, &a);
        for (int i = 0; i < steps; i++) world_run(c.w, world_now(c.w) + 100000, NULL);
        cluster_kill(&c, node);
        cluster_settle(&c);
        assert_in_range(a.times, 0, 1); /* a node that stops calls no feature back */
        buf_deinit(&a.text);
        a = (struct received){0};
        send_record(&c, observer, job, (struct record_fields){1, 2, JOB_FAILED, false}, &a);
        for (int i = 0; i < 1000 && !a.times; i++) cluster_run(&c, 10);
        assert_true(a.text.size == 4 && a.text.data[0] == ':');
        bool done = a.text.data[1] == '0';
        outcomes[done]++;
        client_check(client_open(&c, observer), "MGET a b c d", done ? ALL : NOTHING);
        buf_deinit(&a.text), buf_deinit(&reply);
        cluster_deinit(&c);
    }
    assert_true(outcomes[0] > 0 && outcomes[1] > 0);
}

static void stage_args(struct arg_list *list, const char *word, uint64_t job)
{
    *list = (struct arg_list){0};
    put(list, bytes_str(word));
    put_number(list, job);
    for (int i = 0; i < 4; i++) put_number(list, i == 1); /* task, epoch, number, piece */
}

static void expect_staged(struct cluster *c, uint64_t job, const char *text)
{
    for (uint32_t node = 0; node < 3; node++) {
        struct arg_list list;
        struct received a = {0};
        stage_args(&list, "STAGED", job);
        send_internal(c, node, "synod|job-read", &list, &a);
        expect(c, &a, text);
    }
}

static void restart_all(struct cluster *c)
{
    for (uint32_t n = 0; n < 3; n++) cluster_kill(c, n);
    for (uint32_t n = 0; n < 3; n++) cluster_start(c, n);
    cluster_settle(c);
}

/* This also holds for replicas that load the output from disk. */
TEST(staged_output_survives_restarts_and_is_deleted_with_its_job)
{
    struct cluster c;
    struct arg_list list;
    struct received a = {0};
    cluster_init(&c, 3, 4, 3);
    uint64_t job = new_job(&c, 0);
    list = (struct arg_list){0};
    put(&list, BYTES("STAGE"));
    put_number(&list, job);
    for (int i = 0; i < 4; i++) put_number(&list, i == 1);
    put(&list, BYTES("pairs"));
    expect_record(&c, 0, job, (struct record_fields){1, 1, JOB_REDUCE, false}, ":1\r\n");
    send_internal(&c, 1, "synod|job", &list, &a);
    expect(&c, &a, ":1\r\n");
    expect_staged(&c, job, "$5\r\npairs\r\n");
    restart_all(&c);
    expect_staged(&c, job, "$5\r\npairs\r\n");
    expect_record(&c, 0, job, (struct record_fields){1, 2, JOB_FAILED, false}, ":1\r\n");
    list = (struct arg_list){0};
    put(&list, BYTES("FORGET"));
    put_number(&list, job);
    send_internal(&c, 2, "synod|job", &list, &a);
    expect(&c, &a, ":1\r\n");
    expect_staged(&c, job, "$-1\r\n");
    restart_all(&c);
    expect_staged(&c, job, "$-1\r\n");
    cluster_deinit(&c);
}

#define MANY_KEYS 10000

/* FLUSHALL deletes them and keeps the job. */
TEST(a_publication_sets_ten_thousand_keys)
{
    struct cluster c;
    struct received a = {0};
    struct arg_list head = {0};
    static struct bytes v[6 + 2 * MANY_KEYS];
    static char name[MANY_KEYS][16], value[1 + 100] = {JOB_INTO_STRING};
    cluster_init(&c, 3, 4, 3);
    uint64_t job = new_job(&c, 1);
    expect_record(&c, 1, job, (struct record_fields){1, 1, JOB_COMMITTING, false}, ":1\r\n");
    struct buf record = record_of((struct record_fields){1, 2, JOB_DONE, false});
    put(&head, BYTES("SYNOD")), put(&head, BYTES("JOB-PUBLISH"));
    put_number(&head, job), put_number(&head, 1), put_number(&head, 1);
    put(&head, buf_bytes(&record));
    memcpy(v, head.v, 6 * sizeof *v);
    for (int i = 0; i < MANY_KEYS; i++) {
        snprintf(name[i], sizeof name[i], "key%d", i);
        v[6 + 2 * i] = bytes_str(name[i]);
        v[7 + 2 * i] = bytes_of(value, sizeof value);
    }
    world_enter(c.w, 1);
    internal_run_txn(c.member[1].node, "synod|job-publish",
                     &(struct cmd_args){v, 6 + 2 * MANY_KEYS}, on_reply, &a);
    world_leave(c.w, 1);
    expect(&c, &a, ":1\r\n");
    struct client *k = client_open(&c, 0);
    client_check(k, "DBSIZE", ":10000\r\n");
    client_check(k, "STRLEN key9999", ":100\r\n");
    client_check(k, "FLUSHALL", "+OK\r\n");
    client_check(k, "DBSIZE", ":0\r\n");
    expect_record(&c, 0, job, (struct record_fields){1, 3, JOB_DONE, true}, ":1\r\n");
    buf_deinit(&record);
    cluster_deinit(&c);
}
