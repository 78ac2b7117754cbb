/* The functions with which checks read figures and add findings (doctor.h). */
#include "node/report/doctor/doctor.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/groups/flush.h"

#include <jansson.h>
#include <stdarg.h>

struct finding *doctor_add(struct diagnosis *d, enum finding_kind kind, enum severity severity,
                           uint16_t node, const char *format, ...)
{
    ARRAY_RESERVE(d->finding, d->capacity, d->count + 1);
    struct finding *f = &d->finding[d->count++];
    *f = (struct finding){kind, kind, severity, node};
    va_list args;
    va_start(args, format);
    (void)vsnprintf(f->text, sizeof f->text, format, args);
    va_end(args);
    return f;
}

void doctor_detail(struct diagnosis *d, const char *format, ...)
{
    ASSERT(d->count);
    struct finding *f = &d->finding[d->count - 1];
    size_t used = strlen(f->detail);
    va_list args;
    va_start(args, format);
    (void)vsnprintf(f->detail + used, sizeof f->detail - used, format, args);
    va_end(args);
}

bool doctor_has(const struct diagnosis *d, enum finding_kind kind)
{
    for (size_t i = 0; i < d->count; i++)
        if (d->finding[i].kind == kind && d->finding[i].severity != SEVERITY_UNCHECKED) return true;
    return false;
}

int64_t doctor_info(const struct diagnosis *d, const char *field)
{
    return fields_integer(d->info, field);
}

struct bytes doctor_info_text(const struct diagnosis *d, const char *field)
{
    struct field found;
    return fields_find(d->info, field, &found) ? found.text : BYTES("");
}

int64_t doctor_number(const struct diagnosis *d, const char *section, const char *member)
{
    const json_t *value = json_object_get(json_object_get(d->cluster, section), member);
    return json_is_true(value) ? 1 : json_integer_value(value);
}

const char *doctor_text(const struct diagnosis *d, const char *section, const char *member)
{
    const json_t *value = json_object_get(json_object_get(d->cluster, section), member);
    return json_is_string(value) ? json_string_value(value) : "";
}

/* Each lane has an equal share of the free space. */
int64_t doctor_disk_reserve_bytes(const struct diagnosis *d)
{
    const struct node *n = d->node;
    uint64_t unflushed = (uint64_t)doctor_info(d, "wal_reserve_bytes");
    uint64_t bytes = unflushed + (uint64_t)doctor_info(d, "wal_segment_bytes") / 2;
    bytes += flush_compaction_reserve_bytes(n, unflushed);
    return (int64_t)(n->config.lanes.count ? n->config.lanes.count * bytes : bytes);
}

enum finding_kind doctor_disk_kind(const struct diagnosis *d)
{
    return doctor_info(d, "standby_read_only") ? FINDING_STANDBY_DISK : FINDING_DISK_FILLING;
}

bool doctor_may_run(const struct diagnosis *d, const char *command)
{
    return !d->reader ||
           !user_check_command(d->reader, command_named(command), &(struct cmd_args){0}, 0).kind;
}

bool doctor_may_name(const struct diagnosis *d, uint8_t db, const uint8_t *key, size_t size)
{
    return size && d->reader && user_may_read(d->reader, db, bytes_of(key, size));
}

bool doctor_need_permission(struct diagnosis *d, enum finding_kind kind, const char *command)
{
    if (doctor_may_run(d, command)) return true;
    doctor_add(d, kind, SEVERITY_UNCHECKED, d->self, "the user lacks the permission +%s", command);
    return false;
}
