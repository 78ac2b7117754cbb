/* The compiled form of a JSONPath, which path_parse.c builds and path_select.c evaluates. The tree
 * is an array of nodes that refer to each other by index. Index 0 means "none". */
#ifndef SYNOD_JSON_PATH_TREE_H
#define SYNOD_JSON_PATH_TREE_H

#include "json/path.h"

enum path_kind {
    PATH_ABSOLUTE, /* a query from $, whose children are segments */
    PATH_RELATIVE, /* a query from @ */
    PATH_CHILDREN, /* a segment, whose children are selectors */
    PATH_DESCENDANTS,
    /* Selectors. */
    PATH_NAME,
    PATH_INDEX,
    PATH_SLICE,
    PATH_WILDCARD,
    PATH_FILTER,
    /* Values, besides singular queries. */
    PATH_LITERAL,
    PATH_LENGTH,
    PATH_COUNT,
    PATH_VALUE,
    /* Conditions, besides queries, which test for a match. */
    PATH_MATCH,
    PATH_SEARCH,
    PATH_OR,
    PATH_AND,
    PATH_NOT,
    PATH_EQ,
    PATH_NE,
    PATH_LE,
    PATH_GE,
    PATH_LT,
    PATH_GT,
};

/* The start or end of a slice that has none. */
#define PATH_OMITTED INT64_MIN

struct path_node {
    uint8_t kind;         /* enum path_kind */
    bool singular;        /* for a query or a segment: it has at most one match */
    uint32_t child, next; /* the first child, and the next sibling */
    union {
        struct {
            uint32_t at, size; /* a name, or the value of a literal, in jpath.constants */
        } constant;
        struct {
            int64_t start, end, step; /* an index uses only `start` */
        } slice;
        uint32_t regex; /* the number of a MATCH or SEARCH node among the path's */
    };
};

struct jpath {
    struct buf nodes; /* struct path_node */
    struct buf constants;
    uint32_t query, last_segment;
    bool legacy;
};

static inline struct path_node *path_node(const struct jpath *p, uint32_t index)
{
    return (struct path_node *)p->nodes.data + index;
}

static inline struct bytes path_constant(const struct jpath *p, const struct path_node *n)
{
    return bytes_of(p->constants.data + n->constant.at, n->constant.size);
}

#endif
