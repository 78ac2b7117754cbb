/* Turns text into words: splitting, case folding and stemming. Documents and queries use the same
 * functions. Input may be any bytes; those that are not valid UTF-8 stay unchanged.
 *
 * A stemmer belongs to one thread at a time. The other functions have no state. */
#ifndef SYNOD_EXT_SEARCH_TEXT_H
#define SYNOD_EXT_SEARCH_TEXT_H

#include "base/buf.h"

/* Case folding makes a text at most this many times longer. */
#define TEXT_FOLD_GROWTH 3

/* Appends the text with full case folding, as of Unicode 15.0 whatever the library's version. */
void text_fold(struct bytes text, struct buf *out);
/* Returns the text without leading and trailing ASCII white space. */
struct bytes text_trim(struct bytes text);

/* Returns true for a byte that ends a word: any ASCII byte except letters, digits and `_`. */
static inline bool text_is_separator(uint8_t c)
{
    return c < 0x80 && (uint8_t)((c | 32) - 'a') >= 26 && (uint8_t)(c - '0') >= 10 && c != '_';
}
/* Removes the next word from *rest, and replaces the contents of `word` with its folded form. A
 * backslash makes the next byte a part of the word. Returns false if no word is left. */
bool text_next_word(struct bytes *rest, struct buf *word);

/* Returns the constant name of a language in lower case, or NULL if there is no stemmer for it. */
const char *text_language(struct bytes name);

/* A zeroed struct is ready for use. */
struct text_stemmer {
    struct sb_stemmer *snowball;
    const char *language;
};
void text_stemmer_deinit(struct text_stemmer *t);
/* Returns the stem of a folded word, which is valid until the next call and may point into `word`.
 * `language` is a result of text_language. */
struct bytes text_stem(struct text_stemmer *t, const char *language, struct bytes word);

/* Returns a hash of the libraries' results for sample words: their folding, and their stems unless
 * `language` is NULL. Takes a few microseconds. */
uint64_t text_fingerprint(const char *language);

#endif
