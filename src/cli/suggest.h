/* Finds the known name that is nearest to a mistyped one, for "did you mean" hints.
 *
 * Start with `struct suggestion s = {.typed = ...}`, offer each known name, and read the hint. The
 * functions are pure, and all strings are borrowed. */
#ifndef SYNOD_CLI_SUGGEST_H
#define SYNOD_CLI_SUGGEST_H

#include "base/bytes.h"

struct suggestion {
    struct bytes typed;
    const char *best; /* NULL while no offered name is near enough. */
    size_t distance;  /* From `typed` to `best`. */
    char hint[96];
};

/* Considers one valid name as the "did you mean" suggestion for a mistyped name. The name qualifies
 * if it begins with the typed text, or if at most a third of the typed characters need an edit.
 * Among equally similar names, the first one wins. */
void suggest_offer(struct suggestion *s, const char *name);

/* Returns the hint for a mistyped name, such as " (did you mean '--port'?)", with `prefix` before
 * the suggested name. Returns "" if no valid name was similar enough. The text is stored in *s. */
const char *suggest_hint(struct suggestion *s, const char *prefix);

#endif
