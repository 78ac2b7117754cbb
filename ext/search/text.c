#include "ext/search/text.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"

#include <libstemmer.h>
#include <utf8proc.h>

/* No natural word is longer, and this bounds the stemmer's time. */
#define STEMMED_BYTES_MAX 64

/* ---- case folding ---- */

/* Returns true if the code point is in a range that has case pairs in Unicode 15.0. Unicode never
 * changes the folding of an assigned character, but later versions add letters outside these
 * ranges. Ignoring those keeps stored terms valid when the library is upgraded. */
static bool has_stable_folding(int32_t c)
{
    static const int32_t ranges[][2] = {{0x80, 0x587},      {0x10a0, 0x10cd},   {0x13f8, 0x13fd},
                                        {0x1c80, 0x1c88},   {0x1c90, 0x2cf2},   {0xa640, 0xa7ca},
                                        {0xa7d0, 0xa7d0},   {0xa7d6, 0xa7d8},   {0xa7f5, 0xa7f5},
                                        {0xab70, 0xabbf},   {0xfb00, 0xfb17},   {0xff21, 0xff3a},
                                        {0x10400, 0x10595}, {0x10c80, 0x10cb2}, {0x118a0, 0x118bf},
                                        {0x16e40, 0x16e5f}, {0x1e900, 0x1e921}};
    for (size_t i = 0; i < COUNT_OF(ranges) && c >= ranges[i][0]; i++)
        if (c <= ranges[i][1]) return true;
    return false;
}

/* Appends the folded form of the first character, which is not ASCII, and returns its size. */
static size_t fold_character(struct bytes text, struct buf *out)
{
    utf8proc_int32_t c, folded[4];
    utf8proc_ssize_t size = utf8proc_iterate(text.data, (utf8proc_ssize_t)text.size, &c);
    if (size < 0) {
        size = 1;
        c = 0;
    }
    if (!has_stable_folding(c)) {
        buf_append(out, text.data, (size_t)size);
        return (size_t)size;
    }
    utf8proc_ssize_t count = utf8proc_decompose_char(c, folded, 4, UTF8PROC_CASEFOLD, NULL);
    ASSERT(count > 0 && count <= 4);
    for (utf8proc_ssize_t i = 0; i < count; i++) {
        uint8_t *to = buf_reserve(out, 4);
        out->size += (size_t)utf8proc_encode_char(folded[i], to);
    }
    return (size_t)size;
}

/* Moves the first character of a text that is not empty to `out`, folded. */
static inline void move_folded(struct bytes *text, struct buf *out)
{
    size_t size = 1;
    if (text->data[0] < 0x80)
        buf_u8(out, bytes_lower(text->data[0]));
    else
        size = fold_character(*text, out);
    text->data += size;
    text->size -= size;
}

void text_fold(struct bytes text, struct buf *out)
{
    while (text.size) move_folded(&text, out);
}

/* ---- splitting ---- */

static bool is_space(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

struct bytes text_trim(struct bytes text)
{
    while (text.size && is_space(text.data[0])) {
        text.data++;
        text.size--;
    }
    while (text.size && is_space(text.data[text.size - 1])) text.size--;
    return text;
}

bool text_next_word(struct bytes *rest, struct buf *word)
{
    struct bytes text = *rest;
    buf_clear(word);
    while (text.size) {
        bool escaped = text.data[0] == '\\' && text.size > 1;
        bool separates = !escaped && text_is_separator(text.data[0]);
        if (separates && word->size) break;
        if (separates || escaped) {
            text.data++;
            text.size--;
        }
        if (!separates) move_folded(&text, word);
    }
    *rest = text;
    return word->size > 0;
}

/* ---- stemming ---- */

const char *text_language(struct bytes name)
{
    /* These are the languages of libstemmer 2.2, so that all nodes accept the same ones. */
    static const char *const languages[] = {
        "english", "arabic",  "armenian",   "basque",  "catalan",   "danish",     "dutch",
        "finnish", "french",  "german",     "greek",   "hindi",     "hungarian",  "indonesian",
        "irish",   "italian", "lithuanian", "nepali",  "norwegian", "portuguese", "romanian",
        "russian", "serbian", "spanish",    "swedish", "tamil",     "turkish",    "yiddish"};
    for (size_t i = 0; i < COUNT_OF(languages); i++)
        if (bytes_equal_nocase(name, languages[i])) return languages[i];
    return NULL;
}

void text_stemmer_deinit(struct text_stemmer *t)
{
    if (t->snowball) sb_stemmer_delete(t->snowball);
    *t = (struct text_stemmer){0};
}

static bool is_utf8(struct bytes text)
{
    for (size_t at = 0; at < text.size;) {
        utf8proc_int32_t c;
        utf8proc_ssize_t size = 1;
        if (text.data[at] >= 0x80)
            size = utf8proc_iterate(text.data + at, (utf8proc_ssize_t)(text.size - at), &c);
        if (size < 0) return false;
        at += (size_t)size;
    }
    return true;
}

struct bytes text_stem(struct text_stemmer *t, const char *language, struct bytes word)
{
    if (!word.size || word.size > STEMMED_BYTES_MAX || !is_utf8(word)) return word;
    if (t->language != language) {
        text_stemmer_deinit(t);
        t->snowball = sb_stemmer_new(language, "UTF_8");
        ASSERT(t->snowball);
        t->language = language;
    }
    const sb_symbol *stem = sb_stemmer_stem(t->snowball, word.data, (int)word.size);
    ASSERT(stem);
    /* Some words have an empty stem (tests/assumptions/snowball-empty-stems.sh). */
    size_t size = (size_t)sb_stemmer_length(t->snowball);
    return size ? bytes_of(stem, size) : word;
}

/* Adds the folded words of `samples` to a hash, stemmed unless `language` is NULL. */
static uint64_t hash_words(uint64_t hash, const char *language, struct bytes samples)
{
    struct text_stemmer stemmer = {0};
    SCOPED_BUF word = {0};
    while (text_next_word(&samples, &word)) {
        struct bytes folded = buf_bytes(&word);
        hash = hash64_numbered(language ? text_stem(&stemmer, language, folded) : folded, hash);
    }
    text_stemmer_deinit(&stemmer);
    return hash;
}

/* libstemmer has no version number. The English samples identify its release for every language,
 * because Snowball 3 changed their stems. The samples must never change, and are few because each
 * group computes the fingerprint for each search. */
uint64_t text_fingerprint(const char *language)
{
    const char *english = text_language(BYTES("english"));
    uint64_t hash = hash_words(0, NULL, BYTES("ÉßẞİŉǅΣςΐЖԱᲐᏸⅧＡﬃ𐐀"));
    if (!language) return hash;
    hash = hash_words(hash, english, BYTES("university added evening pasted"));
    if (language == english) return hash;
    return hash_words(hash, language,
                      BYTES("mogelijkheden haeuser heureuses acciones științele kitapları"));
}
