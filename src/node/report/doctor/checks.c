/* The checks that read figures of INFO and SYNOD STATUS (doctor.h). docs/reference/status.md lists
 * their thresholds. */
#include "node/report/doctor/doctor.h"
#include "base/array.h"
#include "base/quantity.h"
#include "node/groups/flush.h"

#include <stdlib.h>

#define DAY_S              86400
#define CLOCK_SKEW_MS_MAX  1000
#define CLOCK_AHEAD_MS_MAX 10000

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

static void check_file_system(struct diagnosis *d)
{
    struct node_overwrite_risk risk = d->node->frontend.host_info.overwrite_risk;
    if (risk.cause)
        doctor_add(d, risk.is_certain ? FINDING_COPY_ON_WRITE : FINDING_MAY_COPY_ON_WRITE,
                   risk.is_certain ? SEVERITY_WARNING : SEVERITY_ADVICE, d->self,
                   "%s, so the node %s if another program fills the disk", risk.cause,
                   risk.is_certain ? "stops" : "may stop");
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
         "the master keys could not be reloaded, or data that was set aside needs another key"},
        {"replica_ids_used_ppm", 500000, FINDING_IDS_USED, HALF_USED("replica")},
        {"object_ids_used_ppm", 500000, FINDING_IDS_USED, HALF_USED("object")},
        {"user_ids_used_ppm", 500000, FINDING_IDS_USED, HALF_USED("user")},
    };
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        if (doctor_info(d, rules[i].field) > rules[i].max)
            doctor_add(d, rules[i].kind, SEVERITY_WARNING, d->self, "%s", rules[i].text);
}

void doctor_check_rest(struct diagnosis *d)
{
    check_disk(d);
    check_file_system(d);
    check_compaction(d);
    check_passwords(d);
    check_tls(d);
    check_clocks(d);
    check_errors(d);
}
