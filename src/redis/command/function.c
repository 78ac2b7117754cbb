/* The FUNCTION subcommands. Libraries are stored as rows of group 0 (redis/command/script.h). Every
 * check comes before the first write. */
#include "base/array.h"
#include "base/assert.h"
#include "redis/command/script.h"
#include "redis/command/tables.h"
#include "redis/internal/cluster_map_rows.h"

#include <stdlib.h>

/* ---- row encoding ---- */

bool script_library_get(struct bytes row, struct script_library *l)
{
    struct reader r = reader_of(row);
    l->code = reader_blob(&r);
    l->functions = reader_take(&r, reader_remaining(&r));
    return !r.bad;
}

void script_function_put(struct buf *out, const struct script_function *f)
{
    buf_blob(out, f->name);
    buf_u8(out, f->flags);
    buf_blob(out, f->description);
}

bool script_function_get(struct reader *functions, struct script_function *f)
{
    f->name = reader_blob(functions);
    f->flags = reader_u8(functions);
    f->description = reader_blob(functions);
    return !functions->bad;
}

static struct bytes row_name(struct bytes key)
{
    SCOPED_BUF head = {0};
    script_row_key(&head, 'f', (struct bytes){0});
    size_t size = head.size;
    return bytes_of(key.data + size, key.size - size);
}

/* Ends a change of the libraries. */
static void put_new_version(struct view *v, struct script_counts *counts)
{
    counts->version++;
    script_counts_put(v, counts);
    (void)map_note_code_change(v, MAP_LIBRARIES); /* after a miss, the command runs again */
}

/* ---- adding libraries ---- */

enum policy { APPEND, REPLACE, FLUSH };

#define FUNCTIONS_TOTAL_MAX 100000u /* across all libraries */

#define ERR_ARITY "ERR unknown subcommand or wrong number of arguments for '%s'. Try FUNCTION HELP."

/* The state of a FUNCTION LOAD or RESTORE. The new libraries are collected first, and then checked
 * against each other and against the stored ones in one pass. */
struct library_load {
    struct view *v;
    enum policy policy;
    struct buf error;
    bool missed, restores;
    struct script_counts counts;
    struct buf rows;           /* name and row of each new library, each preceded by its length */
    uint64_t bytes, functions; /* totals of the libraries counted so far */
    /* sorted struct name_entry arrays for the new libraries */
    struct buf library_names, function_names;
};

struct name_entry {
    struct bytes name;
    const uint8_t *library; /* identifies the library by its address in library_load.rows */
};

static int compare_library_names(const void *a, const void *b)
{
    return bytes_compare(((const struct name_entry *)a)->name,
                         ((const struct name_entry *)b)->name);
}

static int compare_function_names(const void *a, const void *b)
{
    return bytes_compare_nocase(((const struct name_entry *)a)->name,
                                ((const struct name_entry *)b)->name);
}

typedef int name_comparison(const void *a, const void *b);

/* Sorts the entries. Returns one whose name occurs in two libraries, or NULL. */
static const struct name_entry *names_sort(struct buf *names, name_comparison *compare)
{
    struct name_entry *entry = (void *)names->data;
    size_t count = names->size / sizeof *entry;
    if (count) qsort(entry, count, sizeof *entry, compare);
    for (size_t i = 1; i < count; i++)
        if (entry[i].library != entry[i - 1].library && compare(&entry[i], &entry[i - 1]) == 0)
            return &entry[i];
    return NULL;
}

/* Returns the entry with this name, or NULL. `names` must be sorted and not empty. */
static const struct name_entry *names_find(const struct buf *names, struct bytes name,
                                           name_comparison *compare)
{
    struct name_entry key = {name};
    return bsearch(&key, names->data, names->size / sizeof key, sizeof key, compare);
}

static void put_exists(struct library_load *a, struct bytes name)
{
    buf_printf(&a->error,
               a->restores ? "ERR Library %.*s already exists"
                           : "ERR Library '%.*s' already exists",
               (int)name.size, (const char *)name.data);
}

static void put_function_exists(struct library_load *a, struct bytes name)
{
    buf_printf(&a->error, "ERR Function %.*s already exists", (int)name.size,
               (const char *)name.data);
}

/* Returns a reader of the functions in a library's row, and their number in *count. */
static struct reader functions_of(struct bytes row, uint64_t *count)
{
    struct script_library library;
    bool valid = script_library_get(row, &library);
    ASSERT(valid);
    struct reader r = reader_of(library.functions);
    *count = reader_varint(&r);
    return r;
}

/* Adds a library to the totals. Returns false, with an error, if they exceed a limit. */
static bool count_library(struct library_load *a, struct bytes row)
{
    uint64_t count;
    (void)functions_of(row, &count);
    a->bytes += row.size;
    a->functions += count;
    if (a->bytes > SCRIPT_ROWS_MAX)
        buf_printf(&a->error,
                   "ERR function libraries are limited to %u MiB in total; remove some with "
                   "FUNCTION DELETE",
                   SCRIPT_ROWS_MAX >> 20);
    else if (a->functions > FUNCTIONS_TOTAL_MAX)
        buf_printf(&a->error,
                   "ERR function libraries are limited to %u functions in total; remove some with "
                   "FUNCTION DELETE",
                   FUNCTIONS_TOTAL_MAX);
    return !a->error.size;
}

/* Checks a stored library against the new ones, unless one of them replaces it. */
static bool check_stored(void *ctx, struct bytes key, struct bytes row)
{
    struct library_load *a = ctx;
    struct script_function f;
    uint64_t count;
    if (names_find(&a->library_names, row_name(key), compare_library_names)) return true;
    for (struct reader r = functions_of(row, &count); count && script_function_get(&r, &f);
         count--) {
        const struct name_entry *same =
            names_find(&a->function_names, f.name, compare_function_names);
        if (same) {
            put_function_exists(a, same->name);
            return false;
        }
    }
    return count_library(a, row);
}

/* Sets a->error if two libraries or their functions would share a name. Takes O(N log N) time for N
 * functions. */
static void check_names(struct library_load *a)
{
    for (struct reader rows = reader_of(buf_bytes(&a->rows)); reader_remaining(&rows);) {
        struct name_entry entry = {.library = rows.at};
        struct script_function f;
        uint64_t count;
        entry.name = reader_blob(&rows);
        buf_append(&a->library_names, &entry, sizeof entry);
        struct reader r = functions_of(reader_blob(&rows), &count);
        for (; count && script_function_get(&r, &f); count--) {
            entry.name = f.name;
            buf_append(&a->function_names, &entry, sizeof entry);
        }
    }
    const struct name_entry *twice = names_sort(&a->library_names, compare_library_names);
    if (twice) return put_exists(a, twice->name);
    twice = names_sort(&a->function_names, compare_function_names);
    if (twice) return put_function_exists(a, twice->name);
    if (a->policy != FLUSH) a->missed = !script_rows(a->v, 'f', check_stored, a);
    a->counts.libraries = a->bytes;
}

/* Returns true if a library with this name may be added. This is checked before the library's code
 * runs, so a name conflict is reported first. */
static bool name_is_free(struct library_load *a, struct bytes name)
{
    SCOPED_BUF key = {0};
    struct bytes row;
    script_row_key(&key, 'f', name);
    enum view_result found =
        a->policy == APPEND ? view_get(a->v, buf_bytes(&key), &row) : VIEW_ABSENT;
    if (found == VIEW_FOUND) put_exists(a, name);
    return found == VIEW_ABSENT;
}

static bool add_library(void *ctx, struct bytes code)
{
    struct library_load *a = ctx;
    struct shebang head;
    struct buf functions = {0}, row = {0};
    bool ok = false;
    if (code.size > SCRIPT_CODE_MAX)
        buf_printf(
            &a->error,
            "ERR the library is larger than the limit of %u KiB; split it into several libraries",
            SCRIPT_CODE_MAX >> 10);
    else if (!a->v->scripts)
        buf_append_bytes(
            &a->error,
            BYTES("ERR cannot load the library: no script engine is available in this context"));
    else
        ok = shebang_parse_library(code, &head, &a->error) && name_is_free(a, head.name) &&
             a->v->scripts->describe(a->v->scripts, a->v, code, &functions, &a->error);
    a->missed = a->v->missed;
    if (ok) {
        buf_blob(&row, code);
        buf_append_bytes(&row, buf_bytes(&functions));
        ok = count_library(a, buf_bytes(&row));
    }
    if (ok) {
        buf_blob(&a->rows, head.name);
        buf_blob(&a->rows, buf_bytes(&row));
    }
    buf_deinit(&functions);
    buf_deinit(&row);
    return ok;
}

static void put_rows(struct library_load *a)
{
    SCOPED_BUF key = {0};
    struct reader r = reader_of(buf_bytes(&a->rows));
    if (a->policy == FLUSH && !script_rows_delete(a->v, 'f')) return;
    while (reader_remaining(&r)) {
        script_row_key(&key, 'f', reader_blob(&r));
        view_put(a->v, buf_bytes(&key), reader_blob(&r));
    }
    put_new_version(a->v, &a->counts);
}

static bool library_load_begin(struct library_load *a, struct view *v, enum policy policy)
{
    *a = (struct library_load){.v = v, .policy = policy};
    bool exists = script_counts_get(v, &a->counts);
    if (policy == FLUSH) a->counts.libraries = 0;
    return exists;
}

/* Checks and stores the collected libraries, and frees the state. Returns false after a cache miss,
 * or after writing an error. */
static bool library_load_end(struct library_load *a, struct reply *out)
{
    if (!a->missed && !a->error.size && a->rows.size) check_names(a);
    bool ok = !a->missed && !a->error.size;
    if (ok) {
        put_rows(a);
    } else if (!a->missed) {
        buf_u8(&a->error, 0);
        reply_error(out, (const char *)a->error.data);
    }
    buf_deinit(&a->rows);
    buf_deinit(&a->error);
    buf_deinit(&a->library_names);
    buf_deinit(&a->function_names);
    return ok;
}

static void load(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct library_load adding;
    struct shebang head;
    uint32_t at = 2;
    bool replace = a->count > 3 && bytes_equal_nocase(a->v[2], "replace");
    at += replace;
    if (at + 1 != a->count) {
        int size = (int)(a->v[at].size < 128 ? a->v[at].size : 128);
        reply_errorf(out, "ERR Unknown option given: %.*s", size, (const char *)a->v[at].data);
        return;
    }
    if (!library_load_begin(&adding, v, replace ? REPLACE : APPEND)) return;
    (void)add_library(&adding, a->v[at]);
    if (!library_load_end(&adding, out)) return;
    struct buf none = {0};
    (void)shebang_parse_library(a->v[at], &head, &none);
    reply_bulk(out, head.name);
}

static void restore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct library_load adding;
    enum policy policy = APPEND;
    if (a->count > 4) {
        reply_errorf(out, ERR_ARITY, "restore");
        return;
    }
    if (a->count == 4 && bytes_equal_nocase(a->v[3], "replace"))
        policy = REPLACE;
    else if (a->count == 4 && bytes_equal_nocase(a->v[3], "flush"))
        policy = FLUSH;
    else if (a->count == 4 && !bytes_equal_nocase(a->v[3], "append")) {
        reply_error(out, "ERR Wrong restore policy given, value should be either FLUSH, APPEND or "
                         "REPLACE.");
        return;
    }
    if (!library_load_begin(&adding, v, policy)) return;
    adding.restores = true;
    if (!function_dump_read(a->v[2], add_library, &adding) && !adding.missed && !adding.error.size)
        buf_append_bytes(&adding.error, BYTES("ERR DUMP payload version or checksum are wrong"));
    if (library_load_end(&adding, out)) reply_ok(out);
}

/* ---- removing libraries ---- */

static void delete (struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF key = {0};
    struct bytes row;
    struct script_counts counts;
    script_row_key(&key, 'f', a->v[2]);
    if (script_counts_get(v, &counts)) {
        switch (view_get(v, buf_bytes(&key), &row)) {
        case VIEW_ABSENT: reply_error(out, "ERR Library not found"); break;
        case VIEW_MISS: break;
        case VIEW_FOUND:
            counts.libraries -= row.size < counts.libraries ? row.size : counts.libraries;
            view_del(v, buf_bytes(&key));
            put_new_version(v, &counts);
            reply_ok(out);
        }
    }
}

static void flush(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct script_counts counts;
    if (a->count > 3) return reply_errorf(out, ERR_ARITY, "flush");
    if (!script_check_flush_args(a, out, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option"))
        return;
    if (!script_counts_get(v, &counts) || !script_rows_delete(v, 'f')) return;
    counts.libraries = 0;
    put_new_version(v, &counts);
    reply_ok(out);
}

/* ---- listing libraries ---- */

struct listing {
    struct view *view;
    struct reply *out;
    struct bytes pattern; /* NULL data matches all libraries */
    bool with_code, counting;
    uint64_t libraries, functions;
};

static void list_function(struct reply *out, const struct script_function *f)
{
    reply_map(out, 3);
    reply_bulk_str(out, "name");
    reply_bulk(out, f->name);
    reply_bulk_str(out, "description");
    if (f->description.size)
        reply_bulk(out, f->description);
    else
        reply_nil(out);
    reply_bulk_str(out, "flags");
    reply_set(out, (size_t)__builtin_popcount(f->flags));
    for (int i = 0; i < SCRIPT_FLAGS; i++)
        if (f->flags >> i & 1) reply_simple(out, script_flag_name[i]);
}

static bool list_row(void *ctx, struct bytes key, struct bytes value)
{
    struct listing *l = ctx;
    struct script_library lib;
    struct script_function f;
    bool valid = script_library_get(value, &lib);
    ASSERT(valid);
    struct reader r = reader_of(lib.functions);
    uint64_t count = reader_varint(&r);
    if (l->pattern.data && !view_glob(l->view, l->pattern, row_name(key), true))
        return !l->view->missed;
    l->libraries++;
    l->functions += count;
    if (l->counting) return true;
    reply_map(l->out, l->with_code ? 4 : 3);
    reply_bulk_str(l->out, "library_name");
    reply_bulk(l->out, row_name(key));
    reply_bulk_str(l->out, "engine");
    reply_bulk_str(l->out, "LUA");
    reply_bulk_str(l->out, "functions");
    reply_array(l->out, count);
    for (; count && script_function_get(&r, &f); count--) list_function(l->out, &f);
    if (l->with_code) {
        reply_bulk_str(l->out, "library_code");
        reply_bulk(l->out, lib.code);
    }
    return true;
}

static void list(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct listing l = {.view = v, .out = out, .counting = true};
    for (uint32_t i = 2; i < a->count; i++) {
        if (!l.with_code && bytes_equal_nocase(a->v[i], "withcode")) {
            l.with_code = true;
        } else if (!l.pattern.data && bytes_equal_nocase(a->v[i], "libraryname")) {
            if (++i == a->count) {
                reply_error(out, "ERR library name argument was not given");
                return;
            }
            l.pattern = a->v[i];
        } else {
            int size = (int)(a->v[i].size < 128 ? a->v[i].size : 128);
            reply_errorf(out, "ERR Unknown argument %.*s", size, (const char *)a->v[i].data);
            return;
        }
    }
    if (!script_rows(v, 'f', list_row, &l) || v->missed) return;
    reply_array(out, l.libraries);
    l.counting = false;
    (void)script_rows(v, 'f', list_row, &l);
}

static void stats(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct listing l = {.out = out, .counting = true};
    (void)a;
    if (!script_rows(v, 'f', list_row, &l)) return;
    reply_map(out, 2);
    reply_bulk_str(out, "running_script");
    reply_nil(out);
    reply_bulk_str(out, "engines");
    reply_map(out, 1);
    reply_bulk_str(out, "LUA");
    reply_map(out, 2);
    reply_bulk_str(out, "libraries_count");
    reply_i64(out, (int64_t)l.libraries);
    reply_bulk_str(out, "functions_count");
    reply_i64(out, (int64_t)l.functions);
}

static bool dump_row(void *ctx, struct bytes key, struct bytes value)
{
    struct script_library lib;
    bool valid = script_library_get(value, &lib);
    (void)key;
    ASSERT(valid);
    function_dump_library(ctx, lib.code);
    return true;
}

static void dump(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF payload = {0};
    (void)a;
    function_dump_begin(&payload);
    if (script_rows(v, 'f', dump_row, &payload)) {
        function_dump_end(&payload);
        reply_bulk(out, buf_bytes(&payload));
    }
}

static bool copy_row(void *ctx, struct bytes key, struct bytes value)
{
    (void)key;
    buf_blob(ctx, value);
    return true;
}

/* SYNOD FUNCTIONS version: replies nil if `version` is the current version of the libraries.
 * Otherwise replies with a bulk string: the version (8 bytes), then each library's row preceded by
 * its length. */
static void functions(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct script_counts counts;
    SCOPED_BUF all = {0};
    struct reader r = reader_of(a->v[2]);
    uint64_t known = reader_u64(&r);
    if (!script_counts_get(v, &counts)) return;
    if (!r.bad && known == counts.version) {
        reply_nil(out);
        return;
    }
    buf_u64(&all, counts.version);
    if (script_rows(v, 'f', copy_row, &all)) reply_bulk(out, buf_bytes(&all));
}

/* ---- command table ---- */

#define SUB(name, arity, flags, complexity, fn, summary, syntax, ...)                              \
    {                                                                                              \
        name, "function", arity, CMD_LIBRARY | CMD_NOSCRIPT | (flags), 0, 0, 0, CMD_FANOUT_NONE,   \
            fn, "scripting", "7.0.0", complexity, summary, syntax, __VA_ARGS__                     \
    }

const struct command function_commands[] = {
    {"function", NULL, -2, CMD_CONTAINER | CMD_NOSCRIPT, 0, 0, 0, CMD_FANOUT_NONE, NULL,
     "scripting", "7.0.0", "Depends on subcommand",
     "Groups the subcommands that manage function libraries", "", .traits = CMD_ACL_NOT_READ},
    SUB("delete", 3, CMD_SYSTEM | CMD_WRITE, "O(1)", delete, "Deletes a library and its functions",
        "library-name"),
    SUB("dump", 2, CMD_SYSTEM | CMD_READONLY | CMD_LARGE_REPLY,
        "O(N) where N is the size of all libraries", dump,
        "Returns all libraries as one payload for FUNCTION RESTORE, in synod or in Redis", ""),
    SUB("flush", -2, CMD_SYSTEM | CMD_WRITE, "O(N) where N is the number of libraries", flush,
        "Deletes all libraries", "[ASYNC | SYNC]"),
    SUB("help", 2, CMD_LOCAL, "O(1)", NULL, "Returns the syntax and summary of each subcommand",
        ""),
    SUB("kill", 2, CMD_LOCAL, "O(1)", NULL,
        "Stops the long-running and waiting functions on all nodes, and discards their writes", ""),
    SUB("list", -2, CMD_SYSTEM | CMD_READONLY | CMD_LARGE_REPLY,
        "O(N) where N is the number of functions", list,
        "Returns the libraries and their functions",
        "[LIBRARYNAME library-name-pattern] [WITHCODE]"),
    SUB("load", -3, CMD_SYSTEM | CMD_WRITE | CMD_DENYOOM,
        "O(N) where N is the size of all libraries", load,
        "Stores a library durably for the whole cluster", "[REPLACE] function-code",
        .kind = CMD_IS_FUNCTION_LOAD),
    SUB("restore", -3, CMD_SYSTEM | CMD_WRITE | CMD_DENYOOM,
        "O(N) where N is the number of functions in the payload", restore,
        "Loads the libraries in a payload from FUNCTION DUMP",
        "serialized-value [FLUSH | APPEND | REPLACE]"),
    SUB("stats", 2, CMD_SYSTEM | CMD_READONLY, "O(N) where N is the size of all libraries", stats,
        "Returns the number of libraries and functions", ""),
    {"functions", "synod", 3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_SYSTEM | CMD_READONLY, 0, 0, 0,
     CMD_FANOUT_NONE, functions, "cluster", "synod 0.1", "O(N)",
     "Returns all libraries, unless the sender has their current version", ""},
};
const size_t function_command_count = COUNT_OF(function_commands);
