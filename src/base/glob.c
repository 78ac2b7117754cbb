#include "base/glob.h"

/* Matches `c` against the [class] whose '[' is at *p, and advances *p to the last byte of the
 * class. As in Redis, ']' ends the class, a range may be reversed, and an escaped byte is only
 * itself. A range compares unsigned bytes, which Redis does only where char is unsigned. */
static bool glob_class(struct bytes pat, size_t *p, uint8_t c, bool nocase)
{
    size_t i = *p + 1;
    bool negate = i < pat.size && pat.data[i] == '^', hit = false;
    if (negate) i++;
    for (; i < pat.size && pat.data[i] != ']'; i++) {
        uint8_t lo = pat.data[i], hi = lo;
        if (lo == '\\' && i + 1 < pat.size) {
            lo = hi = pat.data[++i];
        } else if (i + 2 < pat.size && pat.data[i + 1] == '-') {
            hi = pat.data[i + 2];
            i += 2;
        }
        if (nocase) lo = bytes_lower(lo), hi = bytes_lower(hi);
        if (lo > hi) {
            uint8_t swap = lo;
            lo = hi, hi = swap;
        }
        if (c >= lo && c <= hi) hit = true;
    }
    *p = i < pat.size ? i : pat.size - 1;
    return hit != negate;
}

/* Matches the element at *p, which is not a '*', against one byte. Moves *p to its last byte. */
static bool glob_element(struct bytes pat, size_t *p, uint8_t c, bool nocase)
{
    if (nocase) c = bytes_lower(c);
    if (pat.data[*p] == '?') return true;
    if (pat.data[*p] == '[') return glob_class(pat, p, c, nocase);
    if (pat.data[*p] == '\\' && *p + 1 < pat.size) ++*p;
    return (nocase ? bytes_lower(pat.data[*p]) : pat.data[*p]) == c;
}

/* After a mismatch only the last '*' needs to cover one more byte, so one backtrack point suffices.
 */
enum glob_result glob_run(struct glob *g, struct bytes pattern, struct bytes text, bool nocase,
                          int64_t *steps)
{
    struct glob s = *g;
    int64_t left = *steps;
    enum glob_result result = GLOB_SUSPENDED;
    while (left > 0 && result == GLOB_SUSPENDED) {
        size_t first = s.pattern_at, last = first;
        bool more = first < pattern.size;
        if (more && pattern.data[first] == '*') {
            s.star_end = ++s.pattern_at;
            s.star_text = s.text_at;
            /* As in Redis, several stars do not match the empty text. */
            if (s.pattern_at == pattern.size)
                result = text.size || pattern.size == 1 ? GLOB_MATCH : GLOB_MISMATCH;
        } else if (s.text_at == text.size) {
            result = more ? GLOB_MISMATCH : GLOB_MATCH;
        } else if (more && glob_element(pattern, &last, text.data[s.text_at], nocase)) {
            s.pattern_at = last + 1;
            s.text_at++;
        } else if (s.star_end) {
            s.pattern_at = s.star_end;
            s.text_at = ++s.star_text;
        } else {
            result = GLOB_MISMATCH;
        }
        left -= (int64_t)(last - first) + 1;
    }
    *g = s;
    *steps = left;
    return result;
}

bool bytes_glob(struct bytes pattern, struct bytes text, bool nocase)
{
    return glob_run(&(struct glob){0}, pattern, text, nocase, &(int64_t){INT64_MAX}) == GLOB_MATCH;
}

bool glob_metered(struct glob_meter *m, struct bytes pattern, struct bytes text, bool nocase)
{
    if (m->exhausted) return false;
    int64_t shared = GLOB_EXCESS_MAX - m->excess;
    int64_t steps = shared + glob_free_steps(text);
    enum glob_result result = glob_run(&(struct glob){0}, pattern, text, nocase, &steps);
    if (steps < shared) m->excess = GLOB_EXCESS_MAX - steps;
    m->exhausted = steps <= 0;
    return result == GLOB_MATCH && !m->exhausted;
}
