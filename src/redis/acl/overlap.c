#include "redis/acl/overlap.h"
#include "base/mem.h"

/* ---- comparing rights; these functions return false if in doubt ---- */

static bool has_pattern(struct bytes list, uint8_t access, struct bytes pattern)
{
    for (struct reader r = reader_of(list); reader_remaining(&r);) {
        uint8_t flags = reader_u8(&r);
        struct bytes wider = reader_blob(&r), own = pattern;
        if (flags & USER_PREFIX && wider.size && own.size >= wider.size) own.size = --wider.size;
        if (!(access & ~flags) && bytes_equal(own, wider)) return true;
    }
    return false;
}

/* `granted` is the access that needs no pattern. */
static bool has_patterns(const struct buf *list, uint8_t granted, const struct buf *wanted)
{
    for (struct reader r = reader_of(buf_bytes(wanted)); reader_remaining(&r);) {
        uint8_t access = reader_u8(&r) & ~USER_PREFIX;
        struct bytes pattern = reader_blob(&r);
        if (!(granted && !(access & ~granted)) && !has_pattern(buf_bytes(list), access, pattern))
            return false;
    }
    return true;
}

static bool has_commands(const struct selector *a, const struct selector *b)
{
    for (size_t i = 0; i < USER_COMMANDS_MAX / 64; i++)
        if (b->commands[i] & ~a->commands[i]) return false;
    return !b->first_args.size || bytes_equal(buf_bytes(&a->first_args), buf_bytes(&b->first_args));
}

static bool has_keys(const struct selector *a, const struct selector *b)
{
    return !(b->all_keys_access & ~a->all_keys_access) &&
           has_patterns(&a->keys, a->all_keys_access, &b->keys);
}

static bool has_channels(const struct selector *a, const struct selector *b)
{
    return a->all_channels || (!b->all_channels && has_patterns(&a->channels, 0, &b->channels));
}

/* Returns true if one selector of `u` allows all that `s` does. */
static bool has_selector(const struct user *u, const struct selector *s)
{
    for (const struct selector *own = u->selector; own < u->selector + u->selectors; own++)
        if (!(s->databases & ~own->databases) && has_commands(own, s) && has_keys(own, s) &&
            has_channels(own, s))
            return true;
    return false;
}

static bool has_selectors(const struct user *a, const struct user *b)
{
    for (uint32_t i = 0; i < b->selectors; i++)
        if (!has_selector(a, &b->selector[i])) return false;
    return true;
}

/* ---- what is common ---- */

/* Appends the patterns of `from`, each with the access that `other` gives to it too. */
static void put_common_patterns(const struct buf *from, const struct buf *other, struct buf *out)
{
    struct bytes list = buf_bytes(other);
    for (struct reader r = reader_of(buf_bytes(from)); reader_remaining(&r);) {
        uint8_t own = reader_u8(&r) & ACL_ACCESS_READ_WRITE, access = own; /* 0 for a channel */
        struct bytes pattern = reader_blob(&r);
        if (!has_pattern(list, ACL_ACCESS_READ, pattern)) access &= ~ACL_ACCESS_READ;
        if (!has_pattern(list, ACL_ACCESS_WRITE, pattern)) access &= ~ACL_ACCESS_WRITE;
        if (own ? !access : !has_pattern(list, 0, pattern)) continue;
        if (has_pattern(buf_bytes(out), access, pattern)) continue;
        buf_u8(out, access);
        buf_blob(out, pattern);
    }
}

static void put_common_commands(const struct selector *a, const struct selector *b,
                                struct buf *rules)
{
    for (size_t i = 0; i < command_rows(); i++) {
        char rule[1 + COMMAND_NAME_MAX] = "+";
        if (!((a->commands[i / 64] & b->commands[i / 64]) >> i % 64 & 1)) continue;
        if (command_at(i)->flags & CMD_CONTAINER) continue; /* it would allow all subcommands */
        command_full_name(command_at(i), rule + 1);
        buf_blob(rules, bytes_str(rule));
    }
}

/* Sets only the fields that user_describe reads. The caller frees the buffers. */
static struct selector common_selector(const struct selector *a, const struct selector *b)
{
    struct selector s = {.databases = a->databases & b->databases};
    const struct selector *fewer = has_commands(a, b) ? b : has_commands(b, a) ? a : nullptr;
    if (fewer)
        s.from_all = fewer->from_all, s.rules = buf_copy(buf_bytes(&fewer->rules));
    else
        put_common_commands(a, b, &s.rules);
    put_common_patterns(&b->keys, &a->keys, &s.keys);
    if (!has_keys(a, b)) put_common_patterns(&a->keys, &b->keys, &s.keys);
    put_common_patterns(&b->channels, &a->channels, &s.channels);
    if (!has_channels(a, b)) put_common_patterns(&a->channels, &b->channels, &s.channels);
    return s;
}

/* 0 stands for no limit. */
static uint32_t stricter(uint32_t a, uint32_t b)
{
    return a && (!b || a < b) ? a : b;
}

void overlap_describe(const struct user *a, const struct user *b, struct buf *rules)
{
    struct user common = {.audit = a->audit | b->audit,
                          .clients_max = stricter(a->clients_max, b->clients_max),
                          .ops_max = stricter(a->ops_max, b->ops_max),
                          .bytes_max = stricter(a->bytes_max, b->bytes_max),
                          .lag_max_ms =
                              a->lag_max_ms < b->lag_max_ms ? a->lag_max_ms : b->lag_max_ms,
                          .waives_order = a->waives_order && b->waives_order};
    const struct user *fewer = a == b || has_selectors(a, b) ? b
                               : has_selectors(b, a)         ? a
                                                             : nullptr;
    if (fewer) {
        common.selector = fewer->selector, common.selectors = fewer->selectors;
        return user_describe(&common, rules);
    }
    struct selector *s = common.selector = mem_alloc(b->selectors * sizeof *s);
    s[common.selectors++] = common_selector(a->selector, b->selector);
    for (uint32_t i = 1; i < b->selectors; i++)
        if (has_selector(a, &b->selector[i])) s[common.selectors++] = b->selector[i];
    user_describe(&common, rules);
    buf_deinit(&s->rules), buf_deinit(&s->keys), buf_deinit(&s->channels);
    mem_free(s);
}
