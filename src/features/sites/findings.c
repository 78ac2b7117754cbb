/* The findings of `synod doctor` about the links that write to this cluster.
 * docs/reference/status.md lists their thresholds. */
#include "features/sites/checkpoints.h"
#include "base/array.h"
#include "node/report/doctor/doctor.h"

enum finding_row : uint8_t { ROW_LINK_STOPPED, ROW_LINK_LATE, ROW_LINK_GAPS };

static const struct finding_info findings[] = {
    [ROW_LINK_STOPPED] = FINDING_ROW(
        LINK_STOPPED, SITES, OWN,
        "`synod link --status --to HOST:PORT` names the links and their errors. Resolve each "
        "error, and start the link again."),
    [ROW_LINK_LATE] = FINDING_ROW(
        LINK_LATE, SITES, OWN,
        "`synod link --status --to HOST:PORT` names the links. Start each link, or repair its "
        "network."),
    [ROW_LINK_GAPS] = FINDING_ROW(LINK_GAPS, SITES, OWN, NULL),
};
static const struct finding_rows sites_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, sites_findings);

static enum finding_kind kind_of(enum finding_row row)
{
    return finding_kind_of(&findings[row]);
}

/* Only one node has the figures of the sites. */
void sites_diagnose(struct node *, struct diagnosis *d)
{
    long long sites = doctor_info(d, "sites"), late = doctor_info(d, "sites_late");
    long long stopped = doctor_info(d, "sites_stopped"), gaps = doctor_info(d, "sites_gaps");
    if (stopped)
        doctor_add(d, kind_of(ROW_LINK_STOPPED), SEVERITY_WARNING, 0,
                   "%lld of %lld links have stopped", stopped, sites);
    if (late)
        doctor_add(d, kind_of(ROW_LINK_LATE), SEVERITY_WARNING, 0,
                   "%lld of %lld links are more than a minute late", late, sites);
    if (gaps)
        doctor_add(d, kind_of(ROW_LINK_GAPS), SEVERITY_ADVICE, 0,
                   "the links have recorded %lld gaps, which SYNOD SITES shows", gaps);
}
