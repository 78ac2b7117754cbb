#include "redis/acl/required.h"
#include "base/array.h"
#include "base/assert.h"
#include "redis/command/key_spec.h"
#include "shard/key_layout.h"

static const struct category {
    const char *name, *group;
    uint32_t flag, trait;
} core_categories[] = {
    {"@blocking"}, /* acl_command_categories computes the first two specially */
    {"@slow"},
    {"@keyspace", "generic", 0, CMD_ACL_KEYSPACE},
    {"@read", NULL, CMD_READONLY},
    {"@write", NULL, CMD_WRITE, CMD_ACL_WRITE},
    {"@set", "set", 0, CMD_ACL_COLLECTIONS},
    {"@sortedset", "sorted-set", 0, CMD_ACL_COLLECTIONS},
    {"@list", "list", 0, CMD_ACL_COLLECTIONS},
    {"@hash", "hash"},
    {"@string", "string"},
    {"@bitmap", "bitmap"},
    {"@hyperloglog", "hyperloglog"},
    {"@geo", "geo"},
    {"@stream", "stream"},
    {"@pubsub", "pubsub"},
    {"@admin", NULL, CMD_ADMIN, CMD_ACL_ADMIN},
    {"@fast", NULL, CMD_FAST},
    {"@dangerous", NULL, CMD_ADMIN, CMD_ACL_DANGEROUS},
    {"@connection", "connection", 0, CMD_ACL_CONNECTION},
    {"@transaction", "transactions"},
    {"@scripting", "scripting"},
    {"@json", "json"},
};

/* Returns a category without a name after the last one. */
static struct category category_at(size_t index)
{
    if (index < COUNT_OF(core_categories)) return core_categories[index];
    index -= COUNT_OF(core_categories);
    EXTENSION_FOR_EACH (commands, rows)
        if (rows->category && index-- == 0) return (struct category){rows->category, rows->group};
    return (struct category){0};
}

unsigned acl_category_count(void)
{
    unsigned count = COUNT_OF(core_categories);
    while (category_at(count).name) count++;
    ASSERT(count <= 32);
    return count;
}

const char *acl_category_name(unsigned category)
{
    return category_at(category).name;
}

int acl_category_find(struct bytes name)
{
    for (unsigned i = 0, count = acl_category_count(); i < count; i++)
        if (bytes_equal_nocase(name, acl_category_name(i) + 1)) return (int)i;
    return -1;
}

bool acl_command_blocks(const struct command *c)
{
    return c->blocks_on || command_has(c, CMD_AWAITS_REPLICAS);
}

/* Granting @read or @write must not also grant scripting or cluster administration, so those
 * commands are excluded from both categories. */
uint32_t acl_command_categories(const struct command *c)
{
    uint32_t flags = c->flags, in = (acl_command_blocks(c) ? 1u : 0) | (flags & CMD_FAST ? 0 : 2u);
    if (flags & (CMD_SCRIPT | CMD_SYSTEM) || command_has(c, CMD_ACL_NOT_READ))
        flags &= ~(uint32_t)CMD_READONLY;
    if (flags & (CMD_SCRIPT | CMD_SYSTEM) && !(flags & CMD_LIBRARY)) flags &= ~(uint32_t)CMD_WRITE;
    if (command_has(c, CMD_ACL_NOT_WRITE)) flags &= ~(uint32_t)CMD_WRITE;
    bool grouped = !command_has(c, CMD_ACL_NOT_GROUP);
    for (unsigned i = 0, count = acl_category_count(); i < count; i++) {
        struct category it = category_at(i);
        if (flags & it.flag || command_has(c, it.trait) ||
            (grouped && it.group && strcmp(it.group, c->group) == 0))
            in |= 1u << i;
    }
    return in;
}

static uint8_t access_for(unsigned key_flags)
{
    return (key_flags & KEY_ACCESS ? ACL_ACCESS_READ : 0) |
           (key_flags & (KEY_UPDATE | KEY_INSERT | KEY_DELETE) ? ACL_ACCESS_WRITE : 0);
}

/* Returns true if the request reveals or changes more than its key specification states. Redis
 * requires only one permission for these requests; synod requires both. */
static bool reads_and_writes(const struct command *c, const struct cmd_args *a)
{
    if (command_has(c, CMD_READS_AND_WRITES)) return c->flags & CMD_WRITE;
    if (c->specs == SPECS_DELEX) return a->count > 2;
    for (uint32_t i = 2; c->specs == SPECS_ZADD && i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], "incr")) return true;
    return false;
}

struct acl_key_access acl_required_key_access(const struct command *c, const struct cmd_args *a)
{
    if (reads_and_writes(c, a))
        return (struct acl_key_access){ACL_ACCESS_READ_WRITE, ACL_ACCESS_READ_WRITE};
    struct key_flags flags = key_spec_flags(c, a);
    return (struct acl_key_access){access_for(flags.first), access_for(flags.others)};
}

unsigned acl_required_global_access(const struct command *c)
{
    if (c->first) return 0;
    if (command_has(c, CMD_REVEALS_ALL_KEYS)) return ACL_ACCESS_READ | ACL_ACCESS_ALL_DATABASES;
    /* A swap could move keys into a database that another selector lets the user read. */
    if (c->fanout == CMD_FANOUT_SWAP) return ACL_ACCESS_READ_WRITE | ACL_ACCESS_ALL_DATABASES;
    if (command_has(c, CMD_CHECKS_ACCESS)) return 0;
    if (c->fanout == CMD_FANOUT_SCATTER) return 0; /* the command checks its own access */
    if (c->fanout == CMD_FANOUT_FLUSH || c->fanout == CMD_FANOUT_DELETE) return ACL_ACCESS_WRITE;
    return c->flags & CMD_WRITE && !(c->flags & CMD_SYSTEM)
               ? ACL_ACCESS_WRITE | ACL_ACCESS_ALL_DATABASES
               : 0;
}

static uint64_t database_bit(struct bytes text)
{
    int64_t db;
    return bytes_to_i64(text, &db) && db >= 0 && db < KEYS_DATABASES ? 1ull << db : 0;
}

uint64_t acl_required_databases(const struct command *c, const struct cmd_args *a, uint8_t db)
{
    if (c->kind == CMD_IS_SELECT) return database_bit(a->v[1]);
    uint64_t dbs = c->first || c->fanout || c->flags & CMD_SCANS_KEYSPACE ? 1ull << db : 0;
    if (c->kind == CMD_IS_MOVE) dbs |= database_bit(a->v[2]);
    for (uint32_t i = 4; i < a->count && c->kind == CMD_IS_COPY; i++) dbs |= database_bit(a->v[i]);
    return dbs;
}

/* Returns true if the argument may contain a password, for example a ">password" rule that was
 * given in place of the user name. */
static bool has_password(struct bytes word)
{
    return bytes_glob(BYTES("*[<>]*"), word, false);
}

bool acl_is_loggable_rule(struct bytes word)
{
    static const char *const rules[] = {"[~%&(+]*",  "-*",        "on",        "off",
                                        "reset",     "nopass",    "resetpass", "*keys",
                                        "*channels", "*commands", "*dbs",      "clearselectors",
                                        "db=*",      "max*=*",    "audit=*"};
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        if (bytes_glob(bytes_str(rules[i]), word, true)) return !has_password(word);
    return false;
}

/* Returns true if argument `i` of MIGRATE may be a user name or a password. */
static bool follows_auth(const struct cmd_args *a, uint32_t i)
{
    return bytes_equal_nocase(a->v[i - 1], "auth") || bytes_equal_nocase(a->v[i - 1], "auth2") ||
           (i > 1 && bytes_equal_nocase(a->v[i - 2], "auth2"));
}

/* Returns true for the name of a parameter that holds a password in synod, Redis, Valkey or one of
 * their modules. The patterns are wide, because a misspelled name is logged too. */
static bool names_password(struct bytes name)
{
    static const char *const patterns[] = {"*pas*",   "*pwd*",    "*secret*", "*token*",
                                           "requir*", "primary*", "master*",  "*auth"};
    for (size_t i = 0; i < COUNT_OF(patterns); i++)
        if (bytes_glob(bytes_str(patterns[i]), name, true)) return true;
    return false;
}

/* Without a name for each value, CONFIG SET fails, and any argument may be part of a password. */
static bool is_loggable_in_config_set(const struct cmd_args *a, uint32_t i)
{
    return a->count % 2 == 0 && !(i % 2 && names_password(a->v[i - 1]));
}

bool acl_may_be_password(const struct cmd_args *a, uint32_t i)
{
    bool after_user = i > 1 && bytes_equal_nocase(a->v[i - 2], "auth");
    return bytes_starts_with(a->v[i], ">") || after_user || follows_auth(a, i) ||
           names_password(a->v[i - 1]);
}

static bool is_loggable(const struct command *c, const struct cmd_args *a, uint32_t i)
{
    if (!(c->flags & CMD_SECRET)) return true;
    if (i < (c->parent ? 3u : 1u)) return !has_password(a->v[i]);
    switch ((enum cmd_redact)c->redact) {
    case REDACT_ALL: break;
    case REDACT_CONFIG: return is_loggable_in_config_set(a, i);
    case REDACT_ACL_RULES: return acl_is_loggable_rule(a->v[i]);
    case REDACT_MIGRATE: return !follows_auth(a, i);
    case REDACT_HELLO:
        return i == 1 ? a->v[i].size == 1 : i == 2 && bytes_equal_nocase(a->v[i], "auth");
    }
    return false;
}

struct bytes acl_redact_argument(const struct command *c, const struct cmd_args *a, uint32_t i)
{
    return is_loggable(c, a, i) ? a->v[i] : BYTES("(redacted)");
}
