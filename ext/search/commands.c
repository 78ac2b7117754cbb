/* The tables through which the Redis layer finds the FT.* commands, the groups' answers to their
 * requests, and the indexer. */
#include "redis/command/tables.h"
#include "base/array.h"
#include "ext/search/manage.h"
#include "ext/search/search.h"
#include "redis/index/indexer.h"

#define SEARCH_SINCE(since, name, arity, flags, function, complexity, summary, syntax, ...)        \
    {                                                                                              \
        name, NULL, arity, CMD_SCANS_KEYSPACE | (flags), 0, 0, 0, CMD_FANOUT_SCATTER, function,    \
            "search", since, complexity, summary, syntax, __VA_ARGS__                              \
    }
#define SEARCH(...) SEARCH_SINCE("synod 0.11", __VA_ARGS__)

static const struct command search_commands[] = {
    SEARCH("ft._list", -1, CMD_READONLY, ft_list, "O(N) where N is the number of indexes",
           "Returns the names of the search indexes, or their definitions for `synod export`",
           "[DUMP]"),
    SEARCH("ft.aggregate", -3, CMD_READONLY, ft_aggregate,
           "O(G + N log N) where G is the number of groups and N the number of matches",
           "Transforms, groups and sorts the documents of a search index that match a query",
           "index query [ADDSCORES] [LOAD count field [field ...]] [APPLY expression AS name] "
           "[FILTER expression] [GROUPBY count property [property ...] "
           "[REDUCE function count [argument ...] [AS name]]] "
           "[SORTBY count property [ASC | DESC] [MAX count]] [LIMIT offset count] [WITHCURSOR "
           "[COUNT count]] "
           "[PARAMS count name value [name value ...]] [DIALECT dialect]"),
    SEARCH("ft.aliasadd", 3, CMD_WRITE | CMD_DENYOOM, ft_aliasadd,
           "O(G) where G is the number of groups", "Gives a search index another name",
           "alias index"),
    SEARCH("ft.aliasdel", 2, CMD_WRITE, ft_aliasdel, "O(G) where G is the number of groups",
           "Removes an alias of a search index", "alias"),
    SEARCH("ft.aliasupdate", 3, CMD_WRITE | CMD_DENYOOM, ft_aliasupdate,
           "O(G) where G is the number of groups",
           "Points an alias to a search index, even if another index has it", "alias index"),
    SEARCH("ft.alter", -6, CMD_WRITE | CMD_DENYOOM, ft_alter,
           "O(G) where G is the number of groups; reads all keys in the background",
           "Adds fields to a search index", "index SCHEMA ADD field [AS alias] type [option ...]"),
    LOCAL_COMMAND("ft.config", -3, CMD_ADMIN | CMD_NOSCRIPT | CMD_NOBEGIN, "search", "synod 1.0",
                  "O(1)", "Reads or changes a `search-` parameter of CONFIG under its older name",
                  "<GET option | SET option value>", .traits = CMD_AFTER_COMMIT),
    SEARCH("ft.create", -5, CMD_WRITE | CMD_DENYOOM, ft_create,
           "O(G) where G is the number of groups; reads all keys in the background",
           "Creates a search index on hashes or JSON documents",
           "index [ON <HASH | JSON>] [PREFIX count prefix [prefix ...]] [LANGUAGE language] "
           "[SCORE score] [SCORE_FIELD field] [STOPWORDS count [word ...]] SCHEMA field [AS alias] "
           "type [option ...]"),
    LOCAL_COMMAND("ft.cursor", -4, CMD_READONLY | CMD_NOSCRIPT | CMD_NOMULTI, "search",
                  "synod 0.12", "O(N) where N is the number of rows returned",
                  "Returns the next rows of an FT.AGGREGATE with WITHCURSOR, or discards them",
                  "<READ | DEL> index cursor [COUNT count]"),
    SEARCH("ft.drop", -2, CMD_WRITE, ft_drop,
           "O(G) where G is the number of groups, plus O(N) to delete N documents",
           "Drops a search index, and without KEEPDOCS deletes its documents", "index [KEEPDOCS]",
           .traits = CMD_AUDITED),
    SEARCH("ft.dropindex", -2, CMD_WRITE, ft_dropindex,
           "O(G) where G is the number of groups, plus O(N) to delete N documents",
           "Drops a search index, and with DD deletes its documents", "index [DD]",
           .traits = CMD_AUDITED),
    SEARCH_SINCE(
        "synod 1.0", "ft.hybrid", -7, CMD_READONLY, ft_hybrid,
        "O(G + N + V) where G is the number of groups, N the matches and V the vectors",
        "Combines a text search and a vector search of an index into one ranking",
        "index SEARCH query [SCORER scorer] [YIELD_SCORE_AS name] VSIM vector-field vector "
        "[KNN nargs K k | RANGE nargs RADIUS radius] [FILTER query] [YIELD_SCORE_AS name] "
        "[COMBINE <RRF | LINEAR> nargs [WINDOW count] [CONSTANT weight | ALPHA weight BETA "
        "weight]] "
        "[LOAD count field [field ...]] [GROUPBY count property [property ...] "
        "[REDUCE function count [argument ...] [AS name]]] [APPLY expression AS name] "
        "[SORTBY count property [ASC | DESC]] [FILTER expression] [LIMIT offset count] "
        "[PARAMS count name value [name value ...]]"),
    SEARCH("ft.info", -2, CMD_READONLY, ft_info, "O(G) where G is the number of groups",
           "Returns the schema, size and progress of a search index", "index [VALKEY]"),
    SEARCH("ft.search", -3, CMD_READONLY, ft_search,
           "O(G + N) where G is the number of groups and N the matches of the rarest clause",
           "Returns the documents of a search index that match a query",
           "index query [NOCONTENT] [VERBATIM] [WITHSCORES] [RETURN count field [field ...]] "
           "[SUMMARIZE] [HIGHLIGHT] [SORTBY field [ASC | DESC]] [LIMIT offset count] "
           "[PARAMS count name value [name value ...]] [DIALECT dialect]"),
    SEARCH_SINCE("synod 1.0", "ft.tagvals", 3, CMD_READONLY, ft_tagvals,
                 "O(G + N) where G is the number of groups and N the number of documents",
                 "Returns the distinct values of a tag field", "index property"),
    {"ft-purge", "synod", 3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_WRITE, .fn = ft_purge,
     .group = "cluster", .since = "synod 0.11", .complexity = "O(N)",
     .summary = "Removes dropped search indexes", .syntax = ""},
};
static const size_t search_command_count = COUNT_OF(search_commands);

static const struct command_rows search_rows = {
    search_commands,       &search_command_count, .group = "search",      .title = "Search",
    .category = "@search", .module = "search",    .module_version = 21020};
EXTENSION_ADD(commands, search_rows);

static const struct scatter_answer info_answer = {SCATTER_INFO, ft_answer_info},
                                   counts_answer = {SCATTER_COUNTS, search_answer_counts},
                                   words_answer = {SCATTER_WORDS, search_answer_words},
                                   matches_answer = {SCATTER_SEARCH, search_answer_search};
EXTENSION_ADD(scatter_answers, info_answer);
EXTENSION_ADD(scatter_answers, counts_answer);
EXTENSION_ADD(scatter_answers, words_answer);
EXTENSION_ADD(scatter_answers, matches_answer);

static bool put_prefixes(struct bytes definition, struct buf *out)
{
    SCOPED_BUF error = {0};
    struct schema *s = schema_parse(definition, &error);
    if (!s) return false;
    buf_append_bytes(out, s->prefixes);
    schema_free(s);
    return true;
}

static const struct indexer search_indexer = {put_prefixes, "ft._list"};
EXTENSION_ADD(indexers, search_indexer);
