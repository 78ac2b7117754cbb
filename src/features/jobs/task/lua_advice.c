#include "features/jobs/task/lua_advice.h"
#include "base/array.h"
#include "features/jobs/records.h"

enum place { ANYWHERE, IN_MAP, IN_MAP_OF_STRING, WITH_VALUES };

#define LOOP "the values arrive as an iterator, not a table: write `for v in values do`"
#define DECODE                                                                                     \
    "this key holds a string: decode JSON text with cjson.decode(value), or skip such keys with "  \
    "--type"
#define OPTIONAL "if a field can be missing, test it or give a default, as in `doc.size or 0`"
#define SHAPE    "if the job has a combine function, it must emit the same kind of value as map"

/* The first row whose two texts both occur in the message applies. */
static const struct {
    enum place place;
    const char *text, *more, *advice;
} rows[] = {
    {ANYWHERE, "not enough memory", "", "raise LIMITS MEMORY or keep less data in Lua"},
    {ANYWHERE, "global 'require'", "", "cjson and cmsgpack are globals and need no require"},
    {ANYWHERE, "global 'json'", "", "the JSON library is named cjson"},
    {ANYWHERE, "global 'ARGV'", "", "an argument given as --arg name=value is ARGS.name"},
    {ANYWHERE, "global 'redis'", "",
     "a job cannot run commands: map receives each value, log(...) logs, and --into stores"},
    {ANYWHERE, "attempt to call", "'emit'",
     "the parameters are map(key, value, emit) and reduce(key, values, emit)"},
    {ANYWHERE, "'decode' (string expected, got table)", "",
     "JSON documents, hashes and emitted tables arrive as tables and need no decoding"},
    {ANYWHERE, "attempt to compare", "with nil", OPTIONAL},
    {ANYWHERE, "attempt to compare nil", "", OPTIONAL},
    {ANYWHERE, "attempt to compare", "string",
     "hash fields, keys and ARGS are strings: convert them with tonumber()"},
    {WITH_VALUES, "table expected, got function", "", LOOP},
    {WITH_VALUES, "(a function value)", "", LOOP},
    {WITH_VALUES, "local '", "(a nil value)",
     "check that the loop has one variable, as in `for v in values do`"},
    {WITH_VALUES, "field '", "(a nil value)",
     "check that map emits this field, and that combine, if any, does too"},
    {WITH_VALUES, "attempt to index", "(a number value)", SHAPE},
    {WITH_VALUES, "arithmetic", "(a table value)", "the value is a table: use one of its fields"},
    {IN_MAP_OF_STRING, "emit was given a nil", "", DECODE},
    {IN_MAP_OF_STRING, "field '", "(a nil value)", DECODE},
    {IN_MAP_OF_STRING, "table expected, got string", "", DECODE},
    {IN_MAP, "emit was given a nil for a key", "",
     "if a field can be missing, give a default, as in `doc.name or \"(none)\"`"},
    {IN_MAP, "emit was given a nil", "", OPTIONAL},
    {WITH_VALUES, "emit was given a nil", "",
     "check that the loop has one variable, and each field's name"},
    {IN_MAP, "field '", "(a nil value)", OPTIONAL},
    {IN_MAP, "table expected, got nil", "", "if a field can be missing, write `doc.tags or {}`"},
};

const char *lua_advice(const char *message, unsigned record_type, bool has_values)
{
    const bool applies[] = {[ANYWHERE] = true,
                            [IN_MAP] = record_type < RECORD_TYPES,
                            [IN_MAP_OF_STRING] = record_type == RECORD_STRING,
                            [WITH_VALUES] = has_values};
    for (size_t i = 0; i < COUNT_OF(rows); i++)
        if (applies[rows[i].place] && strstr(message, rows[i].text) &&
            strstr(message, rows[i].more))
            return rows[i].advice;
    return "";
}
