/* Submits a job, watches it and prints its result. */
#include "features/jobs/cli/job_run.h"

#include "base/array.h"
#include "cli/request.h"
#include "cli/clock.h"
#include "features/jobs/cli/job_progress.h"
#include "features/jobs/cli/job_result.h"
#include "features/jobs/spec.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/signalfd.h>
#include <unistd.h>

#define POLL_INTERVAL_MS 100
#define RESULT_RETRY_MS  5000
/* After a table's last row, this many pages are read to count the other rows and find the notes. */
#define PAGES_COUNTED_MAX 50

int job_run_report_error(const struct client_reply *r, const char *name)
{
    if (!r) return EXIT_FAILED; /* retry_client_call has printed the error. */
    if (client_reply_code(r) == ERROR_NOJOB)
        return cli_fail(
            "there is no job '%s'; `synod job list` and `synod job history` show the existing jobs",
            name);
    if (r->type == CLIENT_ERROR) return admin_report_error(r);
    return cli_fail("unexpected reply to a JOB command; check that the node runs the same version "
                    "as this program");
}

int job_run_submit(struct retry_client *client, const struct job_args *w)
{
    const struct client_reply *r =
        retry_client_call(client, RETRY_CLIENT_TIMEOUT_MS, w->count, w->arg);
    if (r && r->type == CLIENT_BULK) return EXIT_DONE;
    bool name_is_generated = w->name[0];
    if (name_is_generated && client_reply_code(r) == ERROR_NOPERM &&
        memmem(r->text.data, r->text.size, w->name, strlen(w->name)))
        return cli_fail("your user may not submit a job named '%s' in this database, because a "
                        "job's name is checked like a key; pass a --name within your key "
                        "patterns, and check --db",
                        w->name);
    return job_run_report_error(r, w->name);
}

int job_run_print_log(struct retry_client *client, const char *name, bool only_lua, FILE *out)
{
    SCOPED_BUF text = {0};
    const struct client_reply *r = retry_client_call_job(client, "LOG", name);
    if (!r || r->type != CLIENT_ARRAY) return job_run_report_error(r, name);
    for (size_t i = 0; i < r->count; i++) {
        if (only_lua && !job_log_is_from_lua(r->items[i].text)) continue;
        job_result_text(r->items[i].text, &text);
        buf_u8(&text, '\n');
    }
    if (text.size) fwrite(text.data, 1, text.size, out);
    fflush(out);
    return EXIT_DONE;
}

/* ---- watching ---- */

/* Returns a signalfd for SIGINT. Until interrupt_close, Ctrl-C ends the watch instead of the
 * process. */
static int interrupt_open(sigset_t *old)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGINT);
    sigprocmask(SIG_BLOCK, &set, old);
    return signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
}

static void interrupt_close(int fd, const sigset_t *old)
{
    struct signalfd_siginfo taken;
    while (fd >= 0 && read(fd, &taken, sizeof taken) > 0) continue;
    if (fd >= 0) close(fd);
    sigprocmask(SIG_SETMASK, old, NULL);
}

static void print_notice(void *bars, const char *line)
{
    job_progress_print_line(bars, line);
}

static int interrupted(const struct job_watch *w)
{
    fprintf(stderr,
            "\nThe job keeps running. Watch it with `synod job wait %s`, get its result with "
            "`synod job result %s`, or stop it with `synod job cancel %s`.\n",
            w->name, w->name, w->name);
    return JOB_INTERRUPTED;
}

static int watch_poll(struct retry_client *client, struct job_watch *w, struct job_progress *b)
{
    const struct client_reply *r = retry_client_call_job(client, "STATUS", w->name);
    if (client->stopped) return interrupted(w);
    if (!r || !job_view_read(r, &w->view)) return job_run_report_error(r, w->name);
    job_progress_show(b, &w->view, clock_ms());
    return EXIT_DONE;
}

static void print_summary(const struct job_watch *w)
{
    const struct job_view *v = &w->view;
    fprintf(w->progress_out, "%s after %.1f s: %lld records, %.1f MB", v->state,
            (double)v->spent_ms / 1000, (long long)v->records, (double)v->bytes / 1e6);
    if (v->failures)
        fprintf(w->progress_out, "; %lld attempt%s failed and %s retried", (long long)v->failures,
                v->failures == 1 ? "" : "s", v->failures == 1 ? "was" : "were");
    fputc('\n', w->progress_out);
    fflush(w->progress_out);
}

static int report_outcome(const struct job_watch *w)
{
    const struct job_view *v = &w->view;
    if (job_view_done(v)) {
        print_summary(w);
        return EXIT_DONE;
    }
    if (strcmp(v->state, "cancelled") == 0) return cli_fail("job %s was cancelled", w->name);
    return cli_fail("job %s failed: %s (see `synod job log %s`)", w->name,
                    v->error[0] ? v->error : "no reason was recorded", w->name);
}

int job_run_watch(struct retry_client *client, struct job_watch *w)
{
    struct job_progress bars;
    sigset_t old;
    uint64_t began = clock_ms();
    bool late = false;
    int status = EXIT_DONE;
    job_progress_begin(&bars, w->progress_out);
    client->stop_fd = interrupt_open(&old);
    client->report = print_notice;
    client->ctx = &bars;
    while (status == EXIT_DONE && !job_view_has_ended(&w->view) && !late) {
        if (w->view.state[0]) sleep_ms(POLL_INTERVAL_MS);
        status = watch_poll(client, w, &bars);
        late = w->timeout_ms && clock_ms() - began > w->timeout_ms;
    }
    job_progress_end(&bars);
    interrupt_close(client->stop_fd, &old);
    client->stop_fd = -1;
    client->report = NULL;
    if (status != EXIT_DONE) return status;
    if (w->view.logged) (void)job_run_print_log(client, w->name, true, w->progress_out);
    if (job_view_has_ended(&w->view)) return report_outcome(w);
    return cli_fail(
        "job %s has not ended after %llu s and keeps running; wait again with `synod job wait`",
        w->name, (unsigned long long)w->timeout_ms / 1000);
}

/* ---- the result ---- */

/* Requests the page at `cursor`. Retries on JOBRUNS, because
 * the connected node may lag behind the node that reported the job as done. */
static const struct client_reply *request_result(struct retry_client *client, const char *name,
                                                 struct bytes cursor)
{
    const struct bytes arg[] = {BYTES("JOB"), BYTES("RESULT"), bytes_str(name), BYTES("CURSOR"),
                                cursor,       BYTES("COUNT"),  BYTES("10000")};
    for (uint64_t until = clock_ms() + RESULT_RETRY_MS;; sleep_ms(POLL_INTERVAL_MS)) {
        const struct client_reply *r =
            retry_client_call(client, RETRY_CLIENT_TIMEOUT_MS, COUNT_OF(arg), arg);
        if (client_reply_code(r) != ERROR_JOBRUNS || clock_ms() >= until) return r;
    }
}

/* Prints the page at `cursor`, and sets `cursor` to the next one, or empties it after the last. */
static int show_page(struct retry_client *client, const char *name, struct buf *cursor,
                     struct job_result_printer *printer)
{
    struct job_result page;
    const struct client_reply *r = request_result(client, name, buf_bytes(cursor));
    if (!r || !job_result_read(r, &page)) return job_run_report_error(r, name);
    job_result_print_page(printer, &page);
    buf_clear(cursor);
    buf_append_bytes(cursor, page.cursor);
    return EXIT_DONE;
}

int job_run_show(struct retry_client *client, const char *name, size_t rows_max, bool json)
{
    struct job_result_printer printer = {stdout, json, rows_max};
    struct buf cursor = buf_copy(BYTES("0"));
    int status = EXIT_DONE;
    for (int counted = 0; status == EXIT_DONE && cursor.size && counted < PAGES_COUNTED_MAX;) {
        status = show_page(client, name, &cursor, &printer);
        counted += !json && printer.rows > rows_max;
    }
    if (status == EXIT_DONE)
        job_result_print_end(&printer, cursor.size > 0);
    else
        job_result_printer_free(&printer);
    buf_deinit(&cursor);
    /* The caller may delete the job next, so a result that was not written is a failure. */
    if (status == EXIT_DONE && (fflush(stdout) != 0 || ferror(stdout)))
        return cli_fail("cannot write the result; print it again with `synod job result %s`", name);
    return status;
}

int job_run_forget(struct retry_client *client, const char *name)
{
    const struct client_reply *r = retry_client_call_job(client, "FORGET", name);
    if (r && (r->type == CLIENT_STATUS || client_reply_code(r) == ERROR_NOJOB)) return EXIT_DONE;
    return job_run_report_error(r, name);
}
