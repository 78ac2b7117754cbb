/* The checks that read figures of INFO and SYNOD STATUS (doctor.h). docs/reference/status.md lists
 * their thresholds. */
#include "node/report/doctor/doctor.h"
#include "base/array.h"
#include "base/quantity.h"
#include "node/core/settings.h"
#include "node/groups/flush.h"

#include <jansson.h>

#define DAY_S                  86400
#define BACKUP_AGE_S_MAX       60
#define CLOCK_SKEW_MS_MAX      1000
#define CLOCK_AHEAD_MS_MAX     10000
#define TOKENS_ADVICE_PERCENT  70 /* just below the level from which replies are dropped */
#define TOKENS_WARNING_PERCENT 90

static void detail_from_info(struct diagnosis *d, const char *field)
{
    struct bytes text = doctor_info_text(d, field);
    doctor_detail(d, "%.*s", (int)text.size, (const char *)text.data);
}

/* ---- disk ---- */

#define COMPACTION_DEBT_WARNING_BYTES (1u << 30)

static void check_disk(struct diagnosis *d)
{
    char size[16], reserved[16];
    int64_t free_bytes = doctor_info(d, "disk_free_bytes");
    int64_t reserve = doctor_disk_reserve_bytes(d);
    int64_t needed = reserve + (int64_t)d->node->storage.flush.engine_bytes / 10 +
                     doctor_info(d, "wal_segment_bytes") / 2;
    bool is_reported = doctor_has(d, doctor_disk_kind(d)) ||
                       (doctor_has(d, FINDING_DISK_FULL) && node_disk_is_full(d->node, d->self));
    if (!is_reported && (free_bytes < needed || doctor_info(d, "disk_full")))
        doctor_add(d, doctor_disk_kind(d), SEVERITY_WARNING, d->self,
                   "only %s is free, and writes stop below %s",
                   quantity_size_text(free_bytes, size), quantity_size_text(reserve, reserved));
}

/* A smaller debt is normal during a bulk load. */
static void check_compaction(struct diagnosis *d)
{
    char debt[16], pace[16];
    uint64_t bytes = d->node->storage.flush.debt_bytes;
    if (bytes >= COMPACTION_DEBT_WARNING_BYTES)
        doctor_add(d, FINDING_COMPACTION_DEBT, SEVERITY_WARNING, d->self,
                   "compaction is %s behind, so writes are limited to %s per second",
                   quantity_size_text((int64_t)bytes, debt),
                   quantity_size_text((int64_t)flush_pace_bytes(bytes), pace));
}

/* ---- backup ---- */

static void check_restore_point(struct diagnosis *d)
{
    char age[24];
    int64_t age_s = doctor_info(d, "backup_last_point_age_seconds");
    int64_t age_s_max = 3 * setting_number(d->node, SETTING_BACKUP_POINT_INTERVAL_MS) / 1000;
    bool failing = doctor_info(d, "backup_failing"),
         exists = doctor_info(d, "backup_last_point_ms");
    bool outage = doctor_has(d, FINDING_OUTAGE) || !d->node->lifecycle.active;
    enum finding_kind kind = outage ? FINDING_BACKUP_OUTAGE : FINDING_BACKUP_FAILING;
    if (age_s_max < BACKUP_AGE_S_MAX) age_s_max = BACKUP_AGE_S_MAX;
    snprintf(d->passed[CHECK_BACKUP], sizeof *d->passed, "the newest restore point is %s old",
             quantity_time_text(age_s, age));
    if (doctor_info(d, "backup_damaged"))
        doctor_add(d, FINDING_BACKUP_DAMAGED, SEVERITY_CRITICAL, 0,
                   "the newest restore point cannot be restored");
    else if (!exists && outage)
        doctor_add(d, kind, SEVERITY_UNCHECKED, 0,
                   "the nodes know of no restore point during the outage; `synod backup list` "
                   "reads the target itself");
    else if (!exists && failing)
        doctor_add(d, kind, SEVERITY_CRITICAL, 0, "there is no restore point");
    else if (!exists)
        doctor_add(d, FINDING_BACKUP_PENDING, SEVERITY_WARNING, 0, "there is no restore point yet");
    else if (age_s > age_s_max)
        doctor_add(d, kind, SEVERITY_CRITICAL, 0, "the newest restore point is %s old", age);
    else if (failing)
        doctor_add(d, kind, SEVERITY_WARNING, 0, "the backup is failing");
    else
        return;
    detail_from_info(d, "backup_last_error");
}

static void check_standby(struct diagnosis *d)
{
    char lag[24], *text = d->passed[CHECK_BACKUP];
    int64_t lag_s = doctor_info(d, "standby_lag_ms") / 1000;
    snprintf(text, sizeof *d->passed, "this cluster is not the primary, and is %s behind",
             quantity_time_text(lag_s, lag));
    if (lag_s <= BACKUP_AGE_S_MAX && !doctor_info(d, "standby_failing")) return;
    struct finding *f =
        doctor_add(d, FINDING_STANDBY_BEHIND,
                   lag_s > BACKUP_AGE_S_MAX ? SEVERITY_CRITICAL : SEVERITY_WARNING, 0, "%s", text);
    if (doctor_has(d, FINDING_DISK_FULL)) f->remedy = FINDING_STANDBY_DISK;
    detail_from_info(d, "standby_last_error");
}

static void check_backup(struct diagnosis *d)
{
    if (doctor_info(d, "standby_read_only")) return check_standby(d);
    if (doctor_info(d, "backup_enabled"))
        check_restore_point(d);
    else
        doctor_add(d, FINDING_BACKUP_OFF, SEVERITY_ADVICE, 0,
                   "backups are off, and replicas do not protect against a mistaken delete");
    if (doctor_info(d, "backup_check_behind"))
        doctor_add(d, FINDING_BACKUP_UNVERIFIED, SEVERITY_WARNING, 0,
                   "the check of the backup cannot keep up, so damage may go unnoticed");
}

/* ---- erasure and tokens ---- */

static void check_erasure(struct diagnosis *d)
{
    const json_t *causes = json_object_get(json_object_get(d->cluster, "erasure"), "causes");
    const char *cause = json_string_value(json_object_get(json_array_get(causes, 0), "text"));
    if (doctor_number(d, "erasure", "overdue"))
        doctor_add(d, FINDING_ERASURE_OVERDUE, SEVERITY_WARNING, 0,
                   "the disks may have deleted data that is older than "
                   "deleted-data-max-age-seconds");
    else if (!strcmp(doctor_text(d, "erasure", "state"), "waiting"))
        doctor_add(d, FINDING_ERASURE_WAITING, SEVERITY_ADVICE, 0,
                   "an erasure of deleted data is waiting");
    else
        return;
    if (cause) doctor_detail(d, "%s", cause);
}

static void check_tokens(struct diagnosis *d, bool of_user)
{
    int64_t bytes = doctor_number(d, "tokens", of_user ? "user_bytes" : "bytes");
    int64_t bytes_max = doctor_number(d, "tokens", of_user ? "user_bytes_max" : "bytes_max");
    double percent = bytes_max ? 100.0 * (double)bytes / (double)bytes_max : 0;
    if (percent < TOKENS_ADVICE_PERCENT) return;
    doctor_add(d, of_user ? FINDING_TOKEN_USER_LIMIT : FINDING_TOKEN_LIMIT,
               percent < TOKENS_WARNING_PERCENT ? SEVERITY_ADVICE : SEVERITY_WARNING, 0,
               "%s tokens use %.0f%% of %s; new ones are refused from 100%%",
               of_user ? "one user's" : "idempotency", percent,
               of_user ? "token-user-max-bytes" : "token-max-bytes");
    if (of_user) doctor_detail(d, "%s", doctor_text(d, "tokens", "user"));
}

/* ---- passwords and TLS ---- */

static bool requires_client_certificates(const struct node *n)
{
    const struct node_settings *s = n->config.settings;
    for (size_t i = 0; s && s->name[i]; i++)
        if (!strcmp(s->name[i], "tls-auth-clients"))
            return !strcmp(s->get(n->config.callbacks.ctx, i), "yes");
    return false;
}

static void check_passwords(struct diagnosis *d)
{
    if (doctor_number(d, "security", "open_peer_port"))
        doctor_add(d, FINDING_OPEN_PEER_PORT, SEVERITY_CRITICAL, d->self,
                   "any machine that reaches the peer port can read and write all data");
    if (!doctor_number(d, "security", "anonymous")) return;
    if (!doctor_number(d, "security", "remote_clients"))
        doctor_add(d, FINDING_NO_PASSWORD, SEVERITY_ADVICE, d->self,
                   "no password is set, but only local clients can connect");
    else if (doctor_number(d, "security", "remote_plaintext") ||
             !requires_client_certificates(d->node))
        doctor_add(d, FINDING_NO_PASSWORD, SEVERITY_CRITICAL, d->self,
                   "clients on other machines need no password");
}

static void check_tls(struct diagnosis *d)
{
    char time[24];
    int64_t expiry_s = d->node->frontend.host_info.certificate_expiry_s;
    int64_t left_s = expiry_s - d->node->wall_ms / 1000;
    if (expiry_s && left_s <= 0)
        doctor_add(d, FINDING_CERTIFICATE_EXPIRY, SEVERITY_CRITICAL, d->self,
                   "a certificate of the chain, or a revocation list, has expired");
    else if (expiry_s && left_s < 30 * DAY_S)
        doctor_add(d, FINDING_CERTIFICATE_EXPIRY,
                   left_s < 3 * DAY_S ? SEVERITY_CRITICAL : SEVERITY_WARNING, d->self,
                   "a certificate of the chain, or a revocation list, expires in %s",
                   quantity_time_text(left_s, time));
    if (doctor_number(d, "security", "remote_plaintext"))
        doctor_add(d, FINDING_PLAINTEXT, SEVERITY_WARNING, d->self,
                   "clients on other machines can send passwords and data without TLS");
}

/* ---- clocks and errors ---- */

static void check_clocks(struct diagnosis *d)
{
    char time[24];
    int64_t skew_ms = doctor_info(d, "clock_offset_ms");
    int64_t ahead_ms = doctor_info(d, "data_time_ahead_ms");
    if (llabs(skew_ms) > CLOCK_SKEW_MS_MAX)
        doctor_add(d, FINDING_CLOCK_SKEW, SEVERITY_WARNING, d->self,
                   "the clock is %.1f s %s the cluster's", (double)llabs(skew_ms) / 1000,
                   skew_ms > 0 ? "ahead of" : "behind");
    if (ahead_ms > CLOCK_AHEAD_MS_MAX)
        doctor_add(d, FINDING_CLOCK_WAS_AHEAD, SEVERITY_WARNING, d->self,
                   "stored times are %s ahead of the clocks, so keys may have expired early",
                   quantity_time_text(ahead_ms / 1000, time));
}

#define HALF_USED(ids) "more than half of the " ids " ids are used"

static void check_errors(struct diagnosis *d)
{
    static const struct {
        const char *field; /* of INFO */
        int64_t max;
        enum finding_kind kind;
        const char *text;
    } rules[] = {
        {"engine_files_damaged", 0, FINDING_FILES_DAMAGED, "data files are damaged"},
        {"internal_errors", 0, FINDING_INTERNAL_ERROR,
         "a command failed an assertion, which is a bug in synod"},
        {"audit_lost_bytes", 0, FINDING_AUDIT_LOST, "the audit log has lost events"},
        {"encryption_reload_failed", 0, FINDING_KEY_RELOAD_FAILED,
         "the master keys could not be reloaded"},
        {"replica_ids_used_ppm", 500000, FINDING_IDS_USED, HALF_USED("replica")},
        {"object_ids_used_ppm", 500000, FINDING_IDS_USED, HALF_USED("object")},
        {"user_ids_used_ppm", 500000, FINDING_IDS_USED, HALF_USED("user")},
    };
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        if (doctor_info(d, rules[i].field) > rules[i].max)
            doctor_add(d, rules[i].kind, SEVERITY_WARNING, d->self, "%s", rules[i].text);
}

/* ---- edge sites ---- */

/* Only one node has the figures of the sites. */
static void check_sites(struct diagnosis *d)
{
    long long sites = doctor_info(d, "sites"), late = doctor_info(d, "sites_late");
    long long stopped = doctor_info(d, "sites_stopped"), gaps = doctor_info(d, "sites_gaps");
    if (stopped)
        doctor_add(d, FINDING_LINK_STOPPED, SEVERITY_WARNING, 0, "%lld of %lld links have stopped",
                   stopped, sites);
    if (late)
        doctor_add(d, FINDING_LINK_LATE, SEVERITY_WARNING, 0,
                   "%lld of %lld links are more than a minute late", late, sites);
    if (gaps)
        doctor_add(d, FINDING_LINK_GAPS, SEVERITY_ADVICE, 0,
                   "the links have recorded %lld gaps, which SYNOD SITES shows", gaps);
}

static void check_readers(struct diagnosis *d)
{
    struct bytes slowest = doctor_info_text(d, "feed_slowest_reader");
    long long late = doctor_info(d, "feed_readers_late");
    if (!late) return;
    doctor_add(
        d, FINDING_READER_LATE, SEVERITY_WARNING, 0,
        "%lld of %lld readers of feeds, such as links and mirrors, are more than a minute late",
        late, (long long)doctor_info(d, "feed_readers"));
    doctor_detail(d, "the slowest feed and reader: %.*s", (int)slowest.size,
                  (const char *)slowest.data);
}

void doctor_check_rest(struct diagnosis *d)
{
    check_disk(d);
    check_compaction(d);
    check_backup(d);
    check_erasure(d);
    check_tokens(d, false);
    check_tokens(d, true);
    check_passwords(d);
    check_tls(d);
    check_clocks(d);
    check_errors(d);
    check_sites(d);
    check_readers(d);
}
