/* synod repair: fetches from the backup the keys that no replica can read
 * (docs/how-to/recover.md). The command acts as one more source of the nodes' repairs
 * (node/groups/repair.h). It replays the affected slots into a scratch engine, and answers the
 * requests that SYNOD FILL returns. */
#include "features/backup/archive/dispute.h"
#include "features/backup/archive/replay.h"
#include "base/date.h"
#include "features/backup/cli/backup_args.h"
#include "cli/scratch_dir.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/progress.h"
#include "cli/request.h"
#include "crypto/keyring.h"
#include "ext/recover/accept_loss.h"
#include "redis/protocol/info_text.h"
#include "shard/range_diff.h"
#include "shard/snapshot.h"

#include <inttypes.h>
#include <unistd.h>

#define PATIENCE_MS 60000 /* without progress */
#define POINT_WAIT_MS                                                                              \
    3000              /* then the slots' own log is used, if it is ahead of the restore point */
#define REPLAYS_MAX 5 /* in a row, that writes make useless */
#define TIMEOUT_MS  5000
#define POLL_US     100000
#define CACHE_BYTES (8u << 20)

#define ERR_FOREIGN                                                                                \
    "another cluster has continued this backup, or these disks were set back, so the backup may "  \
    "have other values for the keys; nothing was fetched. Follow the line `backup:` of `synod "    \
    "status`. If this cluster must fork its backup, give the keys up with --accept-loss, and "     \
    "copy "                                                                                        \
    "them from an earlier time with `synod restore --at`"

static const char usage[] =
    "usage: synod repair --from TARGET | --accept-loss [options]\n\n"
    "Fetches from the backup the keys that no replica can read, as `synod doctor` reports them.\n"
    "The cluster keeps serving. The command uses a restore point after the last write to those\n"
    "keys, so no write is lost. A node restarts once to remove its damaged file.\n";

struct repair {
    struct backup_args args;
    char at[OPTION_ADDRESS_MAX], backup_id[24];
    struct range_set slots; /* Those of the scratch engine. */
    struct scratch_dir dir;
    struct keyring *keyring;
    struct engine *engine; /* NULL before the first replay. */
    int64_t point_ms;
    uint64_t rows_ts; /* The commit timestamp of the scratch engine's state. */
    uint32_t replays; /* Since the last answer. */
    struct progress_bar bar;
    uint64_t bytes, progress_ms;
};

/* ---- the scratch engine ---- */

static void close_rows(struct repair *r)
{
    if (r->engine) engine_close(r->engine);
    if (r->keyring) scratch_dir_remove(&r->dir);
    keyring_free(r->keyring);
    r->engine = NULL;
    r->keyring = NULL;
}

static bool keep_row(void *ctx, struct bytes key)
{
    return range_set_covers(&((struct repair *)ctx)->slots, key);
}

static bool show_replay(void *ctx, uint64_t done_bytes, uint64_t total_bytes)
{
    progress_update(&((struct repair *)ctx)->bar, done_bytes, total_bytes, "%.1f of %.1f MB",
                    (double)done_bytes / 1e6, (double)total_bytes / 1e6);
    return true;
}

static int fail_to_read(const char *problem)
{
    return cli_fail("%s. If the backup cannot be made readable again, give the keys up with `synod "
                    "repair --accept-loss --without-backup`; `synod restore --to TIME --at "
                    "HOST:PORT` can then copy older values from an intact restore point",
                    problem);
}

/* If the log is damaged, an earlier restore point is as good, provided that it includes `ts`. */
static int replay(struct repair *r, const struct catalog *catalog, uint64_t ts)
{
    struct replay_result result;
    close_rows(r);
    if (!scratch_dir_create(&r->dir)) return EXIT_FAILED;
    r->keyring = keyring_new_temporary(crypto_system_random());
    r->engine = engine_rocks_open(
        &(struct engine_rocks_options){r->dir.path, CACHE_BYTES, r->keyring, .small_reserve = true},
        result.error, sizeof result.error);
    if (!r->engine) return cli_fail("%s", result.error);
    bool slots[SLOT_COUNT] = {};
    for (uint32_t i = 0; i < r->slots.count; i++)
        for (uint16_t slot = be16_get(r->slots.item[i].lo.data);
             slot < be16_get(r->slots.item[i].hi.data) && slot < SLOT_COUNT; slot++)
            slots[slot] = true;
    bool is_beyond = r->rows_ts > commit_ts_last(r->point_ms);
    progress_begin(&r->bar, stderr, "reading");
    bool good = replay_run(&(struct replay_options){.catalog = catalog,
                                                    .to_ms = r->point_ms,
                                                    .accepts_earlier = !is_beyond,
                                                    .engine = r->engine,
                                                    .is_raw = true,
                                                    .slots = slots,
                                                    .slots_to_ts = is_beyond ? r->rows_ts : 0,
                                                    .keep = keep_row,
                                                    .progress = show_replay,
                                                    .ctx = r},
                           &result);
    progress_end(&r->bar, good);
    if (!good) return fail_to_read(result.error);
    if (result.to_ms == r->point_ms) return EXIT_DONE;
    r->point_ms = result.to_ms;
    r->rows_ts = commit_ts_last(r->point_ms);
    if (r->rows_ts >= ts) return EXIT_DONE;
    char time[DATE_SIZE];
    (void)snprintf(result.error, sizeof result.error,
                   "%.300s; the lost keys may have changed after %s, the last restore point before "
                   "the damage",
                   result.damage, date_format(r->point_ms, DATE_EXACT, time));
    return fail_to_read(result.error);
}

static bool log_reaches(const struct repair *r, const struct catalog *catalog,
                        const struct range_set *slots, uint64_t ts)
{
    struct catalog_span span;
    for (uint16_t slot = be16_get(slots->item->lo.data);
         slot < be16_get(slots->item->hi.data) && slot < SLOT_COUNT; slot = span.slot_hi) {
        span = catalog_span_at(catalog, slot);
        if (span.shipped_ts < ts || span.since_ts > commit_ts_last(r->point_ms)) return false;
    }
    return true;
}

/* A group without a leader holds the restore point back, although the backup has its whole log.
 * Returns true, and selects only the request's slots, if their log has what the node needs. */
static bool select_own_log(struct repair *r, const struct catalog *catalog,
                           const struct diff_message *m)
{
    struct range_set slots = {0};
    range_set_add(&slots, m->request.range);
    range_set_round_to_slots(&slots);
    bool reaches = slots.count && log_reaches(r, catalog, &slots, m->position);
    if (reaches) {
        range_set_deinit(&r->slots);
        range_set_add_all(&r->slots, &slots);
        r->rows_ts = m->position;
    }
    range_set_deinit(&slots);
    return reaches;
}

/* The later restore points of a disputed backup may be those of a copy of the cluster. */
static int open_backup(struct repair *r, struct backup_source *source)
{
    struct object_error error = {};
    cli_capture_errors(error.text, sizeof error.text);
    bool is_open = backup_source_open("repair", &r->args, source) == EXIT_DONE;
    enum archive_result result = is_open ? dispute_check(&source->archive, &error) : ARCHIVE_FAILED;
    bool good = result == ARCHIVE_OK &&
                backup_restore_point("repair", source->catalog, NULL, &r->point_ms) == EXIT_DONE;
    cli_capture_errors(nullptr, 0);
    if (good) return EXIT_DONE;
    return result == ARCHIVE_REFUSED ? cli_fail(ERR_FOREIGN) : fail_to_read(error.text);
}

/* Waits for a restore point that includes the request's commit timestamp, and replays it. */
static int load_rows(struct repair *r, const struct diff_message *m)
{
    char has[DATE_SIZE], needs[DATE_SIZE];
    uint64_t ts = m->position;
    for (uint64_t began_ms = clock_ms();; sleep(1)) {
        struct backup_source source;
        int status = open_backup(r, &source);
        r->rows_ts = commit_ts_last(r->point_ms);
        bool is_new_enough =
            r->rows_ts >= ts || (status == EXIT_DONE && clock_ms() > began_ms + POINT_WAIT_MS &&
                                 select_own_log(r, source.catalog, m));
        if (status == EXIT_DONE && is_new_enough) status = replay(r, source.catalog, ts);
        backup_source_close(&source);
        if (status != EXIT_DONE || is_new_enough) return status;
        if (clock_ms() > began_ms + PATIENCE_MS)
            return cli_fail("the newest restore point is %s, but the lost keys may have changed "
                            "until %s; make the backup work again, or give the keys up with "
                            "--accept-loss. If group 0 has no leader, run `synod recover`",
                            date_format(r->point_ms, DATE_EXACT, has),
                            date_format(commit_ts_ms(ts), DATE_EXACT, needs));
    }
}

static bool has_rows_for(const struct repair *r, const struct diff_message *m)
{
    struct range_set lacking = {0};
    range_set_add(&lacking, m->request.range);
    range_set_remove_all(&lacking, &r->slots);
    bool has_rows = r->engine && !lacking.count && r->rows_ts >= m->position;
    range_set_deinit(&lacking);
    return has_rows;
}

/* ---- answering the nodes ---- */

static bool put_answer(struct repair *r, const struct diff_message *m, struct buf *out)
{
    SCOPED_BUF answer = {0};
    struct layers *layers = layers_new(&(struct layers_options){
        .engine = r->engine, .hi = BYTES("\xff"), .applied_key = BYTES("\xff")});
    struct layers_rows *rows = layers_rows_new(layers);
    bool is_read = diff_answer(rows, &m->request, SNAPSHOT_CHUNK / 8, &answer);
    layers_rows_free(rows);
    layers_free(layers);
    r->bytes += m->request.runs.size ? answer.size : 0;
    diff_message_encode(&(struct diff_message){DIFF_ANSWER,
                                               m->group,
                                               {.seed = m->request.seed},
                                               r->rows_ts,
                                               .answer = buf_bytes(&answer)},
                        out);
    return is_read;
}

/* Handles a reply to SYNOD FILL. Leaves `answer` empty if the node should only be polled again. */
static int on_request(struct repair *r, const struct client_reply *reply, struct buf *answer)
{
    struct diff_message m;
    if (!diff_message_decode(reply->items[1].text, &m))
        return cli_fail("the node's request is malformed; use the same release as the cluster");
    int status = EXIT_DONE;
    bool has_rows = has_rows_for(r, &m);
    r->replays = has_rows ? 0 : r->replays + 1;
    if (r->replays > REPLAYS_MAX) {
        status = cli_fail("writes to the slots of the lost keys outdate each restore point before "
                          "it has been read; pause those writes, and run this command again");
    } else if (!has_rows) {
        (void)range_set_decode(&r->slots, reply->items[2].text);
        range_set_add(&r->slots, m.request.range);
        range_set_round_to_slots(&r->slots);
        status = load_rows(r, &m);
    } else if (!put_answer(r, &m, answer)) {
        status = cli_fail("cannot read the scratch copy of the backup; set TMPDIR to a directory "
                          "on a healthy disk");
    }
    r->progress_ms = clock_ms();
    return status;
}

/* Answers one node until it has no request. Adds its replicas under repair to *waiting, or 1 if it
 * does not reply, because it may be restarting. */
static int serve_node(struct repair *r, const char *address, int64_t *waiting)
{
    char error[256];
    SCOPED_BUF answer = {0};
    struct client *c = client_connect(address, TIMEOUT_MS, error, sizeof error);
    const struct client_reply *reply = NULL;
    int status = EXIT_DONE;
    while (c && status == EXIT_DONE) {
        client_append(c, 2 + (answer.size > 0),
                      (struct bytes[]){BYTES("SYNOD"), BYTES("FILL"), buf_bytes(&answer)});
        buf_clear(&answer);
        if (!(reply = client_wait(c))) break;
        if (reply->type == CLIENT_ERROR) status = admin_report_error(reply);
        if (reply->type != CLIENT_ARRAY || reply->count < 3 || !reply->items[1].text.size) break;
        status = on_request(r, reply, &answer);
    }
    *waiting += reply && reply->type == CLIENT_ARRAY && reply->count ? reply->items[0].integer : 1;
    client_free(c);
    return status;
}

static int serve_nodes(struct repair *r, const json_t *o)
{
    char time[DATE_SIZE];
    r->progress_ms = clock_ms();
    for (int64_t waiting = 1; waiting; usleep(POLL_US)) {
        waiting = 0;
        STATUS_EACH (n, o, "nodes") {
            int status = status_flag(n, "up") ? serve_node(r, status_text(n, "address"), &waiting)
                                              : EXIT_DONE;
            if (status != EXIT_DONE) return status;
        }
        if (waiting && clock_ms() > r->progress_ms + PATIENCE_MS)
            return cli_fail("a repair is unfinished, but no node has requested keys for 60 s; it "
                            "waits for another replica, so start the nodes that are down, or "
                            "remove them, and check `synod doctor`");
    }
    STATUS_EACH (n, o, "nodes")
        if (!status_flag(n, "up") && !status_is(n, "status", "removed"))
            printf("Node %lld is down and was not checked; repeat this after it returns.\n",
                   status_number(n, "id"));
    if (r->engine)
        printf("Repaired with %" PRIu64 " bytes from the restore point %s. No write was lost.\n",
               r->bytes, date_format(r->point_ms, DATE_EXACT, time));
    else
        puts("No keys are lost, so nothing was fetched from the backup.");
    return EXIT_DONE;
}

/* The rows of another cluster's backup would fit the same keys. */
static int find_backup_id(struct repair *r, struct client *c)
{
    /* A node that has just started reports zeros until the backup's coordinator has polled it. */
    for (uint64_t end_ms = clock_ms() + TIMEOUT_MS;; usleep(POLL_US)) {
        const struct client_reply *info = admin_call(c, "INFO backup");
        if (!info) return EXIT_FAILED;
        if (info->type == CLIENT_ERROR) return admin_report_error(info);
        if (info_text_number(info->text, "backup_fenced") > 0) return cli_fail(ERR_FOREIGN);
        info_text_copy(info->text, "backup_cluster_id", r->backup_id, sizeof r->backup_id);
        if (r->backup_id[strspn(r->backup_id, "0")]) break;
        if (clock_ms() > end_ms)
            return cli_fail("the node knows of no backup; check the line `backup:` of "
                            "`synod status`, or give the keys up with --accept-loss");
    }
    if (r->args.backup_id && strcmp(r->args.backup_id, r->backup_id) != 0)
        return cli_fail("--backup-id is not this cluster's current backup; leave it out");
    r->args.backup_id = r->backup_id;
    return EXIT_DONE;
}

static int cmd_repair(int argc, char **argv)
{
    json_t *o = NULL;
    struct repair r = {0};
    bool accepts_loss = false, yes = false, without_backup = false;
    const struct option options[] = {
        BACKUP_OPTIONS(r.args),
        KEY_OPTIONS(r.args.keys),
        {"accept-loss", OPTION_FLAG, &accepts_loss,
         .help = "Delete them instead, if no backup has them."},
        {"without-backup", OPTION_FLAG, &without_backup,
         .help = "Delete them although the cluster has backed them up, because the backup is "
                 "destroyed or damaged."},
        {"yes", OPTION_FLAG, &yes, .help = "Do not prompt for confirmation."},
        ADMIN_OPTION_AT(r.at),
        {0}};
    static const struct option_rule rules[] = {{"--without-backup", "--accept-loss"}, {0}};
    int status = options_parse(&(struct options){usage, options, .rules = rules}, argc, argv, NULL);
    if (status != EXIT_DONE) return status;
    if (accepts_loss == !!r.args.from)
        return cli_usage(argv[0], "either --from or --accept-loss is required");
    if (accepts_loss) return accept_loss(r.at, yes, without_backup);
    struct client *c = admin_connect(r.at);
    status = c ? find_backup_id(&r, c) : EXIT_FAILED;
    if (status == EXIT_DONE && !admin_fetch_status(&c, r.at, &o)) status = EXIT_FAILED;
    client_free(c);
    if (status == EXIT_DONE) status = serve_nodes(&r, o);
    json_decref(o);
    close_rows(&r);
    range_set_deinit(&r.slots);
    return status;
}

static const struct subcommand repair_subcommand = {
    "repair", cmd_repair, HELP_PROTECT, "Fetch from the backup the keys that no replica can read"};
EXTENSION_ADD(subcommands, repair_subcommand);
