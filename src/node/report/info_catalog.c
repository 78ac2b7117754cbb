/* Combines the core's rows of the catalog with those of the extensions (info_fields.h). */
#include "node/report/info_fields.h"
#include "node/report/report.h"

const struct info_field *info_field_next(struct info_cursor *at)
{
    const struct info_field *core = &info_fields[at->core];
    if (core->type == INFO_END) return NULL;
    for (; core->name && at->extension < EXTENSION_COUNT(info_rows); at->extension++, at->row = 0) {
        const struct info_rows *more = EXTENSION_AT(info_rows, at->extension);
        if (more->row[at->row].type != INFO_END && strcmp(more->before, core->name) == 0)
            return &more->row[at->row++];
    }
    *at = (struct info_cursor){at->core + 1};
    return core;
}

static const struct info_field *find_in(const struct info_field *f, struct bytes name,
                                        bool is_metric)
{
    for (; f->type != INFO_END; f++) {
        const char *own = is_metric ? f->metric : f->name;
        if (own && f->type != INFO_SECTION && bytes_equal(name, bytes_str(own))) return f;
    }
    return NULL;
}

static const struct info_field *find(struct bytes name, bool is_metric)
{
    const struct info_field *f = find_in(info_fields, name, is_metric);
    EXTENSION_FOR_EACH (info_rows, more)
        if (!f) f = find_in(more->row, name, is_metric);
    return f;
}

const struct info_field *info_field_named(struct bytes name)
{
    return find(name, false);
}

void info_put_metric_head(const struct info_field *f, struct buf *out)
{
    buf_printf(out, "# HELP %s %s", f->metric, f->description);
    if (f->unit) buf_printf(out, " Unit: %s.", info_units[f->unit].in_metric);
    buf_printf(out, "\n# TYPE %s %s\n", f->metric, info_type_names[f->type]);
}

void metrics_head(struct buf *out, const char *name)
{
    const struct info_field *f = find(bytes_str(name), true);
    ASSERT(f);
    info_put_metric_head(f, out);
}
