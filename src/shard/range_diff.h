/* Copies a range of rows from one replica of a group to another, except the parts that already
 * agree, as rsync does with a file (docs/internals/storage.md).
 *
 * The receiver divides its own rows into short *runs*, and sends their bounds and digests. The
 * source *answers* with its rows of the runs whose digests differ. Each exchange covers a bounded
 * number of rows, and leaves no state at the source, so the next one may use another source.
 *
 *   message: kind:1, group:4, seed:8, position:8, wait_ms:4, and the blobs lo, hi, runs and answer
 *   runs:    for each run: end blob, digest:8
 *   answer:  for each run, or the first part of one: end blob, differs:1, and a blob with its rows
 *            as pairs of blobs
 *
 * The replicas need not be at the same log position, because the receiver's memtables have all
 * writes that are newer than the answer (layers_fill).
 *
 * Threading: diff_apply runs on the event loop. The functions that take rows block. */
#ifndef SYNOD_SHARD_RANGE_DIFF_H
#define SYNOD_SHARD_RANGE_DIFF_H

#include "shard/shard.h"

/* Each row counts as this many further bytes, which bounds the time that diff_apply takes. */
#define DIFF_ROW_BYTES 256

/* Requests the rows that point reads return, even in ranges that the source cannot scan. Such an
 * answer may lack any row. A source of cluster version 27 ignores this, and refuses those ranges.
 */
#define DIFF_SKIP_DAMAGE 1

struct diff_request {
    struct engine_range range;
    uint64_t seed;     /* Of the digests. */
    struct bytes runs; /* If it is empty, the source only checks that it can read the range. */
};

/* A request or its answer, as two nodes exchange them. All slices are borrowed. */
struct diff_message {
    enum diff_kind {
        DIFF_REQUEST,
        DIFF_ANSWER,
        DIFF_BUSY,       /* The source may be able to answer in a moment. */
        DIFF_FAILED,     /* It has met damage whose extent it does not know yet. */
        DIFF_UNREADABLE, /* It cannot read the first keys, up to range.hi. */
    } kind;
    uint32_t group;
    struct diff_request request; /* An answer repeats the seed. */
    /* The log position of an answer, or the lowest that a request accepts. For a backup, it is a
     * commit timestamp instead. */
    uint64_t position;
    /* In an answer, the time before the source accepts the next request. In a request, it is
     * DIFF_SKIP_DAMAGE or 0. */
    uint32_t wait_ms;
    struct bytes answer;
};
void diff_message_encode(const struct diff_message *m, struct buf *out);
bool diff_message_decode(struct bytes encoded, struct diff_message *m);

/* The receiver's side of one exchange. Set the first three fields, and zero the others. */
struct diff_summary {
    struct buf lo, hi;
    uint64_t seed;
    struct buf runs;
    struct buf keys; /* Blobs of the receiver's keys in the range. */
};
void diff_summary_deinit(struct diff_summary *s);
/* Returns the request, which borrows from `s`. */
struct diff_request diff_summary_request(const struct diff_summary *s);
/* Describes about `bytes_max` of the receiver's rows, and lowers s->hi if there are more. Returns
 * false if a read fails. */
bool diff_summarize(struct layers_rows *rows, size_t bytes_max, struct diff_summary *s);
/* Describes the range as empty, so that the answer has all its rows. */
void diff_summarize_nothing(struct diff_summary *s);

/* Appends the answer to `out`. It ends early after about `bytes_max`. Returns false if a read
 * fails; the answer then ends before the unreadable rows, and may be empty. */
bool diff_answer(struct layers_rows *rows, const struct diff_request *request, size_t bytes_max,
                 struct buf *out);

/* Sets *end to the key below which an answer covers the range of `s`. It is borrowed from the
 * answer. Returns false if the answer is empty or malformed. */
bool diff_answer_end(const struct diff_summary *s, struct bytes answer, struct bytes *end);
/* Passes a valid answer to layers_fill, and returns that function's result. Its conditions apply,
 * and no clear, split or merge may have been applied since the summary. */
bool diff_apply(struct shard *shard, const struct diff_summary *s, struct bytes answer);
/* The same for an answer that may lack rows, which therefore closes no hole. */
bool diff_apply_partial(struct shard *shard, const struct diff_summary *s, struct bytes answer);

/* Turns a backup's answer with all rows of a damaged range into a *patch*: a summary and an answer
 * that write the range's present state again, so that it no longer depends on the damaged files. A
 * key gets the backup's state only if its point read in `pin` fails. The backup must therefore be
 * at least as new as those files. The patch ends early after about `bytes_max`. Returns false if
 * other files are unreadable too. */
bool diff_make_patch(const struct layers_pin *pin, size_t bytes_max, struct diff_summary *s,
                     struct buf *answer);

#endif
