/* The findings of `synod doctor` about the erasure of deleted data, and about the old data that it
 * would delete. docs/reference/status.md lists their thresholds. */
#include "features/erasure/erasure.h"
#include "base/array.h"
#include "node/report/doctor/doctor.h"

#include <jansson.h>

enum finding_row : uint8_t {
    ROW_ERASURE_WAITING,
    ROW_ERASURE_OVERDUE,
    ROW_SET_ASIDE,
    ROW_SELF_RECOVERED
};

static const struct finding_info findings[] = {
    [ROW_ERASURE_WAITING] =
        FINDING_ROW(ERASURE_WAITING, ERASURE, VIEW,
                    "Remove what holds the erasure back. `synod status` names all of it."),
    [ROW_ERASURE_OVERDUE] =
        FINDING_ROW(ERASURE_OVERDUE, ERASURE, VIEW,
                    "Remove what holds the erasure back. `synod status` names all of it."),
    [ROW_SET_ASIDE] = FINDING_ROW(
        SET_ASIDE, DISK, OWN,
        "Once the state is ok and you miss no data, delete the folder. To keep it, move "
        "it out of the data directory, because an erasure deletes each aside-ID."),
    [ROW_SELF_RECOVERED] =
        FINDING_ROW(SELF_RECOVERED, DISK, OWN,
                    "Check the disk, and repeat those writes if you can. Then delete the folder "
                    "with the old files."),
};
static const struct finding_rows erasure_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, erasure_findings);

static enum finding_kind kind_of(enum finding_row row)
{
    return finding_kind_of(&findings[row]);
}

static void check_set_aside(struct diagnosis *d)
{
    const struct node_host_info *host = &d->node->frontend.host_info;
    if (!host->set_aside[0]) return;
    if (host->lost_writes[0])
        doctor_add(d, kind_of(ROW_SELF_RECOVERED), SEVERITY_WARNING, d->self,
                   "the node has recovered itself from damaged files, and has lost %s",
                   host->lost_writes);
    else if (host->has_set_aside_writes)
        doctor_add(d, kind_of(ROW_SET_ASIDE), SEVERITY_WARNING, d->self,
                   "the node's disk was set back to when it was a group's only voter; any writes "
                   "that it has acknowledged since then are only in its old data "
                   "(docs/how-to/rescue.md#rescue-lost-writes)");
    else
        doctor_add(d, kind_of(ROW_SET_ASIDE), SEVERITY_ADVICE, d->self,
                   "the node keeps old data in its data directory");
    doctor_detail(d, "%s", host->set_aside);
}

void erasure_diagnose(struct node *, struct diagnosis *d)
{
    check_set_aside(d);
    const json_t *causes = json_object_get(json_object_get(d->cluster, "erasure"), "causes");
    const char *cause = json_string_value(json_object_get(json_array_get(causes, 0), "text"));
    if (doctor_number(d, "erasure", "overdue"))
        doctor_add(d, kind_of(ROW_ERASURE_OVERDUE), SEVERITY_WARNING, 0,
                   "the disks may have deleted data that is older than "
                   "deleted-data-max-age-seconds");
    else if (!strcmp(doctor_text(d, "erasure", "state"), "waiting"))
        doctor_add(d, kind_of(ROW_ERASURE_WAITING), SEVERITY_ADVICE, 0,
                   "an erasure of deleted data is waiting");
    else
        return;
    if (cause) doctor_detail(d, "%s", cause);
}
