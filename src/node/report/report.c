/* The commands of this layer, and its table of hooks (report.h). */
#include "node/report/report.h"
#include "node/report/doctor/doctor.h"
#include "node/report/lane_merge.h"

static void local_info(struct local_context *l)
{
    if (lanes_are_addressed(l) && local_may_wait(l))
        lanes_info(l);
    else
        info_command(l->c, l->a, l->out);
}

static void local_synod_status(struct local_context *l)
{
    /* A subcommand of its own could not appear in ACL rules until an upgrade is finished. */
    if (l->a->count == 3 && arg_is(l, 2, "findings")) return doctor_command(l);
    SCOPED_BUF text = {0};
    status_json(l->n, &text);
    reply_bulk(l->out, buf_bytes(&text));
}

static const struct local_handler commands[] = {
    {"info", local_info}, {"synod|status", local_synod_status}, {0}};

static const struct gather_report gather[] = {
    {"findings", {"info", "synod|status", "synod|hot"}, doctor_reply_own, .has_findings = true},
    {0}};

const struct report_hooks report_hooks = {.commands = commands,
                                          .gather = gather,
                                          .lane_call = &client_call_lane_report,
                                          .put_metrics = metrics_put,
                                          .ask_lanes_for_metrics = lanes_ask_for_metrics,
                                          .put_lane_metrics = lane_merge_metrics};
