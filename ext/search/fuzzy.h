/* Compares a word with a query's fuzzy word by their Levenshtein distance, in characters.
 *
 * A mismatch also tells which words can be skipped, so a search reads only a small part of the
 * sorted terms (Schulz and Mihov, "Fast string correction with Levenshtein automata", 2002).
 *
 * The function has no state. */
#ifndef SYNOD_EXT_SEARCH_FUZZY_H
#define SYNOD_EXT_SEARCH_FUZZY_H

#include "ext/search/term.h"

#define FUZZY_DISTANCE_MAX 3
#define FUZZY_BYTES_MAX    64 /* so a term that has been cut is always too distant */

/* Returns true if the term's text is at most `distance` edits away from `word`, which is escaped
 * like a term. Otherwise sets *next, unless it is NULL, to a bound: no term from `term` up to the
 * bound matches. */
bool fuzzy_matches(struct bytes word, unsigned distance, struct bytes term, struct term *next);

#endif
