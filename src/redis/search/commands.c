/* The rows of the FT.* commands in the command table. */
#include "redis/command/tables.h"
#include "base/array.h"
#include "redis/search/manage.h"
#include "redis/search/search.h"

#define SEARCH(name, arity, flags, function, complexity, summary, syntax)                          \
    {                                                                                              \
        name, NULL, arity, CMD_SCANS_KEYSPACE | (flags), 0, 0, 0, CMD_FANOUT_SCATTER, function,    \
            "search", "synod 0.11", complexity, summary, syntax,                                   \
    }

const struct command search_commands[] = {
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
    SEARCH("ft.create", -5, CMD_WRITE | CMD_DENYOOM, ft_create,
           "O(G) where G is the number of groups; reads all keys in the background",
           "Creates a search index on hashes or JSON documents",
           "index [ON <HASH | JSON>] [PREFIX count prefix [prefix ...]] [LANGUAGE language] "
           "[SCORE score] [SCORE_FIELD field] [STOPWORDS count [word ...]] SCHEMA field [AS alias] "
           "type [option ...]"),
    SEARCH("ft.drop", -2, CMD_WRITE, ft_drop,
           "O(G) where G is the number of groups, plus O(N) to delete N documents",
           "Drops a search index, and without KEEPDOCS deletes its documents", "index [KEEPDOCS]"),
    SEARCH("ft.dropindex", -2, CMD_WRITE, ft_dropindex,
           "O(G) where G is the number of groups, plus O(N) to delete N documents",
           "Drops a search index, and with DD deletes its documents", "index [DD]"),
    SEARCH("ft.info", -2, CMD_READONLY, ft_info, "O(G) where G is the number of groups",
           "Returns the schema, size and progress of a search index", "index [VALKEY]"),
    SEARCH("ft.search", -3, CMD_READONLY, ft_search,
           "O(G + N) where G is the number of groups and N the matches of the rarest clause",
           "Returns the documents of a search index that match a query",
           "index query [NOCONTENT] [VERBATIM] [WITHSCORES] [RETURN count field [field ...]] "
           "[SUMMARIZE] [HIGHLIGHT] [SORTBY field [ASC | DESC]] [LIMIT offset count] "
           "[PARAMS count name value [name value ...]] [DIALECT dialect]"),
    {"ft-purge", "synod", 3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_WRITE, .fn = ft_purge,
     .group = "cluster", .since = "synod 0.11", .complexity = "O(N)",
     .summary = "Removes dropped search indexes", .syntax = ""},
};
const size_t search_command_count = COUNT_OF(search_commands);
