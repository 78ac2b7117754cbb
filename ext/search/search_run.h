/* The private state of the driver (search.h), and its messages. search.c is the coordinator,
 * search_group.c computes the answers, and search_options.c and search_load.c serve both.
 *
 * A request is command:1, flags:1, the index's id:4, and the blobs of struct search_request. An
 * answer is 1 and the text of an error, or 0 and:
 *
 *   SCATTER_COUNTS  varints: slots_pending, documents, words, a bound on the hits, 1 if the words
 *                   were skipped, and the documents of each scored word
 *   SCATTER_SEARCH  the command's answer; for KNN, each hit's distance:8, key and answer (blobs)
 *
 * The answer of a hit begins with such a 0 or 1 too. */
#ifndef SYNOD_EXT_SEARCH_SEARCH_RUN_H
#define SYNOD_EXT_SEARCH_SEARCH_RUN_H

#include "ext/search/document.h"
#include "ext/search/doc_set.h"
#include "ext/search/query.h"
#include "ext/search/search.h"

enum search_flag {
    SEARCH_DEFERS_CONTENTS = 1 << 0, /* sets search.defers_contents */
    SEARCH_RELOADS = 1 << 1,         /* only the keys in `reloaded` can match */
    /* The scores only order the hits, so a group reports whether it has at most one. */
    SEARCH_MAY_SKIP_WORDS = 1 << 2,
    SEARCH_UNWEIGHTED = 1 << 3,  /* only the totals are needed, not the counts of the words */
    SEARCH_OMITS_TOTAL = 1 << 4, /* only the page is needed, in the order of the scores */
};
#define SEARCH_SEVERAL 2

struct search_request {
    uint8_t command, flags;
    uint32_t index_id;
    struct bytes definition;
    struct bytes args;    /* as blobs; empty for a SCATTER_COUNTS that counts no words */
    struct bytes changed; /* the keys that the transaction has written, as blobs */
    /* The mean length of a document and the idf of each scored word, as doubles; or empty.
     * FT.HYBRID has the scores of the reloaded keys here. */
    struct bytes statistics;
    struct bytes reloaded;
};
void search_request_encode(const struct search_request *q, struct buf *out);

struct search_run {
    struct search search; /* first, so that search_run_of can convert its address */
    struct search_request request;
    const struct search_ops *ops;
    void *state;
    struct buf error;
    enum failure failure; /* of that error, if search_fail_with has written it */

    struct query_options options;
    struct query query;
    struct cmd_args in_keys; /* INKEYS */
    uint64_t timeout_ms;
    uint64_t work_before; /* the view's work when the run began */

    struct buf paths;         /* the struct jpath * that search_field_open has compiled */
    struct document document; /* the latest one that was loaded, if its `view` is set */
    struct buf document_key, text;
};

static inline struct search_run *search_run_of(struct search *s)
{
    return (struct search_run *)s;
}

/* Parses the arguments with the command's `parse`. The caller has set the view, arguments, schema
 * and request. */
bool search_run_parse(struct search_run *r);
void search_run_deinit(struct search_run *r);
/* Returns true if the scores need the statistics of the index. */
static inline bool search_run_counts_words(const struct search_run *r)
{
    return r->search.needs_scores && r->query.word_count && r->search.scorer != SCORER_DOCSCORE;
}

/* Computes the answer of the transaction's own writes at its coordinator, as if the keys in the
 * request's `changed` were one more group. */
void search_answer_overlay(struct view *v, enum scatter_kind kind, struct bytes request,
                           struct buf *answer);

static inline enum failure search_run_failure(const struct search_run *r)
{
    return r->failure ? r->failure : FAILURE_OWN;
}

#endif
