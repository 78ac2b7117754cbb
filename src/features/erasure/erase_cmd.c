/* synod erase. */
#include "cli/admin/status.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/progress.h"
#include "cli/request.h"
#include "cli/terminal.h"

#include <unistd.h>

#define POLL_INTERVAL_MS 100

static const char usage[] =
    "usage: synod erase [options]\n\n"
    "Removes all data that has been deleted, overwritten, expired or evicted so far from the\n"
    "disks of all nodes, while the cluster serves. Each node rewrites all its data. Results of\n"
    "jobs and the acknowledged events of feeds are removed too. So is old data that a node has\n"
    "set aside, which the command names first.\n\n"
    "If something cannot be removed yet, the command says what and until when, and exits with\n"
    "status 1. The cluster then finishes by itself; `synod status` shows when it has.\n";

/* Returns false after printing an error. Otherwise *o is the last status. */
static bool follow(struct client **c, const char *at, int64_t requested_ms, bool waits, json_t **o)
{
    struct progress_bar bar;
    progress_begin(&bar, stdout, "erasing");
    for (; admin_fetch_status(c, at, o); json_decref(*o), *o = NULL, sleep_ms(POLL_INTERVAL_MS)) {
        const json_t *e = json_object_get(status_cluster(*o), "erasure");
        int64_t known_ms = status_number(e, "requested_ms"),
                erased_ms = status_number(e, "erased_ms");
        /* The correction of a wrong clock moves the request back. */
        bool is_known =
            known_ms >= requested_ms || status_number(e, "now_ms") < requested_ms - 5000;
        bool is_done =
            is_known && erased_ms && (erased_ms >= requested_ms || erased_ms >= known_ms);
        if (is_done) progress_update(&bar, 100, 100, "%s", "");
        if (is_done || (is_known && !waits && status_is(e, "state", "waiting"))) {
            progress_end(&bar, is_done);
            return true;
        }
        const char *cause = status_text(json_array_get(json_object_get(e, "causes"), 0), "text");
        progress_update(&bar, (size_t)status_number(e, "percent"), 100, "%.*s",
                        (int)strcspn(cause, ";,"), cause);
    }
    progress_end(&bar, false);
    return false;
}

/* Data that was set aside may be the last copy of some writes. */
static int announce_set_aside(struct client **c, const char *at, bool asks)
{
    json_t *o = NULL;
    if (!admin_fetch_status(c, at, &o)) return EXIT_FAILED;
    asks &= status_print_set_aside(stdout, o) > 0;
    json_decref(o);
    fflush(stdout);
    if (!asks || terminal_confirm("Type 'yes' to erase: ")) return EXIT_DONE;
    return cli_fail("the erasure was not confirmed; nothing was changed");
}

static int request(struct client *c, bool feeds, int64_t *requested_ms)
{
    const struct client_reply *r = admin_call(c, feeds ? "SYNOD ERASE FEEDS" : "SYNOD ERASE");
    if (!r) return EXIT_FAILED;
    *requested_ms = r->integer;
    return r->type == CLIENT_ERROR ? admin_report_error(r) : EXIT_DONE;
}

static int cmd_erase(int argc, char **argv)
{
    json_t *o = NULL;
    char at[OPTION_ADDRESS_MAX] = "";
    bool feeds = false, waits = false, yes = false;
    int64_t requested_ms = 0;
    const struct option options[] = {
        {"feeds", OPTION_FLAG, &feeds,
         .help = "Also remove the events that feeds retain and that may be unread. A reader that "
                 "has missed any gets the error FEEDGAP."},
        {"wait", OPTION_FLAG, &waits,
         .help = "Wait until all is removed, however long that takes."},
        {"yes", OPTION_FLAG, &yes,
         .help = "Do not prompt at a terminal before data that was set aside is deleted."},
        ADMIN_OPTION_AT(at),
        {0}};
    int status = options_parse(&(struct options){usage, options}, argc, argv, NULL);
    if (status != EXIT_DONE) return status;
    struct client *c = admin_connect(at);
    if (!c) return EXIT_FAILED;
    status = announce_set_aside(&c, at, !yes && isatty(STDIN_FILENO));
    if (status == EXIT_DONE) status = request(c, feeds, &requested_ms);
    if (status == EXIT_DONE && !follow(&c, at, requested_ms, waits, &o)) status = EXIT_FAILED;
    client_free(c);
    if (status != EXIT_DONE) return status;
    const json_t *erasure = json_object_get(status_cluster(o), "erasure");
    status_print_erasure(stdout, erasure);
    bool is_waiting = status_is(erasure, "state", "waiting");
    json_decref(o);
    fflush(stdout);
    return is_waiting ? cli_fail("some deleted data remains; the cluster will erase it by itself "
                                 "as soon as it can")
                      : EXIT_DONE;
}

static const struct subcommand erase_subcommand = {
    "erase", cmd_erase, HELP_PROTECT, "Remove deleted data from the disks of all nodes",
    .before = "completion"};
EXTENSION_ADD(subcommands, erase_subcommand);
