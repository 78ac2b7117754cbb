/* The findings of `synod doctor` about backups and standbys. docs/reference/status.md lists their
 * thresholds. */
#include "features/backup/node/internal.h"
#include "base/array.h"
#include "base/quantity.h"
#include "node/report/doctor/doctor.h"

#include <stdio.h>

enum finding_row : uint8_t {
    ROW_BACKUP_OFF,
    ROW_BACKUP_PENDING,
    ROW_BACKUP_FAILING,
    ROW_BACKUP_OUTAGE,
    ROW_BACKUP_DAMAGED,
    ROW_BACKUP_POINTS_LOST,
    ROW_BACKUP_UNVERIFIED,
    ROW_STANDBY_BEHIND
};

static const struct finding_info findings[] = {
    [ROW_BACKUP_OFF] =
        FINDING_ROW(BACKUP_OFF, BACKUP, VIEW,
                    "Start every node with `--backup-target` (docs/how-to/back-up.md)."),
    [ROW_BACKUP_PENDING] = FINDING_ROW(BACKUP_PENDING, BACKUP, VIEW,
                                       "Wait for the full backup, which `synod status` shows."),
    [ROW_BACKUP_FAILING] = FINDING_ROW(
        BACKUP_FAILING, BACKUP, VIEW,
        "Check that every node can write to the backup target, and that it has free space."),
    [ROW_BACKUP_OUTAGE] =
        FINDING_ROW(BACKUP_OUTAGE, BACKUP, VIEW,
                    "End the outage first, because a restore point needs every group."),
    [ROW_BACKUP_DAMAGED] = FINDING_ROW(
        BACKUP_DAMAGED, BACKUP, VIEW,
        "Find out what changes the target, and run `synod backup verify --from TARGET`. A new "
        "full backup starts by itself."),
    [ROW_BACKUP_POINTS_LOST] = FINDING_ROW(
        BACKUP_POINTS_LOST, BACKUP, VIEW,
        "Find out what has changed the target. `synod backup verify --from TARGET` finds the "
        "points that are intact, and `synod backup resolve --from TARGET` accepts the loss."),
    [ROW_BACKUP_UNVERIFIED] = FINDING_ROW(
        BACKUP_UNVERIFIED, BACKUP, VIEW,
        "Run `CONFIG SET backup-check-rate auto`. If the target is too slow for that, raise "
        "`backup-full-interval-seconds`."),
    [ROW_STANDBY_BEHIND] =
        FINDING_ROW(STANDBY_BEHIND, BACKUP, VIEW,
                    "Check that the primary's backup works, and that every node here can read it. "
                    "`synod standby status` has the details."),
};
static const struct finding_rows backup_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, backup_findings);

static enum finding_kind kind_of(enum finding_row row)
{
    return finding_kind_of(&findings[row]);
}

#define BACKUP_AGE_S_MAX 60

static void detail_from_info(struct diagnosis *d, const char *field)
{
    struct bytes text = doctor_info_text(d, field);
    doctor_detail(d, "%.*s", (int)text.size, (const char *)text.data);
}

static void check_restore_point(struct diagnosis *d)
{
    char age[24];
    int64_t age_s = doctor_info(d, "backup_last_point_age_seconds");
    int64_t age_s_max =
        3 * setting_number(d->node, backup_setting(SETTING_BACKUP_POINT_INTERVAL_MS)) / 1000;
    bool failing = doctor_info(d, "backup_failing"),
         exists = doctor_info(d, "backup_last_point_ms");
    bool outage = doctor_has(d, FINDING_OUTAGE) || !d->node->lifecycle.active;
    enum finding_kind kind = outage ? kind_of(ROW_BACKUP_OUTAGE) : kind_of(ROW_BACKUP_FAILING);
    if (age_s_max < BACKUP_AGE_S_MAX) age_s_max = BACKUP_AGE_S_MAX;
    snprintf(d->passed[CHECK_BACKUP], sizeof *d->passed, "the newest restore point is %s old",
             quantity_time_text(age_s, age));
    if (doctor_info(d, "backup_damaged"))
        doctor_add(d, kind_of(ROW_BACKUP_DAMAGED), SEVERITY_CRITICAL, 0,
                   "the newest restore point cannot be restored");
    else if (!exists && outage)
        doctor_add(d, kind, SEVERITY_UNCHECKED, 0,
                   "the nodes know of no restore point during the outage; `synod backup list` "
                   "reads the target itself");
    else if (!exists && failing)
        doctor_add(d, kind, SEVERITY_CRITICAL, 0,
                   backup_is_known(d->node) ? "there is no restore point"
                                            : "the nodes know of no restore point, because they "
                                              "have not read the target");
    else if (!exists)
        doctor_add(d, kind_of(ROW_BACKUP_PENDING), SEVERITY_WARNING, 0,
                   "there is no restore point yet");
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
        doctor_add(d, kind_of(ROW_STANDBY_BEHIND),
                   lag_s > BACKUP_AGE_S_MAX ? SEVERITY_CRITICAL : SEVERITY_WARNING, 0, "%s", text);
    if (doctor_has(d, FINDING_DISK_FULL)) f->remedy = FINDING_STANDBY_DISK;
    detail_from_info(d, "standby_last_error");
}

static void check_losses(struct diagnosis *d)
{
    const char *warning = backup_status(d->node)->error;
    if (bytes_starts_with(bytes_str(warning), LOSSES_TEXT))
        doctor_add(d, kind_of(ROW_BACKUP_POINTS_LOST), SEVERITY_WARNING, 0, "%s", warning);
}

void backup_diagnose(struct node *, struct diagnosis *d)
{
    if (doctor_info(d, "standby_read_only")) return check_standby(d);
    if (doctor_info(d, "backup_enabled"))
        check_restore_point(d);
    else
        doctor_add(d, kind_of(ROW_BACKUP_OFF), SEVERITY_ADVICE, 0,
                   "backups are off, and replicas do not protect against a mistaken delete");
    check_losses(d);
    if (doctor_info(d, "backup_check_behind"))
        doctor_add(d, kind_of(ROW_BACKUP_UNVERIFIED), SEVERITY_WARNING, 0,
                   "the check of the backup cannot keep up, so damage may go unnoticed");
}
