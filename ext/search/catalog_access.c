#include "ext/search/catalog_access.h"
#include "redis/acl/users.h"

/* A stored definition was accepted once, so only another release can fail to parse it. */
struct schema *catalog_schema(struct view *v, const struct catalog_entry *e)
{
    SCOPED_BUF error = {0};
    if (!view_work(v, 50 * e->definition.size)) return NULL;
    struct schema *s = schema_parse(e->definition, &error);
    if (!s) view_refuse(v, VIEW_INTERNAL_ERROR);
    return s;
}

struct schema *catalog_open(struct view *v, struct bytes name, uint32_t *id)
{
    struct catalog c;
    struct catalog_entry e;
    if (!catalog_read(v, &c) || !catalog_find(&c, name, &e)) return NULL;
    *id = e.id;
    return catalog_schema(v, &e);
}

/* Returns true if the user has the access `need` to all prefixes. Otherwise sets *denied to one. */
static bool covers_prefixes(const struct user *u, const struct schema *s, unsigned need,
                            struct bytes *denied)
{
    for (struct reader r = reader_of(s->prefixes); reader_remaining(&r);) {
        *denied = reader_blob(&r);
        if (!user_may_access_prefix(u, need, *denied)) return false;
    }
    return true;
}

static bool may_delete(const struct user *u, struct bytes key)
{
    const struct cmd_args a = {(struct bytes[]){BYTES("del"), key}, 2};
    return !user_check_command(u, command_named("del"), &a, 0).kind ||
           !user_check_command(u, command_named("unlink"), &a, 0).kind;
}

/* An index without a prefix has all hashes or documents of the database. */
static bool may_delete_all(const struct user *u, const struct schema *s)
{
    const struct cmd_args a = {(struct bytes[]){BYTES("delmatch"), BYTES("*")}, 2};
    for (struct reader r = reader_of(s->prefixes); reader_remaining(&r);)
        if (!reader_blob(&r).size)
            return !user_check_command(u, command_named("delmatch"), &a, 0).kind;
    return true;
}

bool catalog_permits(struct view *v, const struct cmd_args *a, const struct schema *s,
                     enum catalog_access access, struct reply *out)
{
    if (!v->user) return true;
    const struct command *c = command_find(a, NULL);
    struct bytes prefix = BYTES("");
    const char *missing = NULL;
    for (uint32_t i = 0; i < v->user->selectors; i++) {
        struct user one = {.selector = &v->user->selector[i], .selectors = 1};
        if (user_check_command(&one, c, a, 0).kind) continue;
        if (!covers_prefixes(&one, s, access ? ACL_ACCESS_READ_WRITE : ACL_ACCESS_READ, &prefix))
            continue;
        if (access != CATALOG_DELETES) return true;
        missing = !may_delete(&one, prefix)  ? "del"
                  : !may_delete_all(&one, s) ? "delmatch *"
                                             : NULL;
        if (!missing) return true;
    }
    if (out && missing)
        reply_failf(out, FAILURE_NOPERM,
                    "User %s has no permissions to run the '%s' command, which deleting "
                    "this index's documents needs",
                    v->user->name, missing);
    else if (out)
        reply_failf(out, FAILURE_NOPERM,
                    "User %s has no permissions to %s all keys of the index; it needs a key "
                    "pattern that covers '%.*s*'",
                    v->user->name, access ? "read and write" : "read", (int)prefix.size,
                    (const char *)prefix.data);
    return false;
}

/* ---- names ---- */

/* Returns true if the user may use `command` and write the key `name`, or all keys `name:*`. */
static bool has_name(const struct user *u, const char *command, struct bytes name)
{
    const struct command *c = command_named(command);
    SCOPED_BUF prefix = buf_copy(name);
    buf_u8(&prefix, ':');
    return user_may_use(u, c, 1, ACL_ACCESS_WRITE, name, USER_KEY) ||
           user_may_use(u, c, 1, ACL_ACCESS_WRITE, buf_bytes(&prefix), USER_KEYS_WITH_PREFIX);
}

static bool owns_name(struct view *v, const struct user *u, struct bytes name)
{
    for (uint32_t i = 0; i < u->selectors; i++)
        if (!view_work(v, 500 + u->selector[i].keys.size * (4 + name.size))) return false;
    return has_name(u, "ft.create", name) || has_name(u, "ft.search", name);
}

static bool a_tenant_owns_name(struct view *v, struct bytes name)
{
    const struct users *all = v->user->owner;
    for (uint32_t i = 0; all && i < all->count && !v->missed; i++)
        if (!user_may_access_prefix(all->user[i], ACL_ACCESS_WRITE, BYTES("")) &&
            owns_name(v, all->user[i], name))
            return true;
    return false;
}

/* Returns false if a dropped index has the name, and the user may not change it. */
static bool may_replace_dropped(struct view *v, const struct cmd_args *a, struct bytes name)
{
    struct catalog c;
    struct catalog_entry e;
    bool permitted = catalog_read(v, &c);
    for (struct reader r = reader_of(permitted ? c.entries : BYTES(""));
         permitted && catalog_next(&r, &e);) {
        if (!bytes_equal(e.name, name)) continue;
        struct schema *s = catalog_schema(v, &e);
        permitted = s && catalog_permits(v, a, s, CATALOG_WRITES, NULL);
        schema_free(s);
    }
    return permitted;
}

bool catalog_permits_name(struct view *v, const struct cmd_args *a, struct bytes name,
                          struct reply *out)
{
    bool permitted = !v->user || owns_name(v, v->user, name) ||
                     (!a_tenant_owns_name(v, name) && may_replace_dropped(v, a, name));
    if (!permitted && !v->missed)
        reply_failf(out, FAILURE_NOPERM,
                    "User %s has no permissions to use the name '%.*s', which belongs to another "
                    "user; choose a name that matches one of its own key patterns",
                    v->user->name, (int)(name.size < 64 ? name.size : 64), (const char *)name.data);
    return permitted && !v->missed;
}
