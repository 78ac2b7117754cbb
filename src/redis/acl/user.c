/* Parses and prints ACL rules. Each function that applies a rule returns NULL on success, or a
 * static error message. */
#include "redis/acl/users.h"
#include "redis/acl/required.h"
#include "redis/command/unsupported.h"
#include "base/assert.h"
#include "base/mem.h"
#include "shard/key_layout.h"

#include <ctype.h>
#include <stdio.h>

#define SYNTAX        "Syntax error"
#define UNKNOWN       "Unknown command or category name in ACL"
#define SELECTORS_MAX 64
#define is(word)      bytes_equal_nocase(rule, word)

static struct bytes skip_bytes(struct bytes s, size_t size)
{
    return bytes_of(s.data + size, s.size - size);
}

/* Removes from `b` the bytes that the reader `r` has consumed since `from`. `r` must be reading `b`
 * up to its end, and continues after the removed bytes. */
static void remove_consumed(struct buf *b, const uint8_t *from, struct reader *r)
{
    size_t left = reader_remaining(r);
    memmove(b->data + (from - b->data), r->at, left);
    b->size -= (size_t)(r->at - from);
    *r = reader_of(bytes_of(from, left));
}

bool user_next_word(struct bytes *text, struct bytes *word)
{
    while (text->size && text->data[0] <= ' ') *text = skip_bytes(*text, 1);
    *word = bytes_of(text->data, 0);
    while (text->size && text->data[0] > ' ') *text = skip_bytes(*text, 1), word->size++;
    return word->size > 0;
}

/* ---- selector rules ---- */

struct grant {
    struct selector *to;
    bool allowed;
    uint64_t rows[USER_COMMANDS_MAX / 64]; /* the commands that the rule covers */
};

static void mark_row(struct grant *g, size_t index)
{
    g->rows[index / 64] |= 1ull << index % 64;
}

/* Removes the first-argument rules of the commands in `g`: the rule for `word`, or all of them if
 * `word` is NULL. */
static void remove_first_args(const struct grant *g, const char *word)
{
    struct buf *firsts = &g->to->first_args;
    for (struct reader r = reader_of(buf_bytes(firsts)); reader_remaining(&r);) {
        const uint8_t *at = r.at;
        uint16_t index = reader_u16(&r);
        bool matches = g->rows[index / 64] >> index % 64 & 1;
        struct bytes first = reader_blob(&r);
        if (matches && (!word || bytes_equal(first, bytes_str(word))))
            remove_consumed(firsts, at, &r);
    }
}

static void grant_rows(const struct grant *g)
{
    uint64_t *have = g->to->commands;
    for (size_t i = 0; i < USER_COMMANDS_MAX / 64; i++)
        have[i] = g->allowed ? have[i] | g->rows[i] : have[i] & ~g->rows[i];
    remove_first_args(g, NULL);
}

static void mark_command(void *ctx, const struct command *c)
{
    mark_row(ctx, command_index(c));
    (void)command_children(c, mark_command, ctx);
}

/* Appends a command rule, and removes earlier rules for the same command or its subcommands,
 * because the new rule overrides them. */
static void record_rule(struct buf *rules, struct bytes rule)
{
    for (struct reader r = reader_of(buf_bytes(rules)); reader_remaining(&r);) {
        const uint8_t *at = r.at;
        struct bytes old = reader_blob(&r);
        if (old.size > rule.size && old.data[rule.size] == '|') old.size = rule.size;
        if (bytes_equal(skip_bytes(old, 1), skip_bytes(rule, 1))) remove_consumed(rules, at, &r);
    }
    buf_blob(rules, rule);
}

/* Returns true if the rule has the form "+command|word", and the command has no subcommands. */
static bool has_first_arg(const char *rule)
{
    char name[COMMAND_NAME_MAX] = "";
    size_t size = strcspn(rule + 1, "|");
    const struct command *c = rule[1 + size] ? command_named(memcpy(name, rule + 1, size)) : NULL;
    return c && !(c->flags & CMD_CONTAINER);
}

/* Returns true if the rule names a command or category that Redis or Valkey has and synod lacks.
 * Such rules are kept, so that ACL files written for those servers load, and take effect if a later
 * release adds the command. Redis allows DEBUG with any first argument, so "+debug|x" is accepted.
 * "-debug|x" is not, because a mistyped prohibition must remain an error.
 * Rules for any subcommand of MODULE are accepted too. */
static bool is_unsupported(const char *rule)
{
    if (rule[1] == '@') return unsupported_category(bytes_str(rule + 2));
    return (unsupported_reason(rule + 1) && !has_first_arg(rule)) ||
           bytes_glob(BYTES("+debug|?*"), bytes_str(rule), false) ||
           bytes_glob(BYTES("?module|?*"), bytes_str(rule), false);
}

/* Returns true if a lowercase rule may name a command or category of a later Redis, and so has no
 * effect here. "-@name" is excluded, because that category may have commands that synod knows. */
static bool is_unknown(const char *rule)
{
    const char *name = rule + 1 + (strncmp(rule, "+@", 2) == 0);
    if (!bytes_glob(BYTES("[a-z_]*[a-z0-9]"), bytes_str(name), false) ||
        name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789._-|")] ||
        strchr(name, '|') != strrchr(name, '|') || is_unsupported(rule))
        return false;
    if (rule[1] == '@') return strcmp(name, "all") != 0 && acl_category_find(bytes_str(name)) < 0;
    return !command_named(name) && !has_first_arg(rule);
}

/* user_apply accepts any name with a module's prefix, because stored users may have such rules. */
static bool is_misspelled_denial(const char *rule)
{
    return rule[0] == '-' && !command_named(rule + 1) && is_unsupported(rule) &&
           unsupported_may_be_misspelled(rule + 1);
}

bool user_next_unknown_rule(struct bytes *rules, struct bytes *word)
{
    while (user_next_word(rules, word)) {
        char text[COMMAND_NAME_MAX] = "";
        struct bytes rule = skip_bytes(*word, word->data[0] == '(');
        rule.size -= word->data[word->size - 1] == ')';
        if (!rule.size || rule.size >= sizeof text || !strchr("+-", rule.data[0])) continue;
        for (size_t i = 0; i < rule.size; i++) text[i] = (char)tolower(rule.data[i]);
        if (is_unknown(text) || is_misspelled_denial(text)) return true;
    }
    return false;
}

bool user_check_names(struct bytes rules, struct buf *error)
{
    struct bytes word;
    if (!user_next_unknown_rule(&rules, &word)) return true;
    buf_printf(error, "Error in ACL SETUSER modifier '%.*s': " UNKNOWN, (int)word.size, word.data);
    return false;
}

/* Returns the lowest cluster version at which all nodes can parse a valid command rule, or 0 if
 * every supported version can. A rule with a first argument needs the version of its command. */
static uint8_t rule_cluster_version(const char *rule)
{
    char name[COMMAND_NAME_MAX];
    snprintf(name, sizeof name, "%.*s", (int)strcspn(rule + 1, "|"), rule + 1);
    const struct command *c = command_named(rule + 1);
    if (!c) c = command_named(name);
    return !is_unknown(rule) && c ? c->cluster_version : 0;
}

/* Applies a rule that allows a command only with one first argument, such as +select|0 or
 * +fcall|name. */
static const char *grant_first_arg(struct grant *g, char *name)
{
    char *bar = strrchr(name, '|');
    if (!bar || !bar[1] || !g->allowed) return UNKNOWN;
    *bar = 0;
    const struct command *c = command_named(name);
    *bar = '|';
    if (!c || c->flags & CMD_CONTAINER) return UNKNOWN;
    if (c->parent) return "Allowing first-arg of a subcommand is not supported";
    struct buf *firsts = &g->to->first_args;
    mark_row(g, command_index(c));
    remove_first_args(g, bar + 1); /* keeps the entries in rule order */
    buf_u16(firsts, (uint16_t)command_index(c));
    return buf_blob(firsts, bytes_str(bar + 1)), NULL;
}

static const char *apply_commands(struct selector *s, struct users *owner, struct bytes rule)
{
    struct grant g = {s, rule.data[0] == '+'};
    char text[COMMAND_NAME_MAX] = "";
    if (rule.size >= sizeof text) return UNKNOWN;
    for (size_t i = 0; i < rule.size; i++) text[i] = (char)tolower(rule.data[i]);
    if (strcmp(text + 1, "@all") == 0) {
        memset(s->commands, g.allowed ? 0xff : 0, sizeof s->commands);
        s->from_all = g.allowed;
        return buf_clear(&s->rules), buf_clear(&s->first_args), NULL;
    }
    int category = text[1] == '@' ? acl_category_find(skip_bytes(rule, 2)) : -1;
    const struct command *c = command_named(text + 1);
    if (category >= 0) {
        const uint32_t *in = users_categories(owner);
        for (size_t i = 0, rows = command_rows(); i < rows; i++)
            if (in[i] >> category & 1) mark_row(&g, i);
        grant_rows(&g);
    } else if (c) {
        mark_command(&g, c);
        grant_rows(&g);
    } else if (!is_unsupported(text) && !is_unknown(text)) {
        const char *problem = grant_first_arg(&g, text + 1);
        if (problem) return problem;
    }
    uint8_t version = rule_cluster_version(text);
    if (version > s->cluster_version) s->cluster_version = version;
    return record_rule(&s->rules, bytes_str(text)), NULL;
}

static void add_pattern(struct buf *patterns, uint8_t granted, struct bytes pattern)
{
    for (struct reader r = reader_of(buf_bytes(patterns)); reader_remaining(&r);) {
        uint8_t *had = patterns->data + (r.at - patterns->data);
        (void)reader_u8(&r);
        if (!bytes_equal(reader_blob(&r), pattern)) continue;
        *had |= granted;
        return;
    }
    size_t plain = 0;
    while (plain < pattern.size && !strchr("*?[\\", pattern.data[plain])) plain++;
    bool prefix = plain + 1 == pattern.size && pattern.data[plain] == '*';
    buf_u8(patterns, granted | (prefix ? USER_PREFIX : 0));
    buf_blob(patterns, pattern);
}

static const char *apply_keys(struct selector *s, struct bytes rule)
{
    uint8_t granted = rule.data[0] == '~' ? ACL_ACCESS_READ_WRITE : 0;
    size_t at = !granted;
    for (; at < rule.size && strchr("RrWw", rule.data[at]); at++)
        granted |= toupper(rule.data[at]) == 'R' ? ACL_ACCESS_READ : ACL_ACCESS_WRITE;
    if (!granted || at == rule.size || rule.data[at] != '~') return SYNTAX;
    struct bytes pattern = skip_bytes(rule, at + 1);
    if (bytes_equal(pattern, BYTES("*")))
        s->all_keys_access |= granted;
    else if (s->all_keys_access == ACL_ACCESS_READ_WRITE)
        return "The selector already allows all keys; use 'resetkeys' before adding key patterns";
    if (s->all_keys_access == ACL_ACCESS_READ_WRITE)
        buf_clear(&s->keys), granted = ACL_ACCESS_READ_WRITE;
    return add_pattern(&s->keys, granted, pattern), NULL;
}

static const char *apply_channels(struct selector *s, struct bytes rule)
{
    if (is("&*"))
        s->all_channels = true, buf_clear(&s->channels);
    else if (s->all_channels)
        return "The selector already allows all channels; use 'resetchannels' before adding "
               "channel "
               "patterns";
    return add_pattern(&s->channels, 0, skip_bytes(rule, 1)), NULL;
}

static const char *apply_databases(struct selector *s, struct bytes list)
{
    s->databases = 0;
    for (size_t from = 0, at = 0; at <= list.size; at++) {
        int64_t db;
        if (at < list.size && list.data[at] != ',') continue;
        if (!bytes_to_i64(bytes_of(list.data + from, at - from), &db) || db < 0 ||
            db >= KEYS_DATABASES)
            return SYNTAX;
        s->databases |= 1ull << db;
        from = at + 1;
    }
    return NULL;
}

static const char *selector_apply(struct selector *s, struct users *owner, struct bytes rule)
{
    if (is("allkeys")) rule = BYTES("~*");
    if (is("allchannels")) rule = BYTES("&*");
    if (is("allcommands")) rule = BYTES("+@all");
    if (is("nocommands")) rule = BYTES("-@all");
    if (strchr("+-", rule.data[0])) return apply_commands(s, owner, rule);
    if (strchr("~%", rule.data[0])) return apply_keys(s, rule);
    if (rule.data[0] == '&') return apply_channels(s, rule);
    if (bytes_starts_with(rule, "db=")) return apply_databases(s, skip_bytes(rule, 3));
    if (is("resetkeys"))
        s->all_keys_access = 0, buf_clear(&s->keys);
    else if (is("resetchannels"))
        s->all_channels = false, buf_clear(&s->channels);
    else if (is("alldbs") || is("resetdbs"))
        s->databases = is("alldbs") ? UINT64_MAX : 0;
    else
        return SYNTAX;
    return NULL;
}

/* ---- user rules ---- */

static void selector_add(struct user *u)
{
    u->selector = mem_realloc(u->selector, (u->selectors + 1) * sizeof *u->selector);
    u->selector[u->selectors++] = (struct selector){.databases = UINT64_MAX};
}

static void selectors_truncate(struct user *u, uint32_t count)
{
    while (u->selectors > count) {
        struct selector *s = &u->selector[--u->selectors];
        buf_deinit(&s->rules), buf_deinit(&s->first_args);
        buf_deinit(&s->keys), buf_deinit(&s->channels);
    }
}

void user_init(struct user *u, struct users *owner, uint32_t id, struct bytes name)
{
    ASSERT(name.size && name.size <= USER_NAME_MAX && command_rows() <= USER_COMMANDS_MAX);
    *u = (struct user){owner, id};
    memcpy(u->name, name.data, name.size);
    u->cache = mem_zalloc(USER_CACHE_SIZE * sizeof *u->cache);
    selector_add(u);
}

void user_deinit(struct user *u)
{
    selectors_truncate(u, 0);
    mem_free(u->selector);
    mem_free(u->cache);
    buf_deinit(&u->hashes);
}

static void reset(struct user *u)
{
    struct user was = *u;
    user_init(u, was.owner, was.id, bytes_str(was.name));
    user_deinit(&was);
}

static const char *apply_hash(struct user *u, bool adds, struct bytes hash)
{
    size_t digits = 0;
    while (digits < hash.size && strchr("0123456789abcdef", hash.data[digits])) digits++;
    if (digits != USER_HASH_SIZE || hash.size != USER_HASH_SIZE)
        return "A password hash must be exactly 64 lowercase hexadecimal digits (SHA-256)";
    size_t before = u->hashes.size;
    for (struct reader r = reader_of(buf_bytes(&u->hashes)); reader_remaining(&r);) {
        struct bytes had = reader_take(&r, USER_HASH_SIZE);
        if (bytes_equal(had, hash)) remove_consumed(&u->hashes, had.data, &r);
    }
    if (!adds && u->hashes.size == before)
        return "The password cannot be removed because the user does not have it";
    if (adds) u->nopass = false, buf_append_bytes(&u->hashes, hash);
    return NULL;
}

static const char *apply_limit(uint32_t *limit, struct bytes number)
{
    int64_t n;
    if (!bytes_to_i64(number, &n) || n < 0 || n > 1000000000) return SYNTAX;
    *limit = (uint32_t)n;
    return NULL;
}

static const char *const audits[] = {"audit=none", "audit=reads", "audit=writes", "audit=all"};

static const char *apply_user_rule(struct user *u, struct bytes rule)
{
    if (strchr("#!", rule.data[0])) return apply_hash(u, rule.data[0] == '#', skip_bytes(rule, 1));
    if (bytes_starts_with(rule, "maxclients="))
        return apply_limit(&u->clients_max, skip_bytes(rule, 11));
    if (bytes_starts_with(rule, "maxbytes="))
        return apply_limit(&u->bytes_max, skip_bytes(rule, 9));
    if (bytes_starts_with(rule, "maxops=")) return apply_limit(&u->ops_max, skip_bytes(rule, 7));
    if (bytes_starts_with(rule, "maxlag=")) return apply_limit(&u->lag_max_ms, skip_bytes(rule, 7));
    for (uint8_t i = 0; i <= ACL_ACCESS_READ_WRITE; i++)
        if (is(audits[i])) return u->audit = i, NULL;
    if (is("on") || is("off"))
        u->on = is("on");
    else if (is("nopass") || is("resetpass"))
        u->nopass = is("nopass"), buf_clear(&u->hashes);
    else if (is("ordered-pipelines=no") || is("ordered-pipelines=default"))
        u->waives_order = is("ordered-pipelines=no");
    else if (is("clearselectors"))
        selectors_truncate(u, 1);
    else if (is("reset"))
        reset(u);
    /* payloads are always checked */
    else if (!is("sanitize-payload") && !is("skip-sanitize-payload"))
        return selector_apply(u->selector, u->owner, rule);
    return NULL;
}

static bool ends_selector(struct bytes word)
{
    return word.size && word.data[word.size - 1] == ')';
}

/* Applies one word of the rule text. *within is true while inside a selector's parentheses. */
static const char *apply_word(struct user *u, struct bytes word, bool *within)
{
    if (!*within && word.data[0] != '(') return apply_user_rule(u, word);
    if (!*within && u->selectors == SELECTORS_MAX)
        return "Too many selectors; a user can have at most 63 in parentheses";
    if (!*within) selector_add(u), word = skip_bytes(word, 1);
    *within = !ends_selector(word);
    word.size -= !*within;
    /* when the stored rules are parsed again, the ')' would end the selector */
    if (ends_selector(word))
        return "A pattern inside a selector cannot end with ')'; write '[)]' instead";
    return word.size ? selector_apply(&u->selector[u->selectors - 1], u->owner, word) : NULL;
}

bool user_apply(struct user *u, struct bytes rules, struct buf *error)
{
    bool within = false;
    memset(u->cache, 0, USER_CACHE_SIZE * sizeof *u->cache);
    if (rules.size > USER_TEXT_MAX)
        return buf_printf(error, "The user's ACL rules exceed the limit of 32 KiB"), false;
    unsigned number = 1;
    for (struct bytes word; user_next_word(&rules, &word); number++) {
        const char *problem = apply_word(u, word, &within);
        if (!problem) continue;
        if (acl_is_loggable_rule(word))
            buf_printf(error, "Error in ACL SETUSER modifier '%.*s': %s",
                       (int)(word.size < 80 ? word.size : 80), word.data, problem);
        else
            buf_printf(error, "Error in ACL SETUSER modifier number %u: %s", number, problem);
        return false;
    }
    if (within) return buf_printf(error, "Unmatched parenthesis in acl selector"), false;
    const struct selector *s = u->selector;
    u->unrestricted = s->from_all && !s->rules.size &&
                      s->all_keys_access == ACL_ACCESS_READ_WRITE && s->all_channels &&
                      !~s->databases;
    return true;
}

/* ---- printing rules (each is preceded by a space) ---- */

static void put_patterns(const struct buf *patterns, struct buf *out)
{
    static const char *const sign[] = {" &", " %R~", " %W~", " ~"};
    for (struct reader r = reader_of(buf_bytes(patterns)); reader_remaining(&r);) {
        buf_append_bytes(out, bytes_str(sign[reader_u8(&r) & ACL_ACCESS_READ_WRITE]));
        buf_append_bytes(out, reader_blob(&r));
    }
}

static void put_commands(const struct selector *s, struct buf *out)
{
    buf_printf(out, " %c@all", s->from_all ? '+' : '-');
    for (struct reader r = reader_of(buf_bytes(&s->rules)); reader_remaining(&r);)
        buf_u8(out, ' '), buf_append_bytes(out, reader_blob(&r));
}

static void put_databases(const struct selector *s, struct buf *out)
{
    if (!s->databases) buf_printf(out, " resetdbs");
    for (uint64_t left = s->databases; left && ~s->databases; left &= left - 1)
        buf_printf(out, "%s%d", left == s->databases ? " db=" : ",", __builtin_ctzll(left));
}

static void put_flags(const struct user *u, struct buf *out)
{
    buf_printf(out, " %s%s", u->on ? "on" : "off", u->nopass ? " nopass" : "");
    if (u->audit) buf_printf(out, " %s", audits[u->audit]);
    if (u->clients_max) buf_printf(out, " maxclients=%u", u->clients_max);
    if (u->bytes_max) buf_printf(out, " maxbytes=%u", u->bytes_max);
    if (u->ops_max) buf_printf(out, " maxops=%u", u->ops_max);
    if (u->lag_max_ms) buf_printf(out, " maxlag=%u", u->lag_max_ms);
    if (u->waives_order) buf_printf(out, " ordered-pipelines=no");
}

void user_describe(const struct user *u, struct buf *out)
{
    put_flags(u, out);
    for (size_t at = 0; at < u->hashes.size; at += USER_HASH_SIZE)
        buf_printf(out, " #"), buf_append(out, u->hashes.data + at, USER_HASH_SIZE);
    for (uint32_t i = 0; i < u->selectors; i++) {
        const struct selector *s = &u->selector[i];
        if (i) buf_u8(out, ' ');
        size_t begin = out->size;
        put_patterns(&s->keys, out);
        if (!s->all_channels) buf_printf(out, " resetchannels");
        put_patterns(&s->channels, out);
        put_databases(s, out);
        put_commands(s, out);
        if (i) out->data[begin] = '(', buf_u8(out, ')');
    }
}

static void reply_rules(const char *name, struct buf *take_text, struct reply *out)
{
    reply_bulk_str(out, name);
    reply_bulk(out, take_text->size ? skip_bytes(buf_bytes(take_text), 1) : BYTES(""));
    buf_deinit(take_text);
}

static size_t reply_field_count(const struct selector *s)
{
    return ~s->databases ? 4 : 3;
}

static void reply_selector(const struct selector *s, struct reply *out)
{
    struct buf text = {0};
    put_commands(s, &text), reply_rules("commands", &text, out);
    put_patterns(&s->keys, &text), reply_rules("keys", &text, out);
    put_patterns(&s->channels, &text), reply_rules("channels", &text, out);
    if (~s->databases) put_databases(s, &text), reply_rules("databases", &text, out);
}

void user_reply(const struct user *u, struct reply *out)
{
    struct buf flags = {0};
    size_t count = 0;
    put_flags(u, &flags);
    for (size_t i = 0; i < flags.size; i++) count += flags.data[i] == ' ';
    reply_map(out, 3 + reply_field_count(u->selector));
    reply_bulk_str(out, "flags"), reply_set(out, count);
    for (struct bytes rest = buf_bytes(&flags), word; user_next_word(&rest, &word);)
        reply_bulk(out, word);
    buf_deinit(&flags);
    reply_bulk_str(out, "passwords"), reply_array(out, u->hashes.size / USER_HASH_SIZE);
    for (size_t at = 0; at < u->hashes.size; at += USER_HASH_SIZE)
        reply_bulk(out, bytes_of(u->hashes.data + at, USER_HASH_SIZE));
    reply_selector(u->selector, out);
    reply_bulk_str(out, "selectors"), reply_array(out, u->selectors - 1);
    for (uint32_t i = 1; i < u->selectors; i++)
        reply_map(out, reply_field_count(&u->selector[i])), reply_selector(&u->selector[i], out);
}
