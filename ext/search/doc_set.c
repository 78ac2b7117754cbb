#include "ext/search/doc_set.h"

#include "base/mem.h"
#include "redis/encoding/change.h"

#include <stdlib.h>

void doc_set_deinit(struct view *v, struct doc_set *s)
{
    view_frees(v, s->charged);
    mem_free(s->item);
    buf_deinit(&s->added);
    *s = (struct doc_set){0};
}

bool doc_set_add(struct view *v, struct doc_set *s, struct bytes key, double distance)
{
    /* A buffer may have twice its size, and the charge also covers doc_set_write. */
    size_t size = sizeof *s->item + 3 * (key.size + sizeof distance);
    s->charged += size;
    if (!view_allocates(v, size) || !view_work(v, 20 + key.size / 8)) return false;
    buf_blob(&s->added, key);
    buf_append(&s->added, &distance, sizeof distance);
    s->count++;
    return true;
}

static int compare_keys(const void *a, const void *b)
{
    return bytes_compare(((const struct keyed *)a)->key, ((const struct keyed *)b)->key);
}

bool doc_set_seal(struct view *v, struct doc_set *s)
{
    size_t added = s->count;
    s->count = 0;
    if (!added || !view_sorts(v, added)) return !v->missed;
    struct reader r = reader_of(buf_bytes(&s->added));
    s->item = mem_alloc(added * sizeof *s->item);
    for (size_t i = 0; i < added; i++) {
        s->item[i].key = reader_blob(&r);
        memcpy(&s->item[i].distance, reader_take(&r, sizeof(double)).data, sizeof(double));
    }
    qsort(s->item, added, sizeof *s->item, compare_keys);
    for (size_t i = 0; i < added; i++)
        if (!i || compare_keys(&s->item[i], &s->item[s->count - 1]))
            s->item[s->count++] = s->item[i];
    return true;
}

bool doc_set_read(struct view *v, struct doc_set *s, struct bytes blobs)
{
    for (struct reader r = reader_of(blobs); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        if (r.bad || !doc_set_add(v, s, key, 0)) break;
    }
    return doc_set_seal(v, s);
}

bool doc_set_add_changes(struct view *v, struct doc_set *s, const struct schema *index)
{
    struct key_change c;
    if (!view_work(v, v->effects.size / 4)) return false;
    for (struct changes list = changes_of(buf_bytes(&v->effects)); changes_next(&list, &c);)
        if (c.kind != CHANGE_WIPED && c.db == 0 && schema_covers(index, c.key) &&
            !doc_set_add(v, s, c.key, 0))
            return false;
    return doc_set_seal(v, s);
}

void doc_set_remove(struct doc_set *s, const struct doc_set *others)
{
    size_t count = s->count;
    s->count = 0;
    for (size_t i = 0; i < count; i++)
        if (!doc_set_find(others, s->item[i].key)) s->item[s->count++] = s->item[i];
}

void doc_set_write(const struct doc_set *s, struct buf *blobs)
{
    for (size_t i = 0; i < s->count; i++) buf_blob(blobs, s->item[i].key);
}

const struct keyed *doc_set_find(const struct doc_set *s, struct bytes key)
{
    struct keyed wanted = {key, 0};
    return s->count ? bsearch(&wanted, s->item, s->count, sizeof wanted, compare_keys) : NULL;
}
