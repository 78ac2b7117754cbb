/* Permission checks: decides whether a user's ACL rules allow a command, key, channel or database.
 * user.h documents the interface. */
#include "redis/acl/user.h"
#include "shard/key_layout.h"

static bool has_prefix(struct bytes text, struct bytes head)
{
    return text.size >= head.size && bytes_equal(head, bytes_of(text.data, head.size));
}

/* All databases share the names of feeds, and their locks. A selector that is limited to some
 * databases therefore covers them only by a rule that starts with their prefix. */
static bool allows_key(const struct selector *s, unsigned need, struct bytes key)
{
    bool is_shared = ~s->databases && has_prefix(key, BYTES(KEYS_HIDDEN_PREFIX));
    for (struct reader r = reader_of(buf_bytes(&s->keys)); reader_remaining(&r);) {
        uint8_t granted = reader_u8(&r);
        struct bytes pattern = reader_blob(&r);
        if ((granted & need) != need) continue;
        if (is_shared && !has_prefix(pattern, BYTES(KEYS_HIDDEN_PREFIX))) continue;
        if (granted & USER_PREFIX ? has_prefix(key, bytes_of(pattern.data, pattern.size - 1))
                                  : bytes_glob(pattern, key, false))
            return true;
    }
    return false;
}

/* If `pattern` is true, `name` is a PSUBSCRIBE pattern and must equal one of the channel rules
 * exactly. */
static bool allows_channel(const struct selector *s, struct bytes name, bool pattern)
{
    for (struct reader r = reader_of(buf_bytes(&s->channels)); reader_remaining(&r);) {
        (void)reader_u8(&r);
        struct bytes rule = reader_blob(&r);
        if (pattern ? bytes_equal(rule, name) : bytes_glob(rule, name, false)) return true;
    }
    return s->all_channels;
}

static bool allows_first_arg(const struct selector *s, const struct command *c, struct bytes word)
{
    size_t index = command_index(c);
    for (struct reader r = reader_of(buf_bytes(&s->first_args)); reader_remaining(&r);) {
        bool matches = reader_u16(&r) == index;
        if (bytes_compare_nocase(reader_blob(&r), word) == 0 && matches) return true;
    }
    return false;
}

struct key_check {
    const struct selector *selector;
    struct acl_key_access needs;
    struct denial denial;
};

static void check_key(void *ctx, struct bytes key)
{
    struct key_check *j = ctx;
    if (!j->denial.kind && !allows_key(j->selector, j->needs.first, key))
        j->denial.kind = DENIED_KEY, j->denial.name = key;
    j->needs.first = j->needs.others;
}

static struct denial check_keys(const struct selector *s, const struct command *c,
                                const struct cmd_args *a)
{
    /* Most key rules grant both read and write access. Try that first, because it avoids looking up
     * the access that the command needs. */
    struct key_check j = {s, {ACL_ACCESS_READ_WRITE, ACL_ACCESS_READ_WRITE}};
    if (c->first && command_keys(c, a, check_key, &j) && !j.denial.kind) return j.denial;
    j = (struct key_check){s, acl_required_key_access(c, a), {.command = c}};
    if (acl_required_global_access(c) & ACL_ACCESS_READ_WRITE & ~(unsigned)s->all_keys_access ||
        !command_keys(c, a, check_key, &j))
        return (struct denial){DENIED_KEY, c, BYTES("*")};
    return j.denial;
}

static bool allows_command(const struct selector *s, const struct command *c)
{
    size_t index = command_index(c);
    return s->commands[index / 64] >> index % 64 & 1;
}

static bool matches_every_key(struct bytes pattern)
{
    size_t stars = 0;
    while (stars < pattern.size && pattern.data[stars] == '*') stars++;
    return stars && stars == pattern.size;
}

static struct denial check_selector(const struct selector *s, const struct command *c,
                                    const struct cmd_args *a, uint8_t db)
{
    if (!allows_command(s, c) && !(a->count > 1 && allows_first_arg(s, c, a->v[1])))
        return (struct denial){DENIED_COMMAND, c};
    /* DELMATCH * is a flush, which rules that were written for Redis deny under another name. */
    if (c->fanout == CMD_FANOUT_DELETE && a->count > 1 && matches_every_key(a->v[1]) &&
        !allows_command(s, command_named("flushdb")))
        return (struct denial){DENIED_COMMAND, command_named("flushdb")};
    /* the wrapped command is checked separately */
    if (c->kind == CMD_IS_IDEMPOTENT) return (struct denial){0};
    if (~s->databases && (acl_required_global_access(c) & ACL_ACCESS_ALL_DATABASES ||
                          acl_required_databases(c, a, db) & ~s->databases))
        return (struct denial){DENIED_DATABASE, c};
    bool subscribes = c->kind == CMD_IS_SUBSCRIBE || c->kind == CMD_IS_PSUBSCRIBE;
    uint32_t channels = subscribes ? a->count - 1 : c->flags & CMD_PUBLISH ? 1 : 0;
    for (uint32_t i = 1; i <= channels; i++)
        if (!allows_channel(s, a->v[i], c->kind == CMD_IS_PSUBSCRIBE))
            return (struct denial){DENIED_CHANNEL, c, a->v[i]};
    if (s->all_keys_access != ACL_ACCESS_READ_WRITE) return check_keys(s, c, a);
    struct key_check j = {s, {ACL_ACCESS_READ_WRITE, ACL_ACCESS_READ_WRITE}, {.command = c}};
    if (~s->databases && c->first) (void)command_keys(c, a, check_key, &j);
    return j.denial;
}

/* If every selector denies the command, returns the denial of the selector that passed the most
 * checks. */
struct denial user_check_command(const struct user *u, const struct command *c,
                                 const struct cmd_args *a, uint8_t db)
{
    struct denial nearest = {0};
    for (uint32_t i = 0; i < u->selectors && !(c->flags & CMD_NOAUTH); i++) {
        struct denial d = check_selector(&u->selector[i], c, a, db);
        if (!d.kind) return d;
        if (d.kind > nearest.kind) nearest = d;
    }
    return nearest;
}

/* Caches only commands whose permission depends on a single key at argument 1. MOVE also uses a
 * second database, so writes are cached only for users with access to all databases. */
void user_cache_add(const struct user *u, const struct command *c, const struct cmd_args *a,
                    uint8_t db)
{
    const struct selector *s = u->selector;
    bool writes = c->flags & CMD_WRITE;
    if (c->first != 1 || c->last != 1 || c->keys || c->flags & (CMD_NUMKEYS | CMD_PUBLISH)) return;
    size_t index = command_index(c);
    if (!(s->commands[index / 64] >> index % 64 & 1)) return;
    if (writes ? ~s->databases != 0 : !(s->databases >> db & 1)) return;
    for (struct reader r = reader_of(buf_bytes(&s->keys)); reader_remaining(&r);) {
        unsigned granted = reader_u8(&r),
                 need = USER_PREFIX | (writes ? ACL_ACCESS_READ_WRITE : ACL_ACCESS_READ);
        struct bytes head = reader_blob(&r);
        if ((granted & need) != need) continue;
        head.size--;
        if (!has_prefix(a->v[1], head)) continue;
        if (~s->databases && has_prefix(BYTES(KEYS_HIDDEN_PREFIX), head)) continue;
        struct user_cache_entry *p = user_cache_slot(u, c);
        *p = (struct user_cache_entry){c, head, .db = db};
        for (size_t i = 0; i < head.size && i < 8; i++) {
            p->prefix_bits |= (uint64_t)head.data[i] << (56 - 8 * i);
            p->mask |= 0xffull << (56 - 8 * i);
        }
        return;
    }
}

bool user_may_read(const struct user *u, uint8_t db, struct bytes key)
{
    for (uint32_t i = 0; u && i < u->selectors; i++)
        if (u->selector[i].databases >> db & 1 && allows_key(&u->selector[i], ACL_ACCESS_READ, key))
            return true;
    return !u;
}

static bool allows_all_matching(const struct selector *s, unsigned need, struct bytes text,
                                bool pattern)
{
    for (struct reader r = reader_of(buf_bytes(&s->keys)); reader_remaining(&r);) {
        uint8_t granted = reader_u8(&r);
        struct bytes rule = reader_blob(&r), head = {rule.data, rule.size - 1};
        /* The rule's prefix contains no glob characters, so a pattern that starts with the prefix
         * matches only keys that start with it. */
        bool covers =
            granted & USER_PREFIX ? has_prefix(text, head) : pattern && bytes_equal(rule, text);
        if (covers && (granted & need) == need) return true;
    }
    return false;
}

bool user_may_read_matching(const struct user *u, uint8_t db, struct bytes pattern)
{
    for (const struct selector *s = u->selector; s < u->selector + u->selectors; s++)
        if (s->databases >> db & 1 && allows_all_matching(s, ACL_ACCESS_READ, pattern, true))
            return true;
    return false;
}

bool user_may_access_prefix(const struct user *u, unsigned need, struct bytes prefix)
{
    for (const struct selector *s = u->selector; s < u->selector + u->selectors; s++)
        if (s->databases & 1 && allows_all_matching(s, need, prefix, false)) return true;
    return false;
}

bool user_may_use(const struct user *u, const struct command *c, uint64_t dbs, unsigned need,
                  struct bytes text, enum user_keys how)
{
    size_t index = command_index(c);
    for (const struct selector *s = u->selector; s < u->selector + u->selectors; s++) {
        if (!(s->commands[index / 64] >> index % 64 & 1) || !(s->databases & dbs)) continue;
        if (how == USER_KEY ? allows_key(s, need, text)
                            : allows_all_matching(s, need, text, how == USER_KEYS_MATCHING))
            return true;
    }
    return false;
}

struct write_search {
    const struct user *user;
    bool found;
};

static void search_write_command(void *ctx, const struct command *c)
{
    struct write_search *search = ctx;
    const struct user *u = search->user;
    if (search->found) return;
    (void)command_children(c, search_write_command, search);
    if (!(c->flags & CMD_WRITE) || c->flags & (CMD_SCRIPT | CMD_NOSCRIPT) || !c->first) return;
    size_t index = command_index(c);
    for (const struct selector *s = u->selector; s < u->selector + u->selectors; s++)
        search->found |= s->commands[index / 64] >> index % 64 & 1;
}

bool user_has_write_command(const struct user *u)
{
    struct write_search search = {u, .found = !u || u->unrestricted};
    if (!search.found) (void)command_children(NULL, search_write_command, &search);
    return search.found;
}

bool user_same_permissions(const struct user *a, const struct user *b)
{
    bool same = a->selectors == b->selectors;
    for (uint32_t i = 0; same && i < a->selectors; i++) {
        const struct selector *x = &a->selector[i], *y = &b->selector[i];
        same = memcmp(x->commands, y->commands, sizeof x->commands) == 0 &&
               x->databases == y->databases &&
               bytes_equal(buf_bytes(&x->first_args), buf_bytes(&y->first_args)) &&
               bytes_equal(buf_bytes(&x->keys), buf_bytes(&y->keys)) &&
               bytes_equal(buf_bytes(&x->channels), buf_bytes(&y->channels));
    }
    return same;
}

bool user_may_subscribe(const struct user *u, struct bytes name, bool pattern)
{
    for (uint32_t i = 0; i < u->selectors; i++)
        if (allows_channel(&u->selector[i], name, pattern)) return true;
    return false;
}

void denial_explain(const struct user *u, const struct denial *d, struct buf *out)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(d->command, name);
    buf_printf(out, "User %s has no permissions to ", u->name);
    if (d->kind == DENIED_COMMAND)
        buf_printf(out, "run the '%s' command", name);
    else if (d->kind == DENIED_DATABASE)
        buf_printf(out, "access a database that '%s' uses", name);
    else
        buf_printf(out, "access the '%.*s' %s", (int)(d->name.size < 128 ? d->name.size : 128),
                   d->name.data, d->kind == DENIED_KEY ? "key" : "channel");
}
