#include "redis/acl/revoke.h"

#define TEXT(b) (int)(b).size, (const char *)(b).data

/* ---- patterns ---- */

constexpr unsigned SUBSCRIBE = 4; /* stands for the access of a channel's pattern, which is 0 */

static bool next_pattern(struct reader *r, struct bytes *pattern, unsigned *access)
{
    if (!reader_remaining(r)) return false;
    *access = reader_u8(r) & ACL_ACCESS_READ_WRITE;
    if (!*access) *access = SUBSCRIBE;
    *pattern = reader_blob(r);
    return true;
}

static unsigned access_by(const struct buf *patterns, struct bytes wanted)
{
    struct bytes pattern;
    unsigned access;
    for (struct reader r = reader_of(buf_bytes(patterns)); next_pattern(&r, &pattern, &access);)
        if (bytes_equal(pattern, wanted)) return access;
    return 0;
}

static void put_pattern(struct bytes pattern, unsigned access, struct buf *rules)
{
    static const char *const sign[] = {"", "%R~", "%W~", "~", [SUBSCRIBE] = "&"};
    if (access) buf_printf(rules, " %s%.*s", sign[access], TEXT(pattern));
}

static void put_patterns(const struct buf *own, const struct buf *before, const struct buf *after,
                         const char *reset, struct buf *rules)
{
    SCOPED_BUF kept = {};
    struct bytes pattern;
    unsigned access, everything = access_by(after, BYTES("*")), all_lost = 0;
    for (struct reader r = reader_of(buf_bytes(own)); next_pattern(&r, &pattern, &access);) {
        unsigned lost = access_by(before, pattern) & ~access_by(after, pattern) & ~everything;
        all_lost |= access & lost;
        put_pattern(pattern, access & ~lost, &kept);
    }
    if (!all_lost) return;
    buf_printf(rules, " %s%.*s", reset, TEXT(kept));
    for (struct reader r = reader_of(buf_bytes(after)); next_pattern(&r, &pattern, &access);)
        if (!access_by(before, pattern)) put_pattern(pattern, access, rules);
}

/* ---- commands ---- */

static bool allows(const struct selector *s, size_t command)
{
    return s->commands[command / 64] >> command % 64 & 1;
}

/* Reads the next first argument with which a selector allows the command. */
static bool next_argument(struct reader *r, size_t command, struct bytes *argument)
{
    while (reader_remaining(r)) {
        bool matches = reader_u16(r) == command;
        *argument = reader_blob(r);
        if (matches) return true;
    }
    return false;
}

static bool allows_with(const struct selector *s, size_t command, struct bytes wanted)
{
    struct bytes argument;
    for (struct reader r = reader_of(buf_bytes(&s->first_args));
         next_argument(&r, command, &argument);)
        if (bytes_equal(argument, wanted)) return true;
    return allows(s, command);
}

static void put_command(size_t i, const struct selector *own, const struct selector *before,
                        const struct selector *after, struct buf *rules)
{
    SCOPED_BUF kept = {};
    struct bytes argument;
    char name[COMMAND_NAME_MAX];
    command_full_name(command_at(i), name);
    bool loses = allows(own, i) && allows(before, i) && !allows(after, i);
    for (struct reader r = reader_of(buf_bytes(&own->first_args));
         !allows(own, i) && next_argument(&r, i, &argument);)
        if (allows_with(before, i, argument) && !allows_with(after, i, argument))
            loses = true;
        else
            buf_printf(&kept, " +%s|%.*s", name, TEXT(argument));
    /* A denial of a container would also remove the subcommands that the edit keeps. */
    if (!loses || command_at(i)->flags & CMD_CONTAINER) return;
    buf_printf(rules, " -%s%.*s", name, TEXT(kept));
    for (struct reader r = reader_of(buf_bytes(&after->first_args));
         next_argument(&r, i, &argument);)
        if (allows(own, i) || !allows_with(before, i, argument))
            buf_printf(rules, " +%s|%.*s", name, TEXT(argument));
}

/* ---- selectors in parentheses ---- */

/* Removes the next selector, with its leading space, from the output of user_describe. */
static bool next_selector(struct bytes *text, struct bytes *selector)
{
    const uint8_t *end = text->data + text->size, *start = memmem(text->data, text->size, " (", 2);
    if (!start) return false;
    const uint8_t *next = memmem(start + 1, (size_t)(end - start - 1), " (", 2);
    *selector = bytes_of(start, (size_t)((next ? next : end) - start));
    *text = bytes_of(start + selector->size, (size_t)(end - start) - selector->size);
    return true;
}

static bool has_selector(const struct buf *description, struct bytes wanted)
{
    for (struct bytes rest = buf_bytes(description), s; next_selector(&rest, &s);)
        if (bytes_equal(s, wanted)) return true;
    return false;
}

static void put_selectors(const struct user *u, const struct user *before, const struct user *after,
                          struct buf *rules)
{
    SCOPED_BUF own = {}, old = {}, new = {}, kept = {};
    bool loses = false;
    user_describe(u, &own), user_describe(before, &old), user_describe(after, &new);
    for (struct bytes rest = buf_bytes(&own), s; next_selector(&rest, &s);)
        if (has_selector(&old, s) && !has_selector(&new, s))
            loses = true;
        else
            buf_append_bytes(&kept, s);
    if (!loses) return;
    buf_printf(rules, " clearselectors%.*s", TEXT(kept));
    for (struct bytes rest = buf_bytes(&new), s; next_selector(&rest, &s);)
        if (!has_selector(&old, s) && !has_selector(&own, s)) buf_append_bytes(rules, s);
}

/* ---- databases and limits ---- */

static void put_databases(uint64_t own, uint64_t lost, struct buf *rules)
{
    if (!(own & lost)) return;
    uint64_t kept = own & ~lost;
    buf_printf(rules, " resetdbs");
    for (uint64_t left = kept; left; left &= left - 1)
        buf_printf(rules, "%s%d", left == kept ? " db=" : ",", __builtin_ctzll(left));
}

/* A limit of 0 is none, which the subtractions turn into the highest. */
static void put_limit(const char *name, uint32_t own, uint32_t before, uint32_t after,
                      struct buf *rules)
{
    if (after - 1 < before - 1 && after - 1 < own - 1) buf_printf(rules, " %s=%u", name, after);
}

void revoke_put_rights(const struct user *u, const struct user *before, const struct user *after,
                       struct buf *rules)
{
    static const char *const audits[] = {"none", "reads", "writes", "all"};
    const struct selector *own = u->selector, *old = before->selector, *new = after->selector;
    put_patterns(&own->keys, &old->keys, &new->keys, "resetkeys", rules);
    put_patterns(&own->channels, &old->channels, &new->channels, "resetchannels", rules);
    for (size_t i = 0; i < command_rows(); i++) put_command(i, own, old, new, rules);
    put_selectors(u, before, after, rules);
    put_databases(own->databases, old->databases & ~new->databases, rules);
    put_limit("maxclients", u->clients_max, before->clients_max, after->clients_max, rules);
    put_limit("maxops", u->ops_max, before->ops_max, after->ops_max, rules);
    put_limit("maxbytes", u->bytes_max, before->bytes_max, after->bytes_max, rules);
    unsigned audit = u->audit | (after->audit & ~before->audit);
    if (audit != u->audit) buf_printf(rules, " audit=%s", audits[audit]);
}
