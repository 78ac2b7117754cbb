/* `synod standby` (docs/how-to/standby.md). The logic of a promotion is in
 * features/backup/standby/promotion_client.h. */
#include "features/backup/standby/promotion_client.h"
#include "base/date.h"
#include "features/backup/cli/backup_args.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/request.h"
#include "cli/retry_client.h"
#include "redis/protocol/info_text.h"

#define QUIET_MS 1500 /* a shorter wait is not reported */

static const char usage[] =
    "usage: synod standby status [--at HOST:PORT]\n"
    "       synod standby promote --primary HOST:PORT [--at HOST:PORT]\n"
    "       synod standby promote --force [--at HOST:PORT]\n"
    "       synod standby abandon [--at HOST:PORT]\n"
    "       synod standby forget [--at HOST:PORT]\n"
    "\n"
    "A standby is a read-only cluster that follows the backup of another one, its primary.\n"
    "`synod restore --standby` creates it. `status` shows a cluster's role and lag.\n"
    "\n"
    "`promote` makes the standby at --at the primary. With --primary, it stops that cluster's\n"
    "writes for a few seconds, loses none of them, and makes it a standby of the new primary.\n"
    "If it is interrupted, run it again. With --force, it needs no primary, and loses the\n"
    "writes that the backup lacks.\n"
    "\n"
    "`abandon` resumes the writes of the primary at --at after an interrupted promotion. It\n"
    "fails if the standby may accept writes already.\n"
    "\n"
    "`forget` stops the attempts to retire the old primary after a forced promotion. Use it\n"
    "only if that cluster and its backup target are gone for good.\n";

struct standby_args {
    char at[OPTION_ADDRESS_MAX], primary[OPTION_ADDRESS_MAX];
    bool force, ignore_successor, accept_loss;
    uint64_t timeout_s;
};

static const char outdated[] =
    "This is the node's last information, and may be out of date. The current role cannot be read, "
    "because group 0 is unavailable; see `synod status`.";

static int show_status(const struct standby_args *a)
{
    char time[DATE_SIZE], summary[PROMOTION_TEXT_MAX];
    struct promotion_status s;
    struct client *c = admin_connect(a->at);
    const struct client_reply *r = c ? admin_call(c, "SYNOD STANDBY STATUS") : NULL;
    bool is_down =
        client_reply_code(r) == ERROR_CLUSTERDOWN || client_reply_code(r) == ERROR_TRYAGAIN;
    if (is_down) r = admin_call(c, "INFO standby");
    int status = !r ? EXIT_FAILED : r->type == CLIENT_ERROR ? admin_report_error(r) : EXIT_DONE;
    if (status == EXIT_DONE) {
        promotion_parse_status(r->text, &s);
        info_text_copy(r->text, "standby_summary", summary, sizeof summary);
        printf("role: %s\n%s\n", s.role, is_down ? outdated : summary);
        if (s.point_ms && strcmp(s.role, "standby") == 0)
            printf("It has the primary's writes up to %s.\n",
                   date_format(s.point_ms, DATE_EXACT, time));
        if (is_down && *s.error) printf("Last error: %s\n", s.error);
    }
    client_free(c);
    return status;
}

static int forget(const struct standby_args *a)
{
    struct client *c = admin_connect(a->at);
    const struct client_reply *r = c ? admin_call(c, "SYNOD STANDBY STATUS") : NULL;
    int status = !r ? EXIT_FAILED : r->type == CLIENT_ERROR ? admin_report_error(r) : EXIT_DONE;
    if (status == EXIT_DONE && info_text_number(r->text, "standby_owes_mark"))
        status = admin_call_ok(c, "SYNOD STANDBY MARKED %lld",
                               (long long)info_text_number(r->text, "standby_revision"));
    if (status == EXIT_DONE) puts("This cluster has no backup left to mark as retired.");
    client_free(c);
    return status;
}

/* Makes one attempt, because the promotion retries by itself. */
static void send_step(struct promotion *p, struct retry_client *rc, const struct promotion_step *s)
{
    char error[300];
    const struct client_reply *r = NULL;
    if (s->delay_ms) sleep_ms(s->delay_ms);
    if (!rc->client) retry_client_try_connect(rc, error, sizeof error);
    if (rc->client) {
        client_append(rc->client, s->argc, s->argv);
        r = retry_client_wait(rc, 3 * RETRY_CLIENT_TIMEOUT_MS, error, sizeof error);
    }
    promotion_reply(p, !r || r->type == CLIENT_ERROR, r ? r->text : BYTES(""));
    /* The node may be cut off from the rest of its cluster. */
    if (client_reply_code(r) == ERROR_CLUSTERDOWN) retry_client_close(rc);
}

static int run(struct promotion *p, struct retry_client side[2], uint64_t timeout_s)
{
    const char *verb = p->kind == PROMOTION_ABANDON ? "abandon the promotion" : "promote";
    char reason[sizeof p->message] = "";
    uint64_t began_ms = clock_ms(), show_at = UINT64_MAX;
    for (;;) {
        struct promotion_step step = promotion_next(p);
        if (step.action == PROMOTION_DONE) return EXIT_DONE;
        if (step.action == PROMOTION_FAILED) return cli_fail("cannot %s: %s", verb, p->message);
        if (clock_ms() - began_ms > timeout_s * 1000)
            return cli_fail("timed out: %s; see `synod standby status`, and run the command again",
                            p->message);
        if (strcmp(reason, p->message) != 0)
            strcpy(reason, p->message), show_at = clock_ms() + QUIET_MS;
        if (clock_ms() >= show_at) fprintf(stderr, "waiting: %s\n", reason), show_at = UINT64_MAX;
        send_step(p, &side[step.side], &step);
    }
}

static void report_forced(const struct promotion *p)
{
    const struct promotion_status *s = &p->status[PROMOTION_STANDBY];
    char time[DATE_SIZE];
    printf("This cluster is the primary now.");
    if (p->point_ms)
        printf(" It has the writes up to %s, and none of the\nother cluster's later ones.",
               date_format(p->point_ms, DATE_EXACT, time));
    putchar('\n');
    fflush(stdout);
    if (p->lost_steps)
        fputs("warning: some groups of this cluster had lost changes, so its data matches no state "
              "of the old primary; prefer a restore of that cluster's backup\n",
              stderr);
    if (s->owes_mark)
        fprintf(stderr,
                "warning: the other cluster's backup is not yet marked as retired, and this "
                "cluster keeps trying%s%s\n",
                *s->error ? ": " : "", s->error);
    fputs("warning: if the other cluster still runs, both accept writes until it reads in its "
          "backup that it is retired; stop it, or keep clients away from it\n",
          stderr);
}

/* Sets *name to a search index that is not built yet, or empties it. */
static bool find_unbuilt_index(struct retry_client *rc, struct buf *name)
{
    SCOPED_BUF names = {0};
    const struct client_reply *r =
        retry_client_call(rc, RETRY_CLIENT_TIMEOUT_MS, 1, &BYTES("FT._LIST"));
    for (size_t i = 0; r && i < r->count; i++) buf_blob(&names, r->items[i].text);
    buf_clear(name);
    for (struct reader in = reader_of(buf_bytes(&names));
         r && reader_remaining(&in) && !name->size;) {
        struct bytes argv[] = {BYTES("FT.INFO"), reader_blob(&in)};
        r = retry_client_call(rc, RETRY_CLIENT_TIMEOUT_MS, 2, argv);
        for (size_t i = 0; r && i + 1 < r->count; i += 2)
            if (bytes_equal(r->items[i].text, BYTES("indexing")) &&
                (r->items[i + 1].integer || bytes_equal(r->items[i + 1].text, BYTES("1"))))
                buf_append_bytes(name, argv[1]);
    }
    return name->size > 0;
}

/* A new standby may still be building its indexes, and searches would fail after the promotion. */
static int await_indexes(struct retry_client *rc, uint64_t timeout_s)
{
    SCOPED_BUF name = {0};
    uint64_t began_ms = clock_ms();
    for (bool shown = false; find_unbuilt_index(rc, &name); sleep_ms(100)) {
        if (clock_ms() - began_ms > timeout_s * 1000)
            return cli_fail("timed out: the standby is still building its search indexes; nothing "
                            "was changed, see FT.INFO there and run the command again");
        if (!shown && (shown = clock_ms() - began_ms > QUIET_MS))
            fputs("waiting: the standby is building its search indexes\n", stderr);
    }
    return EXIT_DONE;
}

static int promote(const struct standby_args *a, enum promotion_kind kind)
{
    struct promotion p = {
        .kind = kind, .ignores_successor = a->ignore_successor, .accepts_loss = a->accept_loss};
    struct retry_client side[2] = {0};
    enum promotion_side own = kind == PROMOTION_ABANDON ? PROMOTION_PRIMARY : PROMOTION_STANDBY;
    uint64_t began_ms = clock_ms();
    bool open = retry_client_open(&side[own], a->at) &&
                (!*a->primary || retry_client_open(&side[PROMOTION_PRIMARY], a->primary));
    int status = !open                       ? EXIT_FAILED
                 : kind == PROMOTION_PLANNED ? await_indexes(&side[own], a->timeout_s)
                                             : EXIT_DONE;
    if (status == EXIT_DONE) status = run(&p, side, a->timeout_s);
    retry_client_close(&side[0]), retry_client_close(&side[1]);
    if (status != EXIT_DONE) return status;
    if (kind == PROMOTION_FORCED) report_forced(&p);
    if (kind == PROMOTION_ABANDON) puts("This cluster is the primary, and accepts writes.");
    if (kind == PROMOTION_PLANNED && !p.was_needed)
        printf("Nothing was changed: this cluster is the primary already, and the cluster at %s\n"
               "is its standby. To switch over, exchange --at and --primary.\n",
               a->primary);
    else if (kind == PROMOTION_PLANNED)
        printf("This cluster is the primary now, and the cluster at %s is its standby.\n"
               "No write was lost. The command took %.1f s.\n",
               a->primary, (double)(clock_ms() - began_ms) / 1000);
    return EXIT_DONE;
}

static int run_verb(const char *command, const char *verb, const struct standby_args *a)
{
    if (strcmp(verb, "promote") == 0) {
        if (a->force == (*a->primary != 0))
            return cli_usage(command, "promote needs either --primary, a node of the primary, or "
                                      "--force if the primary is lost");
        return promote(a, a->force ? PROMOTION_FORCED : PROMOTION_PLANNED);
    }
    if (strcmp(verb, "abandon") == 0) return promote(a, PROMOTION_ABANDON);
    return strcmp(verb, "forget") == 0 ? forget(a) : show_status(a);
}

static int cmd_standby(int argc, char **argv)
{
    struct standby_args a = {.timeout_s = 120};
    const struct option table[] = {
        ADMIN_OPTION_AT(a.at),
        {"primary", OPTION_ADDRESS, a.primary, .value = "HOST:PORT",
         .help = "The client address of any node of the primary. Default: none."},
        {"force", OPTION_FLAG, &a.force,
         .help = "Promote without the primary, which then needs a new copy."},
        {"ignore-successor", OPTION_FLAG, &a.ignore_successor,
         .help = "Promote this cluster although another one has taken over."},
        {"accept-loss", OPTION_FLAG, &a.accept_loss,
         .help = "Promote this cluster although the backup has newer writes that it "
                 "cannot apply."},
        {"timeout", OPTION_NUMBER, &a.timeout_s, 1, UINT32_MAX, .value = "DURATION",
         .unit = QUANTITY_SECONDS, .help = "Fail after this long. Default: 2m."},
        {0}};
    int arg_count;
    static const struct option_rule rules[] = {
        {"--primary --force --ignore-successor --accept-loss", "promote"},
        {"--ignore-successor --accept-loss", "--force"},
        {"--timeout", "promote abandon"},
        {0},
    };
    const struct options options = {usage, table, .subcommands = "status promote abandon forget",
                                    .rules = rules};
    int status = options_parse(&options, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count > 1) return cli_usage(argv[0], "unexpected argument '%s'", argv[2]);
    return run_verb(argv[0], argv[1], &a);
}

static const struct subcommand standby_subcommand = {
    "standby", cmd_standby, HELP_PROTECT, "Show the lag of a standby cluster, or promote it",
    .before = "key"};
EXTENSION_ADD(subcommands, standby_subcommand);
