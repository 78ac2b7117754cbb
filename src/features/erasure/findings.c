/* The findings of `synod doctor` about the erasure of deleted data. docs/reference/status.md lists
 * their thresholds. */
#include "features/erasure/erasure.h"
#include "base/array.h"
#include "node/report/doctor/doctor.h"

#include <jansson.h>

enum finding_row : uint8_t { ROW_ERASURE_WAITING, ROW_ERASURE_OVERDUE };

static const struct finding_info findings[] = {
    [ROW_ERASURE_WAITING] =
        FINDING_ROW(ERASURE_WAITING, ERASURE, VIEW,
                    "Remove what holds the erasure back. `synod status` names all of it."),
    [ROW_ERASURE_OVERDUE] =
        FINDING_ROW(ERASURE_OVERDUE, ERASURE, VIEW,
                    "Remove what holds the erasure back. `synod status` names all of it."),
};
static const struct finding_rows erasure_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, erasure_findings);

static enum finding_kind kind_of(enum finding_row row)
{
    return finding_kind_of(&findings[row]);
}

void erasure_diagnose(struct node *, struct diagnosis *d)
{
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
