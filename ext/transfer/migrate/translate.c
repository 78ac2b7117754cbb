#include "ext/transfer/migrate/translate.h"

#include "base/array.h"
#include "base/mem.h"
#include "redis/command/key_spec.h"
#include "redis/command/multi.h"
#include "redis/command/unsupported.h"
#include "ring/slot.h"

static bool arg_is(const struct cmd_args *a, uint32_t i, const char *word)
{
    return i < a->count && bytes_equal_nocase(a->v[i], word);
}

/* Returns the index of the first argument from `from` on that equals `word`, or 0. */
static uint32_t find_arg(const struct cmd_args *a, uint32_t from, const char *word)
{
    for (uint32_t i = from; i < a->count; i++)
        if (arg_is(a, i, word)) return i;
    return 0;
}

/* Returns the argument as a number, or -1 if it is missing or is not one. */
static int64_t arg_number(const struct cmd_args *a, uint32_t i)
{
    int64_t number = -1;
    if (i < a->count) (void)bytes_to_i64(a->v[i], &number);
    return number;
}

/* Returns the command's table entry if it is a plain command on keys, and otherwise NULL. */
static const struct command *find_keyed(const struct cmd_args *a)
{
    const struct command *c = command_find(a, NULL);
    bool keyed = c && multi_accepts(c) && !(c->flags & (CMD_SCRIPT | CMD_PUBLISH | CMD_ADMIN));
    return keyed && command_arity_fits(c, a) ? c : NULL;
}

/* ---- classification ---- */

/* A master turns `~` into `=` but leaves LIMIT, which a client may not combine with `=`. An XADD
 * that still has the id `*` was a duplicate under IDMP, and added nothing. */
static enum translation translate_stream_write(struct cmd_args *a)
{
    for (uint32_t i = 2; i < a->count;) {
        if (arg_is(a, i, "limit") && i + 2 <= a->count) {
            a->count -= 2;
            memmove(a->v + i, a->v + i + 2, (a->count - i) * sizeof *a->v);
        } else if (arg_is(a, i, "maxlen") || arg_is(a, i, "minid")) {
            i += arg_is(a, i + 1, "=") || arg_is(a, i + 1, "~") ? 3 : 2;
        } else if (arg_is(a, i, "idmp") || arg_is(a, i, "idmpauto")) {
            i += arg_is(a, i, "idmp") ? 3 : 2;
        } else if (arg_is(a, i, "nomkstream") || arg_is(a, i, "keepref") ||
                   arg_is(a, i, "delref") || arg_is(a, i, "acked")) {
            i++;
        } else {
            return arg_is(a, i, "*") ? TRANSLATE_IGNORE : TRANSLATE_WRITE;
        }
    }
    return TRANSLATE_WRITE;
}

/* A master removes every GET from a SET, even one that is the operand of IFEQ or IFNE. The next
 * option, if there is one, then looks like the operand. */
static bool may_lack_operand(const struct cmd_args *a)
{
    uint32_t at = find_arg(a, 3, "ifeq");
    if (!at) at = find_arg(a, 3, "ifne");
    return at && (at + 1 == a->count || arg_is(a, at + 1, "keepttl") || arg_is(a, at + 1, "pxat"));
}

static enum translation translate_keyed(struct cmd_args *a, const struct command *c)
{
    if (!strcmp(c->name, "xadd") || !strcmp(c->name, "xtrim")) return translate_stream_write(a);
    if (!strcmp(c->name, "set") && may_lack_operand(a)) return TRANSLATE_UNRELIABLE;
    /* Elements with equal weights keep an order that depends on the source's hash table. */
    if (!strcmp(c->name, "sort") && find_arg(a, 2, "by") && find_arg(a, 2, "alpha"))
        return TRANSLATE_UNRELIABLE;
    return TRANSLATE_WRITE;
}

/* RediSearch replicates internal spellings, some with a leading underscore. A drop is replicated
 * with an option of its own, after a DEL for each document that it has deleted. */
static bool translate_index(struct cmd_args *a)
{
    static const char *const spellings[][2] = {
        {"FT.CREATE", "FT._CREATEIFNX"},     {"FT.DROPINDEX", "FT._DROPINDEXIFX"},
        {"FT.DROPINDEX", "FT._DROPIFX"},     {"FT.ALTER", "FT._ALTERIFNX"},
        {"FT.ALIASADD", "FT._ALIASADDIFNX"}, {"FT.ALIASDEL", "FT._ALIASDELIFX"},
        {"FT.ALIASUPDATE", "FT.ALIASUPDATE"}};
    if (a->count < 2) return false;
    struct bytes name = a->v[0];
    if (bytes_starts_with(name, "_")) name = bytes_of(name.data + 1, name.size - 1);
    for (size_t i = 0; i < COUNT_OF(spellings); i++) {
        if (!bytes_equal_nocase(name, spellings[i][0]) &&
            !bytes_equal_nocase(name, spellings[i][1]))
            continue;
        a->v[0] = bytes_str(spellings[i][0]);
        if (arg_is(a, 0, "ft.dropindex")) a->count = 2;
        return true;
    }
    return false;
}

enum valkey_difference translate_valkey_difference(const struct cmd_args *a)
{
    bool at_root = a->count == 2 || arg_is(a, 2, "$") || arg_is(a, 2, ".");
    if (arg_is(a, 0, "json.set")) return at_root ? VALKEY_PERSISTS : VALKEY_SAME;
    bool deletes = arg_is(a, 0, "json.del") || arg_is(a, 0, "json.forget");
    return (deletes && !at_root) || arg_is(a, 0, "json.clear") ? VALKEY_UNRELIABLE : VALKEY_SAME;
}

enum translation translate_command(struct cmd_args *a, bool from_cluster)
{
    static const struct {
        const char *name, *first_arg;
        enum translation translation;
    } special[] = {
        {"multi", NULL, TRANSLATE_MULTI},
        {"exec", NULL, TRANSLATE_EXEC},
        {"select", NULL, TRANSLATE_SELECT},
        {"ping", NULL, TRANSLATE_IGNORE},
        {"replconf", NULL, TRANSLATE_IGNORE},
        {"script", NULL, TRANSLATE_IGNORE},
        {"publish", "__sentinel__:hello", TRANSLATE_IGNORE},
        {"publish", NULL, TRANSLATE_PUBLISH},
        {"spublish", NULL, TRANSLATE_PUBLISH},
        {"flushall", NULL, TRANSLATE_FLUSH},
        {"flushdb", NULL, TRANSLATE_FLUSH},
        {"swapdb", NULL, TRANSLATE_SWAPDB},
        {"function", NULL, TRANSLATE_FUNCTION},
        {"cluster", "syncslots", TRANSLATE_SLOT_MOVE},
        {"trimslots", NULL, TRANSLATE_SLOT_MOVE},
    };
    if (arg_is(a, 0, "restore-asking")) {
        if (from_cluster) return TRANSLATE_SLOT_MOVE;
        a->v[0] = BYTES("RESTORE");
    }
    if (translate_index(a)) return TRANSLATE_INDEX;
    const struct command *c = find_keyed(a);
    if (c) return translate_keyed(a, c);
    if (arg_is(a, 0, "cluster") && arg_is(a, 1, "flushslot") && arg_number(a, 2) >= 0)
        return TRANSLATE_FLUSH;
    for (size_t i = 0; i < COUNT_OF(special); i++)
        if (arg_is(a, 0, special[i].name) &&
            (!special[i].first_arg || arg_is(a, 1, special[i].first_arg)))
            return special[i].translation;
    return TRANSLATE_UNKNOWN;
}

void translate_function(struct cmd_args *a, struct bytes storage[TRANSLATE_FUNCTION_ARGS_MAX])
{
    bool loads = arg_is(a, 1, "load") && a->count == 3;
    bool appends = arg_is(a, 1, "restore") && (a->count == 3 || arg_is(a, 3, "append"));
    if (!loads && !appends) return;
    memcpy(storage, a->v, 3 * sizeof *storage);
    storage[3] = storage[2];
    storage[loads ? 2 : 3] = BYTES("REPLACE");
    *a = (struct cmd_args){storage, 4};
}

/* ---- keys ---- */

struct slot_check {
    const bool *slots;
    bool foreign;
};

static void check_slot(void *ctx, struct bytes key)
{
    struct slot_check *check = ctx;
    if (!check->slots[slot_of(key)]) check->foreign = true;
}

bool translate_leaves_slots(const struct cmd_args *a, const bool *slots)
{
    struct slot_check check = {slots, false};
    const struct command *c = find_keyed(a);
    return c && command_keys(c, a, check_slot, &check) && check.foreign;
}

bool translate_has_leading_keys(const struct cmd_args *a)
{
    const struct command *c = command_find(a, NULL);
    return !c || (c->last >= 0 && !c->keys && !(c->flags & CMD_NUMKEYS));
}

struct flush_scope translate_flush(const struct cmd_args *a, uint64_t database, const bool *slots)
{
    return (struct flush_scope){.database = arg_is(a, 0, "flushdb") ? (int64_t)database : -1,
                                .slot = arg_is(a, 0, "cluster") ? arg_number(a, 2) : -1,
                                .slots = slots};
}

bool flush_scope_has(const struct flush_scope *scope, uint64_t database, struct bytes key)
{
    uint16_t slot = slot_of(key);
    return (scope->database < 0 || (uint64_t)scope->database == database) &&
           (scope->slot < 0 || scope->slot == slot) && (!scope->slots || scope->slots[slot]);
}

/* ---- stale keys ---- */

/* A visit of the keys of one command. */
struct key_visit {
    struct stale_keys *stale;
    uint64_t database;
    int64_t target; /* The other database of MOVE or COPY, or -1. */
    struct key_flags flags;
    uint32_t index;
    bool found;
};

static struct key_visit visit_of(struct stale_keys *stale, uint64_t database,
                                 const struct command *c, const struct cmd_args *a)
{
    uint32_t option = arg_is(a, 0, "copy") ? find_arg(a, 3, "db") : 0;
    int64_t target = option ? arg_number(a, option + 1) : -1;
    if (arg_is(a, 0, "move")) target = arg_number(a, 2);
    return (struct key_visit){stale, database, target, key_spec_flags(c, a), 0, false};
}

static void find_key(void *ctx, struct bytes key)
{
    struct key_visit *v = ctx;
    v->found = v->found || stale_keys_has(v->stale, v->database, key) ||
               (v->target >= 0 && stale_keys_has(v->stale, (uint64_t)v->target, key));
}

static void list_written_key(void *ctx, struct bytes key)
{
    struct key_visit *v = ctx;
    if ((v->index++ ? v->flags.others : v->flags.first) & KEY_RO) return;
    stale_keys_add(v->stale, (struct stale_key){v->database, false, key});
    if (v->target >= 0)
        stale_keys_add(v->stale, (struct stale_key){(uint64_t)v->target, false, key});
}

static void unlist_key(void *ctx, struct bytes key)
{
    struct key_visit *v = ctx;
    stale_keys_remove(v->stale, v->database, key);
}

/* The commands of arrays, vector sets and the common modules have their key first. The exceptions
 * are search, whose indexes are not keys, and a command with several keys. */
static bool has_one_unsupported_key(const struct cmd_args *a)
{
    return a->count > 1 && unsupported_request_reason(a) && !command_find(a, NULL) &&
           !bytes_glob(BYTES("*ft.*"), a->v[0], true) && !arg_is(a, 0, "ts.madd");
}

void translate_track_skipped(struct stale_keys *stale, uint64_t database, const struct cmd_args *a)
{
    const struct command *c = find_keyed(a);
    if (c) {
        struct key_visit visit = visit_of(stale, database, c, a);
        if (!command_keys(c, a, list_written_key, &visit)) stale->unlisted++;
    } else if (has_one_unsupported_key(a)) {
        stale_keys_add(stale, (struct stale_key){database, false, a->v[1]});
    } else {
        stale->unlisted++;
    }
}

bool translate_track_write(struct stale_keys *stale, uint64_t database, const struct cmd_args *a)
{
    const struct command *c = find_keyed(a);
    if (!c || !stale->count) return true;
    struct key_visit visit = visit_of(stale, database, c, a);
    bool overwrites = arg_is(a, 0, "del") || arg_is(a, 0, "unlink") || arg_is(a, 0, "mset") ||
                      (arg_is(a, 0, "set") && a->count == 3);
    (void)command_keys(c, a, overwrites ? unlist_key : find_key, &visit);
    /* SORT may read any key through a pattern. */
    if (arg_is(a, 0, "sort") && (find_arg(a, 2, "by") || find_arg(a, 2, "get"))) visit.found = true;
    if (visit.found) translate_track_skipped(stale, database, a);
    return !visit.found;
}

void translate_track_flush(struct stale_keys *stale, const struct flush_scope *scope)
{
    struct stale_keys *before = mem_dup(stale, sizeof *stale);
    struct stale_key key;
    for (size_t at = 0; stale_keys_next(before, &at, &key);)
        if (flush_scope_has(scope, key.database, key.name))
            stale_keys_remove(stale, key.database, key.name);
    mem_free(before);
}

void translate_track_swapdb(struct stale_keys *stale, const struct cmd_args *a)
{
    struct stale_keys *before = mem_dup(stale, sizeof *stale);
    uint64_t one = (uint64_t)arg_number(a, 1), other = (uint64_t)arg_number(a, 2);
    struct stale_key key;
    stale->count = stale->size = 0;
    for (size_t at = 0; stale_keys_next(before, &at, &key);) {
        key.database = key.database == one ? other : key.database == other ? one : key.database;
        stale_keys_add(stale, key);
    }
    mem_free(before);
}
