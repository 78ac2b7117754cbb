/* The driver of FT.SEARCH, FT.AGGREGATE and FT.HYBRID. It finds the index, checks permissions, runs
 * the query in every group at one point in the serial order (scatter.h), and overlays the
 * transaction's own writes. A command supplies only a `struct search_ops`:
 *
 *   coordinator:  parse                          merge (once per answer), reply
 *   each group:   parse, visit (per hit), flush
 *
 * For a KNN query, a group calls `flush` after every hit, and the coordinator merges only the
 * answers of the k nearest hits of all groups, nearest first. A command therefore needs no code of
 * its own for KNN.
 *
 * A function or callback that returns false has either called search_fail, or the view has had a
 * cache miss or was refused. Its caller must then return false too. One thread uses a search at a
 * time. */
#ifndef SYNOD_EXT_SEARCH_SEARCH_H
#define SYNOD_EXT_SEARCH_SEARCH_H

#include "redis/index/scatter.h"
#include "ext/search/doc_set.h"

#define SEARCH_DISTANCES_MAX    4 /* vector clauses in one query */
#define SEARCH_SUBQUERIES_MAX   2
#define SEARCH_LIMIT_MAX        1000000         /* the largest offset, and the largest limit */
#define SEARCH_LIMIT_LIFTED_MAX (INT64_MAX / 8) /* the same with SEARCH_UNLIMITED_OPTION */
#define SEARCH_TIMEOUT_MS_MAX   5000            /* also the default; half of a command's deadline */

/* The numbers are sent between nodes. */
enum search_command {
    SEARCH_FT_SEARCH,
    SEARCH_FT_AGGREGATE,
    SEARCH_FT_HYBRID,
    SEARCH_FT_TAGVALS,
    SEARCH_COMMANDS
};

enum search_scorer {
    SCORER_BM25,
    SCORER_BM25_TANH,
    SCORER_BM25_NORM, /* the command divides the scores by the best */
    SCORER_TFIDF,
    SCORER_DISMAX,
    SCORER_DOCSCORE,
};

/* One run of a command, at its coordinator or in a group. */
struct search {
    struct view *view; /* for view_work and view_allocates */
    struct cmd_args args;
    const struct schema *schema;
    uint8_t dialect;
    enum search_scorer scorer;
    uint64_t limit_max; /* SEARCH_LIMIT_MAX or SEARCH_LIMIT_LIFTED_MAX */
    bool needs_scores;  /* `parse` sets it if `visit` uses search_hit.score */
    bool needs_records; /* `parse` sets it if `visit` uses search_hit.record */
    int terms_field;    /* `parse` sets it if `visit` uses the terms of this field; otherwise -1 */
    bool is_valkey;     /* the client expects the replies and the dialect of valkey-search */
    /* After search_parse_query: the names under which the query yields its distances. */
    uint32_t distance_count;
    struct bytes distance_name[SEARCH_DISTANCES_MAX];
    /* After search_parse_query: the index of the KNN clause's distance, or -1, and whether the
     * scores can differ. */
    int knn_distance;
    bool scores_differ;

    /* The rest is optional, for a command that replies with one page of the hits. `parse` sets the
     * page's size, and its end, which is the offset plus the size. */
    uint64_t page_size, page_end;
    /* `parse` sets orders_by_key, or sort_field and `descending`, if the rows of the index have the
     * order of the hits. sort_field is a NUMERIC field with postings, or -1. */
    bool orders_by_key, descending;
    int sort_field;
    uint64_t unvisited; /* before `flush`: the hits that were only counted, because of `may_keep` */
    bool scores_only_order; /* `parse` sets this if the reply has no scores */
    /* `parse` sets has_contents if `flush` loads fields. If most of those would be discarded, the
     * driver sets defers_contents. `flush` must then load none, and `reply` calls search_reload. */
    bool has_contents, defers_contents;

    /* At the coordinator, `parse` may set the arguments of FT.SEARCH commands without contents.
     * They read the same state as the command, which must have `combine`. The first is ordered by
     * its scores, and the others must need no scores. */
    struct cmd_args subquery[SEARCH_SUBQUERIES_MAX];
    uint32_t subquery_count;
};

/* The page of a subquery, best first. A hit has its KNN distance, or else its score. */
struct search_ranking {
    struct keyed *hit;
    size_t count;
};

/* A matching document. The bytes are valid only during the callback. */
struct search_hit {
    struct bytes key, record;
    double score;
    double distance[SEARCH_DISTANCES_MAX]; /* NAN if that clause did not match */
};

/* `state` has state_size bytes and starts zeroed. `deinit` is always called. */
struct search_ops {
    size_t state_size;
    /* Parses s->args. It must call search_parse_query once, after the options. */
    bool (*parse)(struct search *s, void *state);
    /* Receives the hits of a group in no particular order. */
    bool (*visit)(struct search *s, void *state, const struct search_hit *hit);
    /* Appends the answer for the hits since the previous flush, and forgets them. */
    bool (*flush)(struct search *s, void *state, struct buf *answer);
    /* `answer` comes from a peer, and stays valid until `deinit`. */
    bool (*merge)(struct search *s, void *state, struct bytes answer);
    /* Writes the reply. It must not return false after it has written a part of it. */
    bool (*reply)(struct search *s, void *state, struct reply *out);
    void (*deinit)(void *state);
    /* Returns false if a hit with the key of `bound`, and at most its score, cannot belong to the
     * page. `sort_term` is its value in search.sort_field, or empty if that is unknown. May be
     * NULL.
     */
    bool (*may_keep)(struct search *s, void *state, const struct search_hit *bound,
                     struct bytes sort_term);
    /* Chooses the documents that the groups visit from the rankings of the subqueries. Appends
     * their keys as blobs, and any `statistics` for the request. */
    bool (*combine)(struct search *s, void *state, const struct search_ranking *rankings,
                    struct buf *keys, struct buf *statistics);
};
extern const struct search_ops search_ops_search, search_ops_aggregate, search_ops_hybrid,
    search_ops_tag_values;
/* Lists the page of a state of search_ops_search that has merged all answers. The caller frees
 * out->hit with mem_free. The keys are borrowed from the answers. */
bool ft_search_rank(struct search *s, void *state, struct search_ranking *out);

/* Runs a command whose first argument is an index. */
void search_run(struct view *v, const struct cmd_args *a, struct reply *out,
                enum search_command command);
cmd_fn ft_search; /* FT.SEARCH */
cmd_fn ft_aggregate, ft_hybrid, ft_tagvals;
/* Write the parts of a reply of FT.AGGREGATE that precede and follow its rows. */
void aggregate_reply_head(struct reply *out, size_t rows, uint64_t total);
void aggregate_reply_tail(struct reply *out, uint64_t total);
/* Repeats the search for only these keys, given as blobs, and merges its answers. They have
 * contents. */
bool search_reload(struct search *s, struct bytes keys);
/* Runs the command again, because a later round has not found a key of an earlier one. Another
 * transaction had kept that key alive, and it has expired since. */
void search_retry_after_expiry(struct search *s);
/* The functions of SCATTER_COUNTS, SCATTER_WORDS and SCATTER_SEARCH. */
scatter_answer_fn search_answer_counts, search_answer_words, search_answer_search;

/* The arguments of "%.*s" for a client's text in an error. */
#define SEARCH_SHOWN(text) (int)((text).size < 64 ? (text).size : 64), (const char *)(text).data
/* Records the text of the error reply, with its code, unless there is one already. `why` is
 * FAILURE_OWN or FAILURE_LIMIT. Returns false. */
bool search_fail_with(struct search *s, enum failure why, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
#define search_fail(s, ...) search_fail_with(s, FAILURE_OWN, __VA_ARGS__)
/* Like view_work, but also fails once the search has exceeded its TIMEOUT. */
bool search_work(struct search *s, uint64_t ns);
/* Fails because of the argument s->args.v[at]. */
bool search_fail_unknown(struct search *s, uint32_t at);
/* Fails because a peer's message cannot be decoded. */
bool search_fail_malformed(struct search *s);

/* ---- parsing ---- */

/* Parses the option at s->args.v[*at] and advances *at past it. Accepts PARAMS, DIALECT, VERBATIM,
 * NOSTOPWORDS, SCORER, INFIELDS, INKEYS, FILTER, GEOFILTER, SLOP, INORDER, LANGUAGE, TIMEOUT,
 * UNLIMITED and VALKEY, and fails for any other word. Call it for each argument that the command
 * does not know itself. */
bool search_parse_option(struct search *s, uint32_t *at);
bool search_parse_query(struct search *s, struct bytes text);
/* Fails if the scores must be divided by the best, but the command does not find that. */
bool search_check_scorer(struct search *s, bool knows_best);
/* Parses an integer from 0 to `max` for the option `name`, and advances *at. */
bool search_parse_count(struct search *s, uint32_t *at, const char *name, uint64_t max,
                        uint64_t *count);
/* Parses a count and that many arguments, and advances *at. */
bool search_parse_list(struct search *s, uint32_t *at, const char *name, struct cmd_args *list);

/* The option with which a node marks the commands of a client that expects valkey-search. */
#define SEARCH_VALKEY_OPTION "VALKEY"
/* The option with which a node lifts SEARCH_LIMIT_MAX. */
#define SEARCH_UNLIMITED_OPTION "UNLIMITED"

/* ---- loading ---- */

/* A value that a command loads from each document. */
struct search_field {
    struct bytes source;      /* the hash field */
    const struct jpath *path; /* the JSON path; the search owns it */
    int field;                /* the number of the schema's field with this name, or -1 */
    int distance;             /* the index in search_hit.distance, or -1 */
};
/* Resolves the name of a distance, a field of the schema, another hash field or a JSON path. Call
 * it after search_parse_query. `name` has no @, and must outlive `out`. */
bool search_field_open(struct search *s, struct bytes name, struct search_field *out);

/* Appends the value as the text that clients receive, and sets *found. The record of `hit`
 * may be empty, so `flush` may call it too. A command that computes with the value passes
 * `number`, which it has set to NAN. A number is then stored there instead of being printed, and a
 * JSON value is the first match in every dialect. */
bool search_load(struct search *s, const struct search_hit *hit, const struct search_field *f,
                 double *number, struct buf *text, bool *found);
/* Calls `each` for every field of a hash, or once for a JSON document with the name $. */
typedef bool search_each_field(void *ctx, struct bytes name, struct bytes value);
bool search_load_all(struct search *s, struct bytes key, search_each_field *each, void *ctx);
/* Frees the rows that the search has read so far, so that its memory does not grow with the number
 * of matches. No bytes that are borrowed from the view may be used afterwards. */
void search_forget_documents(struct search *s);
/* Append and read the 8 bytes of a double in an answer. */
void search_put_double(struct buf *out, double number);
double search_read_double(struct reader *r);
/* Appends a number as RediSearch prints it: an integer in full, and any other with 12 digits. */
void search_print_number(struct buf *text, double number);

#endif
