#include "redis/acl/user.h"

static bool begins(struct bytes text, struct bytes head)
{
    return text.size >= head.size && bytes_equal(head, bytes_of(text.data, head.size));
}

static bool has_key(const struct selector *s, unsigned need, struct bytes key)
{
    for (struct reader r = reader_of(buf_bytes(&s->keys)); reader_left(&r);) {
        uint8_t met = reader_u8(&r);
        struct bytes pattern = reader_blob(&r);
        if ((met & need) != need) continue;
        if (met & USER_PREFIX ? begins(key, bytes_of(pattern.data, pattern.size - 1))
                              : bytes_glob(pattern, key, false))
            return true;
    }
    return false;
}

/* A pattern must be one of the rules', to the letter. */
static bool has_channel(const struct selector *s, struct bytes name, bool pattern)
{
    for (struct reader r = reader_of(buf_bytes(&s->channels)); reader_left(&r);) {
        (void)reader_u8(&r);
        struct bytes rule = reader_blob(&r);
        if (pattern ? bytes_equal(rule, name) : bytes_glob(rule, name, false)) return true;
    }
    return s->all_channels;
}

static bool has_first(const struct selector *s, const struct command *c, struct bytes word)
{
    size_t index = command_index(c);
    for (struct reader r = reader_of(buf_bytes(&s->firsts)); reader_left(&r);) {
        bool its = reader_u16(&r) == index;
        if (bytes_compare_nocase(reader_blob(&r), word) == 0 && its) return true;
    }
    return false;
}

struct judging {
    const struct selector *selector;
    struct key_needs needs;
    struct denial denial;
};

static void judge_key(void *ctx, struct bytes key)
{
    struct judging *j = ctx;
    if (!j->denial.kind && !has_key(j->selector, j->needs.first, key))
        j->denial.kind = DENIED_KEY, j->denial.name = key;
    j->needs.first = j->needs.others;
}

static struct denial judge_keys(const struct selector *s, const struct command *c,
                                const struct cmd_args *a)
{
    /* Most rules allow both, and then it need not be looked up what the command does. */
    struct judging j = {s, {NEED_BOTH, NEED_BOTH}};
    if (c->first && command_keys(c, a, judge_key, &j) && !j.denial.kind) return j.denial;
    j = (struct judging){s, needs_of_keys(c, a), {.command = c}};
    if (needs_of_all(c) & NEED_BOTH & ~(unsigned)s->of_all || !command_keys(c, a, judge_key, &j))
        return (struct denial){DENIED_KEY, c, BYTES("*")};
    return j.denial;
}

static struct denial judge(const struct selector *s, const struct command *c,
                           const struct cmd_args *a, uint8_t db)
{
    size_t index = command_index(c);
    if (!(s->commands[index / 64] >> index % 64 & 1) && !(a->count > 1 && has_first(s, c, a->v[1])))
        return (struct denial){DENIED_COMMAND, c};
    if (c->kind == CMD_IS_IDEMPOTENT) return (struct denial){0}; /* the rest is another command */
    if (~s->databases &&
        (needs_of_all(c) & NEED_DATABASES || needs_databases(c, a, db) & ~s->databases))
        return (struct denial){DENIED_DATABASE, c};
    bool subscribes = c->kind == CMD_IS_SUBSCRIBE || c->kind == CMD_IS_PSUBSCRIBE;
    uint32_t channels = subscribes ? a->count - 1 : c->flags & CMD_PUBLISH ? 1 : 0;
    for (uint32_t i = 1; i <= channels; i++)
        if (!has_channel(s, a->v[i], c->kind == CMD_IS_PSUBSCRIBE))
            return (struct denial){DENIED_CHANNEL, c, a->v[i]};
    return s->of_all == NEED_BOTH ? (struct denial){0} : judge_keys(s, c, a);
}

/* What is told is the denial of the selector that came nearest. */
struct denial user_judge(const struct user *u, const struct command *c, const struct cmd_args *a,
                         uint8_t db)
{
    struct denial nearest = {0};
    for (uint32_t i = 0; i < u->selectors && !(c->flags & CMD_NOAUTH); i++) {
        struct denial d = judge(&u->selector[i], c, a, db);
        if (!d.kind) return d;
        if (d.kind > nearest.kind) nearest = d;
    }
    return nearest;
}

/* Of commands of which nothing counts but their one key; but for MOVE, which writes. */
void user_note_pass(const struct user *u, const struct command *c, const struct cmd_args *a,
                    uint8_t db)
{
    const struct selector *s = u->selector;
    bool writes = c->flags & CMD_WRITE;
    if (c->first != 1 || c->last != 1 || c->keys || c->flags & (CMD_NUMKEYS | CMD_PUBLISH)) return;
    size_t index = command_index(c);
    if (!(s->commands[index / 64] >> index % 64 & 1)) return;
    if (writes ? ~s->databases != 0 : !(s->databases >> db & 1)) return;
    for (struct reader r = reader_of(buf_bytes(&s->keys)); reader_left(&r);) {
        unsigned met = reader_u8(&r), need = USER_PREFIX | (writes ? NEED_BOTH : NEED_READ);
        struct bytes head = reader_blob(&r);
        if ((met & need) != need) continue;
        head.size--;
        if (!begins(a->v[1], head)) continue;
        struct user_pass *p = user_pass_of(u, c);
        *p = (struct user_pass){c, head, .db = db};
        for (size_t i = 0; i < head.size && i < 8; i++) {
            p->word |= (uint64_t)head.data[i] << (56 - 8 * i);
            p->mask |= 0xffull << (56 - 8 * i);
        }
        return;
    }
}

bool user_may_read(const struct user *u, uint8_t db, struct bytes key)
{
    for (uint32_t i = 0; u && i < u->selectors; i++)
        if (u->selector[i].databases >> db & 1 && has_key(&u->selector[i], NEED_READ, key))
            return true;
    return !u;
}

static bool has_all(const struct selector *s, unsigned need, struct bytes text, bool pattern)
{
    for (struct reader r = reader_of(buf_bytes(&s->keys)); reader_left(&r);) {
        uint8_t met = reader_u8(&r);
        struct bytes rule = reader_blob(&r), head = {rule.data, rule.size - 1};
        /* A head has no special character, so none has a pattern that begins with it, so far. */
        bool covers = met & USER_PREFIX ? begins(text, head) : pattern && bytes_equal(rule, text);
        if (covers && (met & need) == need) return true;
    }
    return false;
}

bool user_may_use(const struct user *u, const struct command *c, unsigned need, struct bytes text,
                  enum user_keys how)
{
    size_t index = command_index(c);
    for (const struct selector *s = u->selector; s < u->selector + u->selectors; s++) {
        if (!(s->commands[index / 64] >> index % 64 & 1 & s->databases)) continue;
        if (how == USER_KEY ? has_key(s, need, text) : has_all(s, need, text, how == USER_MATCHES))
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
    if (!(c->flags & CMD_WRITE) || c->flags & CMD_SCRIPT || !c->first) return;
    size_t index = command_index(c);
    for (const struct selector *s = u->selector; s < u->selector + u->selectors; s++)
        search->found |= s->commands[index / 64] >> index % 64 & 1;
}

bool user_has_write_command(const struct user *u)
{
    struct write_search search = {u, .found = !u || u->almighty};
    if (!search.found) (void)command_children(NULL, search_write_command, &search);
    return search.found;
}

bool user_same_rights(const struct user *a, const struct user *b)
{
    bool same = a->selectors == b->selectors;
    for (uint32_t i = 0; same && i < a->selectors; i++) {
        const struct selector *x = &a->selector[i], *y = &b->selector[i];
        same = memcmp(x->commands, y->commands, sizeof x->commands) == 0 &&
               x->databases == y->databases &&
               bytes_equal(buf_bytes(&x->firsts), buf_bytes(&y->firsts)) &&
               bytes_equal(buf_bytes(&x->keys), buf_bytes(&y->keys)) &&
               bytes_equal(buf_bytes(&x->channels), buf_bytes(&y->channels));
    }
    return same;
}

bool user_may_listen(const struct user *u, struct bytes name, bool pattern)
{
    for (uint32_t i = 0; i < u->selectors; i++)
        if (has_channel(&u->selector[i], name, pattern)) return true;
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
