/* synod link: the command line, the loop that reconnects, and --status. */
#include "cli/clock.h"
#include "cli/commands.h"
#include "ext/transfer/link/session.h"
#include "cli/terminal.h"

#include <jansson.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/random.h>

#define PAUSE_MIN_MS     100
#define PAUSE_MAX_MS     10000
#define RIVAL_CALM_MS    60000
#define REMIND_FIRST_MS  60000
#define REMIND_MAX_MS    600000
#define READ_COUNT_FIRST 64
#define VERIFY_EVERY_MS  86400000

static const char usage[] =
    "usage: synod link --stream KEY --from ADDRESSES --to ADDRESSES [options]\n"
    "       synod link --streams PATTERN --from ADDRESSES --to ADDRESSES [options]\n"
    "       synod link --feed NAME --from ADDRESSES --to ADDRESSES [options]\n"
    "       synod link --status --to ADDRESSES [options]\n\n"
    "Forwards the entries of streams, or the keys of a change feed, from one cluster to another,\n"
    "exactly once and in order. It waits while either cluster is unreachable, and never skips\n"
    "data silently. Its position is stored at the destination, so after any interruption, run\n"
    "the same command again.\n\n"
    "ADDRESSES is HOST:PORT[,HOST:PORT...], the client addresses of some nodes of one cluster.\n";

struct link_options {
    const char *from, *to;
    bool status, accept_gap, json;
    int on_gap;
    uint64_t lag_max_ms;
};

/* clang-format off */
#define SIDE_OPTIONS(name, role, s)                                                                \
    {name "-user", OPTION_TEXT, &(s)->user, .value = "NAME",                                       \
     .help = "The ACL user at the " role ". Default: the default user."},                          \
    {name "-password-file", OPTION_TEXT, &(s)->password_file, .value = "FILE",                     \
     .help = "A file with that user's password, which is read for each connection. "               \
             "Default: none."},                                                                    \
    {name "-cacert", OPTION_TEXT, &(s)->cacert, .value = "FILE",                                   \
     .help = "Use TLS, and verify the " role " against this CA certificate. Default: no TLS."},    \
    {name "-cert", OPTION_TEXT, &(s)->cert, .value = "FILE",                                       \
     .help = "The client certificate for the " role ". Default: none."},                           \
    {name "-key", OPTION_TEXT, &(s)->key, .value = "FILE",                                         \
     .help = "The private key of --" name "-cert. Default: the key in that file."}
/* clang-format on */

static const struct option_rule rules[] = {
    {"--stream --streams --feed --from --db --delay --once --batch-size --trim-after --from-user "
     "--from-password-file --from-cacert --from-cert --from-key",
     .excludes = "--status"},
    {"--on-gap --accept-gap", "--stream --streams"},
    {"--ends-feed", "--streams"},
    {"--replace --verify-every", "--feed"},
    {"--max-lag --json", "--status"},
    {"--on-gap", .excludes = "--accept-gap"},
    {0},
};

static int parse(struct link *l, struct link_options *o, int argc, char **argv)
{
    const struct option table[] = {
        {"stream", OPTION_TEXT, &l->stream, .value = "KEY",
         .help = "Append this stream's entries to the same key at the destination. Default: none."},
        {"streams", OPTION_TEXT, &l->streams, .value = "PATTERN",
         .help = "Do the same for all streams that match, including new ones. Default: none."},
        {"ends-feed", OPTION_TEXT, &l->ends_feed, .value = "NAME",
         .help = "A feed with STREAMENDS at the source that covers --streams, so that many "
                 "patterns can share one. Default: a feed that the link creates."},
        {"feed", OPTION_TEXT, &l->feed, .value = "NAME",
         .help = "Keep a copy of this feed's keys at the destination. Default: none."},
        {"from", OPTION_TEXT, &o->from, .value = "ADDRESSES",
         .help = "The source. Default: none, which only --status allows."},
        {"to", OPTION_TEXT, &o->to, .value = "ADDRESSES", .help = "The destination. Required."},
        {"db", OPTION_NUMBER, &l->db, 0, 63, .value = "N",
         .help = "The database, on both sides. Default: 0."},
        {"trim-after", OPTION_NUMBER, &l->trim_after_ms, 1000, 1ull << 40, .value = "DURATION",
         .unit = QUANTITY_LONG_MILLISECONDS,
         .help = "Remove entries from the source once the destination has had them for this long. "
                 "A feed keeps those that another registered reader lacks. Default: never."},
        {"delay", OPTION_NUMBER, &l->delay_ms, 0, 86400000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "Collect changes for this long, so that fewer and smaller packets cross the "
                 "network. Default: 0."},
        {"on-gap", OPTION_CHOICE, &o->on_gap, .choices = (const char *[]){"stop", "skip", NULL},
         .value = "stop|skip",
         .help = "What to do if the source has lost entries of a stream that the destination "
                 "lacks. skip records the gap at the destination, and continues. Default: stop."},
        {"accept-gap", OPTION_FLAG, &o->accept_gap,
         .help = "The same as --on-gap skip with --once."},
        {"verify-every", OPTION_NUMBER, &l->verify_every_ms, 0, 1ull << 40, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "Compare all keys of a feed's copy this often, and repair those that were evicted "
                 "or changed there. That transfers all values. 0 means never. Default: 1d."},
        {"replace", OPTION_FLAG, &l->replace,
         .help = "Let a feed's link overwrite and delete matching keys that it has not written, or "
                 "that came from a source that may since have been replaced or restored."},
        {"once", OPTION_FLAG, &l->once,
         .help = "Exit when the destination has caught up, or fail after --timeout without "
                 "progress."},
        {"batch-size", OPTION_NUMBER, &l->batch_bytes_max, 4 << 10, 8 << 20, .value = "SIZE",
         .unit = QUANTITY_BYTES,
         .help = "The data in one transaction at the destination. A feed's link uses up to four "
                 "times as much to keep the source's transactions whole. Default: 1 MiB."},
        {"timeout", OPTION_NUMBER, &l->timeout_ms, 2000, 3600000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "Connect again if no data moves for this long. Default: 30s."},
        {"status", OPTION_FLAG, &o->status,
         .help = "List the links that write to the destination. The exit status is 1 if there is "
                 "none, or if one has stopped or lags by more than its --delay and --max-lag."},
        {"max-lag", OPTION_NUMBER, &o->lag_max_ms, 1, 1ull << 40, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS, .help = "The lag that --status accepts. Default: 1m."},
        OPTION_JSON(o->json),
        SIDE_OPTIONS("from", "source", &l->from),
        SIDE_OPTIONS("to", "destination", &l->to),
        {0}};
    const struct options options = {usage, table, .rules = rules};
    return options_parse(&options, argc, argv, NULL);
}

static int check_side(const char *command, struct link_side *s, const char *list)
{
    const char *o = s->option;
    if (!list) return cli_usage(command, "--%s is required", o);
    do {
        char host[256], *address = s->address[s->addresses];
        uint16_t port;
        size_t size = strcspn(list, ",");
        if (s->addresses++ == SOURCE_HOSTS_MAX)
            return cli_usage(command, "--%s may have at most %d addresses", o, SOURCE_HOSTS_MAX);
        source_copy_text(address, OPTION_ADDRESS_MAX, bytes_of(list, size));
        if (!address_split(address, host, sizeof host, &port) || strpbrk(host, "/@"))
            return cli_usage(command, "--%s must be HOST:PORT[,HOST:PORT...]", o);
        list += size;
    } while (*list++);
    if (s->user && !s->password_file)
        return cli_usage(command, "--%s-user needs --%s-password-file", o, o);
    if ((s->cert && !s->cacert) || (s->key && !s->cert))
        return cli_usage(command, "--%s-key needs --%s-cert, which needs --%s-cacert", o, o, o);
    return EXIT_DONE;
}

/* --status logs in like the other administration commands, unless an option says otherwise. */
static void use_variables(struct link_side *s)
{
    if (s->password_file || s->cacert) return;
    s->user = client_variable("SYNOD_USER");
    s->password = client_variable("SYNOD_PASSWORD");
    s->cacert = client_variable("SYNOD_CACERT");
    s->cert = client_variable("SYNOD_CERT");
}

static int check(struct link *l, const struct link_options *o, const char *command)
{
    int status = check_side(command, &l->to, o->to);
    if (o->status) use_variables(&l->to);
    if (status != EXIT_DONE || o->status) return status;
    if (!!l->stream + !!l->streams + !!l->feed != 1)
        return cli_usage(command, "give one of --stream, --streams and --feed");
    if (l->stream && bytes_starts_with(bytes_str(l->stream), "__feed__:"))
        return cli_usage(command, "use --feed NAME for a change feed");
    if (o->from && strcmp(o->from, o->to) == 0)
        return cli_usage(command, "--from and --to must be different clusters");
    return check_side(command, &l->from, o->from);
}

static void disconnect(struct link *l)
{
    client_free(l->from.client), client_free(l->to.client);
    l->from.client = l->to.client = NULL;
}

/* ---- --status ---- */

static const char *age_text(int64_t ms, char out[32])
{
    if (ms >= 0) (void)snprintf(out, 32, "%" PRId64 " s", ms / 1000);
    return ms < 0 ? "-" : out;
}

/* Returns the text as a JSON string, without the bytes that a table would not show either. */
static json_t *clean_string(struct bytes text)
{
    char line[3 * SOURCE_ERROR_MAX];
    source_copy_text(line, sizeof line, text);
    terminal_clean_line(line);
    return json_string(line);
}

/* Prints the link's row, or appends it to `json` if that is not NULL. Returns true if the link is
 * healthy. */
static bool print_site(const struct client_reply *site, uint64_t lag_max_ms, json_t *json)
{
    char line[3 * SOURCE_ERROR_MAX], silent[32], lag[32];
    int64_t n[SITE_COLUMNS];
    for (int i = 0; i < SITE_COLUMNS; i++) n[i] = client_item(site, (size_t)i)->integer;
    struct bytes name = client_item(site, SITE_NAME)->text,
                 error = client_item(site, SITE_ERROR)->text,
                 state = client_item(site, SITE_STATE)->text;
    bool lags = site_is_late(n[SITE_LAG_MS], n[SITE_DELAY_MS], (int64_t)lag_max_ms);
    if (lags && bytes_equal(state, BYTES("following"))) state = BYTES("lagging");
    if (json) {
        json_array_append_new(
            json,
            json_pack("{s:o, s:I, s:o, s:I, s:I, s:I, s:I, s:I, s:o}", "link", clean_string(name),
                      "db", (json_int_t)n[SITE_DB], "state", clean_string(state), "contact_ms",
                      (json_int_t)n[SITE_SILENT_MS], "lag_ms", (json_int_t)n[SITE_LAG_MS],
                      "pending", (json_int_t)n[SITE_PENDING], "gaps", (json_int_t)n[SITE_GAPS],
                      "lost", (json_int_t)n[SITE_LOST], "error", clean_string(error)));
        return !error.size && !lags;
    }
    (void)snprintf(line, sizeof line,
                   "%-28.*s %2d %-10.*s %9s %9s %9" PRId64 " %6" PRId64 " %9" PRId64 "%s%.*s",
                   (int)name.size, (const char *)name.data, (int)n[SITE_DB], (int)state.size,
                   (const char *)state.data, age_text(n[SITE_SILENT_MS], silent),
                   age_text(n[SITE_LAG_MS], lag), n[SITE_PENDING], n[SITE_GAPS], n[SITE_LOST],
                   error.size ? "  " : "", (int)error.size, (const char *)error.data);
    terminal_clean_line(line);
    puts(line);
    return !error.size && !lags;
}

static int print_status(struct link *l, const struct link_options *o)
{
    const struct client_reply *r = NULL;
    bool healthy = true;
    for (unsigned i = 0; !r && i < l->to.addresses; i++) {
        disconnect(l);
        if (!link_connect(l, &l->to)) continue;
        LINK_SEND(&l->to, BYTES("SYNOD"), BYTES("SITES"));
        r = link_reply(l, &l->to, "list the links");
    }
    if (!r) return cli_fail("%s", l->error);
    if (!r->count) return cli_fail("no link has written to this cluster; check --to");
    json_t *json = o->json ? json_array() : NULL;
    if (!json)
        printf("%-28s %2s %-10s %9s %9s %9s %6s %9s\n", "LINK", "DB", "STATE", "CONTACT", "LAG",
               "PENDING", "GAPS", "LOST");
    for (size_t i = 0; i < r->count; i++) healthy &= print_site(&r->items[i], o->lag_max_ms, json);
    if (json) cli_print_json(json);
    return healthy ? EXIT_DONE : EXIT_FAILED;
}

/* ---- running ---- */

/* Stores the error in the checkpoint, for the destination's operator. Returns false if the
 * checkpoint has changed or belongs to a read-only cluster, such as a standby, because the error
 * may then be the result of an old one. */
static bool confirm_stop(struct link *l)
{
    char error[SOURCE_ERROR_MAX];
    const struct client_reply *r = NULL;
    strcpy(error, l->error);
    if (l->loaded && link_connect(l, &l->to)) r = link_store_error(l, error);
    bool changed = client_reply_is(r, CLIENT_BULK, "changed");
    if (client_reply_code(r) == ERROR_READONLY)
        (void)link_reject(l, &l->to, r, "write the checkpoint");
    else
        (void)link_fail(l, changed ? LINK_RIVAL : LINK_STOP, "%s", error);
    disconnect(l);
    return l->failure == LINK_STOP;
}

static void report_outage(struct link *l, uint64_t now)
{
    if (l->outage_ms && now < l->remind_ms) return;
    if (l->outage_ms)
        link_log(l, LOG_LEVEL_WARN, "nothing delivered for %" PRIu64 " s; still retrying: %s",
                 (now - l->outage_ms) / 1000, l->error);
    else
        link_log(l, LOG_LEVEL_WARN, "%s; retrying until it works", l->error);
    if (!l->outage_ms) l->outage_ms = now;
    uint64_t wait_ms = REMIND_FIRST_MS + now - l->outage_ms;
    l->remind_ms = now + (wait_ms < REMIND_MAX_MS ? wait_ms : REMIND_MAX_MS);
}

static int run(struct link *l)
{
    for (uint64_t pause_ms = 0;;) {
        uint64_t advances = l->advances, began_ms = clock_ms();
        l->loaded = false;
        if (link_connect(l, &l->from) && (!l->streams || l->commits || link_ends_prepare(l)) &&
            link_connect(l, &l->to) && (l->feed ? link_run_feed(l) : link_run_stream(l)))
            return EXIT_DONE;
        disconnect(l);
        uint64_t now = clock_ms();
        if ((l->failure == LINK_STOP && confirm_stop(l)) ||
            (l->once && l->outage_ms && now - l->outage_ms > l->timeout_ms))
            return link_log(l, LOG_LEVEL_ERROR, "%s", l->error), EXIT_FAILED;
        if (l->failure == LINK_WAIT) report_outage(l, now);
        /* Two processes of one link pause for ever longer, so that one can finish a long step. */
        if (l->failure == LINK_RIVAL ? now - began_ms > RIVAL_CALM_MS : l->advances != advances)
            pause_ms = 0;
        /* The spread keeps many sites from returning at the same instant. */
        sleep_ms((long)(pause_ms / 2 + clock_ns() % (pause_ms / 2 + 1)));
        pause_ms = pause_ms < PAUSE_MAX_MS / 2 ? 2 * pause_ms + PAUSE_MIN_MS : PAUSE_MAX_MS;
    }
}

static int cmd_link(int argc, char **argv)
{
    struct link_options o = {.lag_max_ms = SITE_LAG_MS_MAX};
    struct link l = {.batch_bytes_max = 1 << 20,
                     .timeout_ms = 30000,
                     .verify_every_ms = VERIFY_EVERY_MS,
                     .from = {"source", "from"},
                     .to = {"destination", "to"},
                     .read_count = READ_COUNT_FIRST};
    int status = parse(&l, &o, argc, argv);
    if (status == EXIT_DONE) status = check(&l, &o, argv[0]);
    if (status != EXIT_DONE) return status;
    if (getrandom(&l.first_version, sizeof l.first_version, 0) != sizeof l.first_version)
        return cli_fail("cannot get random numbers from the kernel");
    l.first_version = l.first_version % (1u << 31) + 1; /* A small number takes fewer bytes. */
    l.batch_bytes = l.batch_bytes_max;
    if (l.streams) link_ends_name(&l);
    l.registration = (struct registration){l.feed ? l.feed : l.ends_feed, l.delay_ms};
    l.once |= o.accept_gap;
    l.skips_gaps = o.on_gap || o.accept_gap;
    status = o.status ? print_status(&l, &o) : run(&l);
    disconnect(&l);
    buf_deinit(&l.name);
    buf_deinit(&l.upstream);
    return status;
}

static const struct subcommand link_subcommand = {
    "link", cmd_link, HELP_TRANSFER,
    "Forward a stream or a change feed to another cluster, exactly once"};
EXTENSION_ADD(subcommands, link_subcommand);
