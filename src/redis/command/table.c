/* The command table: joins the rows of all data types and extensions, looks commands up by name,
 * and checks arguments before a command runs. */
#include "redis/command/tables.h"
#include "redis/acl/required.h"
#include "redis/command/unsupported.h"
#include "base/array.h"
#include "base/assert.h"

#include <ctype.h>
#include <stdio.h>

/* Bounds every full name, including "parent|name"; a test checks this. */
#define NAME_MAX_BYTES 40

static const struct command_rows core_sections[] = {
    {strings_commands, &strings_command_count},
    {hashes_commands, &hashes_command_count},
    {keys_commands, &keys_command_count},
    {local_commands, &local_command_count},
    {ring_commands, &ring_command_count},
    {follow_commands, &follow_command_count},
    {txn_commands, &txn_command_count},
    {script_commands, &script_command_count},
    {function_commands, &function_command_count},
    {db_snapshot_commands, &db_snapshot_command_count},
    {lists_commands, &lists_command_count},
    {fields_ttl_commands, &fields_ttl_command_count},
    {bits_commands, &bits_command_count},
    {hll_commands, &hll_command_count},
    {sets_commands, &sets_command_count},
    {zsets_commands, &zsets_command_count},
    {zranges_commands, &zranges_command_count},
    {zmerge_commands, &zmerge_command_count},
    {streams_commands, &streams_command_count},
    {stream_read_commands, &stream_read_command_count},
    {stream_groups_commands, &stream_groups_command_count},
    {sort_commands, &sort_command_count},
    {geo_commands, &geo_command_count},
    {json_read_commands, &json_read_command_count},
    {json_write_commands, &json_write_command_count},
    {dump_commands, &dump_command_count},
    {blocking_commands, &blocking_command_count},
    {message_commands, &message_command_count},
};

const struct command_rows *command_section(size_t index)
{
    if (index < COUNT_OF(core_sections)) return &core_sections[index];
    index -= COUNT_OF(core_sections);
    return index < EXTENSION_COUNT(commands) ? EXTENSION_AT(commands, index) : NULL;
}

/* ---- lookup ---- */

/* Compares a NUL-terminated name with a row's full name. */
static inline int compare_full(const char *name, const struct command *c)
{
    const char *full = c->parent ? c->parent : c->name;
    while (*name && *name == *full) {
        name++;
        full++;
    }
    if (!c->parent || *full) return (uint8_t)*name - (uint8_t)*full;
    if (*name != '|') return (uint8_t)*name - '|';
    for (name++, full = c->name; *name && *name == *full;) {
        name++;
        full++;
    }
    return (uint8_t)*name - (uint8_t)*full;
}

/* A hash table of rows by full name, with linear probing. It and the list of rows are filled before
 * main and never change afterwards. */
#define INDEX_SLOTS 2048u
static const struct command *by_name[INDEX_SLOTS], *by_index[INDEX_SLOTS / 2];
static size_t row_count;

static const struct command **slot_named(const char *full_name)
{
    uint32_t at = 0;
    for (const char *c = full_name; *c; c++) at = at * 31 + (uint8_t)*c;
    while (by_name[at % INDEX_SLOTS] && compare_full(full_name, by_name[at % INDEX_SLOTS]) != 0)
        at++;
    return &by_name[at % INDEX_SLOTS];
}

__attribute__((constructor)) static void index_rows(void)
{
    char name[COMMAND_NAME_MAX];
    const struct command_rows *section;
    for (size_t t = 0; (section = command_section(t)); t++)
        for (const struct command *c = section->row; c < section->row + *section->count; c++) {
            command_full_name(c, name);
            ASSERT(row_count < COUNT_OF(by_index) && !*slot_named(name));
            *slot_named(name) = by_index[row_count++] = c;
        }
}

const struct command *command_named(const char *full_name)
{
    return *slot_named(full_name);
}

/* Copies `word` in lower case to `name`, starting at offset `at`. Returns false if it is too long,
 * or contains a NUL or '|'. */
static bool put_lower(char name[NAME_MAX_BYTES], size_t at, struct bytes word)
{
    if (word.size >= NAME_MAX_BYTES - at) return false;
    for (size_t i = 0; i < word.size; i++) {
        uint8_t c = word.data[i];
        if (c == 0 || c == '|') return false;
        name[at + i] = (char)(c >= 'A' && c <= 'Z' ? c + 32 : c);
    }
    name[at + word.size] = 0;
    return true;
}

const struct command *command_find(const struct cmd_args *a, bool *container)
{
    char name[NAME_MAX_BYTES];
    const struct command *c = NULL;

    ASSERT(a->count > 0);
    if (container) *container = false;
    if (put_lower(name, 0, a->v[0])) c = command_named(name);
    if (!c || !(c->flags & CMD_CONTAINER) || a->count == 1) return c;
    if (container) *container = true;
    name[a->v[0].size] = '|';
    return put_lower(name, a->v[0].size + 1, a->v[1]) ? command_named(name) : NULL;
}

size_t command_rows(void)
{
    return row_count;
}

size_t command_index(const struct command *c)
{
    size_t before = 0;
    for (size_t i = 0;; i++) {
        const struct command_rows *t =
            i < COUNT_OF(core_sections) ? &core_sections[i] : command_section(i);
        ASSERT(t);
        if (c >= t->row && c < t->row + *t->count) return before + (size_t)(c - t->row);
        before += *t->count;
    }
}

const struct command *command_at(size_t index)
{
    ASSERT(index < row_count);
    return by_index[index];
}

void command_full_name(const struct command *c, char out[COMMAND_NAME_MAX])
{
    int size = snprintf(out, COMMAND_NAME_MAX, "%s%s%s", c->parent ? c->parent : "",
                        c->parent ? "|" : "", c->name);
    ASSERT(size > 0 && size < COMMAND_NAME_MAX);
}

/* ---- checks ---- */

bool command_check_arity(const struct command *c, const struct cmd_args *a, struct reply *out)
{
    char name[COMMAND_NAME_MAX];
    if (command_arity_fits(c, a)) return true;
    command_full_name(c, name);
    reply_errorf(out, "ERR wrong number of arguments for '%s' command", name);
    return false;
}

static void key_fits(void *ctx, struct bytes key)
{
    bool *fits = ctx;
    if (key.size > COMMAND_KEY_MAX) *fits = false;
}

bool command_check_keys(const struct command *c, const struct cmd_args *a, struct reply *out)
{
    bool fits = true;
    (void)command_keys(c, a, key_fits, &fits);
    if (!fits) reply_failf(out, FAILURE_LIMIT, "key is too long (the limit is 64 KiB in synod)");
    return fits;
}

/* Returns how many bytes of an argument to show in an error: at most `limit`, and only up to the
 * first NUL, because Redis prints arguments as C strings. */
static int shown_size(struct bytes word, size_t limit)
{
    size_t size = word.size < limit ? word.size : limit;
    const uint8_t *nul = size ? memchr(word.data, 0, size) : NULL;
    return (int)(nul ? (size_t)(nul - word.data) : size);
}

void command_unknown(const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF text = {0};
    bool container;
    const struct bytes *v = a->v;
    const struct command *hidden = command_find(a, &container);

    ASSERT(!hidden || (hidden->flags & CMD_INTERNAL));
    const char *reason = unsupported_request_reason(a);
    if (reason) { /* clients that probe for a command look for the word "unknown" */
        buf_printf(&text, "ERR unknown %scommand '%.*s': %s", container ? "sub" : "",
                   shown_size(v[container], 128), (const char *)v[container].data, reason);
    } else if (container) {
        buf_printf(&text, "ERR unknown subcommand '%.*s'. Try ", shown_size(v[1], 128),
                   (const char *)v[1].data);
        for (size_t i = 0; i < v[0].size; i++) buf_u8(&text, (uint8_t)toupper(v[0].data[i]));
        buf_printf(&text, " HELP.");
    } else {
        buf_printf(&text, "ERR unknown command '%.*s'%s", shown_size(v[0], 128),
                   (const char *)v[0].data, a->count > 1 ? ", with args beginning with: " : "");
        size_t start = text.size;
        for (uint32_t i = 1; i < a->count && text.size - start < 128; i++) {
            struct bytes arg = acl_may_be_password(a, i) ? BYTES("(redacted)") : v[i];
            buf_printf(&text, "'%.*s' ", shown_size(arg, 128 - (text.size - start)),
                       (const char *)arg.data);
        }
    }
    buf_u8(&text, 0);
    reply_error(out, (const char *)text.data);
}

/* ---- keys ---- */

bool command_keys(const struct command *c, const struct cmd_args *a,
                  void (*each)(void *ctx, struct bytes key), void *ctx)
{
    int64_t first = c->first, last = c->last < 0 ? (int64_t)a->count + c->last : c->last,
            step = c->step;

    if (first == 0) return true;
    if (c->keys) return c->keys(a, each, ctx);
    if (c->flags & CMD_NUMKEYS) {
        int64_t keys;
        if (first >= a->count || !bytes_to_i64(a->v[first], &keys)) return false;
        if (keys == 0 && c->flags & CMD_SCRIPT) return true;
        first++;
        if (keys < 1 || keys > ((int64_t)a->count - first) / step) return false;
        if (c->last) each(ctx, a->v[c->last]);
        last = first + (keys - 1) * step;
    }
    if (last >= a->count || first > last) return false;
    for (int64_t i = first; i <= last; i += step) each(ctx, a->v[i]);
    return true;
}
