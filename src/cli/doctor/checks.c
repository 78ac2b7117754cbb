/* The checks of `synod doctor`, except for fault tolerance (tolerance.c).
 *
 * A check obtains its data with report_need, which records what is missing. It ends by adding its
 * "ok" entry, which is dropped if it has added any other. The thresholds follow deploy/alerts.yml,
 * and docs/reference/status.md lists them. */
#include "cli/admin/status.h"
#include "base/array.h"
#include "cli/clock.h"
#include "cli/doctor/report.h"

#include <math.h>

#define MINUTE_S 60
#define HOUR_S   3600
#define DAY_S    86400

#define BACKUP_AGE_S_MAX      60
#define BACKUP_AGE_CRITICAL_S HOUR_S
#define CLOCK_SKEW_MS_MAX     1000
#define CLOCK_AHEAD_MS_MAX    10000
#define SYNC_US_MAX           50000
#define SYNCS_MIN             10 /* a mean of fewer says little */
#define HOT_COMMANDS_MIN      5000
#define HOT_PERCENT_MIN       20
#define HOT_MEMORY_S          15 /* SYNOD HOT counts the commands of about this time */
#define BUSY_PERCENT          70

/* ---- series of SYNOD HISTORY ---- */

static json_t *series_of(const json_t *history, const char *name)
{
    return json_object_get(json_object_get(history, "series"), name);
}

/* Returns the sum of a series over its last `seconds`. */
static double recent_sum(const json_t *history, const char *name, int64_t seconds)
{
    const json_t *series = series_of(history, name);
    int64_t step_ms = survey_number(history, "step_ms");
    double sum = 0;
    for (size_t i = json_array_size(series), k = 0;
         i-- && (int64_t)k++ * step_ms <= seconds * 1000;)
        sum += json_number_value(json_array_get(series, i));
    return sum;
}

/* Returns the rate in bytes per second at which free space has fallen, or -1 if the samples span
 * less than `span_s_min`. The lowest value must fall from each quarter of the time to the next, and
 * the slowest of these falls counts. One import or the sawtooth of compactions is therefore not
 * extrapolated. */
static double fill_rate(const json_t *history, int64_t span_s_min)
{
    const json_t *series = series_of(history, "disk_free_bytes");
    double step_s = (double)survey_number(history, "step_ms") / 1000, rate = INFINITY;
    size_t at[1024], count = 0;
    for (size_t i = 0; i < json_array_size(series) && count < COUNT_OF(at); i++)
        if (json_is_number(json_array_get(series, i))) at[count++] = i;
    if (count < 4 || (double)(at[count - 1] - at[0]) * step_s < (double)span_s_min) return -1;
    double low[4] = {INFINITY, INFINITY, INFINITY, INFINITY}, end_s[4] = {0};
    for (size_t i = 0; i < count; i++) {
        size_t quarter = i * 4 / count;
        double bytes = json_number_value(json_array_get(series, at[i]));
        if (bytes < low[quarter]) low[quarter] = bytes;
        end_s[quarter] = (double)at[i] * step_s;
    }
    for (size_t q = 1; q < 4; q++) {
        double part = (low[q - 1] - low[q]) / (end_s[q] - end_s[q - 1]);
        if (part < rate) rate = part;
    }
    return rate > 0 ? rate : 0;
}

/* Like report_need, for a history whose file must also be usable. */
static json_t *need_history(struct report *r, const struct survey_node *n, enum survey_part part)
{
    json_t *history = report_need(r, n, part);
    if (*survey_text(history, "error"))
        report_add(r, SEVERITY_UNCHECKED, n, NULL, survey_text(history, "error"),
                   "the node's history is unusable");
    return history;
}

/* ---- disk ---- */

#define DISK_FIX                                                                                   \
    "Enlarge the disk, delete keys or add a node. `df` shows other users of the disk, and "        \
    "`SNAPSHOT LIST` shows snapshots that retain old data."

/* Returns true if it has reported that the disk fills up within `horizon_s`. */
static bool report_growth(struct report *r, const struct survey_node *n, enum severity severity,
                          double rate, int64_t horizon_s)
{
    char time[24], size[16], left[16];
    int64_t free_bytes = survey_number(n->part[PART_INFO], "disk_free_bytes");
    if (rate <= 0 || (double)free_bytes >= rate * (double)horizon_s) return false;
    report_add(r, severity, n, DISK_FIX, NULL,
               "the disk will be full in about %s: %s is free, and it loses %s per hour",
               status_time_text((int64_t)((double)free_bytes / rate), time),
               status_size_text(free_bytes, left),
               status_size_text((int64_t)(rate * HOUR_S), size));
    return true;
}

static void check_disk(struct report *r)
{
    char size[16];
    int64_t least = INT64_MAX;
    bool young = false;
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *info = report_need(r, n, PART_INFO);
        const struct status_node *member = status_find_node(&r->survey->view, n->id);
        if (!info) continue;
        int64_t free_bytes = survey_number(info, "disk_free_bytes");
        /* Compaction and the WAL need this much space to work in. */
        int64_t needed = survey_number(info, "engine_disk_bytes") / 10 +
                         survey_number(info, "wal_reserve_bytes") +
                         survey_number(info, "wal_segment_bytes");
        double fast = fill_rate(need_history(r, n, PART_RECENT), 3 * MINUTE_S);
        double slow = fill_rate(need_history(r, n, PART_HOURS), HOUR_S);
        young |= slow < 0;
        if (free_bytes < least) least = free_bytes;
        if (survey_number(info, "disk_full"))
            report_add(r, SEVERITY_CRITICAL, n, DISK_FIX, NULL,
                       "the disk is full, so the node rejects writes");
        else if (member && strcmp(member->problem, "full") == 0)
            report_add(r, SEVERITY_WARNING, n, DISK_FIX, NULL,
                       "the disk was full in the last 10 s");
        else if (!report_growth(r, n, SEVERITY_CRITICAL, fast, HOUR_S) &&
                 !report_growth(r, n, SEVERITY_WARNING, slow, 3 * DAY_S) && free_bytes < needed)
            report_add(r, SEVERITY_WARNING, n, DISK_FIX, NULL, "only %s is free",
                       status_size_text(free_bytes, size));
    }
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "at least %s is free; %s",
               status_size_text(least, size),
               young ? "a forecast needs an hour of history" : "no disk fills up within 3 days");
}

/* ---- backup ---- */

#define BACKUP_FIX                                                                                 \
    "Check that every node can write to the backup target, and that it has free space "            \
    "(docs/how-to/recover.md#the-backup-fails)."

static void check_restore_point(struct report *r, const struct survey_node *n)
{
    char age[24];
    const json_t *info = n->part[PART_INFO];
    const char *error = survey_text(info, "backup_last_error");
    int64_t age_s = survey_number(info, "backup_last_point_age_seconds");
    int64_t age_s_max = 3 * survey_number(n->part[PART_CONFIG], "backup-point-interval-ms") / 1000;
    bool failing = survey_number(info, "backup_failing");
    if (age_s_max < BACKUP_AGE_S_MAX) age_s_max = BACKUP_AGE_S_MAX;
    bool outage =
        survey_number(info, "cluster_groups_without_leader") || survey_number(info, "loading");
    const char *fix =
        outage ? "End the outage first, because a restore point needs every group." : BACKUP_FIX;
    status_time_text(age_s, age);
    if (survey_number(info, "backup_damaged"))
        report_add(r, SEVERITY_CRITICAL, NULL,
                   "Find out what changes the target, and run `synod backup verify`. A new full "
                   "backup starts by itself.",
                   error, "the newest restore point cannot be restored");
    else if (!survey_number(info, "backup_last_point_ms") && outage)
        report_add(r, SEVERITY_UNCHECKED, NULL, NULL, NULL,
                   "the nodes know of no restore point during the outage; `synod backup list` "
                   "reads the target itself");
    else if (!survey_number(info, "backup_last_point_ms") && failing)
        report_add(r, SEVERITY_CRITICAL, NULL, fix, error, "there is no restore point");
    else if (!survey_number(info, "backup_last_point_ms"))
        report_add(r, SEVERITY_WARNING, NULL,
                   "Wait for the full backup, which `synod status` shows.", NULL,
                   "there is no restore point yet");
    else if (age_s > age_s_max)
        report_add(r,
                   age_s > age_s_max + BACKUP_AGE_CRITICAL_S ? SEVERITY_CRITICAL : SEVERITY_WARNING,
                   NULL, fix, error, "the newest restore point is %s old", age);
    else if (failing)
        report_add(r, SEVERITY_WARNING, NULL, fix, error, "the backup is failing");
    if (survey_number(info, "backup_check_behind"))
        report_add(r, SEVERITY_WARNING, NULL,
                   "Run `CONFIG SET backup-check-rate auto`. If the target is too slow for that, "
                   "raise `backup-full-interval-seconds`, or run `synod backup verify` regularly.",
                   NULL, "the check of the backup cannot keep up, so damage may go unnoticed");
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "the newest restore point is %s old", age);
}

static void check_standby(struct report *r, const json_t *info)
{
    char lag[24];
    int64_t lag_s = survey_number(info, "standby_lag_ms") / 1000;
    bool behind = lag_s > BACKUP_AGE_S_MAX || survey_number(info, "standby_failing");
    report_add(r, behind ? SEVERITY_WARNING : SEVERITY_OK, NULL,
               behind ? "Run `synod standby status`, and follow its advice." : NULL,
               survey_text(info, "standby_last_error"),
               "this cluster is not the primary, and is %s behind", status_time_text(lag_s, lag));
}

/* The state of the backup is that of the whole cluster, so one node's report is enough. */
static void check_backup(struct report *r)
{
    const struct survey_node *best = NULL;
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *info = n->part[PART_INFO];
        if (info && (!best ||
                     survey_number(info, "backup_enabled") >
                         survey_number(best->part[PART_INFO], "backup_enabled") ||
                     (n == r->survey->viewer && survey_number(info, "backup_enabled"))))
            best = n;
    }
    if (!best) {
        for (size_t i = 0; i < r->survey->count; i++)
            (void)report_need(r, r->survey->node[i], PART_INFO);
    } else if (survey_number(best->part[PART_INFO], "standby_read_only")) {
        check_standby(r, best->part[PART_INFO]);
    } else if (survey_number(best->part[PART_INFO], "backup_enabled")) {
        check_restore_point(r, best);
    } else {
        report_add(r, SEVERITY_ADVICE, NULL,
                   "Start every node with `--backup-target` (docs/how-to/back-up.md).", NULL,
                   "backups are off, and replicas do not protect against a mistaken delete");
    }
}

/* ---- passwords and TLS ---- */

#define PASSWORD_FIX                                                                               \
    "Run `CONFIG SET requirepass PASSWORD`, or create users (docs/how-to/secure.md)."

static json_t *need_security(struct report *r, const struct survey_node *n)
{
    if (!report_need(r, n, PART_STATUS)) return NULL;
    json_t *security = json_object_get(survey_cluster(n), "security");
    if (!security)
        report_add(r, SEVERITY_UNCHECKED, n, NULL, NULL, "the node is too old to report its ports");
    return security;
}

static bool is_set(const json_t *object, const char *name)
{
    return json_is_true(json_object_get(object, name));
}

static void check_anonymous_access(struct report *r, const struct survey_node *n,
                                   const json_t *security)
{
    if (!is_set(security, "remote_clients"))
        return report_add(r, SEVERITY_ADVICE, n, PASSWORD_FIX, NULL,
                          "no password is set, but only local clients can connect");
    if (!is_set(security, "remote_plaintext")) { /* a client certificate replaces the password */
        const json_t *config = report_need(r, n, PART_CONFIG);
        if (!config || strcmp(survey_text(config, "tls-auth-clients"), "yes") == 0) return;
    }
    report_add(r, SEVERITY_CRITICAL, n, PASSWORD_FIX, NULL,
               "clients on other machines need no password");
}

static void check_passwords(struct report *r)
{
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *security = need_security(r, n);
        if (!security && n->contact == CONTACT_ANSWERED && r->survey->anonymous)
            report_add(r,
                       bytes_starts_with(bytes_str(n->address), "127.") ? SEVERITY_ADVICE
                                                                        : SEVERITY_WARNING,
                       n, PASSWORD_FIX, NULL, "synod doctor has connected without a password");
        if (is_set(security, "anonymous")) check_anonymous_access(r, n, security);
        if (is_set(security, "open_peer_port"))
            report_add(r, SEVERITY_CRITICAL, n,
                       "Start all nodes with the same `--secret-file` (docs/how-to/secure.md).",
                       NULL, "any machine that reaches the peer port can read and write all data");
    }
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "clients must log in");
}

static void check_tls(struct report *r)
{
    static const char renew[] =
        "Replace the certificate and key files, and send SIGHUP to the node.";
    char time[24];
    bool remote = false;
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *security = need_security(r, n);
        int64_t expiry_s = survey_number(survey_cluster(n), "certificate_expiry_s");
        int64_t left_s = expiry_s - clock_wall_ms() / 1000;
        remote |= is_set(security, "remote_clients");
        if (expiry_s && left_s <= 0)
            report_add(r, SEVERITY_CRITICAL, n, renew, NULL, "the certificate has expired");
        else if (expiry_s && left_s < 30 * DAY_S)
            report_add(r, left_s < 3 * DAY_S ? SEVERITY_CRITICAL : SEVERITY_WARNING, n, renew, NULL,
                       "the certificate expires in %s", status_time_text(left_s, time));
        if (is_set(security, "remote_plaintext"))
            report_add(r, SEVERITY_WARNING, n,
                       "Set `tls-only yes` and a certificate (docs/how-to/secure.md). On a trusted "
                       "network, use `--skip tls`.",
                       NULL, "clients on other machines can send passwords and data without TLS");
    }
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "%s",
               remote ? "clients on other machines must use TLS"
                      : "only local clients can connect");
}

/* ---- clocks ---- */

#define CLOCK_FIX "Check `timedatectl`, and repair the NTP synchronization. No restart is needed."

/* Returns how far the node's own clock is ahead of this machine's. The time that a node uses has
 * already been corrected by clock_offset_ms. */
static int64_t clock_ahead_ms(const struct survey_node *n)
{
    const json_t *info = n->part[PART_INFO];
    return survey_number(info, "server_time_usec") / 1000 + survey_number(info, "clock_offset_ms") -
           n->info_at_ms;
}

static int by_clock(const void *a, const void *b)
{
    int64_t x = clock_ahead_ms(*(const struct survey_node *const *)a),
            y = clock_ahead_ms(*(const struct survey_node *const *)b);
    return (x > y) - (x < y);
}

static void check_clocks(struct report *r)
{
    const struct survey_node *sorted[SURVEY_NODES_MAX];
    size_t count = 0;
    int64_t data_ahead_ms = 0;
    char time[24];
    for (size_t i = 0; i < r->survey->count; i++)
        if (report_need(r, r->survey->node[i], PART_INFO)) sorted[count++] = r->survey->node[i];
    if (!count) return;
    qsort(sorted, count, sizeof *sorted, by_clock);
    const struct survey_node *median = sorted[(count - 1) / 2];
    for (size_t i = 0; i < count; i++) {
        const struct survey_node *n = sorted[i];
        int64_t skew_ms = clock_ahead_ms(n) - clock_ahead_ms(median);
        int64_t corrected_ms = survey_number(n->part[PART_INFO], "clock_offset_ms");
        bool differs =
            llabs(skew_ms) - n->info_error_ms - median->info_error_ms > CLOCK_SKEW_MS_MAX;
        if (!differs) skew_ms = corrected_ms; /* the node may see nodes that the survey does not */
        if (llabs(skew_ms) > CLOCK_SKEW_MS_MAX)
            report_add(r, SEVERITY_WARNING, n, CLOCK_FIX, NULL,
                       "the clock is %.1f s %s the cluster's", (double)llabs(skew_ms) / 1000,
                       skew_ms > 0 ? "ahead of" : "behind");
        int64_t ahead_ms = survey_number(n->part[PART_INFO], "data_time_ahead_ms");
        if (ahead_ms > data_ahead_ms) data_ahead_ms = ahead_ms;
    }
    if (data_ahead_ms > CLOCK_AHEAD_MS_MAX)
        report_add(r, SEVERITY_WARNING, NULL,
                   "Repair NTP on all nodes, and see docs/how-to/recover.md#the-clocks-are-wrong.",
                   NULL, "stored times are %s ahead of the clocks, so keys may have expired early",
                   status_time_text(data_ahead_ms / 1000, time));
    if (llabs(clock_ahead_ms(median)) - median->info_error_ms > CLOCK_AHEAD_MS_MAX)
        report_add(r, SEVERITY_ADVICE, NULL, CLOCK_FIX, NULL,
                   "the cluster's clocks and this machine's differ by %s",
                   status_time_text(llabs(clock_ahead_ms(median)) / 1000, time));
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "the clocks agree within 1 s");
}

/* ---- sync latency ---- */

static void check_sync(struct report *r)
{
    static const char fix[] = "Look for other I/O, throttling and errors with `iostat -x 1` and "
                              "`dmesg`. Move off a failing disk with `synod node drain NODE`.";
    double worst_us = 0;
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *info = report_need(r, n, PART_INFO), *history = n->part[PART_RECENT];
        const struct status_node *member = status_find_node(&r->survey->view, n->id);
        /* An idle node has only its mean since the start. For a node that has run long, that mean
         * is no proof of present health. */
        double syncs = recent_sum(history, "syncs", 5 * MINUTE_S);
        bool recent = syncs >= SYNCS_MIN;
        double us = recent ? recent_sum(history, "sync_us", 5 * MINUTE_S) / syncs
                           : (double)survey_number(info, "wal_write_us_avg");
        if (info) (void)need_history(r, n, PART_RECENT);
        if (us > worst_us) worst_us = us;
        if (us > SYNC_US_MAX && (recent || survey_number(info, "wal_writes") >= SYNCS_MIN))
            report_add(r, SEVERITY_WARNING, n, fix, NULL, "a WAL sync took %.0f ms on average %s",
                       us / 1000, recent ? "in the last 5 minutes" : "since the node started");
        else if (member && strcmp(member->problem, "slow") == 0)
            report_add(r, SEVERITY_WARNING, n, fix, NULL,
                       "WAL syncs take ten times as long as on other nodes, so it leads no groups");
    }
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "a WAL sync takes %.1f ms on the slowest node",
               worst_us / 1000);
}

/* ---- errors that a node reports ---- */

static bool has_ended_period(const json_t *history, const char *kind)
{
    const json_t *periods = json_object_get(history, "periods");
    for (size_t i = 0; i < json_array_size(periods); i++) {
        const json_t *period = json_array_get(periods, i);
        if (strcmp(survey_text(period, "kind"), kind) == 0 && !is_set(period, "continues"))
            return true;
    }
    return false;
}

/* These incidents are over, but their cause may remain. */
static void report_incidents(struct report *r, const struct survey_node *n)
{
    static const char fix[] = "Run `synod history --since 6h` to see the time and the cause.";
    if (has_ended_period(n->part[PART_HOURS], "crashed"))
        report_add(r, SEVERITY_ADVICE, n, fix, NULL, "a crash occurred in the last 6 hours");
    if (has_ended_period(n->part[PART_HOURS], "outage"))
        report_add(r, SEVERITY_ADVICE, n, fix, NULL, "an outage occurred in the last 6 hours");
}

static void check_errors(struct report *r)
{
    static const char ids[] = "See `INFO limits` and docs/reference/limits.md.";
    static const struct {
        const char *field; /* of INFO */
        int64_t max;
        const char *text, *fix;
    } rules[] = {
        {"engine_files_damaged", 0, "data files are damaged",
         "Check the disk with `dmesg`. The node repairs the files from other replicas."},
        {"internal_errors", 0, "a command failed an assertion, which is a bug in synod",
         "Report the backtrace in the node's log, with the file of `synod doctor --bundle FILE`."},
        {"audit_lost_bytes", 0, "the audit log has lost events",
         "Fix the free space or the permissions of its file, and send SIGHUP to the node."},
        {"encryption_reload_failed", 0, "the master keys could not be reloaded",
         "Correct the key file as the node's log says, and send SIGHUP to the node."},
        {"replica_ids_used_ppm", 500000, "more than half of the replica ids are used", ids},
        {"object_ids_used_ppm", 500000, "more than half of the object ids are used", ids},
        {"user_ids_used_ppm", 500000, "more than half of the user ids are used", ids},
    };
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *info = report_need(r, n, PART_INFO);
        for (size_t i = 0; i < COUNT_OF(rules); i++)
            if (survey_number(info, rules[i].field) > rules[i].max)
                report_add(r, SEVERITY_WARNING, n, rules[i].fix, NULL, "%s", rules[i].text);
        report_incidents(r, n);
    }
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "no node reports damage or an internal error");
}

/* ---- hot keys ---- */

static int64_t led_ops_per_s(const struct survey_node *n)
{
    const json_t *groups = json_object_get(n->part[PART_STATUS], "groups");
    int64_t sum = 0;
    for (size_t i = 0; i < json_array_size(groups); i++)
        if (survey_number(json_array_get(groups, i), "leader") == n->id)
            sum += survey_number(json_array_get(groups, i), "ops_per_s");
    return sum;
}

/* The key must stand out among the busiest keys, and must have had as many commands as its node
 * serves in a second. That is about a tenth of a lasting load, and is soon true of a new hot key.
 */
static bool is_dominant(const struct survey_node *n, int64_t commands)
{
    const json_t *hot = n->part[PART_HOT];
    int64_t all = 0;
    for (size_t i = 0; i < json_array_size(hot); i++)
        all += json_integer_value(json_array_get(json_array_get(hot, i), 2));
    return commands >= HOT_COMMANDS_MIN && commands * 100 >= all * HOT_PERCENT_MIN &&
           commands >= led_ops_per_s(n);
}

/* A hot key harms only a node that is short of CPU time. */
static void check_hot_keys(struct report *r)
{
    char key[200];
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *hot = report_need(r, n, PART_HOT), *top = json_array_get(hot, 0);
        if (hot) (void)report_need(r, n, PART_ALL_KEYS);
        const char *name = json_string_value(json_array_get(top, 0));
        int64_t commands = json_integer_value(json_array_get(top, 2));
        if (!name || !is_dominant(n, commands)) continue;
        double covered_ms = recent_sum(n->part[PART_RECENT], "covered_ms", MINUTE_S);
        bool busy =
            recent_sum(n->part[PART_RECENT], "cpu_us", MINUTE_S) > covered_ms * 10 * BUSY_PERCENT;
        snprintf(key, sizeof key, "\"%.128s\" in database %lld", name,
                 (long long)json_integer_value(json_array_get(top, 1)));
        report_add(r, busy ? SEVERITY_WARNING : SEVERITY_ADVICE, n,
                   "Spread the data over several keys, or cache it in the clients with "
                   "`CLIENT TRACKING`. More nodes do not help one key.",
                   key, "one key received about %lld commands in the last %d s%s",
                   (long long)commands, HOT_MEMORY_S, busy ? ", and the node is busy" : "");
    }
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "no key dominates a node's load");
}

/* ---- erasure ---- */

static void check_erasure(struct report *r)
{
    const struct status_erasure *e = &r->survey->view.erasure;
    const char *cause = e->cause_count ? e->cause[0].text : NULL;
    static const char fix[] = "Run `synod status`, which names all that holds the erasure back.";
    for (size_t i = 0; i < r->survey->count && !r->survey->view.node_count; i++)
        (void)report_need(r, r->survey->node[i], PART_STATUS);
    if (e->overdue)
        report_add(r, SEVERITY_WARNING, NULL, fix, cause,
                   "the disks may have deleted data that is older than "
                   "deleted-data-max-age-seconds");
    else if (strcmp(e->state, "waiting") == 0)
        report_add(r, SEVERITY_ADVICE, NULL, fix, cause, "an erasure of deleted data is waiting");
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "no erasure of deleted data is overdue");
}

/* ---- idempotency tokens ---- */

#define TOKENS_ADVICE_PERCENT  70 /* just below the level from which replies are dropped */
#define TOKENS_WARNING_PERCENT 90

static void check_token_limit(struct report *r, const char *setting, const char *user,
                              int64_t bytes, int64_t bytes_max)
{
    double percent = bytes_max ? 100.0 * (double)bytes / (double)bytes_max : 0;
    if (percent < TOKENS_ADVICE_PERCENT) return;
    report_add(r, percent < TOKENS_WARNING_PERCENT ? SEVERITY_ADVICE : SEVERITY_WARNING, NULL,
               "Give tokens a shorter lifetime with PXAT, or raise the limit with `CONFIG SET`.",
               user, "%s tokens use %.0f%% of %s; new ones are refused from 100%%",
               user ? "one user's" : "idempotency", percent, setting);
}

static void check_tokens(struct report *r)
{
    const struct status_tokens *t = &r->survey->view.tokens;
    for (size_t i = 0; i < r->survey->count && !r->survey->view.node_count; i++)
        (void)report_need(r, r->survey->node[i], PART_STATUS);
    check_token_limit(r, "token-max-bytes", NULL, t->bytes, t->bytes_max);
    check_token_limit(r, "token-user-max-bytes", t->user, t->user_bytes, t->user_bytes_max);
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "idempotency tokens are within their limits");
}

/* ---- edge sites ---- */

/* Only one node reports the sites, and it may be any. */
static void check_sites(struct report *r)
{
    static const char fix[] = "Run `synod link --status`, which names the links.";
    int64_t sites = 0, late = 0, stopped = 0, gaps = 0;
    for (size_t i = 0; i < r->survey->count; i++) {
        const json_t *info = report_need(r, r->survey->node[i], PART_INFO);
        if (survey_number(info, "sites") <= sites) continue;
        sites = survey_number(info, "sites");
        late = survey_number(info, "sites_late");
        stopped = survey_number(info, "sites_stopped");
        gaps = survey_number(info, "sites_gaps");
    }
    if (stopped)
        report_add(r, SEVERITY_WARNING, NULL, fix, NULL, "%lld of %lld links have stopped",
                   (long long)stopped, (long long)sites);
    if (late)
        report_add(r, SEVERITY_WARNING, NULL, fix, NULL,
                   "%lld of %lld links are more than a minute late", (long long)late,
                   (long long)sites);
    if (gaps)
        report_add(r, SEVERITY_ADVICE, NULL, fix, NULL, "the links have recorded %lld gaps",
                   (long long)gaps);
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "%s",
               sites ? "all links are up to date" : "no link writes to this cluster");
}

/* ---- all checks ---- */

void report_run_checks(struct report *r)
{
    static void (*const checks[DOCTOR_CHECKS])(struct report * r) = {
        [CHECK_TOLERANCE] = check_tolerance, [CHECK_DISK] = check_disk,
        [CHECK_BACKUP] = check_backup,       [CHECK_ERASURE] = check_erasure,
        [CHECK_PASSWORDS] = check_passwords, [CHECK_TLS] = check_tls,
        [CHECK_CLOCKS] = check_clocks,       [CHECK_SYNC] = check_sync,
        [CHECK_ERRORS] = check_errors,       [CHECK_HOT_KEYS] = check_hot_keys,
        [CHECK_SITES] = check_sites,         [CHECK_CLIENTS] = check_clients,
        [CHECK_TOKENS] = check_tokens,       [CHECK_SHARDING] = check_sharding};
    const struct survey *s = r->survey;
    bool any_answered = false;
    for (size_t i = 0; i < s->count; i++) any_answered |= s->node[i]->contact == CONTACT_ANSWERED;
    for (r->check = 0; r->check < DOCTOR_CHECKS; r->check++) {
        if (r->skipped >> r->check & 1) continue;
        if (any_answered && !s->view.node_count && r->check != CHECK_BACKUP)
            report_add(r, SEVERITY_UNCHECKED, NULL, NULL, NULL,
                       "other nodes are left out, because no node has listed the members");
        checks[r->check](r);
    }
}
