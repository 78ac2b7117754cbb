/* The commands that change and list the catalog. */
#include "ext/search/manage.h"
#include "rdb/format.h"
#include "redis/acl/user.h"
#include "ext/search/index_state.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"
#include "redis/protocol/lost_keys_error.h"

#define ERR_UNKNOWN_INDEX "Unknown index name"
/* One purge asks the groups for the progress of at most this many altered indexes. */
#define PROGRESS_READS_MAX 4

/* ---- editing the catalog ---- */

/* A copy of the catalog. An entry with the id 0 has been removed. */
struct edit {
    struct view *view;
    uint32_t next_id;
    struct buf copy, entries;
};

#define EDIT_FOR_EACH(edit, e)                                                                     \
    for (struct catalog_entry *e = (void *)(edit)->entries.data;                                   \
         e && (uint8_t *)e < (edit)->entries.data + (edit)->entries.size; e++)

static void edit_deinit(struct edit *edit)
{
    buf_deinit(&edit->copy);
    buf_deinit(&edit->entries);
}

static bool edit_begin(struct view *v, struct edit *edit)
{
    struct catalog c;
    struct catalog_entry e;
    *edit = (struct edit){v};
    if (!catalog_read(v, &c)) return false;
    edit->next_id = c.next_id;
    edit->copy = buf_copy(c.entries);
    for (struct reader r = reader_of(buf_bytes(&edit->copy)); catalog_next(&r, &e);)
        buf_append(&edit->entries, &e, sizeof e);
    return true;
}

/* Returns the index with this name or alias that has not been dropped, or NULL. */
static struct catalog_entry *edit_find(const struct edit *edit, struct bytes name)
{
    EDIT_FOR_EACH (edit, e)
        if (!e->dropped_ms && (bytes_equal(e->name, name) || catalog_has_alias(e, name))) return e;
    return NULL;
}

static void edit_store(const struct edit *edit, struct reply *out)
{
    struct view *v = edit->view;
    struct scatter_parts groups = {0};
    SCOPED_BUF key = {0};
    SCOPED_BUF row = {0};
    catalog_put_head(&row, edit->next_id);
    EDIT_FOR_EACH (edit, e)
        if (e->id) catalog_put_entry(&row, e);
    for (uint32_t i = 0, all = scatter_lock_catalog(v, &groups); all && i < groups.count; i++) {
        keys_kind(&key, groups.part[i].slot_lo, KEYS_INDEX_CATALOG);
        view_put(v, buf_bytes(&key), buf_bytes(&row));
    }
    scatter_parts_deinit(&groups);
    if (!v->missed) reply_ok(out);
}

/* Returns true if the entries fit, and the owner leaves at least as much to others as it uses. */
static bool is_within_limits(const struct edit *edit, uint32_t owner)
{
    size_t count = 0, bytes = 0;
    EDIT_FOR_EACH (edit, e) {
        size_t times = !e->id ? 0 : 1u + (e->owner == owner);
        count += times;
        bytes += times * (32 + e->definition.size + e->aliases.size);
    }
    return count <= CATALOG_INDEXES_MAX && bytes <= CATALOG_BYTES_MAX;
}

/* Stores a catalog in which the indexes of `owner` have grown. Dropped indexes make room. */
static void edit_store_grown(struct edit *edit, uint32_t owner, struct reply *out)
{
    bool fits = is_within_limits(edit, owner);
    EDIT_FOR_EACH (edit, e)
        if (!fits && e->dropped_ms && !e->replaced) e->id = 0;
    if (edit->next_id > INT32_MAX)
        reply_error(out,
                    "ERR the cluster has used all its index ids; export the data to a new cluster");
    else if (!is_within_limits(edit, owner))
        reply_failf(out, FAILURE_LIMIT,
                    "a cluster can have %u indexes with definitions of %u MiB, and one user at "
                    "most as much of that as remains free; drop an index first",
                    CATALOG_INDEXES_MAX, CATALOG_BYTES_MAX >> 20);
    else
        edit_store(edit, out);
}

static void mark_dropped(const struct view *v, struct catalog_entry *e, bool replaced)
{
    e->dropped_ms = v->now_ms > 0 ? v->now_ms : 1;
    e->replaced = replaced;
    e->aliases = (struct bytes){0};
}

/* Adds an index, or revives a dropped one with the same definition. Removes the other dropped ones
 * with its name, except a replaced one. */
static void edit_add(struct edit *edit, const struct schema *s, struct catalog_entry added)
{
    bool revived = false;
    added = (struct catalog_entry){
        edit->next_id++, 0, s->name, s->definition, edit->view->now_ms, added.aliases, added.owner};
    EDIT_FOR_EACH (edit, e) {
        if (!e->id || e->replaced || !bytes_equal(e->name, s->name)) continue;
        if (revived || !bytes_equal(e->definition, s->definition)) {
            e->id = 0;
            continue;
        }
        *e = (struct catalog_entry){
            e->id, 0, e->name, e->definition, e->created_ms, added.aliases, added.owner};
        revived = true;
    }
    if (!revived) buf_append(&edit->entries, &added, sizeof added);
}

/* ---- FT.CREATE and FT.ALTER ---- */

/* Parses a definition that consists of `head` and the arguments from number `first` on. Returns
 * NULL after an error reply. */
static struct schema *parse_definition(const char *command, struct bytes head,
                                       const struct cmd_args *a, uint32_t first, struct reply *out)
{
    SCOPED_BUF definition = buf_copy(head);
    SCOPED_BUF error = {0};
    /* schema_parse rejects a definition that was cut, because it is too long. */
    for (uint32_t i = first; i < a->count && definition.size <= SCHEMA_BYTES_MAX; i++)
        buf_blob(&definition,
                 bytes_of(a->v[i].data,
                          a->v[i].size < SCHEMA_BYTES_MAX ? a->v[i].size : SCHEMA_BYTES_MAX));
    struct schema *s = schema_parse(buf_bytes(&definition), &error);
    size_t skipped = strlen("ERR FT.CREATE");
    if (!s)
        reply_errorf(out, "ERR %s%.*s", command, (int)(error.size - skipped),
                     (const char *)error.data + skipped);
    return s;
}

static void create(struct view *v, const struct cmd_args *a, const struct schema *s,
                   struct reply *out)
{
    struct edit edit;
    uint32_t owner = v->user ? v->user->id : 0;
    if (v->db) return reply_error(out, "Cannot create index on db != 0");
    if (!catalog_permits(v, a, s, CATALOG_WRITES, out) || !edit_begin(v, &edit)) return;
    if (edit_find(&edit, s->name)) {
        reply_error(out, "Index already exists");
    } else if (v->lost_groups) {
        reply_lost_keys(out, "build an index");
    } else if (catalog_permits_name(v, a, s->name, out)) {
        edit_add(&edit, s, (struct catalog_entry){.owner = owner});
        edit_store_grown(&edit, owner, out);
    }
    edit_deinit(&edit);
}

void ft_create(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct schema *s = parse_definition("FT.CREATE", BYTES(""), a, 1, out);
    if (s) create(v, a, s, out);
    schema_free(s);
}

/* The present index answers searches until the new one is built. If it is still being built itself,
 * the index that it has replaced continues to do so. The catalog is locked first, so that no search
 * can find it complete after this command has not. */
static void replace(struct view *v, struct index_state *old, const struct schema *s,
                    struct reply *out)
{
    struct scatter_parts groups = {0};
    struct edit edit;
    if (v->lost_groups) return reply_lost_keys(out, "rebuild the index");
    bool locked = scatter_lock_catalog(v, &groups);
    scatter_parts_deinit(&groups);
    if (!locked || !index_state_read(v, old, STATE_PROGRESS, false) || !edit_begin(v, &edit))
        return;
    struct catalog_entry *present = edit_find(&edit, s->name), before = *present;
    bool serves = !old->counts.slots_pending;
    EDIT_FOR_EACH (&edit, e)
        if (serves && bytes_equal(e->name, s->name)) e->replaced = false;
    mark_dropped(v, present, serves);
    edit_add(&edit, s, before);
    edit_store_grown(&edit, before.owner, out);
    edit_deinit(&edit);
}

/* SKIPINITIALSCAN has no effect, because a search is always complete. */
void ft_alter(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct index_state old = {0};
    uint32_t at = 2 + bytes_equal_nocase(a->v[2], "skipinitialscan");
    if (!bytes_equal_nocase(a->v[at], "schema") || !bytes_equal_nocase(a->v[at + 1], "add"))
        return reply_error(out, "ERR FT.ALTER needs SCHEMA ADD and the new fields");
    if (index_state_open(v, a, ERR_UNKNOWN_INDEX, CATALOG_WRITES, &old, out)) {
        struct schema *s = parse_definition("FT.ALTER", old.schema->definition, a, at + 2, out);
        /* A name that is also an option would change the last field instead. */
        bool adds = s && s->field_count > old.schema->field_count &&
                    s->field[old.schema->field_count].source.data - s->definition.data <=
                        (ptrdiff_t)(old.schema->definition.size + varint_size(a->v[at + 2].size));
        if (adds) replace(v, &old, s, out);
        if (s && !adds)
            reply_error(out, "ERR FT.ALTER needs a field's name and type after SCHEMA ADD");
        schema_free(s);
    }
    index_state_deinit(v, &old);
}

/* ---- aliases ---- */

/* Returns false after a miss or an error reply. */
static bool may_change(struct view *v, const struct cmd_args *a, const struct catalog_entry *e,
                       struct reply *out)
{
    struct schema *s = catalog_schema(v, e);
    bool permitted = s && catalog_permits(v, a, s, CATALOG_WRITES, out);
    schema_free(s);
    return permitted;
}

/* Moves an alias between two indexes, either of which may be NULL. */
static void move_alias(struct edit *edit, const struct cmd_args *a, struct catalog_entry *from,
                       struct catalog_entry *to, struct reply *out)
{
    SCOPED_BUF kept = {0};
    SCOPED_BUF grown = {0};
    if ((from && !may_change(edit->view, a, from, out)) ||
        (to && !may_change(edit->view, a, to, out)))
        return;
    for (struct reader r = reader_of(from ? from->aliases : BYTES("")); reader_remaining(&r);) {
        struct bytes alias = reader_blob(&r);
        if (!bytes_equal(alias, a->v[1])) buf_blob(&kept, alias);
    }
    if (from) from->aliases = buf_bytes(&kept);
    if (!to) return edit_store(edit, out);
    buf_append_bytes(&grown, to->aliases);
    buf_blob(&grown, a->v[1]);
    to->aliases = buf_bytes(&grown);
    edit_store_grown(edit, to->owner, out);
}

static void set_alias(struct view *v, const struct cmd_args *a, bool replaces, struct reply *out)
{
    struct edit edit;
    if (!edit_begin(v, &edit)) return;
    struct catalog_entry *from = edit_find(&edit, a->v[1]), *to = edit_find(&edit, a->v[2]);
    if (!to || !bytes_equal(to->name, a->v[2]))
        reply_error(out, ERR_UNKNOWN_INDEX " (or name is an alias itself)");
    else if (from && bytes_equal(from->name, a->v[1]))
        reply_error(out, "Alias conflicts with an existing index name");
    else if (from && !replaces)
        reply_error(out, "Alias already exists");
    else if (a->v[1].size > SCHEMA_NAME_MAX)
        reply_failf(out, FAILURE_LIMIT, "an alias may have at most %d bytes", SCHEMA_NAME_MAX);
    else if (from || catalog_permits_name(v, a, a->v[1], out))
        move_alias(&edit, a, from, to, out);
    edit_deinit(&edit);
}

void ft_aliasadd(struct view *v, const struct cmd_args *a, struct reply *out)
{
    set_alias(v, a, false, out);
}

void ft_aliasupdate(struct view *v, const struct cmd_args *a, struct reply *out)
{
    set_alias(v, a, true, out);
}

void ft_aliasdel(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct edit edit;
    if (!edit_begin(v, &edit)) return;
    struct catalog_entry *from = edit_find(&edit, a->v[1]);
    if (from && catalog_has_alias(from, a->v[1]))
        move_alias(&edit, a, from, NULL, out);
    else
        reply_error(out, "Alias does not exist");
    edit_deinit(&edit);
}

/* ---- FT._LIST ---- */

/* Replies with the records that a dump file has for the indexes. */
static void reply_dump(struct view *v, const struct cmd_args *a, const struct catalog *c,
                       struct reply *out)
{
    struct catalog_entry e;
    SCOPED_BUF records = {0};
    bool permitted = true;
    for (struct reader r = reader_of(c->entries); permitted && catalog_next(&r, &e);) {
        if (e.dropped_ms) continue;
        struct schema *s = catalog_schema(v, &e);
        permitted = s && catalog_permits(v, a, s, CATALOG_READS, out);
        schema_free(s);
        rdb_put_index(&records, e.definition, e.aliases);
    }
    if (permitted) reply_bulk(out, buf_bytes(&records));
}

static bool may_list(struct view *v, const struct cmd_args *a, const struct catalog_entry *e)
{
    if (!v->user) return true;
    struct schema *s = catalog_schema(v, e);
    bool permitted = s && catalog_permits(v, a, s, CATALOG_READS, NULL);
    schema_free(s);
    return permitted;
}

void ft_list(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct catalog c;
    struct catalog_entry e;
    size_t count = 0, start = out->out->size;
    if (a->count > 2 || (a->count == 2 && !bytes_equal_nocase(a->v[1], "dump")))
        return reply_error(out, ERR_SYNTAX);
    if (!catalog_read(v, &c)) return;
    if (a->count == 2) return reply_dump(v, a, &c, out);
    for (struct reader r = reader_of(c.entries); catalog_next(&r, &e);) {
        if (e.dropped_ms || !may_list(v, a, &e)) continue;
        reply_bulk(out, e.name);
        count++;
    }
    size_t end = out->out->size;
    reply_set(out, count);
    reply_move_header(out, end, start);
}

/* ---- SYNOD FT-PURGE ---- */

/* Returns true if the index that has replaced `e` may still be incomplete. */
static bool still_serves(struct edit *edit, const struct catalog_entry *e, uint32_t *reads)
{
    const struct catalog_entry *successor = e->replaced ? edit_find(edit, e->name) : NULL;
    if (!successor) return false;
    struct index_state s = {*successor};
    bool serves = ++*reads > PROGRESS_READS_MAX ||
                  !index_state_read(edit->view, &s, STATE_PROGRESS, false) ||
                  s.counts.slots_pending;
    index_state_deinit(edit->view, &s);
    return serves;
}

void ft_purge(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct edit edit;
    int64_t purge_ms;
    uint32_t reads = 0;
    bool changed = false;
    if (!bytes_to_i64(a->v[2], &purge_ms)) return reply_error(out, ERR_NOT_INTEGER);
    if (!edit_begin(v, &edit)) return;
    EDIT_FOR_EACH (&edit, e) {
        if (!e->dropped_ms || e->dropped_ms > purge_ms || still_serves(&edit, e, &reads)) continue;
        e->id = 0;
        changed = true;
    }
    changed ? edit_store(&edit, out) : reply_ok(out);
    edit_deinit(&edit);
}

/* ---- FT.DROPINDEX ---- */

/* The index has not seen the transaction's own writes, so their keys are checked again. */
static void delete_keys(struct view *v, struct index_state *s)
{
    struct record_parts parts = {0};
    struct lookahead ahead = {0};
    struct object o;
    doc_set_write(&s->changed, &s->blobs);
    struct reader r = reader_of(buf_bytes(&s->blobs));
    for (struct reader all = r; reader_remaining(&all);)
        (void)view_touch(v, reader_blob(&all), true);
    while (reader_remaining(&r) && lookahead_continue(v, &ahead)) {
        if (object_peek(v, reader_blob(&r), &o) == OBJECT_MISSED) continue;
        if (o.type != (s->schema->on_json ? OBJECT_JSON : OBJECT_HASH)) continue;
        if (!doc_set_find(&s->changed, o.key) ||
            record_build(v, s->schema, &o, 0, &parts) == RECORD_BUILT)
            object_delete(v, &o);
    }
    lookahead_end(v, &ahead);
    record_parts_deinit(&parts);
}

/* Returns true if s->blobs has the keys of all documents. Otherwise deletes those that it has, or
 * replies with an error. */
static bool list_documents(struct view *v, struct index_state *s, bool locks, struct reply *out)
{
    static const char building[] = "FT.DROPINDEX DD needs a complete index, and this one "
                                   "is still being built; see percent_indexed in FT.INFO";
    uint64_t count = 0;
    if (!view_require_coordinator(v) || !index_state_read(v, s, STATE_KEYS, locks)) return false;
    if (s->counts.slots_pending) {
        s->is_new ? reply_failf(out, FAILURE_TRYAGAIN, "%s", building)
                  : scatter_retry(v, out, building);
        return false;
    }
    for (struct reader r = reader_of(buf_bytes(&s->blobs)); reader_blob(&r), !r.bad;) count++;
    if (count == s->counts.documents) return true;
    if (v->ends_transaction) {
        delete_keys(v, s);
        reply_fail(out, FAILURE_PARTLY_DONE);
    } else {
        reply_failf(out, FAILURE_LIMIT,
                    "the index has too many documents for DD inside a transaction or script; send "
                    "the command alone");
    }
    return false;
}

/* Returns true if no document remains. Only the last transaction locks the prefixes, because a
 * series of such locks would stop all writers. */
static bool delete_documents(struct view *v, struct index_state *s, struct reply *out)
{
    if (v->ends_transaction && !list_documents(v, s, false, out)) return false;
    if (!list_documents(v, s, true, out)) return false;
    delete_keys(v, s);
    return !v->missed;
}

static void drop(struct view *v, struct bytes name, struct reply *out)
{
    struct edit edit;
    if (!edit_begin(v, &edit)) return;
    EDIT_FOR_EACH (&edit, e)
        if (bytes_equal(e->name, name) && (!e->dropped_ms || e->replaced))
            mark_dropped(v, e, false);
    edit_store(&edit, out);
    edit_deinit(&edit);
}

/* The word `option` reverses `deletes`. Older versions of redis-py send it empty to omit it. */
static void drop_named(struct view *v, const struct cmd_args *a, const char *option, bool deletes,
                       struct reply *out)
{
    struct index_state s = {0};
    bool has_option = a->count > 2 && a->v[2].size;
    if (a->count > 3 || (has_option && !bytes_equal_nocase(a->v[2], option)))
        return reply_error(out, ERR_SYNTAX);
    deletes ^= has_option;
    if (index_state_open(v, a, "Unknown Index name", deletes ? CATALOG_DELETES : CATALOG_WRITES, &s,
                         out) &&
        (!deletes || delete_documents(v, &s, out)))
        drop(v, s.schema->name, out);
    index_state_deinit(v, &s);
}

void ft_dropindex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    drop_named(v, a, "dd", false, out);
}

void ft_drop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    drop_named(v, a, "keepdocs", true, out);
}
