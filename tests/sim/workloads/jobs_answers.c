/* Checks the replies that a job client receives and chooses its next request. */
#include "sim/workloads/jobs_internal.h"
#include "features/jobs/records.h"
#include "sim/workloads/general.h"

static bool text_is(struct bytes t, const char *word)
{
    return bytes_equal(t, bytes_str(word));
}

static void text_take(char *to, size_t capacity, struct bytes text)
{
    snprintf(to, capacity, "%.*s", (int)text.size, (const char *)text.data);
}

/* ---- steps of a round ---- */

/* Moves on to wait for the next job. After the last one, starts to forget the round's jobs. */
static void after_job(struct job_client *w)
{
    w->at++;
    w->next = REQ_WAIT;
    if (w->at < w->jobs) return;
    w->at = 0;
    w->next = REQ_FORGET;
}

static void after_round(struct job_client *w)
{
    w->at = 0;
    w->next = w->job[0].uses_client_snapshot && !w->dropped ? REQ_DROP : REQ_NOTHING;
}

static void after_submits(struct job_client *w)
{
    w->at = 0;
    w->next = w->drops_early ? REQ_DROP : REQ_WAIT;
    w->dropped = w->drops_early;
}

/* If the snapshot could not be read, the jobs still run, but their results cannot be predicted. */
void job_client_scan_ended(struct job_client *w, bool read)
{
    w->read = read;
    w->at = 0;
    w->next = REQ_SUBMIT;
}

/* ---- reading the snapshot ---- */

static bool take_created(struct job_client *w, struct bytes raw)
{
    struct parsed_reply v = reply_parse(raw);
    if (!reply_is_text(v) || v.bytes.size != 16) return false;
    text_take(w->id, sizeof w->id, v.bytes);
    snprintf(w->cursor, sizeof w->cursor, "0");
    w->next = REQ_SPLITS;
    return true;
}

static bool take_splits(struct job_client *w, struct bytes raw)
{
    w->splits = reply_splits(raw, w->split);
    if (!w->splits) return false;
    w->next = REQ_SCAN;
    return true;
}

/* Processes a SNAPSHOT SCAN reply, [cursor, [key, type, value, ...]]. Returns false if it is
 * malformed. */
static bool take_scan(struct job_workload *k, struct job_client *w, struct bytes raw)
{
    struct bytes part[2];
    if (!reply_items(raw, part, 2)) return false;
    struct parsed_reply cursor = reply_parse(part[0]), many = reply_parse(part[1]);
    if (!reply_is_text(cursor) || many.type != REPLY_TYPE_ARRAY || many.number % 3) return false;
    struct bytes *item = mem_alloc((size_t)(many.number + 1) * sizeof *item);
    (void)reply_items(part[1], item, (uint32_t)many.number);
    bool has_parts = false;
    for (int64_t i = 0; i < many.number; i += 3) {
        struct parsed_reply value = reply_parse(item[i + 2]);
        has_parts |= !reply_is_text(value) && item[i + 2].size > RECORD_PART_BYTES / 2;
        struct bytes text = reply_is_text(value) ? value.bytes : (struct bytes){0};
        if (!jobs_records_add(&w->records, reply_parse(item[i]).bytes,
                              reply_parse(item[i + 1]).bytes, text))
            job_workload_fail(k, "none", "a key appears twice in the input snapshot");
    }
    mem_free(item);
    text_take(w->cursor, sizeof w->cursor, cursor.bytes);
    if (text_is(cursor.bytes, "0")) {
        w->split_at++;
        w->tries = 0;
    }
    /* The model cannot predict how many map calls a large collection gets
     * (features/jobs/task/lua_task.h). */
    if (has_parts || w->split_at == w->splits) job_client_scan_ended(w, !has_parts);
    return true;
}

/* ---- jobs ---- */

static void take_id(struct job_workload *k, struct tracked_job *e, struct bytes id)
{
    if (e->id[0] && !text_is(id, e->id) && !job_workload_may_lose(k, e))
        job_workload_fail(k, e->name, "two submissions with the same name returned different ids");
    text_take(e->id, sizeof e->id, id);
}

static bool take_submitted(struct job_workload *k, struct job_client *w, struct bytes raw)
{
    struct tracked_job *e = &w->job[w->at];
    struct parsed_reply v = reply_parse(raw);
    if (!reply_is_text(v) || v.bytes.size != 16) return false;
    SIM_COUNT(k->pool.s, jobs);
    take_id(k, e, v.bytes);
    e->known = e->plan.kind == JOBS_TASKS || (e->uses_client_snapshot && w->read);
    e->fails = e->known && !jobs_expected(&e->plan, &w->records, &e->expected);
    job_workload_record_output(k, e);
    if (++w->at == w->jobs) after_submits(w);
    return true;
}

static bool take_waited(struct job_workload *k, struct job_client *w, struct bytes raw)
{
    static const char *const ends[] = {
        [TRACKED_DONE] = "done", [TRACKED_FAILED] = "failed", [TRACKED_CANCELLED] = "cancelled"};
    struct tracked_job *e = &w->job[w->at];
    struct parsed_reply v = reply_parse(raw);
    if (v.type == REPLY_TYPE_NIL) {
        if (++e->waits == e->cancel_after) w->next = REQ_CANCEL;
        return true;
    }
    for (uint8_t end = TRACKED_DONE; end <= TRACKED_CANCELLED && reply_is_text(v); end++)
        if (text_is(v.bytes, ends[end])) e->state = end;
    if (e->state == TRACKED_RUNNING) return false;
    if (e->state == TRACKED_CANCELLED && !e->cancelled)
        job_workload_fail(k, e->name, "it was cancelled although no client requested that");
    if (e->state == TRACKED_DONE && e->fails)
        job_workload_fail(k, e->name,
                          "it succeeded although its input has a key that raises an error");
    if (e->state == TRACKED_DONE && e->plan.repeats_key)
        job_workload_fail(k, e->name, "INTO succeeded although several rows have the same key");
    bool keys = e->into && e->known && e->expected.count;
    w->next = !(e->state == TRACKED_DONE && e->into) ? REQ_RESULT : REQ_KEYS;
    if (w->next == REQ_KEYS && !keys) after_job(w);
    job_workload_record_output(k, e);
    SIM_COUNT(k->pool.s, jobs_ended);
    return true;
}

/* Parses the array of rows in a JOB RESULT reply. Returns false if it is malformed. */
static bool read_rows(struct bytes array, struct jobs_rows *rows)
{
    struct bytes cell[2];
    struct parsed_reply many = reply_parse(array);
    if (many.type != REPLY_TYPE_ARRAY) return false;
    struct bytes *item = mem_alloc((size_t)(many.number + 1) * sizeof *item);
    bool good = reply_items(array, item, (uint32_t)many.number);
    for (int64_t i = 0; good && i < many.number; i++)
        good = reply_items(item[i], cell, 2) &&
               jobs_rows_add(rows, reply_parse(cell[0]).bytes, reply_parse(cell[1]).bytes);
    mem_free(item);
    return good;
}

/* Checks the result of a job that created its own snapshot against the bank's rules, which hold for
 * every snapshot. */
static bool check_bank(struct job_workload *k, struct tracked_job *e, const struct jobs_rows *rows,
                       char *why, size_t size)
{
    struct bank *bank = k->pool.s->bank;
    if (e->plan.kind == JOBS_SUM) {
        bool zero = rows->count == 1 && strcmp(rows->row[0].value, "0") == 0;
        if (!zero) snprintf(why, size, "the bank's accounts do not sum to 0");
        return zero;
    }
    if (e->plan.kind != JOBS_BANK) return true;
    bank_snapshot_replied(bank, e->bank);
    for (uint32_t i = 0; i < rows->count; i++) {
        if (bank_snapshot_add(bank, e->bank, bytes_str(rows->row[i].key),
                              bytes_str(rows->row[i].value)))
            continue;
        snprintf(why, size, "the result contains %s twice", rows->row[i].key);
        return false;
    }
    return bank_snapshot_verify(bank, e->bank, why, size);
}

static bool take_rows(struct job_workload *k, struct job_client *w, struct tracked_job *e,
                      struct bytes raw)
{
    struct bytes part[4];
    char why[400];
    bool good = reply_items(raw, part, 4) && read_rows(part[1], &e->rows);
    if (good && e->known && !jobs_rows_equal(&e->rows, &e->expected, why, sizeof why))
        job_workload_fail(k, e->name, why);
    if (good && !e->uses_client_snapshot && !check_bank(k, e, &e->rows, why, sizeof why))
        job_workload_fail(k, e->name, why);
    for (uint32_t i = 1; good && i < e->rows.count; i++)
        if (strcmp(e->rows.row[i - 1].key, e->rows.row[i].key) > 0)
            job_workload_fail(k, e->name, "its rows are not sorted by key");
    buf_clear(&e->result);
    buf_append_bytes(&e->result, raw);
    if (e->known || !e->uses_client_snapshot) SIM_COUNT(k->pool.s, jobs_checked);
    if (e->after_faults) w->progress_required = false;
    return good;
}

static void check_failure(struct job_workload *k, const struct job_client *w, struct tracked_job *e,
                          struct bytes reason)
{
    const struct sim *s = k->pool.s;
    char why[300];
    uint32_t world = 0;
    if (!s->fault_free || sim_has(s, SIM_WITH_UPGRADE)) world |= JOBS_FAULTS;
    if (e->into && sim_has(s, SIM_WITH_FOLLOW)) world |= JOBS_FOLLOWING;
    if (e->rows.count + (e->replace && e->stale) > job_workload_into_keys_max(s))
        world |= JOBS_TOO_MANY_KEYS;
    if (e->uses_client_snapshot && w->dropped) world |= JOBS_DROPPED;
    if (e->plan.kind == JOBS_FAILING && (!e->known || e->fails)) world |= JOBS_HIT_FAILING_KEY;
    if (s->result->cover.bad_blocks) world |= JOBS_BAD_BLOCKS;
    if (e->plan.repeats_key) world |= JOBS_REPEATS_KEY;
    SIM_COUNT(k->pool.s, jobs_failed);
    world_log(s->w, s->clients_host, "%s failed: %.*s", e->name, (int)reason.size,
              (const char *)reason.data);
    if (jobs_may_fail(world, reason)) return;
    snprintf(why, sizeof why, "no injected fault explains its failure: %.*s", (int)reason.size,
             (const char *)reason.data);
    job_workload_fail(k, e->name, why);
}

/* Continues after a job's result or error has been read. The keys of a job that has not succeeded
 * must not exist. */
static void after_result(struct job_client *w)
{
    const struct tracked_job *e = &w->job[w->at];
    if (e->into && e->known && !e->fails && !e->submit_unresolved && e->expected.count)
        w->next = REQ_KEYS;
    else
        after_job(w);
}

static void set_cursor(struct tracked_job *e, struct bytes cursor)
{
    buf_clear(&e->cursor);
    buf_append_bytes(&e->cursor, cursor);
    buf_u8(&e->cursor, 0);
}

/* The last note of a result that INTO could not store is the job's error. */
static bool take_kept_error(struct job_workload *k, struct job_client *w, struct bytes raw)
{
    struct bytes part[4], note[2];
    if (!reply_items(raw, part, 4) || !reply_items(part[3], note, 2)) return false;
    check_failure(k, w, &w->job[w->at], reply_parse(note[1]).bytes);
    return true;
}

static bool take_result(struct job_workload *k, struct job_client *w, struct sim_client *c,
                        struct bytes raw)
{
    struct tracked_job *e = &w->job[w->at];
    struct parsed_reply v = reply_parse(raw);
    c->switch_node = true;
    if (v.type != REPLY_TYPE_ERROR) {
        bool is_kept = e->state == TRACKED_FAILED && e->into;
        w->next = job_workload_draw(k, 0, 2) ? REQ_PAGE : REQ_RESULT_AGAIN;
        set_cursor(e, BYTES("0"));
        return (e->state == TRACKED_DONE || is_kept) && take_rows(k, w, e, raw) &&
               (!is_kept || take_kept_error(k, w, raw));
    }
    if (e->state == TRACKED_DONE) return false;
    if (memmem(v.bytes.data, v.bytes.size, "JOB RESULT", 10))
        job_workload_fail(k, e->name, "its error promises a result that JOB RESULT lacks");
    if (e->state == TRACKED_FAILED) check_failure(k, w, e, v.bytes);
    if (e->state == TRACKED_CANCELLED) SIM_COUNT(k->pool.s, jobs_cancelled);
    after_result(w);
    return true;
}

static bool take_again(struct job_workload *k, struct job_client *w, struct bytes raw)
{
    struct tracked_job *e = &w->job[w->at];
    if (!bytes_equal(raw, buf_bytes(&e->result)))
        job_workload_fail(k, e->name, "a second JOB RESULT returned a different result");
    after_result(w);
    return true;
}

static bool take_page(struct job_workload *k, struct job_client *w, struct sim_client *c,
                      struct bytes raw)
{
    struct tracked_job *e = &w->job[w->at];
    struct jobs_rows page = {0};
    struct bytes part[6];
    bool good = reply_items(raw, part, 6) && read_rows(part[1], &page), equal = true;
    for (uint32_t i = 0; good && equal && i < page.count; i++, e->rows_paged++)
        equal = e->rows_paged < e->rows.count &&
                strcmp(page.row[i].key, e->rows.row[e->rows_paged].key) == 0 &&
                strcmp(page.row[i].value, e->rows.row[e->rows_paged].value) == 0;
    jobs_rows_deinit(&page);
    if (!good) return false;
    struct bytes cursor = reply_parse(part[5]).bytes;
    if (!equal || text_is(cursor, "0") != (e->rows_paged == e->rows.count))
        job_workload_fail(k, e->name, "its pages differ from its whole result");
    set_cursor(e, cursor);
    c->switch_node = true;
    if (text_is(cursor, "0")) after_result(w);
    return true;
}

static void check_stale_key(struct job_workload *k, const struct tracked_job *e, struct bytes raw)
{
    bool exists = reply_parse(raw).type != REPLY_TYPE_NIL;
    bool deleted = e->replace && e->state == TRACKED_DONE;
    if (e->stale != STALE_WRITTEN) return;
    if (exists && deleted) job_workload_fail(k, e->name, "REPLACE has left a stale key");
    if (!exists && !deleted && !general_flushes_all(k->pool.s->general))
        job_workload_fail(k, e->name,
                          "a key under its prefix is gone without a successful REPLACE");
    if (deleted) SIM_COUNT(k->pool.s, jobs_replaced);
}

/* Returns the text that put_keys reads for this row. Only JOBS_TABLES is stored as hashes, and
 * `size` is the last member of its rows. */
static struct bytes expected_text(const struct tracked_job *e, const struct jobs_row *row)
{
    if (e->type != JOB_INTO_HASH) return bytes_str(row->value);
    struct bytes rest = reply_find(bytes_str(row->value), "\"size\":");
    return bytes_of(rest.data, rest.size - 1);
}

static bool take_keys(struct job_workload *k, struct job_client *w, struct bytes raw)
{
    struct tracked_job *e = &w->job[w->at];
    struct bytes *item = mem_alloc((e->expected.count + 1) * sizeof *item);
    bool good = reply_items(raw, item, e->expected.count + 1), done = e->state == TRACKED_DONE;
    char why[200];
    if (good && e->expected.count && general_flushes_all(k->pool.s->general))
        done &= reply_parse(item[0]).type != REPLY_TYPE_NIL; /* a flush removes all of them */
    for (uint32_t i = 0; good && i < e->expected.count; i++) {
        const struct jobs_row *row = &e->expected.row[i];
        struct parsed_reply v = reply_parse(item[i]);
        bool right = reply_is_text(v) && bytes_equal(v.bytes, expected_text(e, row));
        if (done ? right : v.type == REPLY_TYPE_NIL) continue;
        snprintf(why, sizeof why,
                 "output key %s%s is '%.*s'; the job is %s and its expected output is '%s'",
                 e->prefix, row->key, (int)v.bytes.size, (const char *)v.bytes.data,
                 done ? "done" : "not done", row->value);
        job_workload_fail(k, e->name, why);
    }
    if (good) check_stale_key(k, e, item[e->expected.count]);
    mem_free(item);
    SIM_COUNT(k->pool.s, jobs_into);
    if (done && e->type == JOB_INTO_JSON) SIM_COUNT(k->pool.s, jobs_into_json);
    if (done && e->type == JOB_INTO_HASH) SIM_COUNT(k->pool.s, jobs_into_hash);
    after_job(w);
    return good;
}

/* ---- dispatching replies ---- */

static void forgotten(struct job_client *w)
{
    if (++w->at == w->jobs) after_round(w);
}

void job_client_snapshot_dropped(struct job_client *w)
{
    bool early = w->drops_early && w->job[0].state == TRACKED_RUNNING;
    w->dropped = true;
    w->next = early ? REQ_WAIT : REQ_NOTHING;
}

void job_client_duplicate_ended(struct job_client *w, enum request_outcome how)
{
    w->duplicate->submit_unresolved |= how == SEEN_UNKNOWN;
    w->duplicate->duplicate_submits--;
    w->duplicate = NULL;
    w->next = REQ_NOTHING;
}

static bool take_duplicate(struct job_workload *k, struct job_client *w, struct bytes raw)
{
    struct parsed_reply v = reply_parse(raw);
    bool good = reply_is_text(v) && v.bytes.size == 16;
    if (good) take_id(k, w->duplicate, v.bytes);
    SIM_COUNT(k->pool.s, jobs_duplicated);
    job_client_duplicate_ended(w, SEEN_DONE);
    return good;
}

void job_client_on_reply(struct job_workload *k, struct job_client *w, struct sim_client *c,
                         struct bytes raw)
{
    bool good = true;
    if (w->next != REQ_FORGET && reply_is_error(raw) &&
        job_error_is_removal(reply_parse(raw).bytes))
        return after_job(w);
    switch (w->next) {
    case REQ_CREATE: good = take_created(w, raw); break;
    case REQ_SPLITS: good = take_splits(w, raw); break;
    case REQ_SCAN:
        good = take_scan(k, w, raw);
        c->switch_node |= w->db && w->next != REQ_SCAN; /* A new connection uses database 0. */
        break;
    case REQ_STALE:
        w->job[w->at].stale = STALE_WRITTEN;
        w->next = REQ_SUBMIT;
        break;
    case REQ_SUBMIT: good = take_submitted(k, w, raw); break;
    case REQ_WAIT: good = take_waited(k, w, raw); break;
    case REQ_CANCEL: w->next = REQ_WAIT; break;
    case REQ_RESULT: good = take_result(k, w, c, raw); break;
    case REQ_RESULT_AGAIN: good = take_again(k, w, raw); break;
    case REQ_PAGE: good = take_page(k, w, c, raw); break;
    case REQ_KEYS: good = take_keys(k, w, raw); break;
    case REQ_FORGET: forgotten(w); break;
    case REQ_DUPLICATE_SUBMIT: good = take_duplicate(k, w, raw); break;
    default: job_client_snapshot_dropped(w);
    }
    if (!good) sim_client_fail_protocol(c, raw);
}
