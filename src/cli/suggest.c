/* Suggests names by their edit distance. */
#include "cli/suggest.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define NAME_SIZE_MAX   48 /* Longer names are never near each other. */
#define PREFIX_SIZE_MIN 3

static size_t smaller(size_t a, size_t b)
{
    return a < b ? a : b;
}

static bool same_letter(uint8_t a, uint8_t b)
{
    return tolower(a) == tolower(b);
}

/* Returns the optimal string alignment distance, ignoring case: the fewest insertions, deletions,
 * substitutions and swaps of adjacent characters that turn `a` into `b`. */
static size_t edit_distance(struct bytes a, struct bytes b)
{
    size_t d[NAME_SIZE_MAX + 1][NAME_SIZE_MAX + 1];
    for (size_t i = 0; i <= a.size; i++) d[i][0] = i;
    for (size_t j = 0; j <= b.size; j++) d[0][j] = j;
    for (size_t i = 1; i <= a.size; i++) {
        for (size_t j = 1; j <= b.size; j++) {
            d[i][j] = smaller(smaller(d[i - 1][j], d[i][j - 1]) + 1,
                              d[i - 1][j - 1] + !same_letter(a.data[i - 1], b.data[j - 1]));
            if (i > 1 && j > 1 && same_letter(a.data[i - 1], b.data[j - 2]) &&
                same_letter(a.data[i - 2], b.data[j - 1]))
                d[i][j] = smaller(d[i][j], d[i - 2][j - 2] + 1);
        }
    }
    return d[a.size][b.size];
}

void suggest_offer(struct suggestion *s, const char *name)
{
    struct bytes known = bytes_str(name);
    if (s->typed.size > NAME_SIZE_MAX || known.size > NAME_SIZE_MAX) return;
    size_t distance = edit_distance(s->typed, known);
    bool is_prefix = s->typed.size >= PREFIX_SIZE_MIN &&
                     strncasecmp(name, (const char *)s->typed.data, s->typed.size) == 0;
    if (!is_prefix && distance > (s->typed.size + 1) / 3) return;
    if (s->best && distance >= s->distance) return;
    s->best = name;
    s->distance = distance;
}

const char *suggest_hint(struct suggestion *s, const char *prefix)
{
    if (!s->best) return "";
    snprintf(s->hint, sizeof s->hint, " (did you mean '%s%s'?)", prefix, s->best);
    return s->hint;
}
