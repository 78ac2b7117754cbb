/* synod recover: turns the surviving data directories and the backup of a cluster that has lost a
 * majority into the first node of a new cluster (docs/how-to/recover.md). */
#include "features/backup/archive/dispute.h"
#include "base/advice.h"
#include "base/date.h"
#include "ext/recover/remnant.h"
#include "features/backup/archive/replay_batch.h"
#include "features/backup/archive/sizes.h"
#include "base/array.h"
#include "features/backup/cli/backup_args.h"
#include "cli/server/recover_dir.h"
#include "ext/recover/recover_survey.h"
#include "cli/server/restore_dir.h"
#include "cli/commands.h"
#include "cli/progress.h"
#include "cli/server/lanes.h"
#include "cli/server/security.h"
#include "cli/server/service.h"
#include "cli/terminal.h"
#include "node/cluster/restored.h"
#include "redis/command/follow.h"
#include "shard/key_layout.h"

#include <errno.h>
#include <inttypes.h>
#include <pwd.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define PARTS_SHOWN_MAX 32
#define SERVER_OPTIONS  7
/* With a backup, every log gets an entry in each interval, so the cut for one time is this close to
 * the end unless the backup has failed. */
constexpr int64_t UNASKED_CUT_MS_MAX = 10'000;

static const char usage[] =
    "usage: synod recover [options] [DIR ...]\n\n"
    "Recovers a cluster that has lost the disks of a majority. Stop all nodes, and run it on one\n"
    "host. Each DIR is a copy of another surviving host's data directory. The command reads them,\n"
    "this host's data directory and the backup, and prints what it can recover. After your\n"
    "confirmation, it makes this host the first node of a new cluster with that data. It keeps\n"
    "the old files, and may be repeated after an interruption. If all disks were set back, it\n"
    "offers the newer state in the backup.\n\n"
    "The node's options come from the installed service, as for `synod check`, unless --config,\n"
    "--data or SYNOD_DATA is given.\n";

struct recover {
    bool yes, dry_run, salvage, without_backup, set_aside, hold, has_hold;
    bool mix_times, has_mix_times, accept_damage, apart, outdated;
    log_line_fn *log; /* Set if the server recovers by itself. */
    const char *backup_id, *backup_until;
    struct server_options node;
    struct options_text text;
    char names[SERVER_OPTIONS][32], *argv[2 * SERVER_OPTIONS + 2]; /* `node` borrows them */

    struct host *lock; /* of the node's data directory */
    struct recover_survey survey;
    struct backup_source backup;
    int64_t backup_ms;      /* 0 if no backup is used */
    bool has_majority;      /* The nodes could serve without a recovery. */
    bool is_set_back;       /* The disks have lost writes that the backup has. */
    bool has_two_histories; /* They have also had other writes since, and are left out. */
    bool lacks_link;        /* as in recovery_lacks_link */
    struct recovery_plan plan;
    struct progress_bar bar;
    char error[REPLAY_ERROR_MAX];
};

/* ---- the backup ---- */

static int fail_without_backup(const char *problem)
{
    return cli_fail(
        "%s\nNothing was changed. The backup may have writes that the survivors lack; to "
        "recover without it nevertheless, add --without-backup.",
        problem);
}

static bool is_disputed(const struct recover *r)
{
    return dispute_check(&r->backup.archive, &(struct object_error){0}) == ARCHIVE_REFUSED;
}

/* Returns true if the survivors' cluster may not continue the backup, by the rules of
 * features/backup/node/custody.c. */
static bool is_fenced(const struct recover *r)
{
    const struct ring_writer *writers = r->survey.settings.custody.writer;
    uint64_t owner = catalog_status(r->backup.catalog).owner;
    struct catalog_span first = catalog_span_at(r->backup.catalog, 0);
    for (const struct ring_writer *w = writers; w < writers + RING_CUSTODY_WRITERS; w++)
        if (w->id == owner)
            return w->end_position && first.group == 0 && first.position > w->end_position &&
                   first.origin <= w->ballot;
    return r->survey.map.size;
}

static uint64_t newest_survivor_ts(const struct recover_survey *s)
{
    uint64_t ts = 0;
    for (size_t i = 0; i < s->count; i++)
        for (uint32_t k = 0; k < s->survivors[i]->count; k++)
            ts = u64_max(ts, s->survivors[i]->replica[k].end_ts);
    return ts;
}

/* A survivor that only lags also lacks entries and coordinators. It takes a majority, a later
 * entry, or a dispute that the cluster has opened after its restart, to show that the disks were
 * set back. A coordinator that takes over after a gap in the log begins a full backup. */
static void compare_with_backup(struct recover *r, enum recover_majority majority)
{
    const struct recover_survey *s = &r->survey;
    int64_t point_ms = r->backup.catalog ? catalog_status(r->backup.catalog).restorable_ms : 0;
    if (!point_ms) return;
    struct recovery_input input = {s->survivors, s->count, r->backup.catalog};
    struct catalog_status status = catalog_status(r->backup.catalog);
    r->lacks_link = recovery_lacks_link(&input);
    bool has_gone_on = r->lacks_link && !status.pending_full && !status.needs_full &&
                       newest_survivor_ts(s) > archive_ts_of_ms(point_ms);
    bool has_restarted = is_fenced(r) && (has_gone_on || is_disputed(r));
    r->has_majority = majority != MAJORITY_LOST;
    r->is_set_back = has_restarted || ((majority == MAJORITY_ON_DISKS || !r->has_majority) &&
                                       recovery_backup_is_ahead(&input, r->has_majority));
    r->has_two_histories =
        has_restarted || (r->is_set_back && newest_survivor_ts(s) > archive_ts_of_ms(point_ms));
}

/* The recovery may still succeed, because the survivors may supply the damaged slots. */
static void warn_if_damaged(const struct recover *r)
{
    SCOPED_BUF usable = {0}, damaged = {0};
    damage_divide(&r->backup.damage, r->backup.catalog, &usable, &damaged);
    const struct catalog_range *range = (const struct catalog_range *)(const void *)damaged.data;
    for (size_t i = 0; i < damaged.size / sizeof *range; i++)
        if (range[i].from_ms <= r->backup_ms && r->backup_ms <= range[i].to_ms)
            fputs("warning: this restore point has failed a check; `synod backup verify` finds an "
                  "intact one for --backup-until\n",
                  stderr);
}

static int choose_restore_point(struct recover *r)
{
    const struct catalog *c = r->backup.catalog;
    struct object_error error;
    if (!r->backup_until && !r->has_two_histories && is_disputed(r))
        return cli_fail("two clusters have tried to continue the backup, so its later restore "
                        "points may be those of a copy; choose one with --backup-until");
    if (!catalog_status(c).restorable_ms) return EXIT_DONE;
    if (catalog_check_newest(c, &error) != ARCHIVE_OK) fprintf(stderr, "warning: %s\n", error.text);
    int status = backup_restore_point("synod recover", c, r->backup_until, &r->backup_ms);
    if (status == EXIT_DONE) warn_if_damaged(r);
    return status;
}

/* Returns NULL if the backup is open or there is none to use, and otherwise the problem. */
static const char *open_backup(struct recover *r)
{
    const struct server_options *o = &r->node;
    char id[17];
    snprintf(id, sizeof id, "%016" PRIx64, r->survey.settings.backup_id);
    struct backup_args args = {.from = o->backup_target,
                               .backup_id = r->backup_id                   ? r->backup_id
                                            : r->survey.settings.backup_id ? id
                                                                           : NULL,
                               .s3_endpoint = o->backup_s3_endpoint,
                               .s3_region = o->backup_s3_region,
                               .s3_profile = o->backup_s3_profile,
                               .keys = o->keys};
    if (r->without_backup || (!args.from && !args.backup_id)) return NULL;
    if (!args.from) return "the cluster has a backup; give its --backup-target";
    if (!args.backup_id)
        return "no survivor knows the id of the cluster's backup; give the --backup-id that "
               "`synod backup list` shows";
    cli_capture_errors(r->error, sizeof r->error);
    int status = backup_source_open("synod recover", &args, &r->backup);
    cli_capture_errors(NULL, 0);
    return status == EXIT_DONE ? NULL : r->error;
}

/* Replicas with two histories count as a majority, but do not serve together. */
static int fail_as_unneeded(const struct recover *r)
{
    const struct survivor_replica *other =
        recovery_other_history(&(struct recovery_input){r->survey.survivors, r->survey.count});
    if (other && !other->is_forked)
        return cli_fail(
            "'%s' and another directory have two histories of group %u; nothing was changed. If a "
            "further replica of that group survives, start all nodes. Otherwise give this command "
            "only the directory whose history shall continue, on its own host. `synod recover "
            "--apart` then reads the other one",
            other->survivor->name, other->record.group);
    if (!restore_dir_has_data(r->node.data_dir))
        return cli_fail("no majority is lost, so nothing was changed: start the nodes of these "
                        "directories; if this host has set its files aside, move them back first");
    return cli_fail("no majority is lost, so nothing was changed: the intact directories and the "
                    "running nodes suffice for every group; start the stopped nodes, and run "
                    "`synod doctor`");
}

/* Fails unless a recovery is needed and no node runs. Opens the backup, and chooses its point. */
static int check_need(struct recover *r)
{
    if (r->apart) return EXIT_DONE;
    int status = recover_survey_probe(&r->survey);
    if (status != EXIT_DONE) return status;
    enum recover_majority majority = recover_survey_majority(&r->survey);
    const char *problem = open_backup(r);
    compare_with_backup(r, majority);
    if (majority != MAJORITY_LOST && !r->is_set_back && !r->salvage) {
        if (problem) fprintf(stderr, "warning: the backup was not compared: %s\n", problem);
        return fail_as_unneeded(r);
    }
    status = recover_survey_check_stopped(&r->survey);
    if (status != EXIT_DONE) return status;
    if (problem) return fail_without_backup(problem);
    return r->backup.catalog ? choose_restore_point(r) : EXIT_DONE;
}

/* ---- the plan ---- */

static const char *time_of(uint64_t ts, char out[DATE_SIZE])
{
    return commit_ts_ms(ts) ? date_format(commit_ts_ms(ts), DATE_EXACT, out) : "the start";
}

/* Returns the first slot in which the survivor may have writes that the plan lacks, or -1. A plan
 * with a cut reports its later entries by itself. */
static int first_left_out(const struct recovery_plan *plan, const struct survivor *s)
{
    if (plan->cut_ts != RECOVERY_NO_CUT) return -1;
    for (const struct survivor_replica *r = s->replica; r && r < s->replica + s->count; r++)
        for (uint16_t slot = r->record.slot_lo; slot < r->record.slot_hi; slot++)
            if (recovery_part_is_empty(recovery_part_at(plan, slot))
                    ? remnant_leaves_out(plan, slot, r)
                    : recovery_leaves_out(plan, slot, r))
                return slot;
    return -1;
}

static bool leaves_out_backup(const struct recovery_plan *plan)
{
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++)
        if (plan->input.catalog && p->base && p->base->may_have_gap) return true;
    return false;
}

static bool leaves_out_source(const struct recovery_plan *plan)
{
    for (size_t i = 0; i < plan->input.survivor_count; i++)
        if (first_left_out(plan, plan->input.survivors[i]) >= 0) return true;
    return leaves_out_backup(plan);
}

static void print_left_out(const struct recovery_plan *plan)
{
    for (size_t i = 0; i < plan->input.survivor_count; i++) {
        const struct survivor *s = plan->input.survivors[i];
        int slot = first_left_out(plan, s);
        if (slot >= 0)
            printf("LEFT OUT: %s may have writes that this plan lacks, first in slot %d.\nKeep its "
                   "files, because `synod recover --apart` can read their whole keys.\n",
                   s->name, slot);
    }
    if (leaves_out_backup(plan))
        puts("LEFT OUT: the backup is older than the damaged files, but may have keys that they "
             "lack.\nKeep it, because `synod restore` can read it.");
}

static const struct survivor_replica *rows_of(const struct recovery_plan *plan,
                                              const struct recovery_part *p, uint16_t slot)
{
    return recovery_part_is_empty(p) ? remnant_rows(plan, slot) : p->base;
}

/* Returns a survivor with peers whose rows the plan uses without their record. */
static const struct survivor *find_unproved_rows(const struct recovery_plan *plan)
{
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++)
        for (uint16_t slot = p->slot_lo; slot < p->slot_hi; slot++) {
            const struct survivor_replica *r = rows_of(plan, p, slot);
            if (r && r->origin == RECORD_LOST && !r->survivor->is_alone) return r->survivor;
        }
    return nullptr;
}

/* Returns a survivor whose rows the plan uses although its log may not continue them. With
 * `is_unplaced`, the log may also end before them. */
static const struct survivor *find_gap(const struct recovery_plan *plan, bool is_unplaced)
{
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++)
        for (uint16_t slot = p->slot_lo; slot < p->slot_hi; slot++) {
            const struct survivor_replica *r = rows_of(plan, p, slot);
            if (r && r->may_have_gap && (r->is_unplaced || !is_unplaced)) return r->survivor;
        }
    return nullptr;
}

static void print_part(const struct recovery_plan *plan, const struct recovery_part *p)
{
    char slots[16], time[DATE_SIZE];
    snprintf(slots, sizeof slots, "%u-%u", p->slot_lo, p->slot_hi - 1u);
    const struct survivor_replica *remnant = remnant_rows(plan, p->slot_lo);
    if (!remnant) remnant = remnant_source(plan, p->slot_lo);
    if (recovery_part_is_empty(p) && remnant)
        return (void)printf("  %-12s %-25s %s: ONLY THE KEYS THAT ARE STILL WHOLE\n", slots, "-",
                            remnant->survivor->name);
    if (recovery_part_is_empty(p))
        return (void)printf("  %-12s %-25s none: ALL THESE KEYS ARE LOST\n", slots, "-");
    bool has_time = !p->base || (commit_ts_ms(p->to_ts) && !p->base->is_unplaced);
    printf("  %-12s %-25s %s", slots, has_time ? time_of(p->to_ts, time) : "its last stored write",
           p->base ? p->base->survivor->name : "the backup");
    if (p->lead.log && p->lead.log != p->base)
        printf(", the log in %s", p->lead.log->survivor->name);
    if (p->log && p->log != p->base) printf(", and the log in %s", p->log->survivor->name);
    putchar('\n');
}

static const char *limit_text(const struct recovery_plan *plan, char *out, size_t size)
{
    static const char *const texts[] = {
        [RECOVERY_UNLIMITED] = "the survivors' data is incomplete",
        [RECOVERY_NO_REPLICA] = "no survivor has usable newer data for slot",
        [RECOVERY_BEHIND] = "the survivors have missed writes to slot",
        [RECOVERY_HALF_TXN] = "the survivors have only a part of a transaction",
        [RECOVERY_SHORT_LOG] = "the log is too short to check the transactions of slot",
        [RECOVERY_UNPROVEN] = "the survivors may have missed writes to slot"};
    if (plan->limit == RECOVERY_UNLIMITED || plan->limit == RECOVERY_HALF_TXN)
        return texts[plan->limit];
    snprintf(out, size, "%s %u", texts[plan->limit], plan->limit_slot);
    return out;
}

static void print_rows_at_risk(const struct recovery_plan *plan)
{
    bool has_empty_part = false;
    for (size_t i = 0; i < plan->part_count; i++)
        has_empty_part |= recovery_part_is_empty(&plan->part[i]);
    const struct survivor *gap = find_gap(plan, false), *unplaced = find_gap(plan, true);
    if (gap)
        printf("Also lost: EARLIER WRITES, although later ones are kept, because %s has lost its "
               "records, and its log may be incomplete.\nSome values may also lack later writes, "
               "even if they are not named below.\n",
               gap->name);
    if (unplaced)
        printf("The log in %s may be older than the stored keys, so it ONLY ADDS KEYS.\nIts other "
               "changes are lost unless they were stored, and deleted keys may return.\n",
               unplaced->name);
    const struct survivor *unproved = find_unproved_rows(plan);
    if (unproved)
        printf("Only the lost records show whether %s was catching up or being repaired.\nIf it "
               "was, its KEYS MAY BE MISSING OR OLD, so add an intact survivor if there is one.\n",
               unproved->name);
    if (has_empty_part)
        puts("Incomplete slots may lose idempotency tokens, so a resent write may be applied "
             "twice.");
    if (recovery_part_is_empty(plan->part))
        puts("Slot 0 may lose function libraries, loaded scripts and the definitions of search "
             "indexes.\nCheck FUNCTION LIST and FT._LIST afterwards.");
}

static void print_loss(const struct recover *r)
{
    const struct recovery_plan *plan = &r->plan;
    char cut[DATE_SIZE], newest[DATE_SIZE], why[128];
    bool has_damage = false;
    for (size_t i = 0; i < r->survey.count; i++)
        has_damage |= r->survey.survivors[i]->may_have_forgotten;
    if (r->has_two_histories)
        printf("\nLost: all writes after %s.\n", date_format(r->backup_ms, DATE_EXACT, cut));
    else if (leaves_out_source(plan))
        puts("\nLost: any later writes."), print_left_out(plan);
    else if (plan->cut_ts == RECOVERY_NO_CUT)
        printf("\nLost: any later writes, which only %s had.\n",
               has_damage ? "damaged files or lost nodes" : "the lost nodes");
    else
        printf("\nLost: all writes after %s.\n", time_of(plan->cut_ts, cut));
    if (plan->other_history)
        printf("Also lost: writes in %s that belong to another history of group %u.\nKeep that "
               "directory, because `synod recover --apart` can read them.\n",
               plan->other_history->survivor->name, plan->other_history->record.group);
    if (r->has_two_histories)
        printf("That includes all writes since the disks were set back, up to %s.\nTo keep those "
               "instead, %s.\n",
               time_of(newest_survivor_ts(&r->survey), newest),
               r->has_majority ? "start the nodes, and send SYNOD BACKUP FORK"
                               : "add --without-backup");
    if (plan->unlinked)
        printf("No log shows that the later writes in %s continue the backup, so its disk may have "
               "been set back.\nTo use that history instead, add --without-backup.\n",
               plan->unlinked->survivor->name);
    else if (r->lacks_link && !r->has_two_histories)
        puts("No log reaches back to the backup. If the disks were set back, it has writes that "
             "they lack,\nso keep its folder until you have checked your data.");
    if (plan->limit == RECOVERY_UNPROVEN)
        printf("Some slots have data up to %s, but %s.\nWith --mix-times that data is kept, "
               "although earlier writes may be missing.\n",
               time_of(plan->mixed_ts, newest), limit_text(plan, why, sizeof why));
    else if (plan->cut_ts < plan->newest_ts)
        printf("Some slots have data up to %s, but %s.\nWith --salvage that data is kept, and "
               "transactions may be incomplete.\n",
               time_of(plan->newest_ts, newest), limit_text(plan, why, sizeof why));
    puts(r->salvage ? "Because of --salvage, transactions may be incomplete."
                    : "Every transaction is kept entirely or not at all.");
    if (r->mix_times)
        puts("Because of --mix-times, writes may be missing although later ones are kept.");
    if (r->outdated)
        puts("Because of --outdated, values may lack writes, and deleted keys may return.");
    print_rows_at_risk(plan);
    puts("Feeds, jobs and snapshots are not recovered.");
}

/* Either choice may lose writes that the other keeps, and only the operator knows the load. */
static int check_one_time(const struct recover *r)
{
    const struct recovery_plan *plan = &r->plan;
    char cut[DATE_SIZE], newest[DATE_SIZE], earlier[128] = "";
    if (plan->limit != RECOVERY_UNPROVEN) return EXIT_DONE;
    int64_t left_out_ms = commit_ts_ms(plan->mixed_ts) - commit_ts_ms(plan->cut_ts);
    if (plan->is_possible &&
        (r->has_mix_times || (r->backup_ms && left_out_ms <= UNASKED_CUT_MS_MAX)))
        return EXIT_DONE;
    if (plan->is_possible)
        snprintf(earlier, sizeof earlier,
                 "\n  --mix-times=no  recovers the state of %s, and loses all later writes.",
                 time_of(plan->cut_ts, cut));
    return cli_fail(
        "cannot prove that the survivors' data is of one time, because the group of slot %u was "
        "either idle or cut off from them; nothing was changed. Add the directories of other "
        "survivors, or choose:%s\n"
        "  --mix-times     keeps data up to %s, with whole transactions. If the survivors\n"
        "                  were up and connected until the failure, little or nothing is missing.\n"
        "  --salvage       keeps the newest data of each slot, even of incomplete transactions.",
        plan->limit_slot, earlier, time_of(plan->mixed_ts, newest));
}

static int check_conflict(const struct recover *r)
{
    const struct survivor_replica *newer = r->plan.conflict.newer;
    const struct recovery_part *p = r->plan.conflict.part;
    char time[DATE_SIZE];
    if (!newer || r->accept_damage) return EXIT_DONE;
    const char *sound = p->base ? p->base->survivor->name : "the backup";
    return cli_fail(
        "cannot join the later writes in '%s', which has lost its records, to the state of slots "
        "%u-%u in %s; nothing was changed. Add the directories of other survivors, or choose:\n"
        "  To use %s, and lose the writes after %s, add --accept-damage.\n"
        "  To use '%s', which may lack earlier writes, %s.",
        newer->survivor->name, p->slot_lo, p->slot_hi - 1u, sound, sound, time_of(p->to_ts, time),
        newer->survivor->name,
        p->base ? "leave the other directory out, after `synod recover --set-aside` if it is this "
                  "host's"
                : "add --without-backup");
}

static int print_plan(const struct recover *r)
{
    const struct recovery_plan *plan = &r->plan;
    char text[128];
    recover_survey_print(&r->survey);
    if (r->backup_ms)
        printf("backup:   %016" PRIx64 " in %s, up to %s\n", r->backup.archive.cluster,
               r->node.backup_target, date_format(r->backup_ms, DATE_EXACT, text));
    else
        printf("backup:   %s\n", r->backup.catalog ? "has no restore point" : "none");
    if (r->is_set_back)
        puts("The backup has writes that these disks have lost, so they were set back or are "
             "copies.");
    fflush(stdout);
    if (check_one_time(r) != EXIT_DONE || check_conflict(r) != EXIT_DONE) return EXIT_FAILED;
    if (!plan->is_possible)
        return cli_fail("cannot prove any state consistent, because %s; nothing was changed. Add "
                        "the directories of other survivors, or use --salvage to keep the newest "
                        "data of each slot, although transactions may then be incomplete",
                        limit_text(plan, text, sizeof text));
    printf("\n  %-12s %-25s source\n", "slots", "recovered up to");
    for (size_t i = 0; i < plan->part_count; i++)
        if (i < PARTS_SHOWN_MAX || recovery_part_is_empty(&plan->part[i]))
            print_part(plan, &plan->part[i]);
    if (plan->part_count > PARTS_SHOWN_MAX) printf("  ... %zu ranges in all\n", plan->part_count);
    print_loss(r);
    return EXIT_DONE;
}

static uint64_t part_bytes(const struct recovery_part *p, const struct initial_layout *backup)
{
    SCOPED_BUF lo = {0}, hi = {0};
    uint64_t bytes = 0;
    for (uint32_t i = 0; p->uses_backup && i < backup->group_count; i++) {
        const struct initial_group *g = &backup->group[i];
        int slots = (g->slot_hi < p->slot_hi ? g->slot_hi : p->slot_hi) -
                    (g->slot_lo > p->slot_lo ? g->slot_lo : p->slot_lo);
        if (slots > 0)
            bytes += g->disk_bytes * (uint64_t)slots / (uint64_t)(g->slot_hi - g->slot_lo);
    }
    if (!p->base) return bytes;
    struct engine *engine = p->base->survivor->engine;
    keys_slot(&lo, p->slot_lo);
    keys_slot(&hi, p->slot_hi);
    return engine->ops->range_bytes(engine, buf_bytes(&lo), buf_bytes(&hi));
}

/* The engine needs an eighth more to merge its files, and the new node needs a WAL. */
static int check_space(const struct recover *r)
{
    struct initial_layout backup = {0};
    struct object_error error;
    if (r->backup_ms && backup_find_sizes(r->backup.catalog, r->backup_ms, &backup, &error))
        return cli_fail("%s", error.text);
    uint64_t needed = 0;
    for (size_t i = 0; i < r->plan.part_count; i++) needed += part_bytes(&r->plan.part[i], &backup);
    initial_layout_deinit(&backup);
    needed += needed / 8 + 4 * r->node.wal_segment;
    int64_t free_bytes = io_disk_free_bytes(host_io(r->lock));
    if (free_bytes < 0 || needed <= (uint64_t)free_bytes) return EXIT_DONE;
    return cli_fail(
        "the recovery needs about %.1f MB beside the old data, but '%s' has %.1f MB free; "
        "nothing was changed. Enlarge the disk, or run `synod recover --set-aside`, move "
        "the directory that it prints to another disk, and give it to this command",
        (double)needed / 1e6, r->node.data_dir, (double)free_bytes / 1e6);
}

static int check_input(const struct recover *r)
{
    const struct recover_survey *s = &r->survey;
    if (!s->count && !r->backup_id)
        return cli_fail("'%s' has no node's data; run the command on a surviving host, name its "
                        "directory, or give the --backup-id that `synod backup list` shows",
                        r->node.data_dir);
    for (size_t i = 0; i < s->count && !r->salvage; i++)
        for (uint32_t k = 0; k < s->survivors[i]->count; k++)
            if (s->survivors[i]->replica[k].record.follow_epoch & FOLLOW_STANDBY)
                return cli_fail("this cluster is a standby, so create it again from its primary's "
                                "backup; if that is lost too, --salvage makes it a primary");
    if (r->log && !recover_survey_is_alone(s))
        return cli_fail("--auto-recover has changed nothing, because the cluster may have other "
                        "nodes; " ADVICE_REJOIN);
    if (!r->salvage && recover_survey_check_records(s) != EXIT_DONE) return EXIT_FAILED;
    return r->accept_damage || r->salvage ? EXIT_DONE : recover_survey_check_copies(s);
}

static bool is_same_file(const char *a, const char *b)
{
    struct stat x, y;
    return stat(a, &x) == 0 && stat(b, &y) == 0 && x.st_dev == y.st_dev && x.st_ino == y.st_ino;
}

static int make_plan(struct recover *r, int dir_count, char **dirs)
{
    r->survey.options = &r->node;
    r->survey.skips_unreadable_lanes = r->accept_damage || r->salvage;
    int status = recover_survey_add(&r->survey, r->node.data_dir, r->lock);
    for (int i = 0; status == EXIT_DONE && i < dir_count; i++)
        if (!is_same_file(dirs[i], r->node.data_dir))
            status = recover_survey_add(&r->survey, dirs[i], NULL);
    if (status == EXIT_DONE) status = check_input(r);
    if (status == EXIT_DONE) status = check_need(r);
    if (status != EXIT_DONE) return status;
    for (size_t i = 0; r->outdated && i < r->survey.count; i++)
        survivor_admit_holes(r->survey.survivors[i]);
    struct recovery_input input = {r->survey.survivors,
                                   r->has_two_histories ? 0 : r->survey.count,
                                   r->backup_ms ? r->backup.catalog : NULL,
                                   r->backup_ms,
                                   r->salvage,
                                   r->mix_times};
    if (!recovery_plan(&input, &r->plan, r->error, sizeof r->error))
        return cli_fail("%s", r->error);
    status = print_plan(r);
    fflush(stdout);
    return status == EXIT_DONE ? check_space(r) : status;
}

/* ---- writing the new directory ---- */

static bool show_replay(void *ctx, uint64_t done_bytes, uint64_t total_bytes)
{
    progress_update(&((struct recover *)ctx)->bar, done_bytes, total_bytes, "%.1f of %.1f MB",
                    (double)done_bytes / 1e6, (double)total_bytes / 1e6);
    return true;
}

/* Returns 0 if the engine has no cluster map. */
static uint64_t stored_map_epoch(struct engine *engine)
{
    SCOPED_BUF suffix = {}, key = {}, value = {};
    struct ring_row row;
    ring_row_key(&suffix, RING_ROW_SETTINGS, 0);
    keys_system(&key, buf_bytes(&suffix));
    bool found = engine_get(engine, buf_bytes(&key), true, &value) == ENGINE_FOUND &&
                 ring_row_decode(buf_bytes(&value), &row);
    return found ? row.settings.epoch : 0;
}

/* Every node has a copy of the users, the settings and the colocation rules. It supplies the rows
 * that slot 0 has lost, and replaces older ones. */
static bool salvage_map(struct recover *r, struct engine *engine)
{
    uint64_t stored_epoch = stored_map_epoch(engine);
    if (stored_epoch && !recovery_part_is_empty(r->plan.part)) return true;
    if (!stored_epoch && !r->survey.map.size) {
        snprintf(r->error, sizeof r->error,
                 "no survivor has a readable cluster map; add the directory of any other node, or "
                 "put the file `ring` back");
        return false;
    }
    struct replay_batch *batch = replay_batch_new(engine);
    SCOPED_BUF suffix = {0}, key = {0}, stored = {0};
    struct ring_row row;
    for (struct reader map = reader_of(buf_bytes(&r->survey.map)); reader_remaining(&map);) {
        struct bytes value = reader_blob(&map);
        if (!ring_row_decode(value, &row) || row.type == RING_ROW_NODE) continue;
        ring_row_key(&suffix, row.type, row.type == RING_ROW_GROUP ? row.group.id : 0);
        keys_system(&key, buf_bytes(&suffix));
        if (stored_epoch <= r->survey.settings.epoch ||
            engine_get(engine, buf_bytes(&key), true, &stored) != ENGINE_FOUND)
            replay_batch_put(batch, buf_bytes(&key), value);
    }
    int failed = replay_batch_flush(batch);
    replay_batch_free(batch);
    if (failed) snprintf(r->error, sizeof r->error, "cannot store the map: %s", strerror(-failed));
    return !failed;
}

static bool write_rows(struct recover *r, struct engine *engine, struct restored_summary *summary)
{
    struct replay_options options = {
        .engine = engine, .checks_values = !r->salvage, .progress = show_replay, .ctx = r};
    struct replay_result result;
    progress_begin(&r->bar, stderr, "reading the backup");
    SCOPED_BUF losses = {};
    bool good = remnant_replay(&r->plan, options, &result, &losses);
    progress_end(&r->bar, true);
    if (!good) return memcpy(r->error, result.error, sizeof r->error), false;
    if (losses.size) fwrite(losses.data, 1, losses.size, stdout);
    backup_warn_of_damage(&result, r->backup_ms);
    uint64_t ts = r->plan.cut_ts == RECOVERY_NO_CUT ? r->plan.newest_ts : r->plan.cut_ts;
    struct restored_point point = {.cluster = r->survey.cluster,
                                   .time_ms = commit_ts_ms(ts),
                                   .now_ms = result.now_ms,
                                   .recovery = io_random(host_io(r->lock)) | 1};
    if ((r->salvage && !salvage_map(r, engine)) ||
        !restored_prepare(engine, &point, summary, r->error, sizeof r->error))
        return false;
    snprintf(r->error, sizeof r->error, "the backup is of another cluster; check --backup-id");
    return !r->survey.cluster || summary->cluster == r->survey.cluster;
}

static bool write_directory(struct recover *r, const char *dir, struct restored_summary *summary)
{
    struct master_keys *masters;
    struct keyring *keyring = NULL;
    struct engine *engine = NULL;
    struct host *host = host_new(&(struct host_options){.data_dir = dir, .backend = HOST_EPOLL},
                                 r->error, sizeof r->error);
    bool good = host && key_source_load(&r->node.keys, &masters, r->error, sizeof r->error) &&
                keyring_open(host_io(host), masters, &keyring, r->error, sizeof r->error) &&
                (engine = recover_open_engine(dir, keyring, r->error, sizeof r->error)) &&
                write_rows(r, engine, summary);
    if (engine) engine_close(engine);
    keyring_free(keyring);
    if (host) host_free(host);
    return good;
}

static int fail_to_move(const struct recover *r, int failed)
{
    return cli_fail("cannot change '%s': %s; correct that, and run the command again",
                    r->node.data_dir, strerror(-failed));
}

static int finish(struct recover *r)
{
    char aside[PATH_MAX];
    recover_survey_deinit(&r->survey);
    int failed = recover_dir_finish(r->node.data_dir, aside);
    if (failed) return fail_to_move(r, failed);
    if (aside[0]) printf("The old files are in %s.\n", aside);
    return EXIT_DONE;
}

/* Nobody has read the plan of an unattended recovery, so the node reports the loss afterwards. */
static int note_loss(const struct recover *r)
{
    if (!r->log) return recover_dir_note_loss(r->node.data_dir, nullptr);
    const struct recovery_plan *plan = &r->plan;
    SCOPED_BUF line = {0};
    char time[DATE_SIZE];
    uint64_t first_ts = plan->cut_ts, last_ts = 0;
    unsigned empty_slots = 0;
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++) {
        empty_slots += recovery_part_is_empty(p) ? p->slot_hi - p->slot_lo : 0;
        if (!recovery_part_is_empty(p)) first_ts = u64_min(first_ts, p->to_ts);
        last_ts = u64_max(last_ts, recovery_part_is_empty(p) ? plan->newest_ts : p->to_ts);
    }
    if (plan->cut_ts != RECOVERY_NO_CUT) first_ts = last_ts = plan->cut_ts;
    buf_printf(&line, "this node recovers itself from damaged files, and loses ");
    size_t start = line.size;
    /* The status shows only the start of a long note. */
    if (find_gap(plan, true))
        buf_printf(&line, "overwrites and deletions (deleted keys may return), ");
    else if (find_gap(plan, false))
        buf_printf(&line, "some writes before the damage in its log, ");
    else if (leaves_out_source(plan))
        buf_printf(&line, "any writes that only its old files have, ");
    if (recovery_part_is_empty(plan->part))
        buf_printf(&line, "any unreadable functions and search indexes, ");
    if (empty_slots)
        buf_printf(&line, "the unreadable keys and tokens of %u slots, and ", empty_slots);
    buf_printf(&line, "all writes after %s", time_of(last_ts, time));
    if (first_ts < last_ts)
        buf_printf(&line, ", or in some slots after %s", time_of(first_ts, time));
    buf_u8(&line, 0);
    r->log(nullptr, LOG_LEVEL_ERROR, (const char *)line.data);
    return recover_dir_note_loss(r->node.data_dir, (const char *)line.data + start);
}

static int replace_directory(struct recover *r)
{
    char fresh[PATH_MAX];
    struct restored_summary summary = {0};
    int failed = recover_dir_begin(r->node.data_dir, fresh);
    if (!failed && !r->set_aside && !write_directory(r, fresh, &summary)) {
        (void)recover_dir_discard(r->node.data_dir);
        return cli_fail("%s\nNothing was changed.%s", r->error,
                        r->backup_ms ? " If the backup is at fault, --backup-until or "
                                       "--without-backup avoids the damage."
                                     : "");
    }
    if (!failed) failed = note_loss(r);
    if (!failed) failed = recover_dir_commit(r->node.data_dir);
    if (failed) return fail_to_move(r, failed);
    if (!r->set_aside)
        printf("Recovered %" PRIu64 " keys, %.1f MB.\n", summary.keys,
               (double)summary.live_bytes / 1e6);
    return finish(r);
}

static void print_next_steps(const struct recover *r)
{
    if (!restore_dir_has_data(r->node.data_dir))
        return (void)puts(
            "This node is empty. At its next start, it needs seeds, and joins through them.");
    if (r->apart)
        return (void)puts(
            "The directory is now a separate database. Start it at an unused address, "
            "without the\ncluster's seeds or backup target.");
    printf(
        "This host has the recovered data. Next:\n"
        "  1. Start this node. It serves at once, %s.\n"
        "  2. On each other surviving host, run `synod recover --set-aside`.\n"
        "  3. Start the other hosts with empty data directories, and with %s among their seeds.\n"
        "  4. Once `synod status` lists all your hosts and reports ok, check your application.\n"
        "     Only then delete the old files.\n",
        r->node.backup_target ? "and begins a new backup"
                              : "but has NO BACKUP until you set backup-target",
        r->node.peer);
}

/* ---- the command ---- */

static bool confirm(void)
{
    printf("\nIf a lost node's disk is intact, start that node instead, and nothing is lost.\n");
    return terminal_confirm("Type 'yes' to recover: ");
}

/* Returns true if the directory has rows, but neither a node nor its files. */
static bool awaits_first_start(const char *dir)
{
    char ring[PATH_MAX], wal_end[PATH_MAX];
    snprintf(ring, sizeof ring, "%s/ring", dir);
    snprintf(wal_end, sizeof wal_end, "%s/wal-end", dir);
    return restore_dir_has_data(dir) && !lanes_has_directory(dir, 0) && access(ring, F_OK) != 0 &&
           access(wal_end, F_OK) != 0 && !lanes_exist(dir);
}

static int recover(struct recover *r, int dir_count, char **dirs)
{
    const char *dir = r->node.data_dir;
    if (recover_dir_is_unfinished(dir)) {
        if (r->dry_run) return cli_fail("an earlier run was interrupted; repeat it to finish it");
        int status = finish(r);
        if (status != EXIT_DONE || !r->set_aside) return status;
    }
    if (r->set_aside) return replace_directory(r);
    if (awaits_first_start(dir)) {
        puts("The data directory is already recovered. To choose again, run `synod recover "
             "--set-aside`,\nand then name the directory with the old files.");
        return EXIT_DONE;
    }
    if (r->node.witness)
        return cli_fail("a witness cannot hold the data; copy its directory to a host for data, "
                        "and run `synod recover DIR` there");
    int failed = r->dry_run ? 0 : recover_dir_discard(dir);
    int status = failed ? fail_to_move(r, failed) : make_plan(r, dir_count, dirs);
    if (status != EXIT_DONE || r->dry_run) return status;
    if (r->yes && (r->has_two_histories || r->plan.unlinked) && !r->backup_until)
        return cli_fail("--yes does not choose between the backup's history and that of the disks; "
                        "nothing was changed. For the backup's, add --backup-until latest");
    if (!r->yes && !confirm())
        return cli_fail("the recovery was not confirmed; nothing was changed");
    return replace_directory(r);
}

static int recover_locked(struct recover *r, int dir_count, char **dirs)
{
    bool is_absent = r->dry_run && access(r->node.data_dir, F_OK) != 0 && errno == ENOENT;
    r->lock = host_new(&(struct host_options){.data_dir = is_absent ? nullptr : r->node.data_dir,
                                              .read_only = r->dry_run,
                                              .backend = HOST_EPOLL},
                       r->error, sizeof r->error);
    if (!r->lock)
        return cli_fail("%s\nThe node must be stopped: run `systemctl stop synod`, or for a "
                        "container `synod recover --hold`, and restart it.",
                        r->error);
    int status = recover(r, dir_count, dirs);
    recovery_plan_deinit(&r->plan);
    recover_survey_deinit(&r->survey);
    backup_source_close(&r->backup);
    host_free(r->lock);
    if (status != EXIT_DONE || r->dry_run || r->log) return status;
    print_next_steps(r);
    int failed = recover_dir_hold(r->node.data_dir, false);
    return failed ? fail_to_move(r, failed) : EXIT_DONE;
}

static int set_hold(const struct recover *r)
{
    int failed = recover_dir_hold(r->node.data_dir, r->hold);
    if (failed) return fail_to_move(r, failed);
    puts(r->hold
             ? "After its next restart, the node waits for `synod recover`; --hold=no ends that."
             : "The node starts normally.");
    return EXIT_DONE;
}

/* Files that root creates would keep the node from starting. */
static int become_owner(const struct server_options *o)
{
    struct stat st;
    if (o->user || geteuid() != 0) return security_switch_user(o->user);
    if (stat(o->data_dir, &st) != 0 || st.st_uid == 0) return EXIT_DONE;
    const struct passwd *owner = getpwuid(st.st_uid);
    if (owner) return security_switch_user(owner->pw_name);
    if (setgid(st.st_gid) == 0 && setuid(st.st_uid) == 0) return EXIT_DONE;
    return cli_fail("cannot become the owner of '%s'; run the command as that user", o->data_dir);
}

/* Passes the first SERVER_OPTIONS entries of `table` to the parser of `synod server`. */
static int read_node_options(struct recover *r, char *command, const struct option *table)
{
    const char **config = table[0].target, **data = table[1].target;
    int argc = 1, status = EXIT_DONE;
    r->argv[0] = command;
    if (!*config && !*data && !getenv("SYNOD_DATA")) {
        *config = SERVICE_CONFIG;
        if (access(SERVICE_CONFIG, R_OK) != 0)
            return cli_fail("cannot read " SERVICE_CONFIG "; run the command as root, or give the "
                            "node's --config or --data");
        status = service_enter();
    }
    for (size_t i = 0; i < SERVER_OPTIONS; i++) {
        char *value = *(char **)table[i].target;
        if (!value) continue;
        snprintf(r->names[i], sizeof r->names[i], "--%s", table[i].name);
        r->argv[argc++] = r->names[i];
        r->argv[argc++] = value;
    }
    if (status == EXIT_DONE) status = server_options_check(&r->node, &r->text, argc, r->argv);
    return status == EXIT_DONE ? become_owner(&r->node) : status;
}

static int cmd_recover(int argc, char **argv)
{
    struct recover r = {0};
    struct key_source keys = {0};
    const char *node[SERVER_OPTIONS] = {0};
    const struct option table[] = {
        {"config", OPTION_TEXT, &node[0], .value = "FILE",
         .help = "The node's configuration file. Default: that of the service."},
        {"data", OPTION_TEXT, &node[1], .value = "DIR",
         .help = "The node's data directory, which receives the result. Default: as configured."},
        {"backup-target", OPTION_TEXT, &node[2], .value = "TARGET",
         .help = "The cluster's backup. Default: as configured."},
        {"backup-s3-endpoint", OPTION_TEXT, &node[3], .value = "URL",
         .help = "Its S3-compatible server. Default: as configured."},
        {"secret-file", OPTION_TEXT, &node[4], .value = "FILE",
         .help = "The cluster's secret, to find nodes that still run. Default: as configured."},
        KEY_OPTIONS(keys),
        {"dry-run", OPTION_FLAG, &r.dry_run, .help = "Only print the plan."},
        {"yes", OPTION_FLAG, &r.yes, .help = "Do not prompt for confirmation."},
        {"salvage", OPTION_FLAG, &r.salvage,
         .help = "Keep the newest data of each slot, even if transactions are then incomplete or "
                 "slots are empty, and even if no majority seems lost."},
        {"mix-times", OPTION_FLAG, &r.mix_times, .given = &r.has_mix_times,
         .help = "Use each group's log to its end, even if the survivors may have missed writes "
                 "that preceded those of other groups. --mix-times=no gives up the later writes "
                 "instead. Default: no, if a backup limits that loss to 10 s; otherwise refuse."},
        {"accept-damage", OPTION_FLAG, &r.accept_damage,
         .help = "Use what is left of a DIR that is incomplete or damaged, even without a lane, "
                 "or if its later writes cannot be joined to an older source."},
        {"without-backup", OPTION_FLAG, &r.without_backup, .help = "Use only the directories."},
        {"backup-id", OPTION_TEXT, &r.backup_id, .value = "ID",
         .help = "The backup to use. Default: the one that the survivors have recorded."},
        {"backup-until", OPTION_TEXT, &r.backup_until, .value = "TIME",
         .help = "Ignore the backup after this time, as for `synod restore --to`. Default: use "
                 "all of it."},
        {"apart", OPTION_FLAG, &r.apart,
         .help = "Salvage the directory of a former node into a separate database, while its "
                 "cluster may run. It uses neither the backup nor the network."},
        {"outdated", OPTION_FLAG, &r.outdated,
         .help = "Also use the old rows that an unfinished copy from another replica has not "
                 "replaced. They may lack writes."},
        {"set-aside", OPTION_FLAG, &r.set_aside,
         .help = "Only move this host's data to a subdirectory, so that the node can join the "
                 "recovered cluster."},
        {"hold", OPTION_FLAG, &r.hold, .given = &r.has_hold,
         .help = "Only make the node wait for this command from its next start on, for a container "
                 "that cannot be stopped. --hold=no cancels that."},
        {0}};
    static const struct option_rule rules[] = {
        {"--dry-run --salvage --mix-times --accept-damage --without-backup --backup-id "
         "--backup-until",
         .excludes = "--set-aside --hold"},
        {"--backup-id --backup-until", .excludes = "--without-backup"},
        {"--set-aside", .excludes = "--hold"},
        {"--mix-times", .excludes = "--salvage"},
        {"--apart", "--data"},
        {"--outdated", "--apart"},
        {"--apart",
         .excludes = "--config --mix-times --backup-id --backup-until --set-aside --hold"},
        {0}};
    int dir_count;
    int status =
        options_parse(&(struct options){usage, table, .rules = rules}, argc, argv, &dir_count);
    if (status == EXIT_DONE && dir_count && (r.set_aside || r.has_hold))
        status = cli_usage(argv[0], "--set-aside and --hold take no DIR; use --data");
    r.salvage |= r.apart;
    if (status == EXIT_DONE) status = read_node_options(&r, argv[0], table);
    if (status == EXIT_DONE)
        status = r.has_hold ? set_hold(&r) : recover_locked(&r, dir_count, argv + 1);
    options_text_free(&r.text);
    return status;
}

static int recover_unattended(const struct server_options *options, log_line_fn *log)
{
    struct recover r = {.yes = true,
                        .salvage = options->auto_recover == AUTO_RECOVER_SALVAGE,
                        .accept_damage = true,
                        .log = log,
                        .node = *options};
    int status = become_owner(options);
    return status == EXIT_DONE ? recover_locked(&r, 0, nullptr) : status;
}

static const struct auto_recovery unattended_recovery = {recover_unattended};
EXTENSION_ADD(auto_recoveries, unattended_recovery);

static const struct subcommand recover_subcommand = {
    "recover", cmd_recover, HELP_PROTECT,
    "Recover a cluster that has lost a majority of its disks"};
EXTENSION_ADD(subcommands, recover_subcommand);
