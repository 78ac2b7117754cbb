#include "ext/transfer/migrate/stale_keys.h"

#include "base/assert.h"

static struct stale_key read_entry(struct reader *r)
{
    struct stale_key key = {.database = reader_varint(r)};
    key.refused = reader_bounded(r, 1);
    key.name = reader_blob(r);
    return key;
}

bool stale_keys_next(const struct stale_keys *s, size_t *at, struct stale_key *key)
{
    if (*at >= s->size) return false;
    struct reader r = reader_of(bytes_of(s->entries + *at, s->size - *at));
    *key = read_entry(&r);
    ASSERT(!r.bad); /* Only stale_keys_add writes entries. */
    *at = (size_t)(r.at - s->entries);
    return true;
}

/* Returns true if the key is listed. Its entry then occupies the bytes from *begin to *end. */
static bool find(const struct stale_keys *s, uint64_t database, struct bytes name, size_t *begin,
                 size_t *end)
{
    struct stale_key key;
    for (*begin = *end = 0; stale_keys_next(s, end, &key); *begin = *end)
        if (key.database == database && bytes_equal(key.name, name)) return true;
    return false;
}

bool stale_keys_has(const struct stale_keys *s, uint64_t database, struct bytes name)
{
    size_t begin, end;
    return find(s, database, name, &begin, &end);
}

void stale_keys_remove(struct stale_keys *s, uint64_t database, struct bytes name)
{
    size_t begin, end;
    if (!find(s, database, name, &begin, &end)) return;
    memmove(s->entries + begin, s->entries + end, s->size - end);
    s->size -= (uint32_t)(end - begin);
    s->count--;
    ASSERT(!s->count == !s->size);
}

void stale_keys_add(struct stale_keys *s, struct stale_key key)
{
    stale_keys_remove(s, key.database, key.name);
    size_t size = varint_size(key.database) + 1 + varint_size(key.name.size) + key.name.size;
    if (size > sizeof s->entries - s->size) {
        s->unlisted++;
        return;
    }
    uint8_t *at = varint_write(s->entries + s->size, key.database);
    at = varint_write(varint_write(at, key.refused), key.name.size);
    if (key.name.size) memcpy(at, key.name.data, key.name.size);
    ASSERT(at + key.name.size == s->entries + s->size + size);
    s->size += (uint32_t)size;
    s->count++;
}

void stale_keys_encode(const struct stale_keys *s, struct buf *out)
{
    if (!stale_keys_total(s)) return;
    buf_varint(out, s->unlisted);
    buf_blob(out, bytes_str(s->cause));
    buf_append(out, s->entries, s->size);
}

bool stale_keys_decode(struct stale_keys *s, struct bytes in)
{
    *s = (struct stale_keys){0};
    if (!in.size) return true;
    struct reader r = reader_of(in);
    s->unlisted = reader_bounded(&r, INT64_MAX);
    struct bytes cause = reader_blob(&r);
    bool fits = cause.size < sizeof s->cause && reader_remaining(&r) <= sizeof s->entries;
    if (fits && cause.size) memcpy(s->cause, cause.data, cause.size);
    while (fits && !r.bad && reader_remaining(&r)) stale_keys_add(s, read_entry(&r));
    if (fits && !r.bad) return true;
    *s = (struct stale_keys){0};
    return false;
}
