/* The HELP and TYPE lines of metrics, for all modules that write metrics. */
#include "base/assert.h"
#include "node/frontend/frontend.h"
#include "node/frontend/report/info_fields.h"

void info_put_metric_head(const struct info_field *f, struct buf *out)
{
    buf_printf(out, "# HELP %s %s", f->metric, f->description);
    if (f->unit) buf_printf(out, " Unit: %s.", info_units[f->unit].in_metric);
    buf_printf(out, "\n# TYPE %s %s\n", f->metric, info_type_names[f->type]);
}

void metrics_head(struct buf *out, const char *name)
{
    const struct info_field *f = info_fields;
    while (f->type != INFO_END && (!f->metric || strcmp(f->metric, name) != 0)) f++;
    ASSERT(f->type != INFO_END);
    info_put_metric_head(f, out);
}
