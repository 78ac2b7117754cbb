/* The findings of `synod doctor` about the readers of change feeds. docs/reference/status.md lists
 * their thresholds. */
#include "features/feeds/node/feeds.h"
#include "base/array.h"
#include "node/report/doctor/doctor.h"

enum finding_row : uint8_t { ROW_READER_LATE };

static const struct finding_info findings[] = {
    [ROW_READER_LATE] = FINDING_ROW(
        READER_LATE, SITES, OWN,
        "Start the link or the mirror again, or resolve the error in its log. `FEED READERS feed` "
        "lists all readers. Remove one that is gone for good with `FEED FORGET feed reader`."),
};
static const struct finding_rows feeds_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, feeds_findings);

static enum finding_kind kind_of(enum finding_row row)
{
    return finding_kind_of(&findings[row]);
}

void feeds_diagnose(struct node *, struct diagnosis *d)
{
    struct bytes slowest = doctor_info_text(d, "feed_slowest_reader");
    long long late = doctor_info(d, "feed_readers_late");
    if (!late) return;
    doctor_add(
        d, kind_of(ROW_READER_LATE), SEVERITY_WARNING, 0,
        "%lld of %lld readers of feeds, such as links and mirrors, are more than a minute late",
        late, (long long)doctor_info(d, "feed_readers"));
    doctor_detail(d, "the slowest feed and reader: %.*s", (int)slowest.size,
                  (const char *)slowest.data);
}
