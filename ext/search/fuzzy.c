#include "ext/search/fuzzy.h"

#include "base/assert.h"

/* Removes the first character. Its first byte alone decides its size, so texts with a common prefix
 * have the same characters there, even if they are not valid UTF-8. */
static struct bytes take_character(struct bytes *text)
{
    uint8_t first = text->data[0];
    size_t size = first < 0xc0 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    struct bytes character = bytes_of(text->data, size < text->size ? size : text->size);
    *text = bytes_of(text->data + character.size, text->size - character.size);
    return character;
}

/* Updates the distances between a text and each prefix of the word, when the text grows by `c`.
 * Returns the lowest of them. */
static unsigned advance(uint8_t *row, const struct bytes *word, size_t count, struct bytes c)
{
    unsigned diagonal = row[0]++, lowest = row[0];
    for (size_t i = 1; i <= count; i++) {
        unsigned best = diagonal + !bytes_equal(word[i - 1], c);
        diagonal = row[i];
        if (diagonal + 1 < best) best = diagonal + 1;
        if (row[i - 1] + 1u < best) best = row[i - 1] + 1u;
        row[i] = (uint8_t)best;
        if (best < lowest) lowest = best;
    }
    return lowest;
}

/* `prefix` has used up all edits, so only a character of the word can follow it. Sets *next to the
 * lowest such continuation above `c`, or else above all texts with this prefix. */
static void skip_character(struct bytes prefix, struct bytes c, const struct bytes *word,
                           size_t count, struct term *next)
{
    struct bytes above = {0};
    for (size_t i = 0; i < count; i++)
        if (bytes_compare(word[i], c) > 0 && (!above.size || bytes_compare(word[i], above) < 0))
            above = word[i];
    memcpy(next->data, prefix.data, prefix.size);
    next->size = (uint8_t)prefix.size;
    if (!above.size) return term_skip_prefix(next);
    memcpy(next->data + next->size, above.data, above.size);
    next->size += (uint8_t)above.size;
}

bool fuzzy_matches(struct bytes word, unsigned distance, struct bytes term, struct term *next)
{
    struct bytes character[FUZZY_BYTES_MAX], text = term_text(term);
    uint8_t row[FUZZY_BYTES_MAX + 1] = {0};
    size_t count = 0;
    ASSERT(word.size <= FUZZY_BYTES_MAX && distance >= 1 && distance <= FUZZY_DISTANCE_MAX);
    for (; word.size; count++) {
        character[count] = take_character(&word);
        row[count + 1] = (uint8_t)(count + 1);
    }
    bool is_cut = term.size > TERM_TEXT_MAX;
    for (struct bytes rest = text; rest.size && !is_cut;) {
        struct bytes c = take_character(&rest);
        if (advance(row, character, count, c) <= distance) continue;
        if (next)
            skip_character(bytes_of(text.data, (size_t)(c.data - text.data)), c, character, count,
                           next);
        return false;
    }
    if (!is_cut && row[count] <= distance) return true;
    if (!next) return false;
    memcpy(next->data, term.data, term.size);
    next->size = (uint8_t)term.size;
    term_skip_prefix(next);
    return false;
}
