/* The compact hashes of Redis 8.10, which store their field names apart from their values. A file
 * refers to a *template* of names by its id, whereas a DUMP payload has the names itself.
 *
 *   RDB_OP_TEMPLATE              id (length), count (length), names (strings)
 *   RDB_COMPACT_BY_ID            id (length), values (strings)
 *   RDB_COMPACT_LISTPACK_BY_ID   a listpack of the id and the values
 *   RDB_COMPACT                  names, values (strings)
 *   RDB_COMPACT_LISTPACK         names, a listpack of a meaningless id and the values
 *   names                        0 and a listpack | 1, count (length) and strings */
#include "rdb/read_internal.h"

enum { NAMES_LISTPACK, NAMES_STRINGS };

static struct rdb_pack get_listpack(struct rdb_parse *p)
{
    return rdb_pack_of(RDB_PACK_LISTPACK, rdb_get_string(&p->in, &p->pack));
}

/* Appends the names to `out` as blobs. */
static bool read_names(struct rdb_parse *p, uint64_t form, struct buf *out)
{
    if (form == NAMES_STRINGS) {
        for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--)
            buf_blob(out, rdb_get_string(&p->in, &p->plain[0]));
    } else if (form == NAMES_LISTPACK) {
        struct rdb_pack pack = get_listpack(p);
        for (struct bytes name; rdb_pack_next(&pack, &name);) buf_blob(out, name);
        p->in.bad |= pack.in.bad;
    }
    p->in.bad |= !out->size;
    return rdb_check_reader(p, &p->in, "the template of a hash");
}

bool rdb_read_template(struct rdb_parse *p)
{
    SCOPED_BUF names = {0};
    uint64_t id = rdb_get_length(&p->in);
    if (!read_names(p, NAMES_STRINGS, &names)) return false;
    if (map_get(&p->template_at, id)) return rdb_fail(p, "two hash templates have the same id");
    map_put(&p->template_at, id, (void *)(uintptr_t)(p->templates.size + 1));
    buf_blob(&p->templates, buf_bytes(&names));
    return true;
}

static bool find_template(struct rdb_parse *p, uint64_t id, struct bytes *names)
{
    uintptr_t at = (uintptr_t)map_get(&p->template_at, id);
    struct reader all = reader_of(buf_bytes(&p->templates));
    if (!at) return rdb_fail(p, "a hash refers to a template that the dump does not define");
    (void)reader_take(&all, at - 1);
    *names = reader_blob(&all);
    return true;
}

/* Reads the values from `pack`, or from the input if that is NULL. */
static bool read_values(struct rdb_parse *p, struct bytes names, struct rdb_pack *pack)
{
    for (struct reader r = reader_of(names); reader_remaining(&r) && !p->in.bad;) {
        struct bytes value = pack ? BYTES("") : rdb_get_string(&p->in, &p->plain[0]);
        p->in.bad |= pack && !rdb_pack_next(pack, &value);
        if (!p->in.bad && !rdb_put_field(p, reader_blob(&r), value, 0)) return false;
    }
    p->in.bad |= pack && !rdb_pack_ends(pack);
    return rdb_check_reader(p, &p->in, "a compact hash");
}

bool rdb_read_compact_hash(struct rdb_parse *p, uint8_t type)
{
    SCOPED_BUF own_names = {0};
    bool by_id = type == RDB_COMPACT_BY_ID || type == RDB_COMPACT_LISTPACK_BY_ID;
    bool packed = type == RDB_COMPACT_LISTPACK || type == RDB_COMPACT_LISTPACK_BY_ID;
    struct rdb_pack pack = {0};
    int64_t id = 0;
    if (!by_id && !read_names(p, rdb_get_length(&p->in), &own_names)) return false;
    if (packed) {
        pack = get_listpack(p);
        p->in.bad |= !rdb_pack_number(&pack, &id);
    } else if (by_id) {
        id = (int64_t)rdb_get_length(&p->in);
    }
    struct bytes names = buf_bytes(&own_names);
    return rdb_check_reader(p, &p->in, "a compact hash") &&
           (!by_id || find_template(p, (uint64_t)id, &names)) &&
           read_values(p, names, packed ? &pack : NULL);
}
