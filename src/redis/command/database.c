#include "redis/command/database.h"

bool database_parse(struct bytes text, uint8_t count, uint8_t *db, struct reply *out)
{
    int64_t n;
    if (!bytes_to_i64(text, &n)) return reply_error(out, ERR_NOT_INTEGER), false;
    if (n < 0 || n >= count) return reply_error(out, "ERR DB index is out of range"), false;
    *db = (uint8_t)n;
    return true;
}

int64_t database_of_select(const struct cmd_args *select)
{
    int64_t n;
    return bytes_to_i64(select->v[1], &n) ? n : -1;
}

bool database_flush_parse(const struct cmd_args *a, struct reply *out)
{
    bool how = a->count == 2 &&
               (bytes_equal_nocase(a->v[1], "async") || bytes_equal_nocase(a->v[1], "sync"));
    return a->count == 1 || how || (reply_error(out, ERR_SYNTAX), false);
}
