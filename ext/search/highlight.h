/* HIGHLIGHT and SUMMARIZE of FT.SEARCH (docs/reference/search.md). They rewrite the text of a field
 * that has been loaded for a hit. Failures are reported as search.h describes. */
#ifndef SYNOD_EXT_SEARCH_HIGHLIGHT_H
#define SYNOD_EXT_SEARCH_HIGHLIGHT_H

#include "ext/search/search.h"

/* {0} changes no text. The bytes are borrowed from the command's arguments. */
struct highlight {
    bool marks, summarizes;
    struct cmd_args marked, summarized; /* the names of the fields; none means all */
    struct bytes open, close, separator;
    uint64_t fragments, fragment_words;
};

/* Parse the arguments that follow the option's name, and advance *at. */
bool highlight_parse_marks(struct search *s, uint32_t *at, struct highlight *h);
bool highlight_parse_summary(struct search *s, uint32_t *at, struct highlight *h);
/* Fails if the options name an unknown field. */
bool highlight_check_fields(struct search *s, const struct highlight *h);

/* Replaces *text, which is the value of the schema's field number `field`, if the options apply to
 * it. The result is then in `storage`. */
bool highlight_apply(struct search *s, const struct highlight *h, int field, struct bytes *text,
                     struct buf *storage);

#endif
