#include "features/export/migrate_args.h"

#define TIMEOUT_DEFAULT_MS 1000

const char *migrate_args_parse(const struct cmd_args *a, struct migrate_args *out)
{
    int64_t db;
    *out = (struct migrate_args){a->v[1], a->v[2], a->v[4], .keys = &a->v[3], .key_count = 1};
    for (uint32_t i = 6; i < a->count; i++) {
        struct bytes word = a->v[i];
        uint32_t left = a->count - i - 1;
        uint32_t auth =
            bytes_equal_nocase(word, "auth") ? 1 : 2 * bytes_equal_nocase(word, "auth2");
        if (bytes_equal_nocase(word, "copy")) {
            out->copy = true;
        } else if (bytes_equal_nocase(word, "replace")) {
            out->replace = true;
        } else if (auth && auth <= left) {
            out->auth = &a->v[i + 1];
            out->auth_count = auth;
            i += auth;
        } else if (!bytes_equal_nocase(word, "keys")) {
            return ERR_SYNTAX;
        } else if (a->v[3].size) {
            return "ERR When using MIGRATE KEYS option, the key argument must be set to the empty "
                   "string";
        } else {
            out->keys = &a->v[i + 1];
            out->key_count = left;
            break;
        }
    }
    if (!bytes_to_i64(a->v[5], &out->timeout_ms) || !bytes_to_i64(out->db, &db))
        return ERR_NOT_INTEGER;
    if (out->timeout_ms <= 0) out->timeout_ms = TIMEOUT_DEFAULT_MS;
    return NULL;
}

bool migrate_keys(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key), void *ctx)
{
    struct migrate_args args;
    if (migrate_args_parse(a, &args)) return false;
    for (uint32_t i = 0; i < args.key_count; i++) each(ctx, args.keys[i]);
    return true;
}
