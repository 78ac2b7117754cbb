#include "redis/acl/required.h"
#include "shard/key_layout.h"

#include <ctype.h>

/* `names` has a space before and behind each; a container's stands for all below it. */
static bool is_among(const struct command *c, const char *names)
{
    const char *name = c->parent ? c->parent : c->name;
    for (const char *at = names; at && (at = strstr(at, name)); at++)
        if (at[-1] == ' ' && at[strlen(name)] == ' ') return true;
    return false;
}

static const struct category {
    const char *name, *group;
    uint32_t flag;
    const char *more;
} categories[NEEDS_CATEGORIES] = {
    {"@blocking"}, /* these two by rules of their own */
    {"@slow"},
    {"@keyspace", "generic", 0, " dbsize flushall flushdb swapdb "},
    {"@read", NULL, CMD_READONLY},
    {"@write", NULL, CMD_WRITE, " swapdb job "},
    {"@set", "set", 0, " sort sort_ro "},
    {"@sortedset", "sorted-set", 0, " sort sort_ro "},
    {"@list", "list", 0, " sort sort_ro "},
    {"@hash", "hash"},
    {"@string", "string"},
    {"@bitmap", "bitmap"},
    {"@hyperloglog", "hyperloglog"},
    {"@geo", "geo"},
    {"@stream", "stream"},
    {"@pubsub", "pubsub"},
    {"@admin", NULL, CMD_ADMIN, " debug role lastsave "},
    {"@fast", NULL, CMD_FAST},
    {"@dangerous", NULL, CMD_ADMIN,
     " debug role lastsave info keys flushall flushdb swapdb restore sort sort_ro delmatch job "
     "snapshot synod "},
    {"@connection", "connection", 0, " command asking readonly readwrite wait waitaof "},
    {"@transaction", "transactions"},
    {"@scripting", "scripting"},
    {"@job", "jobs"},
    {"@snapshot", "snapshots"},
};

const char *needs_category_name(unsigned category)
{
    return categories[category].name;
}

int needs_category(struct bytes name)
{
    for (int i = 0; i < NEEDS_CATEGORIES; i++)
        if (bytes_equal_nocase(name, categories[i].name + 1)) return i;
    return -1;
}

/* Who may read or write keys may not, for that, run scripts or the cluster. */
uint32_t needs_categories(const struct command *c)
{
    uint32_t flags = c->flags, in = (c->awaits ? 1u : 0) | (flags & CMD_FAST ? 0 : 2u);
    if (flags & (CMD_SCRIPT | CMD_SYSTEM) || is_among(c, " script function cluster debug "))
        flags &= ~(uint32_t)CMD_READONLY;
    if (flags & (CMD_SCRIPT | CMD_SYSTEM) && !(flags & CMD_LIBRARY)) flags &= ~(uint32_t)CMD_WRITE;
    bool grouped = !is_among(c, " sort sort_ro wait waitaof txn ");
    for (unsigned i = 0; i < NEEDS_CATEGORIES; i++) {
        const struct category *it = &categories[i];
        if (flags & it->flag || is_among(c, it->more) ||
            (grouped && it->group && strcmp(it->group, c->group) == 0))
            in |= 1u << i;
    }
    return in;
}

/* SET with GET, or with a condition on the old value. */
static bool set_reads(const struct cmd_args *a)
{
    for (uint32_t i = 3; i < a->count; i++)
        if (a->v[i].size && (tolower(a->v[i].data[0]) == 'g' || tolower(a->v[i].data[0]) == 'i'))
            return true;
    return false;
}

static bool bitfield_writes(const struct cmd_args *a)
{
    for (uint32_t i = 2; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], "set") || bytes_equal_nocase(a->v[i], "incrby"))
            return true;
    return false;
}

struct key_needs needs_of_keys(const struct command *c, const struct cmd_args *a)
{
    static const struct {
        struct key_needs needs;
        const char *commands;
    } less[] = {
        {{NEED_WRITE, NEED_WRITE},
         " append del unlink expire expireat pexpire pexpireat persist restore mset msetex msetnx "
         "setex psetex setnx setrange hset hmset hsetnx hsetex hdel hexpire hexpireat hpexpire "
         "hpexpireat hpersist lpush lpushx rpush rpushx linsert lrem lset ltrim sadd srem zadd "
         "zrem zremrangebylex zremrangebyrank zremrangebyscore geoadd pfadd xadd xack xdel xgroup "
         "xsetid xtrim "},
        {{NEED_WRITE, NEED_READ},
         " bitop sdiffstore sinterstore sunionstore zdiffstore zinterstore zunionstore zrangestore "
         "geosearchstore "},
        {{NEED_READ, NEED_WRITE}, " copy sort georadius georadiusbymember "},
        {{NEED_BOTH, NEED_WRITE},
         " rename renamenx lmove blmove lmovem rpoplpush brpoplpush smove "},
        {{NEED_BOTH, NEED_READ}, " pfmerge "},
    };
    if (!(c->flags & CMD_WRITE)) {
        uint8_t need = is_among(c, " exists type touch watch object memory strlen hlen llen scard "
                                   "zcard xlen hstrlen hexists sismember ")
                           ? NEED_ANY
                           : NEED_READ;
        return (struct key_needs){need, need};
    }
    for (uint32_t i = 2; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], "incr") && is_among(c, " zadd "))
            return (struct key_needs){NEED_BOTH, NEED_BOTH};
    if (is_among(c, " bitfield ") && !bitfield_writes(a))
        return (struct key_needs){NEED_READ, NEED_READ};
    if (is_among(c, " set ") && !set_reads(a)) return less[0].needs;
    for (size_t i = 0; i < sizeof less / sizeof *less; i++)
        if (is_among(c, less[i].commands)) return less[i].needs;
    return (struct key_needs){NEED_BOTH, NEED_BOTH};
}

unsigned needs_of_all(const struct command *c)
{
    if (c->first) return 0;
    if (is_among(c, " snapshot monitor slowlog txn ")) return NEED_READ | NEED_DATABASES;
    if (is_among(c, " job ")) return 0; /* by its spec: user_may_use */
    if (c->spread == CMD_SPREAD_FLUSH || c->spread == CMD_SPREAD_DELETE) return NEED_WRITE;
    return c->flags & CMD_WRITE && !(c->flags & CMD_SYSTEM) ? NEED_WRITE | NEED_DATABASES : 0;
}

static uint64_t database_bit(struct bytes text)
{
    int64_t db;
    return bytes_to_i64(text, &db) && db >= 0 && db < KEYS_DATABASES ? 1ull << db : 0;
}

uint64_t needs_databases(const struct command *c, const struct cmd_args *a, uint8_t db)
{
    if (c->kind == CMD_IS_SELECT) return database_bit(a->v[1]);
    uint64_t dbs = c->first || c->spread || c->flags & CMD_WALK ? 1ull << db : 0;
    if (is_among(c, " move ")) dbs |= database_bit(a->v[2]);
    for (uint32_t i = 4; i < a->count && is_among(c, " copy "); i++) dbs |= database_bit(a->v[i]);
    return dbs;
}

/* Or may have: a rule that stands where a name should, say. */
static bool has_password(struct bytes word)
{
    return bytes_glob(BYTES("*[<>]*"), word, false);
}

/* A word that is no rule may be a password that lacks its sign. */
static bool is_open_rule(struct bytes word)
{
    static const char *const rules[] = {"[~%&(+]*",  "-*",        "on",        "off",
                                        "reset",     "nopass",    "resetpass", "*keys",
                                        "*channels", "*commands", "*dbs",      "clearselectors",
                                        "db=*",      "max*=*",    "audit=*"};
    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++)
        if (bytes_glob(bytes_str(rules[i]), word, true)) return !has_password(word);
    return false;
}

struct bytes needs_shown(const struct command *c, const struct cmd_args *a, uint32_t i)
{
    bool open = !(c->flags & CMD_SECRET) || i < (c->parent ? 3u : 1u);
    if (open && c->flags & CMD_SECRET) {
        open = !has_password(a->v[i]);
    } else if (!open && is_among(c, " config ")) {
        open = !bytes_glob(BYTES("*pass"), a->v[i - 1], true) &&
               !bytes_glob(BYTES("master*"), a->v[i - 1], true);
    } else if (!open && is_among(c, " acl ")) {
        open = is_open_rule(a->v[i]);
    } else if (!open && is_among(c, " hello ")) {
        open = i == 1 || (i == 2 && bytes_equal_nocase(a->v[i], "auth"));
    }
    return open ? a->v[i] : BYTES("(redacted)");
}
