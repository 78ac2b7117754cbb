/* The state that results from applying an archive's indexes in order. A checkpoint stores it.
 * Private to src/features/backup and its tests. The functions do no I/O, except for summary_read.
 */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_SUMMARY_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_SUMMARY_H

#include "features/backup/archive/index.h"

/* The restore points of this many full backups, the newest ones, grow with the log. The older one
 * covers the time until the log has reached the newer one's bases. */
#define FULLS_GROWING 2

/* The state of adjacent slots. It has no padding, so that memcmp can compare two states. */
struct span_state {
    uint64_t since_ts, shipped_ts, group, position, origin; /* as in struct catalog_span */
    uint64_t upload_id, upload_parts;      /* the base that began last, and its parts so far */
    uint64_t base_id, base_parts, base_ts; /* the pending full backup's complete base, or 0 */
    /* The timestamp up to which the newest full backup [0] and the one before it [1] can restore
     * these slots. */
    uint64_t reach_ts[FULLS_GROWING];
};

struct span {
    uint16_t slot_lo, slot_hi;
    struct span_state state;
};

/* Ascending spans that cover all slots. */
struct spans {
    struct span *at;
    uint32_t count;
};

void spans_init(struct spans *s);
/* Returns the index of the span that contains `slot`. */
uint32_t spans_find(const struct spans *s, uint16_t slot);
/* Splits spans at the ends of the piece's slots. Sets [*first, *end) to the spans inside. */
void spans_isolate(struct spans *s, const struct piece *p, uint32_t *first, uint32_t *end);
/* Joins neighbours with equal states. */
void spans_join(struct spans *s);
/* Counts a part of a base. The base that is completed last is the one that a slot uses. */
void spans_add_part(struct spans *s, const struct piece *p);

struct summary {
    uint64_t last_index;
    uint8_t last_sha256[ARCHIVE_SHA256_BYTES];
    /* These three are not in a checkpoint's body, but follow from the envelopes that were read. */
    struct signature signature; /* of the last index */
    uint64_t missing_key;       /* a master key that signed one of them and was not given, or 0 */
    bool has_unsigned;
    uint64_t owner;
    uint64_t log_ts; /* no log piece ends after this */
    uint64_t gaps;
    struct archive_floor floor;
    struct spans spans;
    struct catalog_full pending; /* its id is 0 if there is none */
    struct catalog_full *fulls;
    uint32_t full_count;
};

void summary_init(struct summary *s);
void summary_deinit(struct summary *s);
void summary_copy(struct summary *to, const struct summary *from);
/* Applies the next index. Returns NULL, or the rule that the index breaks. Such an index must not
 * be written. If it is found in the store, the summary is still safe to use. */
const char *summary_apply(struct summary *s, const struct index *x);
bool summary_needs_full(const struct summary *s); /* see struct catalog_status */
/* Passes over damaged or missing indexes up to `number`. */
void summary_skip_to(struct summary *s, uint64_t number);
/* Returns the lowest timestamp of any base of the full backups from fulls[first] on, including the
 * pending one. */
uint64_t summary_base_ts_min(const struct summary *s, uint32_t first);

void summary_encode(const struct summary *s, uint64_t cluster, struct buf *out);
/* Decodes the bytes inside the envelope of checkpoint `number`. *s must be initialized, and is
 * unchanged after a failure. */
bool summary_decode(struct reader *body, uint64_t number, struct summary *s);
/* Downloads and decodes a checkpoint. Returns ARCHIVE_END, with a message, if it does not exist. */
enum archive_result summary_read(const struct archive *a, uint64_t number, struct summary *s,
                                 struct object_error *error);

#endif
