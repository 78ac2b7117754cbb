#include "ring/parameters.h"

bool parameters_next(struct reader *list, struct parameter *out)
{
    if (!reader_remaining(list)) return false;
    out->name = reader_blob(list);
    out->value = reader_blob(list);
    return !list->bad;
}

bool parameters_find(struct bytes list, struct bytes name, struct bytes *value)
{
    struct parameter p;
    for (struct reader r = reader_of(list); parameters_next(&r, &p);)
        if (bytes_equal(p.name, name)) return *value = p.value, true;
    return false;
}

void parameters_append(struct buf *list, struct bytes name, struct bytes value)
{
    buf_blob(list, name);
    buf_blob(list, value);
}

void parameters_update(struct buf *list, struct bytes set, struct bytes removed)
{
    struct buf result = {0};
    struct parameter p;
    struct bytes unused;
    for (struct reader r = reader_of(buf_bytes(list)); parameters_next(&r, &p);)
        if (!parameters_find(set, p.name, &unused) && !parameters_find(removed, p.name, &unused))
            parameters_append(&result, p.name, p.value);
    for (struct reader r = reader_of(set); parameters_next(&r, &p);)
        parameters_append(&result, p.name, p.value);
    buf_deinit(list);
    *list = result;
}
