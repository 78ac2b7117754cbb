/* Combines the core's rows of the catalog with those of the features and extensions
 * (info_fields.h). */
#include "node/report/info_fields.h"
#include "node/report/report.h"
#include "base/array.h"

/* Filled before main, and never changed afterwards. */
static const struct info_field *catalog[1024];

/* Appends the rows of a table, each after the tables that precede it. Returns the new count. */
static size_t append_rows(const struct info_field *f, size_t count)
{
    for (; f->type != INFO_END; f++) {
        EXTENSION_FOR_EACH (info_rows, more)
            if (f->name && strcmp(more->before, f->name) == 0)
                count = append_rows(more->row, count);
        ASSERT(count + 1 < COUNT_OF(catalog));
        catalog[count++] = f;
    }
    return count;
}

__attribute__((constructor)) static void fill_catalog(void)
{
    (void)append_rows(info_fields, 0);
}

const struct info_field *const *info_catalog(void)
{
    return catalog;
}

static const struct info_field *find(struct bytes name, bool is_metric)
{
    INFO_FIELD_FOR_EACH (f) {
        const char *own = is_metric ? f->metric : f->name;
        if (own && f->type != INFO_SECTION && bytes_equal(name, bytes_str(own))) return f;
    }
    return NULL;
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
