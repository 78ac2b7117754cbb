/* COMMAND, HELP and the Markdown command reference, all generated from the command table. */
#include "redis/command/docs.h"
#include "redis/acl/user.h"
#include "redis/command/admission.h"
#include "redis/command/key_spec.h"
#include "redis/command/tables.h"
#include "base/array.h"
#include "base/assert.h"

#include <ctype.h>

/* ---- iterating over the table ---- */

static bool visible(const struct command *c, const char *parent)
{
    if (c->flags & CMD_INTERNAL) return false;
    return parent ? c->parent && strcmp(c->parent, parent) == 0 : !c->parent;
}

/* Visits the subcommands of `parent`, or the top-level commands if it is NULL. Returns their
 * number. */
static size_t each_below(const char *parent, command_each *each, void *ctx)
{
    size_t count = 0;
    for (size_t i = 0, rows = command_rows(); i < rows; i++) {
        const struct command *row = command_at(i);
        if (!visible(row, parent)) continue;
        count++;
        if (each) each(ctx, row);
    }
    return count;
}

size_t command_children(const struct command *c, command_each *each, void *ctx)
{
    if (c && !(c->flags & CMD_CONTAINER)) return 0;
    return each_below(c ? c->name : NULL, each, ctx);
}

static const struct command *named(struct bytes name)
{
    char text[COMMAND_NAME_MAX];
    if (name.size >= sizeof text) return NULL;
    for (size_t i = 0; i < name.size; i++) text[i] = (char)tolower(name.data[i]);
    text[name.size] = 0;
    const struct command *c = command_named(text);
    return c && !(c->flags & CMD_INTERNAL) ? c : NULL;
}

/* ---- COMMAND INFO ---- */

#define FLAG_NAMES_MAX 16
struct names {
    const char *name[FLAG_NAMES_MAX];
    size_t count;
};

static void name_if(struct names *n, bool condition, const char *name)
{
    ASSERT(n->count < FLAG_NAMES_MAX);
    if (condition) n->name[n->count++] = name;
}

static void reply_names(const struct names *n, struct reply *out)
{
    reply_set(out, n->count);
    for (size_t i = 0; i < n->count; i++) reply_simple(out, n->name[i]);
}

/* Returns true for a row such as CLIENT, which cannot run without a subcommand. As in Redis, only
 * its subcommands report flags and categories. DEBUG is an ordinary command there. */
static bool is_bare_container(const struct command *c)
{
    return c->flags & CMD_CONTAINER && c->arity != -1 && !(c->flags & CMD_ADMIN);
}

static bool is_in_category(const struct command *c, const char *name)
{
    return acl_command_categories(c) >> acl_category_find(bytes_str(name)) & 1;
}

/* `write` and `readonly` describe access to keys, as the categories do. The row's own flags also
 * cover access to stored scripts and to the cluster map. */
static struct names flag_names(const struct command *c)
{
    struct names n = {0};
    if (is_bare_container(c)) return n;
    bool script = c->flags & CMD_SCRIPT,
         writes = c->flags & CMD_WRITE && is_in_category(c, "write");
    name_if(&n, writes, "write");
    name_if(&n, c->flags & CMD_READONLY && (script || is_in_category(c, "read")), "readonly");
    name_if(&n, c->flags & CMD_DENYOOM && writes, "denyoom");
    name_if(&n, c->flags & CMD_ADMIN, "admin");
    name_if(&n, is_in_category(c, "pubsub"), "pubsub");
    name_if(&n, !admission_allows_in_script(c), "noscript");
    name_if(&n, acl_command_blocks(c), "blocking");
    name_if(&n, c->flags & CMD_LOADING, "loading");
    name_if(&n, c->flags & CMD_FAST, "fast");
    name_if(&n, c->flags & CMD_NOAUTH, "no_auth");
    name_if(&n, script, "no_mandatory_keys");
    name_if(&n, !admission_allows_in_multi(c), "no_multi");
    name_if(&n, key_spec_range(c).movable, "movablekeys");
    return n;
}

static struct names category_names(const struct command *c)
{
    struct names n = {0};
    uint32_t in = acl_command_categories(c);
    if (is_bare_container(c)) in &= 1u << acl_category_find(BYTES("slow"));
    for (unsigned count = acl_category_count(), i = 2; i < count + 2; i++) /* @slow comes last */
        name_if(&n, in >> i % count & 1, acl_category_name(i % count));
    return n;
}

static void reply_info(void *ctx, const struct command *c)
{
    struct reply *out = ctx;
    char name[COMMAND_NAME_MAX];
    struct names flags = flag_names(c), categories = category_names(c);
    struct key_range keys = key_spec_range(c);

    command_full_name(c, name);
    reply_array(out, 10);
    reply_bulk_str(out, name);
    reply_i64(out, c->arity);
    reply_names(&flags, out);
    reply_i64(out, keys.first);
    reply_i64(out, keys.last);
    reply_i64(out, keys.step);
    reply_names(&categories, out);
    reply_array(out, 0); /* tips */
    key_spec_reply(c, out);
    reply_array(out, command_children(c, NULL, NULL));
    (void)command_children(c, reply_info, out);
}

/* Limits the reply, because a request may repeat a name a million times. The descriptions of all
 * commands together are far smaller. */
#define DESCRIPTIONS_MAX (1u << 20)

/* If the reply that began at `start` is too large, replaces it by an error and returns true. */
static bool refuse_if_too_large(struct reply *out, size_t start)
{
    if (out->out->size - start <= DESCRIPTIONS_MAX) return false;
    buf_truncate(out->out, start);
    reply_failf(out, FAILURE_LIMIT,
                "the reply would be larger than %u MiB; name each command only once",
                DESCRIPTIONS_MAX >> 20);
    return true;
}

static void command_info(const struct cmd_args *a, struct reply *out)
{
    if (a->count == 2) {
        reply_array(out, each_below(NULL, NULL, NULL));
        (void)each_below(NULL, reply_info, out);
        return;
    }
    size_t start = out->out->size;
    reply_array(out, a->count - 2);
    for (uint32_t i = 2; i < a->count && !refuse_if_too_large(out, start); i++) {
        const struct command *c = named(a->v[i]);
        if (c)
            reply_info(out, c);
        else
            reply_nil_array(out);
    }
}

/* ---- COMMAND DOCS and LIST ---- */

static void reply_docs(void *ctx, const struct command *c)
{
    docs_command(c, ctx);
}

static void command_docs(const struct cmd_args *a, struct reply *out)
{
    size_t known = 0;
    if (a->count == 2) {
        reply_map(out, each_below(NULL, NULL, NULL));
        (void)each_below(NULL, reply_docs, out);
        return;
    }
    for (uint32_t i = 2; i < a->count; i++) known += named(a->v[i]) != NULL;
    size_t start = out->out->size;
    reply_map(out, known);
    for (uint32_t i = 2; i < a->count && !refuse_if_too_large(out, start); i++)
        if (named(a->v[i])) docs_command(named(a->v[i]), out);
}

#define LIST_PATTERN_MAX 256u /* bytes; the pattern is matched against every command's name */

struct list {
    struct reply *out;
    struct bytes pattern, category;
    size_t count;
    bool by_pattern, by_category, by_module, counting;
};

static bool list_has(const struct list *l, const struct command *c, const char *name)
{
    struct names n = category_names(c);
    if (l->by_module) return false; /* no command comes from a module */
    if (l->by_pattern) return bytes_glob(l->pattern, bytes_str(name), true);
    if (!l->by_category) return true;
    for (size_t i = 0; i < n.count; i++)
        if (bytes_equal_nocase(l->category, n.name[i] + 1)) return true;
    return false;
}

static void list_each(void *ctx, const struct command *c)
{
    struct list *l = ctx;
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    if (list_has(l, c, name)) {
        l->count++;
        if (!l->counting) reply_bulk_str(l->out, name);
    }
    if (!c->parent) (void)command_children(c, list_each, ctx);
}

static void command_list(const struct cmd_args *a, struct reply *out)
{
    struct list l = {.out = out, .counting = true};

    if (a->count != 2) {
        bool filter = a->count == 5 && bytes_equal_nocase(a->v[2], "filterby");
        l.by_pattern = filter && bytes_equal_nocase(a->v[3], "pattern");
        l.by_category = filter && bytes_equal_nocase(a->v[3], "aclcat");
        l.by_module = filter && bytes_equal_nocase(a->v[3], "module");
        if (!l.by_pattern && !l.by_category && !l.by_module) {
            reply_error(out, ERR_SYNTAX);
            return;
        }
        if (l.by_pattern && a->v[4].size > LIST_PATTERN_MAX)
            return reply_failf(out, FAILURE_LIMIT,
                               "COMMAND LIST takes a pattern of at most %u bytes",
                               LIST_PATTERN_MAX);
        l.pattern = l.category = a->v[4];
    }
    (void)each_below(NULL, list_each, &l);
    reply_array(out, l.count);
    l.counting = false;
    (void)each_below(NULL, list_each, &l);
}

/* ---- COMMAND GETKEYS ---- */

struct keys {
    struct reply *out; /* NULL to count the keys only */
    struct key_flags of_keys;
    bool flags;
    size_t count;
};

static void keys_each(void *ctx, struct bytes key)
{
    struct keys *k = ctx;
    k->count++;
    if (!k->out) return;
    if (k->flags) reply_array(k->out, 2);
    reply_bulk(k->out, key);
    if (!k->flags) return;
    key_spec_reply_flags(k->count == 1 ? k->of_keys.first : k->of_keys.others, k->out);
}

static void command_getkeys(const struct cmd_args *a, struct reply *out, bool flags)
{
    struct cmd_args inner = {a->v + 2, a->count - 2};
    const struct command *c = command_find(&inner, NULL);
    struct keys k = {.flags = flags};

    if (!c || c->flags & CMD_INTERNAL) {
        reply_error(out, "ERR Invalid command specified");
    } else if (c->first == 0) {
        reply_error(out, "ERR The command has no key arguments");
    } else if (!command_arity_fits(c, &inner)) {
        reply_error(out, "ERR Invalid number of arguments specified for command");
    } else if (!command_keys(c, &inner, keys_each, &k) && !(c->flags & CMD_SCRIPT)) {
        reply_error(out, "ERR Invalid arguments specified for command");
    } else {
        reply_array(out, k.count);
        k = (struct keys){out, key_spec_flags(c, &inner), flags};
        (void)command_keys(c, &inner, keys_each, &k);
    }
}

void command_command(const struct cmd_args *a, struct reply *out)
{
    struct bytes sub = a->count > 1 ? a->v[1] : BYTES("info");

    if (a->count == 1)
        command_info(&(struct cmd_args){a->v, 2}, out);
    else if (bytes_equal_nocase(sub, "info"))
        command_info(a, out);
    else if (bytes_equal_nocase(sub, "docs"))
        command_docs(a, out);
    else if (bytes_equal_nocase(sub, "list"))
        command_list(a, out);
    else if (bytes_equal_nocase(sub, "count"))
        reply_i64(out, (int64_t)each_below(NULL, NULL, NULL));
    else if (bytes_equal_nocase(sub, "getkeys"))
        command_getkeys(a, out, false);
    else if (bytes_equal_nocase(sub, "getkeysandflags"))
        command_getkeys(a, out, true);
    else if (bytes_equal_nocase(sub, "help"))
        command_help("command", out);
    else
        command_unknown(a, out);
}

/* ---- HELP ---- */

static void put_upper(struct buf *out, const char *text)
{
    for (; *text; text++) buf_u8(out, (uint8_t)toupper(*text));
}

static void reply_line(struct reply *out, struct buf *line)
{
    buf_u8(line, 0);
    reply_simple(out, (const char *)line->data);
    buf_clear(line);
}

static void help_each(void *ctx, const struct command *c)
{
    struct reply *out = ctx;
    SCOPED_BUF line = {0};

    if (strcmp(c->name, "help") == 0) return; /* HELP itself is listed last */
    put_upper(&line, c->name);
    if (c->syntax[0]) buf_printf(&line, " %s", c->syntax);
    reply_line(out, &line);
    buf_printf(&line, "    %s.", c->summary);
    reply_line(out, &line);
}

void command_help(const char *container, struct reply *out)
{
    const struct command *help = NULL;
    char name[COMMAND_NAME_MAX];
    SCOPED_BUF line = {0};
    size_t count = each_below(container, NULL, NULL);

    buf_printf(&line, "%s|help", container);
    ASSERT(line.size < sizeof name);
    memcpy(name, line.data, line.size);
    name[line.size] = 0;
    help = command_named(name);
    count -= help != NULL;
    buf_clear(&line);

    reply_array(out, 1 + 2 * count + 2);
    put_upper(&line, container);
    buf_printf(&line, " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    reply_line(out, &line);
    (void)each_below(container, help_each, out);
    reply_simple(out, "HELP");
    reply_simple(out, "    Print this help.");
}

/* ---- the reference page ---- */

static const struct {
    const char *group, *title;
} sections[] = {
    {"string", "Strings"},
    {"hash", "Hashes"},
    {"list", "Lists"},
    {"set", "Sets"},
    {"sorted-set", "Sorted sets"},
    {"geo", "Geospatial indexes"},
    {"stream", "Streams"},
    {"json", "JSON documents"},
    {"generic", "Keys"},
    {"pubsub", "Publish and subscribe"},
    {"transactions", "Transactions"},
    {"scripting", "Scripts"},
    {"connection", "Connection"},
    {"server", "Server"},
    {"cluster", "Cluster"},
    {"bitmap", "Bitmaps"},
    {"hyperloglog", "HyperLogLogs"},
};

/* Appends text to a Markdown table cell. Escapes '|', which would end the cell. */
static void put_cell(struct buf *out, const char *text)
{
    for (; *text; text++) buf_printf(out, *text == '|' ? "\\|" : "%c", *text);
}

/* One table of the page. */
struct page {
    struct buf *out;
    const char *group;
    bool standard;       /* selects the commands by is_standard */
    const char *heading; /* NULL once it is written */
};

static bool is_addition(const struct command *c)
{
    return bytes_starts_with(bytes_str(c->since), "synod");
}

/* Returns true for a command on data that the documentation of Redis or Valkey describes. */
static bool is_standard(const struct command *c)
{
    if (strcmp(c->group, "json") == 0) return true;
    return (c->flags & (CMD_WRITE | CMD_READONLY)) && !is_addition(c);
}

static void put_row(struct buf *out, const struct command *c)
{
    struct names flags = flag_names(c);

    buf_printf(out, "| **");
    if (c->parent) {
        put_upper(out, c->parent);
        buf_printf(out, " ");
    }
    put_upper(out, c->name);
    buf_printf(out, "**%s", c->syntax[0] ? " " : "");
    put_cell(out, c->syntax);
    buf_printf(out, " | ");
    if (!is_standard(c)) {
        put_cell(out, c->summary);
        buf_printf(out, "%s | ", is_addition(c) ? " &dagger;" : "");
    }
    put_cell(out, c->complexity);
    buf_printf(out, " |");
    for (size_t i = 0; i < flags.count; i++) buf_printf(out, " %s", flags.name[i]);
    buf_printf(out, " |\n");
}

static void page_row(void *ctx, const struct command *c)
{
    struct page *p = ctx;
    bool listed = (!(c->flags & CMD_CONTAINER) || c->arity == -1) && strcmp(c->name, "help") != 0;

    if (listed && strcmp(c->group, p->group) == 0 && is_standard(c) == p->standard) {
        if (p->heading) buf_printf(p->out, "\n%s\n", p->heading);
        p->heading = NULL;
        put_row(p->out, c);
    }
    (void)command_children(c, page_row, ctx);
}

static void put_section(struct buf *out, const char *group, const char *title)
{
    struct page standard = {out, group, true, "| Command | Complexity | Flags |\n|---|---|---|"};
    struct page others = {out, group, false,
                          "| Command | Summary | Complexity | Flags |\n|---|---|---|---|"};
    buf_printf(out, "\n## %s\n", title);
    (void)each_below(NULL, page_row, &standard);
    (void)each_below(NULL, page_row, &others);
}

void command_reference(struct buf *out)
{
    buf_printf(
        out,
        "# Commands\n\n"
        "This page is generated from the command table. Do not edit it; run\n"
        "`build/tests/redis/redis_reference > docs/reference/commands.md`.\n\n"
        "Redis's own commands on data are listed without a summary. `COMMAND DOCS name` returns "
        "it, and the\n"
        "version that introduced the command. Most commands with subcommands also have `HELP`.\n"
        "A dagger (&dagger;) marks the commands of search, and those that only synod has.\n\n"
        "Keys are limited to 64 KiB, arguments to 32 MiB, and requests to 64 MiB and "
        "1048576 arguments.\n\n"
        "See also [limits](limits.md), [errors](errors.md), [compatibility with "
        "Redis](compatibility.md) and\n"
        "[guarantees](../concepts/guarantees.md). For background, read about\n"
        "[transactions](../concepts/transactions.md), "
        "[scripts](../concepts/scripts.md),\n"
        "[snapshots](../concepts/snapshots.md) and [jobs](../concepts/jobs.md).\n");
    for (size_t i = 0; i < COUNT_OF(sections); i++)
        put_section(out, sections[i].group, sections[i].title);
    EXTENSION_FOR_EACH (commands, rows)
        if (rows->title) put_section(out, rows->group, rows->title);
}
