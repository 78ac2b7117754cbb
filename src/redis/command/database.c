#include "redis/command/database.h"
#include "shard/key_layout.h"

bool database_parse(struct bytes text, uint8_t count, uint8_t *db, struct reply *out)
{
    int64_t n;
    if (!bytes_to_i64(text, &n)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    if (n < 0 || n >= count) {
        reply_error(out, "ERR DB index is out of range");
        return false;
    }
    *db = (uint8_t)n;
    return true;
}

int64_t database_of_select(const struct cmd_args *select)
{
    int64_t n;
    return bytes_to_i64(select->v[1], &n) ? n : -1;
}

/* Returns `otherwise` if the text is no database number. The command then fails. */
static uint8_t number_or(struct bytes text, uint8_t otherwise)
{
    int64_t n;
    return bytes_to_i64(text, &n) && n >= 0 && n < KEYS_DATABASES ? (uint8_t)n : otherwise;
}

uint8_t database_after(const struct command *c, const struct cmd_args *a, uint8_t db)
{
    bool selects = c->kind == CMD_IS_SELECT && a->count == 2;
    return selects ? number_or(a->v[1], db) : db;
}

/* Returns the database to which a MOVE or COPY writes, and `db` for any other command. */
static uint8_t target_of(const struct command *c, const struct cmd_args *a, uint8_t db)
{
    if (c->kind == CMD_IS_MOVE) return a->count == 3 ? number_or(a->v[2], db) : db;
    for (uint32_t i = 3; c->kind == CMD_IS_COPY && i + 1 < a->count; i++)
        if (bytes_equal_nocase(a->v[i], "db")) db = number_or(a->v[++i], db);
    return db;
}

struct key_visit {
    database_key_fn *each;
    void *ctx;
    uint8_t db;
};

static void visit_key(void *ctx, struct bytes key)
{
    const struct key_visit *v = ctx;
    v->each(v->ctx, v->db, key);
}

void database_keys(const struct command *c, const struct cmd_args *a, uint8_t db,
                   database_key_fn *each, void *ctx)
{
    uint8_t target = target_of(c, a, db);
    if (target == db)
        return (void)command_keys(c, a, visit_key, &(struct key_visit){each, ctx, db});
    each(ctx, db, a->v[1]);
    each(ctx, target, a->v[c->kind == CMD_IS_MOVE ? 1 : 2]);
}

bool database_flush_parse(const struct cmd_args *a, struct reply *out)
{
    bool how = a->count == 2 &&
               (bytes_equal_nocase(a->v[1], "async") || bytes_equal_nocase(a->v[1], "sync"));
    return a->count == 1 || how || (reply_error(out, ERR_SYNTAX), false);
}
