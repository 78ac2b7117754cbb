#include "ext/search/catalog_access.h"
#include "redis/acl/user.h"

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
