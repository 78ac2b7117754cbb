#include "ext/recover/accept_loss.h"
#include "ext/recover/discard.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/request.h"
#include "cli/terminal.h"
#include "redis/protocol/info_text.h"
#include "ring/slot.h"

#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

#define PATIENCE_MS 60000 /* without progress, and for the backup to catch up */
#define RETURN_MS   10000
#define TIMEOUT_MS  30000
#define POLL_US     100000

/* A leader of an earlier release also deletes readable keys, and its followers withhold theirs. */
constexpr int64_t CLUSTER_VERSION_NEEDED = 28;

struct loss {
    json_t *status;
    bool is_planned[SLOT_COUNT], is_reported[SLOT_COUNT];
    uint64_t keys;
    int64_t needed_ms; /* An earlier restore point cannot supply any of the keys. */
    uint64_t progress_ms;
    char last_error[300];
    bool has_warned_of_disk;
};

static void print_name(struct bytes name)
{
    for (const uint8_t *c = name.data; c < name.data + name.size; c++)
        printf(*c >= ' ' && *c <= '~' && *c != '\\' ? "%c" : "\\x%02x", *c);
}

/* Takes a reply of SYNOD DISCARD (discard_command.c). */
static void report_step(struct loss *l, const struct client_reply *step)
{
    const struct client_reply *item = step->items;
    bool is_new = false;
    for (int64_t slot = item[0].integer; slot < item[1].integer; slot++) {
        is_new |= !l->is_reported[slot];
        l->is_reported[slot] = true;
    }
    if (!is_new) return; /* A change of the leader has undone the first attempt. */
    uint64_t keys = (uint64_t)item[3].integer;
    for (size_t i = 4; i + 1 < step->count; i += 2) keys += item[i].integer < DISCARD_ONLY_GROUPS;
    printf("  slots %" PRId64 "-%" PRId64 ": %" PRIu64 " keys, %" PRId64
           " of them with unreadable names\n",
           item[0].integer, item[1].integer - 1, keys, item[3].integer);
    for (size_t i = 4; i + 1 < step->count; i += 2) {
        printf("    database %" PRId64 ": ", item[i].integer % DISCARD_ONLY_GROUPS);
        print_name(item[i + 1].text);
        puts(item[i].integer < DISCARD_ONLY_GROUPS
                 ? ""
                 : " (only its consumer groups and idempotency tokens; the entries stay)");
    }
    l->keys += keys;
    if (!l->needed_ms || item[2].integer < l->needed_ms) l->needed_ms = item[2].integer;
    l->progress_ms = clock_ms();
}

static const struct client_reply *call(struct client *c, const char *verb, int first, int end)
{
    char number[2][12];
    (void)snprintf(number[0], sizeof number[0], "%d", first);
    (void)snprintf(number[1], sizeof number[1], "%d", end);
    client_append(c, 5,
                  (struct bytes[]){BYTES("SYNOD"), BYTES("DISCARD"), bytes_str(verb),
                                   bytes_str(number[0]), bytes_str(number[1])});
    return client_wait(c);
}

/* A lost range ends at readable keys, so it can grow beyond the plan if those have been deleted.
 * The further slots need no confirmation as long as they cost no key. */
static int extend_plan(struct loss *l, const struct client_reply *step)
{
    const struct client_reply *item = step->items;
    if (item[3].integer || step->count > 4)
        return cli_fail("further keys have become unreadable, and were not deleted; run this "
                        "command again to list them");
    memset(l->is_planned + item[0].integer, true, (size_t)(item[1].integer - item[0].integer));
    return EXIT_DONE;
}

/* Takes a node's steps in the slots [first, end), which are either all planned or all not. Sets
 * *is_busy if some must be repeated. */
static int take_steps(struct loss *l, struct client *c, bool applies, int first, int end,
                      bool *is_busy)
{
    const struct client_reply *r;
    bool is_planned = l->is_planned[first];
    const char *verb = applies && is_planned ? "APPLY" : "PLAN";
    while ((r = call(c, verb, first, end)) && r->type == CLIENT_ARRAY && r->count >= 4) {
        if (r->items[0].integer < first || r->items[1].integer <= first ||
            r->items[1].integer > end)
            return cli_fail("the node's reply is malformed; use the same release as the cluster");
        if (is_planned)
            report_step(l, r);
        else if (extend_plan(l, r) != EXIT_DONE)
            return EXIT_FAILED;
        first = (int)r->items[1].integer;
    }
    *is_busy |= !r || r->type == CLIENT_ERROR;
    if (!r || r->type != CLIENT_ERROR) return EXIT_DONE;
    if (!bytes_starts_with(r->text, "TRYAGAIN") && !bytes_starts_with(r->text, "LOADING"))
        return admin_report_error(r);
    (void)snprintf(l->last_error, sizeof l->last_error, "%.*s", (int)r->text.size,
                   (const char *)r->text.data);
    return EXIT_DONE;
}

static int64_t info_number(struct client *c, const char *section, const char *field)
{
    char text[24] = "";
    client_append(c, 2, (struct bytes[]){BYTES("INFO"), bytes_str(section)});
    const struct client_reply *info = client_wait(c);
    if (info && info->type != CLIENT_ERROR) info_text_copy(info->text, field, text, sizeof text);
    return text[0] ? strtoll(text, NULL, 10) : -1;
}

/* A damaged file is replaced by a flush, which needs free space. */
static void note_full_disk(struct loss *l, const char *address)
{
    (void)snprintf(l->last_error, sizeof l->last_error,
                   "the node at %s needs free disk space to replace its damaged files", address);
    if (l->has_warned_of_disk) return;
    l->has_warned_of_disk = true;
    fflush(stdout);
    fprintf(stderr, "warning: %s; enlarge the disk, or delete other files\n", l->last_error);
}

/* Takes the steps on one node. Sets *is_damaged unless the node is intact. */
static int visit_node(struct loss *l, const char *address, bool applies, bool *is_busy,
                      bool *is_damaged)
{
    char error[256];
    struct client *c = client_connect(address, TIMEOUT_MS, error, sizeof error);
    int64_t version = c ? info_number(c, "server", "cluster_version_max") : -1;
    int status = EXIT_DONE;
    if (version < 0) client_free(c), c = nullptr;
    if (c && version < CLUSTER_VERSION_NEEDED)
        status = cli_fail("the node at %s runs an earlier release, which would also delete "
                          "readable keys; restart it with this release, and run this command again",
                          address);
    for (int first = 0, end; c && first < SLOT_COUNT && status == EXIT_DONE; first = end) {
        for (end = first; end < SLOT_COUNT && l->is_planned[end] == l->is_planned[first];) end++;
        status = take_steps(l, c, applies, first, end, is_busy);
    }
    *is_busy |= !c;
    bool has_damage = !c || info_number(c, "everything", "engine_files_damaged") ||
                      info_number(c, "everything", "replicas_to_rebuild");
    if (c && has_damage && info_number(c, "everything", "disk_full") > 0)
        note_full_disk(l, address);
    *is_damaged |= has_damage;
    client_free(c);
    return status;
}

/* A plan is complete after one round without a busy node. The deletion is complete when no node has
 * any damage left. */
static int visit_nodes(struct loss *l, bool applies, bool *is_damaged)
{
    l->keys = 0;
    memset(l->is_reported, 0, sizeof l->is_reported);
    for (l->progress_ms = clock_ms(); clock_ms() < l->progress_ms + PATIENCE_MS; usleep(POLL_US)) {
        bool is_busy = *is_damaged = false;
        STATUS_EACH (n, l->status, "nodes") {
            if (!status_flag(n, "up")) continue;
            int status = visit_node(l, status_text(n, "address"), applies, &is_busy, is_damaged);
            if (status != EXIT_DONE) return status;
        }
        if (!is_busy && !(applies && *is_damaged)) return EXIT_DONE;
    }
    return cli_fail("the repair has made no progress for 60 s (%s); check `synod doctor`, and run "
                    "this command again",
                    l->last_error[0] ? l->last_error : "a node is unreachable or still damaged");
}

/* After a node's return, the leader asks it for the keys before it counts them as lost again. */
static int plan(struct loss *l, bool *is_damaged)
{
    for (uint64_t end_ms = clock_ms() + RETURN_MS;; usleep(POLL_US)) {
        int status = visit_nodes(l, false, is_damaged);
        if (status != EXIT_DONE || !*is_damaged || memchr(l->is_reported, true, SLOT_COUNT) ||
            clock_ms() >= end_ms)
            return status;
    }
}

/* A working backup has a new enough restore point within seconds. */
static int check_backup(const struct loss *l, const char *at)
{
    struct client *c = admin_connect(at);
    int64_t point_ms = 0, enabled = c ? info_number(c, "backup", "backup_enabled") : -1;
    uint64_t end_ms = clock_ms() + PATIENCE_MS;
    if (enabled > 0) puts("Waiting for up to 60 s for a restore point that has these keys.");
    for (fflush(stdout); enabled > 0 && point_ms >= 0 && clock_ms() < end_ms; usleep(POLL_US))
        if ((point_ms = info_number(c, "backup", "backup_last_point_ms")) &&
            point_ms >= l->needed_ms)
            break;
    client_free(c);
    if (enabled < 0 || point_ms < 0)
        return cli_fail("cannot read the state of the backup; nothing was changed");
    if (point_ms && point_ms >= l->needed_ms)
        return cli_fail("the backup has these keys, so nothing was changed; run "
                        "`synod repair --from TARGET`. If the backup is destroyed or damaged, "
                        "repeat this command with --without-backup");
    return EXIT_DONE;
}

static bool confirm(const struct loss *l, bool yes)
{
    STATUS_EACH (n, l->status, "nodes")
        if (!status_flag(n, "up") && !status_is(n, "status", "removed"))
            printf("Node %lld is down. It may have these keys. Copy its data directory, and "
                   "start it instead.\n",
                   status_number(n, "id"));
    puts("A node that was far behind may have older values, which are deleted too. To read them,\n"
         "run `synod recover --apart --outdated` on a copy of its data directory first.\n"
         "A standby stops at this point and must be created again. It may have these keys too.");
    if (yes) return true;
    printf("Type 'yes' to delete %" PRIu64 " keys", l->keys);
    return terminal_confirm(" for good: ");
}

int accept_loss(const char *at, bool yes, bool without_backup)
{
    static struct loss l;
    bool is_damaged = false;
    struct client *c = admin_connect(at);
    int status = c && admin_fetch_status(&c, at, &l.status) ? EXIT_DONE : EXIT_FAILED;
    client_free(c);
    memset(l.is_planned, true, SLOT_COUNT);
    if (status == EXIT_DONE) puts("Keys that no replica can read:");
    if (status == EXIT_DONE) status = plan(&l, &is_damaged);
    memcpy(l.is_planned, l.is_reported, SLOT_COUNT);
    bool has_loss = memchr(l.is_planned, true, SLOT_COUNT);
    if (status == EXIT_DONE && !has_loss && is_damaged)
        status = cli_fail("a repair is unfinished, but no leader reports lost keys; start the "
                          "nodes that are down, or remove them, free any full disk, and check "
                          "`synod doctor`. If a group has no leader because no replica can read "
                          "its records or the cluster map, run `synod repair --from TARGET`, or "
                          "without a backup stop the nodes and run `synod recover --salvage`");
    if (status == EXIT_DONE && has_loss && !without_backup) status = check_backup(&l, at);
    if (status == EXIT_DONE && has_loss && !confirm(&l, yes))
        status = cli_fail("the loss was not confirmed; nothing was changed");
    if (status == EXIT_DONE) puts(has_loss ? "Deleting:" : "  none");
    if (status == EXIT_DONE && has_loss) status = visit_nodes(&l, true, &is_damaged);
    if (status == EXIT_DONE && has_loss)
        printf("Gave up %" PRIu64 " keys. The damaged files are gone.\n", l.keys);
    json_decref(l.status);
    return status;
}
