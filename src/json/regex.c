/* PCRE2's match limit does not bound time, because it starts again at each position of the subject
 * and ignores the characters that a repetition scans. The patterns are therefore compiled with a
 * callout before each item, which charges the meter. */
#include "json/regex.h"

#include "base/mem.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#define STEP_NS 25
/* Smaller blocks are not charged, because a meter's memory adds up over all documents. */
#define CHARGED_BLOCK_BYTES_MIN (32u << 10)

struct regex {
    const struct jv_meter *meter;
    pcre2_general_context *memory;
    pcre2_compile_context *compiling;
    pcre2_match_context *matching;
    pcre2_match_data *data;
    bool whole, compiled, stopped;
    struct bytes pattern;
    pcre2_code *code; /* NULL if the pattern is invalid */
    size_t reach;     /* see item_reach */
    size_t position;  /* in the subject, at the previous callout */
};

static bool charge(struct regex *r, uint64_t ns, size_t bytes)
{
    r->stopped = r->stopped || !jv_charge(r->meter, ns, bytes);
    return !r->stopped;
}

static void *allocate(size_t size, void *ctx)
{
    return size < CHARGED_BLOCK_BYTES_MIN || charge(ctx, size / 8, size) ? mem_alloc(size) : NULL;
}

static void release(void *block, void *ctx)
{
    (void)ctx;
    mem_free(block);
}

static int charge_step(pcre2_callout_block *step, void *ctx)
{
    struct regex *r = ctx;
    size_t at = step->current_position;
    size_t scanned = at > r->position ? at - r->position : r->position - at;
    scanned += r->reach < step->subject_length ? r->reach : step->subject_length;
    r->position = at;
    /* Testing a character against a class takes time in proportion to the size of the class. */
    return charge(r, STEP_NS + (scanned + 1) * (2 + r->pattern.size / 4), 0) ? 0
                                                                             : PCRE2_ERROR_CALLOUT;
}

struct regex *regex_new(const struct jv_meter *meter, bool whole)
{
    struct regex *r = mem_zalloc(sizeof *r);
    r->meter = meter, r->whole = whole;
    r->memory = pcre2_general_context_create(allocate, release, r);
    r->compiling = pcre2_compile_context_create(r->memory);
    r->matching = pcre2_match_context_create(r->memory);
    r->data = pcre2_match_data_create(1, r->memory);
    pcre2_set_newline(r->compiling, PCRE2_NEWLINE_ANYCRLF); /* A dot matches neither CR nor LF. */
    pcre2_set_parens_nest_limit(r->compiling, 64);
    pcre2_set_callout(r->matching, charge_step, r);
    pcre2_set_match_limit(r->matching, 10000000);
    pcre2_set_depth_limit(r->matching, 100000);
    pcre2_set_heap_limit(r->matching, REGEX_HEAP_BYTES_MAX >> 10);
    return r;
}

void regex_free(struct regex *r)
{
    if (!r) return;
    pcre2_match_data_free(r->data);
    pcre2_code_free(r->code);
    pcre2_match_context_free(r->matching);
    pcre2_compile_context_free(r->compiling);
    pcre2_general_context_free(r->memory);
    mem_free(r);
}

static bool contains(struct bytes pattern, const char *text)
{
    return memmem(pattern.data, pattern.size, text, strlen(text));
}

/* Returns a bound on the characters that one item can scan and then fail, which no callout sees.
 * That is the largest repeat count, unless the pattern has items of unlimited length. */
static size_t item_reach(const struct regex *r)
{
    uint32_t backreferences = 0;
    pcre2_pattern_info(r->code, PCRE2_INFO_BACKREFMAX, &backreferences);
    if (backreferences || contains(r->pattern, "\\X") || contains(r->pattern, "(*"))
        return SIZE_MAX;
    size_t largest = 0, number = 0;
    bool in_braces = false;
    for (size_t i = 0; i < r->pattern.size; i++) {
        uint8_t c = r->pattern.data[i];
        in_braces = c == '{' || (in_braces && c != '}' && c != ',');
        number = in_braces && c >= '0' && c <= '9' ? number * 10 + (size_t)(c - '0') : 0;
        if (number > UINT16_MAX) return SIZE_MAX;
        if (number > largest) largest = number;
    }
    return largest;
}

/* With the option (?i), PCRE2 looks up the other case of each code point in a range. */
static uint64_t compile_ns(struct bytes pattern)
{
    bool wide = contains(pattern, "\\x{") || contains(pattern, "\\o{") || contains(pattern, "\\N{");
    uint64_t ranges = 0, code_points = 0x100;
    for (size_t i = 0; i < pattern.size; i++) {
        ranges += pattern.data[i] == '-';
        wide = wide || pattern.data[i] >= 0xf0;
        if (pattern.data[i] >= 0x80) code_points = 0x10000;
    }
    if (wide) code_points = 0x110000;
    return 2000 + 200 * pattern.size + (contains(pattern, "(?") ? ranges * code_points * 5 : 0);
}

static bool compile(struct regex *r, struct bytes pattern)
{
    if (pattern.size > REGEX_BYTES_MAX || !charge(r, compile_ns(pattern), 0)) return false;
    uint32_t options = PCRE2_UTF | PCRE2_UCP | PCRE2_DOLLAR_ENDONLY | PCRE2_NO_AUTO_CAPTURE |
                       PCRE2_NEVER_BACKSLASH_C | PCRE2_AUTO_CALLOUT |
                       (r->whole ? PCRE2_ANCHORED | PCRE2_ENDANCHORED : 0);
    int error;
    PCRE2_SIZE offset;
    pcre2_code_free(r->code);
    r->code = pcre2_compile(pattern.data, pattern.size, options, &error, &offset, r->compiling);
    r->pattern = pattern, r->compiled = true;
    if (!r->code) {
        r->stopped = r->stopped || error == PCRE2_ERROR_PATTERN_TOO_LARGE ||
                     error == PCRE2_ERROR_PARENTHESES_NEST_TOO_DEEP;
        return !r->stopped;
    }
    size_t size = 0; /* Repeated groups are copied, so a short pattern may have a long program. */
    pcre2_pattern_info(r->code, PCRE2_INFO_SIZE, &size);
    r->reach = item_reach(r);
    return charge(r, 20 * size, 0);
}

enum regex_result regex_test(struct regex *r, struct bytes pattern, struct bytes subject)
{
    if (!pattern.size) pattern = BYTES("");
    if (!subject.size) subject = BYTES("");
    if (!charge(r, 100 + pattern.size + 2 * subject.size, 0)) return REGEX_STOPPED;
    if (!(r->compiled && bytes_equal(pattern, r->pattern)) && !compile(r, pattern))
        return REGEX_STOPPED;
    if (!r->code) return REGEX_NO_MATCH;
    r->position = 0;
    int result = pcre2_match(r->code, subject.data, subject.size, 0, 0, r->data, r->matching);
    return result >= 0                     ? REGEX_MATCH
           : result == PCRE2_ERROR_NOMATCH ? REGEX_NO_MATCH
                                           : REGEX_STOPPED;
}
