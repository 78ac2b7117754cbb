/* The JOB command, on the node that the client is connected to. All state of jobs is in group 0, so
 * each subcommand sends requests there. Waiting for a job to end is implemented by polling. */
#include "base/array.h"
#include "base/mem.h"
#include "features/jobs/task/aggregate.h"
#include "features/jobs/node/internal.h"
#include "node/frontend/server_commands.h"
#include "node/frontend/frontend.h"
#include "redis/command/script.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* the interval grows to 1/16 of the time waited so far, up to POLL_LAST */
#define POLL_FIRST (20 * MS)
#define POLL_LAST  (500 * MS)

constexpr uint64_t MAP_WAIT_NS = 10'000 * MS; /* of a submission, for a new cluster's first map */

#define RESULT_BYTES_MAX  (64u << 20) /* of a result that is returned whole */
#define PAGE_BYTES_MAX    (4u << 20)  /* a page ends with the row that reaches this size */
#define PAGE_ROWS_DEFAULT 1000
#define PAGE_ROWS_MAX     10000

enum job_op_kind {
    JOB_COMMAND_SUBMIT,
    JOB_COMMAND_RUN,
    JOB_COMMAND_STATUS,
    JOB_COMMAND_LIST,
    JOB_COMMAND_HISTORY,
    JOB_COMMAND_CANCEL,
    JOB_COMMAND_RESULT,
    JOB_COMMAND_LOG,
    JOB_COMMAND_WAIT,
    JOB_COMMAND_FORGET,
};

struct job_request {
    struct list link; /* in jobs->calls */
    struct node *node;
    struct request *r;
    uint8_t op;
    uint64_t id;
    struct buf name;
    bool query;   /* the job is a built-in query, whose result rows have several cells */
    bool grouped; /* the query is GROUP, whose rows and notes come from several reduce tasks */
    bool polls;   /* polls group 0 again at poll_at */
    uint64_t poll_at, began;
    uint64_t until;           /* the deadline of JOB WAIT */
    struct buf spec;          /* of a submission that has not been sent yet */
    uint32_t user, submitter; /* as in the row 'u' (job.h) */
    /* State for fetching a result. */
    uint64_t page_rows;    /* the most rows to return; 0 for the whole result */
    struct buf cursor;     /* the start of the requested page, and later that of the next page */
    struct buf error;      /* why the job could not store this result with INTO */
    struct gather *gather; /* NULL until the result is needed, and again when it has arrived */
    bool fetching;         /* the result of this request is being fetched or formatted */
    struct buf pairs, result;
    struct budget_work format_work;
};

static const char *const phase_name[] = {
    [JOB_SUBMITTED] = "submitted",   [JOB_SNAPSHOT] = "snapshot",   [JOB_MAP] = "map",
    [JOB_REDUCE] = "reduce",         [JOB_DONE] = "done",           [JOB_FAILED] = "failed",
    [JOB_COMMITTING] = "committing", [JOB_CANCELLED] = "cancelled",
};

/* Returns the value of the field "state". It equals "phase", except for the snapshot phase. */
static const char *state_name(uint8_t phase)
{
    return phase == JOB_SNAPSHOT ? "cut" : phase_name[phase];
}

/* ---- finishing a request ---- */

static void job_request_free(struct job_request *c)
{
    jobs_cancel_calls(c->node, c);
    if (c->gather) gather_cancel(c->gather);
    list_remove(&c->link);
    buf_deinit(&c->name);
    buf_deinit(&c->spec);
    buf_deinit(&c->pairs);
    buf_deinit(&c->result);
    buf_deinit(&c->cursor);
    buf_deinit(&c->error);
    mem_free(c);
}

void job_commands_free(struct node *n)
{
    while (!list_empty(&jobs_of(n)->client_commands))
        job_request_free(LIST_OF(jobs_of(n)->client_commands.next, struct job_request, link));
}

static void fetch_next_result(struct node *n);

/* Completes the request, whose reply has been written. Deletes the temporary job of a JOB RUN. */
static void finish(struct job_request *c)
{
    struct request *r = c->r;
    if (c->op == JOB_COMMAND_RUN && c->id)
        jobs_call_numbers(c->node, "synod|job", "FORGET", &c->id, 1, (struct bytes){0}, NULL, NULL);
    job_request_free(c);
    fetch_next_result(r->node);
    request_release_parent(r);
    request_done(r);
}

static struct reply reply_of(struct job_request *c)
{
    return request_reply(c->r);
}

static void finish_with_error(struct job_request *c, const char *text)
{
    struct reply out = reply_of(c);
    reply_error(&out, text);
    finish(c);
}

/* `text` starts with the error's code. If it is NULL, the table has the text. */
static void finish_refused(struct job_request *c, enum failure why, const char *text)
{
    struct reply out = reply_of(c);
    text ? reply_relay(&out, why, bytes_str(text)) : reply_fail(&out, why);
    finish(c);
}

static void finish_with_failure(struct job_request *c, struct bytes why)
{
    struct reply out = reply_of(c);
    reply_errorf(&out, "JOBFAILED %.*s", (int)why.size, (const char *)why.data);
    finish(c);
}

static void finish_with_outcome(struct job_request *c, struct parsed_reply got)
{
    if (got.failure)
        reply_relay(REQUEST_REPLY(c->r), got.failure, got.bytes);
    else
        reply_fail(REQUEST_REPLY(c->r), FAILURE_LEADER_LOST);
    finish(c);
}

/* ---- permissions ---- */

static bool deny(struct node *n, const struct user *u, const struct command *cmd,
                 struct client *requester, struct bytes name, struct reply *out)
{
    struct denial d = {DENIED_KEY, cmd, name};
    acl_log_add(n, requester, bytes_str(u->name), &d, "toplevel");
    reply_failf(out, FAILURE_NOPERM,
                "User %s has no permissions to access '%.*s': a job's name, MATCH pattern "
                "and INTO prefix must all be within the user's key patterns for its database, and "
                "REPLACE needs DEL",
                u->name, (int)(name.size < 128 ? name.size : 128), name.data);
    return false;
}

/* Returns the pattern or prefix of the job that the user may not access, or NULL if there is
 * none. */
static const struct bytes *forbidden_part(const struct user *u, const struct command *cmd,
                                          const struct job_spec *s, bool changes)
{
    uint64_t db = 1ull << s->db;
    if (s->kind != JOB_KIND_TASKS &&
        !user_may_use(u, cmd, db, ACL_ACCESS_READ, s->match, USER_KEYS_MATCHING))
        return &s->match;
    /* The result of a JOIN that an earlier release completed stays readable. */
    if (s->query.op == JOB_OP_REMOVED_JOIN &&
        !user_may_use(u, cmd, db, ACL_ACCESS_READ, s->query.argument, USER_KEYS_MATCHING))
        return &s->query.argument;
    if (s->into && changes &&
        !user_may_use(u, cmd, db, ACL_ACCESS_WRITE, s->prefix, USER_KEYS_WITH_PREFIX))
        return &s->prefix;
    if (s->replace && changes &&
        !user_may_use(u, command_named("del"), db, ACL_ACCESS_WRITE, s->prefix,
                      USER_KEYS_WITH_PREFIX))
        return &s->prefix;
    return NULL;
}

/* Checks the user's permissions for a job, and returns false after writing an error. A job's name
 * is checked like a key, except for the random name of JOB RUN. Any access to a job needs read
 * permission for all keys that it reads. Submitting, cancelling or deleting it also needs write
 * permission for the keys that it writes, and with REPLACE the permission to run DEL on them. All
 * of this applies to the job's database. If `spec` is NULL, only the name is checked, and any
 * database will do. */
static bool is_permitted(struct node *n, uint32_t user_id, struct client *requester,
                         const struct command *cmd, enum job_op_kind op, struct bytes name,
                         const struct job_spec *spec, struct reply *out)
{
    const struct user *u = users_by_request_id(n->access.users, user_id);
    bool changes = op <= JOB_COMMAND_RUN || op == JOB_COMMAND_CANCEL || op == JOB_COMMAND_FORGET;
    uint64_t dbs = spec ? 1ull << spec->db : UINT64_MAX;
    if (!u) return true;
    if (op != JOB_COMMAND_RUN &&
        !user_may_use(u, cmd, dbs, changes ? ACL_ACCESS_READ_WRITE : ACL_ACCESS_READ, name,
                      USER_KEY))
        return deny(n, u, cmd, requester, name, out);
    const struct bytes *wrong = spec ? forbidden_part(u, cmd, spec, changes) : NULL;
    return !wrong || deny(n, u, cmd, requester, op <= JOB_COMMAND_RUN ? *wrong : name, out);
}

bool job_user_may_run(const struct node *n, uint32_t user_id, const struct job_spec *spec)
{
    const struct user *u = users_by_request_id(n->access.users, user_id);
    static const char *const ways[] = {"job|submit", "job|run"};
    for (size_t i = 0; u->on && i < COUNT_OF(ways); i++) {
        const struct command *cmd = command_named(ways[i]);
        if (!user_check_command(u, cmd, &(struct cmd_args){0}, spec->db).kind &&
            !forbidden_part(u, cmd, spec, true))
            return true;
    }
    return false;
}

/* ---- results ---- */

struct row {
    struct bytes key, value;
};

static int by_key(const void *a, const void *b)
{
    const struct row *x = a, *y = b;
    int c = bytes_compare(x->key, y->key);
    return c ? c : (x->value.data > y->value.data) - (x->value.data < y->value.data);
}

/* Writes the rows of a query's result, or its notes, in their stored order. The caller must append
 * `extra` more of them. A forged cursor can point into a value, so the cells may be malformed. */
static void put_cells(struct bytes pairs, bool notes, size_t extra, struct reply *out)
{
    struct gather_pair pair;
    size_t count = extra;
    for (struct reader r = reader_of(pairs); reader_remaining(&r) && gather_next(&r, &pair);)
        count += pair.note == notes;
    notes ? reply_map(out, count) : reply_array(out, count);
    for (struct reader r = reader_of(pairs); reader_remaining(&r) && gather_next(&r, &pair);) {
        if (pair.note != notes) continue;
        struct reader cells = reader_of(pair.value.bytes), lookahead;
        size_t more = 0;
        (void)reader_u8(&cells);
        for (lookahead = cells; reader_remaining(&lookahead) && !lookahead.bad; more++)
            (void)reader_blob(&lookahead);
        if (!notes) reply_array(out, 1 + more);
        reply_bulk(out, pair.key);
        for (size_t i = 0; i < (notes ? 1 : more); i++) reply_bulk(out, reader_blob(&cells));
    }
}

/* Like put_cells for the notes of GROUP, which are sums over its reduce tasks. */
static void put_group_notes(struct bytes pairs, size_t extra, struct reply *out)
{
    struct {
        const char *name;
        bool found;
        uint64_t sum;
    } note[] = {{"groups"}, {"records"}, {"skipped"}};
    struct gather_pair pair;
    size_t count = extra;
    char text[40];
    int64_t value;
    for (struct reader r = reader_of(pairs); reader_remaining(&r) && gather_next(&r, &pair);) {
        if (!pair.note || !bytes_to_i64(task_value_text(&pair.value, text), &value)) continue;
        for (size_t i = 0; i < COUNT_OF(note); i++) {
            if (!bytes_equal(pair.key, bytes_str(note[i].name))) continue;
            count += !note[i].found;
            note[i].found = true;
            note[i].sum += (uint64_t)value;
        }
    }
    reply_map(out, count);
    for (size_t i = 0; i < COUNT_OF(note); i++) {
        if (!note[i].found) continue;
        (void)snprintf(text, sizeof text, "%" PRIu64, note[i].sum);
        reply_bulk_str(out, note[i].name);
        reply_bulk_str(out, text);
    }
}

/* Writes the result pairs of a Lua job, sorted by key. A whole result arrives as the outputs of
 * the reduce tasks, one after another. */
static void put_pairs(struct bytes pairs, struct reply *out)
{
    struct reader r = reader_of(pairs);
    struct gather_pair pair;
    struct row *row = NULL;
    size_t count = 0;
    char number[40];
    while (reader_remaining(&r)) {
        if ((count & (count - 1)) == 0) row = mem_realloc(row, (2 * count + 1) * sizeof *row);
        row[count].key = reader_blob(&r);
        row[count++].value = reader_blob(&r);
    }
    if (count) qsort(row, count, sizeof *row, by_key);
    reply_array(out, count);
    for (size_t i = 0; i < count; i++) {
        (void)task_value_get(row[i].value, &pair.value);
        reply_array(out, 2);
        reply_bulk(out, row[i].key);
        reply_bulk(out, task_value_text(&pair.value, number));
    }
    mem_free(row);
}

static void format_result(void *ctx) /* runs on a worker thread */
{
    struct job_request *c = ctx;
    struct reply out = {&c->result, c->r->caller.version};
    struct bytes pairs = buf_bytes(&c->pairs);
    reply_map(&out, c->page_rows ? 3 : 2);
    reply_bulk_str(&out, "rows");
    c->query ? put_cells(pairs, false, 0, &out) : put_pairs(pairs, &out);
    reply_bulk_str(&out, "notes");
    if (c->grouped)
        put_group_notes(pairs, c->error.size > 0, &out);
    else
        put_cells(c->query ? pairs : (struct bytes){0}, true, c->error.size > 0, &out);
    if (c->error.size) {
        reply_bulk_str(&out, "error");
        reply_bulk(&out, buf_bytes(&c->error));
    }
    if (c->page_rows) {
        reply_bulk_str(&out, "cursor");
        reply_bulk(&out, buf_bytes(&c->cursor));
    }
}

static void on_result_formatted(void *ctx)
{
    struct job_request *c = ctx;
    node_begin_event(c->node);
    if (c->format_work.over_budget) return finish_refused(c, FAILURE_MEMORY_BUDGET, NULL);
    buf_deinit(&c->r->reply);
    c->r->reply = c->result;
    c->result = (struct buf){0};
    finish(c);
}

static void on_result_fetched(void *ctx, struct gathered *result)
{
    struct job_request *c = ctx;
    c->gather = NULL;
    if (result->failure) return finish_refused(c, result->failure, result->error);
    buf_move(&c->pairs, &result->pairs);
    buf_clear(&c->cursor);
    buf_move(&c->cursor, &result->cursor);
    c->format_work.work = (struct io_work){
        .run = format_result, .done = on_result_formatted, .ctx = c, .client_waiting = true};
    budget_work_submit(c->node, &c->format_work);
}

/* Starts to fetch the result for the oldest waiting request. Results are large, so only one is
 * fetched at a time. */
static void fetch_next_result(struct node *n)
{
    struct job_request *first = NULL;
    for (struct list *l = jobs_of(n)->client_commands.prev; l != &jobs_of(n)->client_commands;
         l = l->prev) {
        struct job_request *c = LIST_OF(l, struct job_request, link);
        if (c->fetching) return;
        if (c->gather) first = c;
    }
    if (!first) return;
    first->fetching = true;
    struct gather_options options = {
        .rows_max = UINT64_MAX, .bytes_max = SIZE_MAX, .done = on_result_fetched, .ctx = first};
    options.by_key = first->grouped || (first->page_rows && !first->query);
    if (first->page_rows) {
        options.rows_max = first->page_rows;
        options.bytes_max = node_size_limit(n, PAGE_BYTES_MAX);
    }
    gather_start(first->gather, &options);
}

/* JOB RUN keeps its job in this case, so that the result need not be computed again. */
static void reject_whole_result(struct job_request *c)
{
    struct reply out = reply_of(c);
    reply_failf(&out, FAILURE_LIMIT,
                "the job's result has more than %zu MiB, the limit for one reply; read it in "
                "pages with JOB RESULT %.*s CURSOR 0",
                node_size_limit(c->node, RESULT_BYTES_MAX) >> 20, (int)c->name.size,
                (const char *)c->name.data);
    c->id = 0;
    finish(c);
}

static void fetch_result(struct job_request *c, struct bytes record,
                         const struct job_record_head *h)
{
    uint32_t tasks = h->maps + h->reduces;
    struct job_task *task = mem_zalloc(tasks * sizeof *task);
    struct job j;
    job_init(&j, &(struct job_options){.epoch = UINT64_MAX, .reduces = h->reduces}, task, tasks,
             NULL, 0);
    bool valid = job_record_decode(&j, record);
    if (valid)
        c->gather =
            gather_new(c->node, c->id, &j, c->page_rows ? buf_bytes(&c->cursor) : BYTES("0"));
    mem_free(task);
    if (!valid)
        finish_with_error(c, "ERR cannot read the job's record, because another version of "
                             "synod wrote it; try an upgraded node");
    else if (!c->gather)
        finish_with_error(c, "ERR invalid cursor: it is not from a page of this job's result; "
                             "start again with CURSOR 0");
    else if (!c->page_rows &&
             gather_result_bytes(c->gather) > node_size_limit(c->node, RESULT_BYTES_MAX))
        reject_whole_result(c);
    else
        fetch_next_result(c->node);
}

static void handle_result(struct job_request *c, const struct job_rows *rows,
                          const struct job_spec *spec, const struct job_record_head *h)
{
    struct reply out = reply_of(c);
    c->query = spec->kind == JOB_KIND_QUERY;
    c->grouped = spec->query.op == JOB_OP_GROUP;
    if (job_keeps_result(spec, h->phase, h->reduces_done == h->reduces)) {
        if (!c->page_rows || bytes_equal(buf_bytes(&c->cursor), BYTES("0")))
            buf_append_bytes(&c->error, h->error);
        fetch_result(c, rows->record, h);
    } else if (h->phase == JOB_FAILED) {
        finish_with_failure(c, h->error);
    } else if (h->phase == JOB_CANCELLED) {
        finish_with_error(c, "JOBFAILED the job was cancelled");
    } else if (h->phase != JOB_DONE) {
        finish_with_error(c, "JOBRUNS the job has not ended, so it has no result yet; use JOB WAIT "
                             "to wait for it, or JOB STATUS to see its progress");
    } else {
        reply_errorf(&out,
                     "ERR the job was submitted with INTO, so its result is in the keys that begin "
                     "with '%.*s'",
                     (int)spec->prefix.size, (const char *)spec->prefix.data);
        finish(c);
    }
}

/* ---- status ---- */

static void put_id(struct reply *out, const char *name, uint64_t id)
{
    char text[17];
    (void)snprintf(text, sizeof text, "%016" PRIx64, id);
    reply_bulk_str(out, name);
    reply_bulk_str(out, id ? text : "");
}

static void put_number(struct reply *out, const char *name, uint64_t v)
{
    reply_bulk_str(out, name);
    reply_i64(out, (int64_t)v);
}

static uint64_t count_lua_lines(struct bytes log)
{
    uint64_t count = 0;
    for (const uint8_t *end; log.size && (end = memchr(log.data, '\n', log.size));) {
        size_t size = (size_t)(end - log.data);
        count += job_log_is_from_lua(bytes_of(log.data, size));
        log = bytes_of(end + 1, log.size - size - 1);
    }
    return count;
}

static void put_status(struct reply *out, const struct job_rows *rows, const struct job_spec *spec,
                       const struct job_record_head *h)
{
    struct job_progress progress;
    if (!job_progress_get(rows->progress, &progress)) progress = (struct job_progress){0};
    reply_map(out, 19);
    reply_bulk_str(out, "name");
    reply_bulk(out, rows->name);
    put_id(out, "id", rows->job);
    reply_bulk_str(out, "state");
    reply_bulk_str(out, state_name(h->phase));
    put_number(out, "owner", progress.node);
    put_number(out, "maps", h->maps);
    put_number(out, "maps-done", h->maps_done);
    put_number(out, "reduces", h->reduces);
    put_number(out, "reduces-done", h->reduces_done);
    put_number(out, "running", h->phase >= JOB_DONE ? 0 : progress.running);
    put_number(out, "failures", progress.failures);
    put_number(out, "records", progress.records);
    put_number(out, "bytes", progress.bytes);
    put_number(out, "submitted-ms", rows->submitted_ms);
    put_number(out, "spent-ms", h->phase >= JOB_DONE ? (uint64_t)h->spent_ms : progress.spent_ms);
    put_id(out, "snapshot", h->snapshot);
    reply_bulk_str(out, "error");
    reply_bulk(out, h->error);
    reply_bulk_str(out, "phase");
    reply_bulk_str(out, phase_name[h->phase]);
    put_number(out, "db", spec->db);
    put_number(out, "logged", count_lua_lines(rows->log));
}

static void put_log(struct reply *out, struct bytes log)
{
    size_t lines = 0;
    const uint8_t *at = log.data, *end = log.data + log.size, *next;
    for (size_t i = 0; i < log.size; i++) lines += log.data[i] == '\n';
    reply_array(out, lines);
    for (; lines; lines--, at = next + 1) {
        next = memchr(at, '\n', (size_t)(end - at));
        reply_bulk(out, bytes_of(at, (size_t)(next - at)));
    }
}

/* ---- replies from group 0 ---- */

#define ERR_NO_JOB                                                                                 \
    "NOJOB there is no job with that name; JOB LIST and JOB HISTORY show the existing jobs"

static void on_cancel_or_forget_reply(void *ctx, struct parsed_reply got)
{
    struct job_request *c = ctx;
    struct reply out = reply_of(c);
    if (reply_is_integer(got, 0)) {
        finish_with_error(
            c, c->op == JOB_COMMAND_FORGET
                   ? "JOBRUNS the job has not ended; stop it with JOB CANCEL before JOB FORGET"
                   : "ERR the job has ended, so it cannot be cancelled");
    } else if (reply_is_integer(got, 1)) {
        reply_ok(&out);
        finish(c);
    } else if (got.type == REPLY_TYPE_NIL) { /* another client has just deleted it */
        finish_with_error(c, ERR_NO_JOB);
    } else {
        finish_with_outcome(c, got);
    }
}

static void schedule_poll(struct job_request *c)
{
    c->polls = true;
    uint64_t after = (c->node->now - c->began) / 16;
    if (after < POLL_FIRST) after = POLL_FIRST;
    if (after > POLL_LAST) after = POLL_LAST;
    c->poll_at = c->node->now + after;
}

static void handle_wait(struct job_request *c, const struct job_rows *rows,
                        const struct job_spec *spec, const struct job_record_head *h)
{
    struct reply out = reply_of(c);
    if (h->phase < JOB_DONE && c->node->now < c->until) {
        schedule_poll(c);
    } else if (c->op == JOB_COMMAND_RUN) {
        handle_result(c, rows, spec, h);
    } else {
        if (h->phase < JOB_DONE)
            reply_nil(&out);
        else
            reply_bulk_str(&out, state_name(h->phase));
        finish(c);
    }
}

static void handle_rows(struct job_request *c, const struct job_rows *rows)
{
    struct reply out = reply_of(c);
    struct job_record_head h;
    struct job_spec spec;
    if (!job_record_peek(rows->record, &h)) h = (struct job_record_head){0};
    if (!job_spec_decode(rows->spec, &spec)) {
        finish_with_error(c, "ERR cannot read the job's definition, because another version of "
                             "synod wrote it; try an upgraded node");
        return;
    }
    c->id = rows->job;
    if (!is_permitted(c->node, c->r->caller.user_id, c->r->client, c->r->command, c->op, rows->name,
                      &spec, &out))
        return finish(c);
    switch ((enum job_op_kind)c->op) {
    case JOB_COMMAND_CANCEL:
    case JOB_COMMAND_FORGET:
        jobs_call_numbers(c->node, "synod|job", c->op == JOB_COMMAND_CANCEL ? "CANCEL" : "FORGET",
                          &c->id, 1, (struct bytes){0}, on_cancel_or_forget_reply, c);
        return;
    case JOB_COMMAND_RESULT: handle_result(c, rows, &spec, &h); return;
    case JOB_COMMAND_RUN:
    case JOB_COMMAND_WAIT: handle_wait(c, rows, &spec, &h); return;
    case JOB_COMMAND_LOG: put_log(&out, rows->log); break;
    default: put_status(&out, rows, &spec, &h);
    }
    finish(c);
}

static void on_rows_reply(void *ctx, struct parsed_reply got)
{
    struct job_request *c = ctx;
    struct job_rows rows;
    bool exists = got.type == REPLY_TYPE_STRING;
    bool waits = c->op == JOB_COMMAND_RUN || c->op == JOB_COMMAND_WAIT;
    if (exists && job_rows_get(got.bytes, &rows))
        handle_rows(c, &rows);
    else if (got.type == REPLY_TYPE_NIL)
        finish_with_error(c, ERR_NO_JOB);
    else if (waits && c->node->now < c->until)
        schedule_poll(c); /* group 0 may be electing a leader */
    else
        finish_with_outcome(c, got);
}

static void request_rows(struct job_request *c)
{
    c->polls = false;
    jobs_call(c->node, "synod|job-read", (struct bytes[]){BYTES("GET"), buf_bytes(&c->name)}, 2,
              on_rows_reply, c);
}

static void on_submit_reply(void *ctx, struct parsed_reply got)
{
    struct job_request *c = ctx;
    struct reply out = reply_of(c);
    char text[17];
    if (got.type != REPLY_TYPE_STRING || got.bytes.size != 8) {
        finish_with_outcome(c, got);
    } else if (c->op == JOB_COMMAND_SUBMIT) {
        struct reader r = reader_of(got.bytes);
        (void)snprintf(text, sizeof text, "%016" PRIx64, reader_u64(&r));
        reply_bulk_str(&out, text);
        finish(c);
    } else {
        schedule_poll(c);
    }
}

static void on_list_reply(void *ctx, struct parsed_reply got)
{
    struct job_request *c = ctx;
    struct reply out = reply_of(c);
    SCOPED_BUF items = {0};
    struct reply to = {&items, out.version};
    struct job_summary s;
    size_t count = 0;
    const struct user *u = users_by_request_id(c->node->access.users, c->r->caller.user_id);
    if (got.type != REPLY_TYPE_ARRAY) {
        finish_with_outcome(c, got);
        return;
    }
    for (struct parsed_reply row; reply_parse_next(&got, &row);) {
        bool valid = job_summary_get(row.bytes, &s);
        if (!valid || (s.phase >= JOB_DONE) != (c->op == JOB_COMMAND_HISTORY)) continue;
        uint64_t db = 1ull << s.db;
        bool sees_all = !u || user_may_use(u, c->r->command, db, ACL_ACCESS_READ, BYTES(""),
                                           USER_KEYS_WITH_PREFIX);
        if (!sees_all && !user_may_use(u, c->r->command, db, ACL_ACCESS_READ, s.name, USER_KEY))
            continue;
        /* the error may name any key; only JOB STATUS checks the job's key patterns */
        if (!sees_all) s.error.size = 0;
        count++;
        reply_map(&to, 11);
        reply_bulk_str(&to, "name");
        reply_bulk(&to, s.name);
        put_id(&to, "id", s.job);
        reply_bulk_str(&to, "state");
        reply_bulk_str(&to, state_name(s.phase));
        put_number(&to, "submitted-ms", s.submitted_ms);
        put_number(&to, "spent-ms", s.spent_ms);
        put_number(&to, "maps", s.maps);
        put_number(&to, "maps-done", s.maps_done);
        put_number(&to, "reduces", s.reduces);
        put_number(&to, "reduces-done", s.reduces_done);
        reply_bulk_str(&to, "error");
        reply_bulk(&to, s.error);
        reply_bulk_str(&to, "phase");
        reply_bulk_str(&to, phase_name[s.phase]);
    }
    reply_array(&out, count);
    buf_append_bytes(out.out, buf_bytes(&items));
    finish(c);
}

/* ---- starting a request ---- */

/* Waits for the cluster version, which decides whether the job is bound to its user. */
static void send_submission(struct job_request *c)
{
    struct node *n = c->node;
    if (!n->ring.cluster_version) {
        if (n->now - c->began >= MAP_WAIT_NS) return finish_refused(c, FAILURE_NOT_JOINED, NULL);
        return node_schedule_tick(n, n->now + POLL_FIRST);
    }
    SCOPED_BUF spec = c->spec, user = {};
    c->spec = (struct buf){};
    buf_u32(&user, c->user);
    buf_u32(&user, n->ring.cluster_version >= JOB_SUBMITTER_CLUSTER_VERSION ? c->submitter : 0);
    jobs_call(
        n, "synod|job",
        (struct bytes[]){BYTES("NEW"), buf_bytes(&c->name), buf_bytes(&spec), buf_bytes(&user)}, 4,
        on_submit_reply, c);
}

void job_commands_tick(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct job_request, c, &jobs_of(n)->client_commands, link)
        if (c->spec.size)
            send_submission(c);
        else if (c->polls && node_due(n, c->poll_at))
            request_rows(c);
}

static struct job_request *job_request_new(struct client *client, const struct command *cmd,
                                           const struct cmd_args *a, enum job_op_kind op)
{
    struct job_request *c = mem_zalloc(sizeof *c);
    *c = (struct job_request){.node = client->node,
                              .r = request_new_parent(client, cmd, a),
                              .op = (uint8_t)op,
                              .began = client->node->now,
                              .until = UINT64_MAX};
    request_claim_parent(c->r);
    list_push(&jobs_of(c->node)->client_commands, &c->link);
    return c;
}

/* Fills in what the command leaves to the connection and the cluster, and checks what the parser
 * cannot. Returns false after writing an error. */
static bool complete_spec(const struct client *client, struct job_spec *spec, struct reply *out)
{
    uint8_t databases = node_databases(client->node);
    SCOPED_BUF error = {0};
    bool valid = false;
    if (!spec->has_db) spec->db = client->db;
    if (spec->db >= databases)
        reply_errorf(out, "ERR DB index is out of range: the highest is %d (--databases)",
                     databases - 1);
    else if (!aggregate_check_paths(&spec->query, &error))
        reply_errorf(out, "ERR FIELD or BY is not a valid JSON path, such as $.a.b: %.*s",
                     (int)error.size, (const char *)error.data);
    else
        valid = true;
    return valid;
}

static void submit(struct client *client, const struct command *cmd, const struct cmd_args *a,
                   enum job_op_kind op, struct reply *out)
{
    struct job_spec spec;
    struct job_spec_error error;
    char random_name[32];
    bool run = op == JOB_COMMAND_RUN;
    bool valid = run ? job_spec_run(a->v + 2, a->count - 2, &spec, &error)
                     : job_spec_submit(a->v + 2, a->count - 2, &spec, &error);
    if (!valid) {
        reply_errorf(out, "ERR %s", error.text);
        return;
    }
    if (!complete_spec(client, &spec, out)) return;
    if (client->node->config.scripting_disabled && spec.kind != JOB_KIND_QUERY)
        return reply_fail(out, FAILURE_SCRIPTING_DISABLED);
    if (!is_permitted(client->node, client->user_id, client, cmd, op, spec.name, &spec, out))
        return;
    if (run) {
        (void)snprintf(random_name, sizeof random_name, "run:%016" PRIx64,
                       prng_u64(&client->node->random));
        spec.name = bytes_str(random_name);
    }
    struct job_request *c = job_request_new(client, cmd, a, op);
    buf_append_bytes(&c->name, spec.name);
    job_spec_encode(&spec, &c->spec);
    c->user = client->user_id;
    c->submitter = client->user->owner ? client->user->id : 0; /* the rescue user has no owner */
    send_submission(c);
}

static bool get_timeout(const struct cmd_args *a, int64_t *ms, struct reply *out)
{
    *ms = 0;
    if (a->count == 3) return true;
    if (a->count == 4 && bytes_to_i64(a->v[3], ms) && *ms >= 0 && *ms <= INT32_MAX) return true;
    reply_error(out, "ERR syntax: JOB WAIT name [milliseconds]; a timeout of 0, or none, waits "
                     "until the job ends");
    return false;
}

/* Parses the options of JOB RESULT. Leaves *rows at 0 if there are none. Returns false after
 * writing an error. */
static bool get_page(const struct cmd_args *a, struct bytes *cursor, int64_t *rows,
                     struct reply *out)
{
    if (a->count > 3) *rows = PAGE_ROWS_DEFAULT;
    for (uint32_t i = 3; i < a->count; i += 2) {
        bool is_cursor = bytes_equal_nocase(a->v[i], "cursor");
        bool repeats = i > 5 || (i == 5 && is_cursor == bytes_equal_nocase(a->v[3], "cursor"));
        bool valid = i + 1 < a->count && !repeats;
        if (valid && is_cursor) {
            *cursor = a->v[i + 1];
        } else if (!valid || !bytes_equal_nocase(a->v[i], "count") ||
                   !bytes_to_i64(a->v[i + 1], rows) || *rows < 1) {
            reply_error(out, "ERR syntax: JOB RESULT name [CURSOR cursor] [COUNT rows]; the first "
                             "cursor is 0, and COUNT is at least 1");
            return false;
        }
    }
    if (*rows > PAGE_ROWS_MAX) *rows = PAGE_ROWS_MAX;
    return true;
}

static void job_command(struct local_context *l)
{
    int op = l->handler->variant;
    int64_t ms = 0, page_rows = 0;
    struct bytes cursor = BYTES("0");
    if (op <= JOB_COMMAND_RUN) {
        submit(l->c, l->cmd, l->a, (enum job_op_kind)op, l->out);
        return;
    }
    if (op == JOB_COMMAND_WAIT && !get_timeout(l->a, &ms, l->out)) return;
    if (op == JOB_COMMAND_RESULT && !get_page(l->a, &cursor, &page_rows, l->out)) return;
    bool lists = op == JOB_COMMAND_LIST || op == JOB_COMMAND_HISTORY;
    if (!lists && !is_permitted(l->n, l->c->user_id, l->c, l->cmd, op, l->a->v[2], NULL, l->out))
        return;
    struct job_request *c = job_request_new(l->c, l->cmd, l->a, (enum job_op_kind)op);
    if (lists) {
        jobs_call(c->node, "synod|job-read", &BYTES("LIST"), 1, on_list_reply, c);
        return;
    }
    if (ms) c->until = c->node->now + (uint64_t)ms * MS;
    c->page_rows = (uint64_t)page_rows;
    if (page_rows) buf_append_bytes(&c->cursor, cursor);
    buf_append_bytes(&c->name, l->a->v[2]);
    request_rows(c);
}

const struct local_handler job_handlers[] = {
    {"job|submit", job_command, JOB_COMMAND_SUBMIT},
    {"job|run", job_command, JOB_COMMAND_RUN},
    {"job|status", job_command, JOB_COMMAND_STATUS},
    {"job|list", job_command, JOB_COMMAND_LIST},
    {"job|history", job_command, JOB_COMMAND_HISTORY},
    {"job|cancel", job_command, JOB_COMMAND_CANCEL},
    {"job|result", job_command, JOB_COMMAND_RESULT},
    {"job|log", job_command, JOB_COMMAND_LOG},
    {"job|wait", job_command, JOB_COMMAND_WAIT},
    {"job|forget", job_command, JOB_COMMAND_FORGET},
    {0},
};
