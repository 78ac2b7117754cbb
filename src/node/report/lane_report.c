/* Collects INFO and the metrics from all lanes of this host (client_bus.h). */
#include "base/mem.h"
#include "node/frontend/client_bus.h"
#include "node/report/lane_merge.h"
#include "node/report/report.h"

/* The arguments are those of INFO, except that the first has two bytes: the client's database, and
 * 1 if it sees a Redis Cluster. An empty first argument requests the metrics instead. */
static bool report_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    SCOPED_BUF text = {0};
    SCOPED_FIELDS fields = {0};
    struct bytes db = l->a->v[0];
    (void)from;
    if (!db.size)
        metrics_put(l->n, &text);
    else if (db.data[0] < node_databases(l->n))
        info_collect(l->n, db.data[0], db.size > 1 && db.data[1], l->a, &fields);
    buf_append_bytes(&text, buf_bytes(&fields.encoded));
    buf_u8(&result->text, l->n->config.lanes.self.index);
    buf_blob(&result->text, buf_bytes(&text));
    return true;
}

/* A lane that did not answer is missing from the sums, which the field lanes_up shows. */
static bool report_reply(struct local_context *l, const struct client_result *sum,
                         struct request *r)
{
    SCOPED_BUF text = {0};
    (void)r;
    lane_merge_info(buf_bytes(&sum->text), &text);
    reply_verbatim(l->out, buf_bytes(&text));
    return true;
}

const struct client_call_type client_call_lane_report = {
    CLIENT_CALL_LANE_REPORT, 1, true, report_run, report_reply, .stays_on_host = true};

void lanes_info(struct local_context *l)
{
    uint8_t db_and_mode[] = {l->c->db, cluster_mode_enabled(l->n, l->c)};
    struct cmd_args a = {mem_dup(l->a->v, l->a->count * sizeof *a.v), l->a->count};
    a.v[0] = bytes_of(db_and_mode, sizeof db_and_mode);
    client_bus_call(l, &client_call_lane_report, &a);
    mem_free(a.v);
}

struct client_call *lanes_ask_for_metrics(struct node *n)
{
    return client_bus_ask(n, &client_call_lane_report, &(struct cmd_args){&BYTES(""), 1});
}
