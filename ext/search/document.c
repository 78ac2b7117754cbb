#include "ext/search/document.h"
#include "redis/encoding/fields.h"
#include "redis/types/json.h"

bool document_open(struct document *d, struct view *v, const struct schema *s,
                   const struct object *o, int64_t now_ms)
{
    *d = (struct document){.view = v, .object = *o, .now_ms = now_ms, .expire_ms = o->expire_ms};
    if (v->missed || o->type != (s->on_json ? OBJECT_JSON : OBJECT_HASH)) return false;
    if (!s->on_json) return true;
    size_t memory = v->memory;
    bool loaded = json_document_get(v, o, &d->scratch, &d->root);
    d->charged = v->memory - memory;
    return loaded;
}

bool document_load(struct document *d, struct view *v, const struct schema *s, struct bytes key,
                   int64_t now_ms)
{
    struct object o;
    if (object_get_stored(v, 0, key, &o) == OBJECT_OK) return document_open(d, v, s, &o, now_ms);
    *d = (struct document){.view = v};
    return false;
}

void document_close(struct document *d)
{
    view_frees(d->view, d->charged);
    d->charged = 0;
    buf_deinit(&d->scratch);
}

bool document_each(struct document *d, struct bytes source, const struct jpath *path,
                   jpath_each *each, void *ctx)
{
    struct view *v = d->view;
    if (d->object.type == OBJECT_JSON) {
        struct jv_meter meter = d->meter ? *d->meter : json_view_meter(v);
        return (!path || jpath_select(path, d->root, &meter, each, ctx)) && !v->missed;
    }
    struct bytes value;
    int64_t ms;
    if (fields_get_stored(v, &d->object, source, &value, &ms) != VIEW_FOUND) return !v->missed;
    if (ms >= 0 && ms < d->now_ms) return true;
    if (ms >= 0 && (d->expire_ms < 0 || ms < d->expire_ms)) d->expire_ms = ms;
    (void)each(ctx, value);
    return !v->missed;
}

struct first_value {
    struct bytes value;
    bool found;
};

static bool keep_first(void *ctx, struct bytes value)
{
    *(struct first_value *)ctx = (struct first_value){value, true};
    return false;
}

static bool keep_first_not_null(void *ctx, struct bytes value)
{
    return jv_type_of(value) == JV_NULL || keep_first(ctx, value);
}

bool document_get(struct document *d, struct bytes source, const struct jpath *path,
                  struct bytes *value)
{
    struct first_value first = {0};
    bool complete = document_each(d, source, path, path ? keep_first_not_null : keep_first, &first);
    *value = first.value;
    return complete && first.found;
}
