/* The query language of FT.SEARCH and FT.AGGREGATE (docs/reference/search.md). A query is parsed
 * against a schema into a tree whose leaves are ranges of terms (term.h). Parameters are
 * substituted, words are stemmed, and stop words are dropped during parsing.
 *
 * One thread uses a query at a time. */
#ifndef SYNOD_EXT_SEARCH_QUERY_H
#define SYNOD_EXT_SEARCH_QUERY_H

#include "ext/search/term.h"
#include "ext/search/text.h"

#define QUERY_BYTES_MAX   (1u << 20)
#define QUERY_NODES_MAX   32768
#define QUERY_DEPTH_MAX   64 /* bounds every recursion over the tree */
#define QUERY_VECTORS_MAX 4
#define QUERY_FILTERS_MAX 16
#define QUERY_KNN_MAX     1000000
#define QUERY_ANY_SLOP    UINT32_MAX
#define QUERY_UNSCORED    UINT32_MAX

enum query_kind {
    QUERY_ALL,
    QUERY_AND,
    QUERY_OR, /* without children, it matches nothing */
    QUERY_NOT,
    QUERY_OPTIONAL, /* matches everything, and adds its child's score */
    QUERY_TERMS,    /* the field has a term in [lo, hi) */
    QUERY_WORD,     /* a word or prefix, with QUERY_TERMS children for each TEXT field */
    QUERY_GEO,      /* its QUERY_TERMS children cover the circle */
    QUERY_MISSING,
    QUERY_VECTOR, /* VECTOR_RANGE */
};

/* The meaning of a QUERY_TERMS node. */
enum query_form {
    QUERY_VALUE, /* a tag, or a range of numbers or points */
    QUERY_TAG_PREFIX,
    QUERY_STEM,  /* all words with one stem */
    QUERY_EXACT, /* one word; this form and the next do not match mere stems */
    QUERY_PREFIX,
};

struct query_node {
    uint8_t kind, form; /* enum query_kind, enum query_form */
    uint8_t field;
    /* For QUERY_AND: the words must be in order, and have at most `slop` others between them. */
    bool in_order;
    uint32_t slop;
    /* QUERY_WORD: its number among the scored words, or QUERY_UNSCORED. QUERY_VECTOR: its index in
     * query.vector. */
    uint32_t index;
    double weight;
    struct bytes lo, hi;
    /* For *abc and *abc*: a term must also end with this text, or contain it. */
    struct buf pattern;
    bool is_suffix;
    /* For %abc%: a term must also be at most `distance` edits away from this text. */
    struct buf fuzzy;
    uint8_t distance;
    /* For a QUERY_OR of many whole tags of `field`: their terms, as sorted struct bytes. */
    struct buf tags;
    struct geohash_point center;
    double radius; /* metres */
    struct query_node *child, *last_child, *next;
    struct query_node *allocated_before;
    /* The progress of postings.c in the current anchor. */
    struct {
        bool complete; /* all postings of this leaf have been read */
        bool drives;
        uint32_t frequency; /* in the document that is being judged */
        uint64_t postings;
        const struct query_node *range; /* the one to read next, from `resume` if that is set */
        struct buf resume;
        struct query_node *rarest; /* of a QUERY_AND */
    } plan;
};

struct query_vector {
    uint8_t field;
    float *vector;
    uint64_t k; /* UINT64_MAX for a range */
    double radius;
    uint32_t shortlist;
    struct buf name; /* the name of the distance; empty if it is not yielded */
};

/* The options of the command that affect its query. The arguments are borrowed. */
struct query_options {
    uint8_t dialect;
    bool verbatim, no_stop_words, in_order;
    uint32_t slop;
    const char *language;   /* NULL for that of the index */
    struct cmd_args params; /* names and values */
    struct cmd_args fields; /* INFIELDS */
    /* The arguments after each FILTER (three) and GEOFILTER (five). */
    struct cmd_args filter[QUERY_FILTERS_MAX];
    uint32_t filter_count;
};

struct query {
    struct query_node *root;      /* for a KNN query, its filter */
    struct query_node *allocated; /* all nodes, through allocated_before */
    uint32_t node_count, word_count;
    uint32_t listed_tags;  /* the nodes that a sorted list of tags stands for */
    uint32_t named_fields; /* the command names no field with this number or a higher one */
    uint32_t vector_count;
    struct query_vector vector[QUERY_VECTORS_MAX];
    const struct query_vector *knn; /* NULL, or the last of `vector` */
    const char *language;
    struct text_stemmer stemmer;
};

/* Parses a query into the zeroed *q, and charges the view for its time and memory. Returns false
 * after appending the text of an error reply to `error`, or after a refusal of the view. The caller
 * must call query_deinit, whatever the result. */
bool query_parse(struct query *q, struct view *v, const struct schema *s, struct bytes text,
                 const struct query_options *options, struct buf *error);
void query_deinit(struct query *q);
/* Like schema_field_named, but updates q->named_fields. */
int query_field_named(struct query *q, const struct schema *s, struct bytes name);
/* Compares two struct bytes, for qsort and bsearch. */
int query_compare_terms(const void *a, const void *b);

#endif
