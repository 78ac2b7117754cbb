#include "sim/checkers/begin_rule.h"

struct token {
    bool applied, acknowledged;
};

static void fail(struct sim *s, uint32_t attempt, const char *problem)
{
    sim_fail(s, SIM_ATOMICITY, "attempt %u of the retrying clients (entries from %0*u): %s",
             attempt, BEGIN_ENTRY_DIGITS, begin_entry(attempt, 0), problem);
}

static void locate_entries(struct sim *s, struct begin_attempt *attempt, uint32_t count,
                           uint32_t list, struct bytes entries)
{
    struct reader r = reader_of(entries);
    for (int64_t position = 1; reader_remaining(&r); position++) {
        struct bytes digits = reader_take(&r, BEGIN_ENTRY_DIGITS);
        uint32_t entry = 0;
        for (size_t i = 0; i < digits.size; i++) entry = 10 * entry + (digits.data[i] - '0');
        uint32_t number = entry / BEGIN_APPENDS_MAX, index = entry % BEGIN_APPENDS_MAX;
        if (r.bad || number >= count || index >= attempt[number].appends ||
            attempt[number].append[index].list != list)
            return fail(s, number, "a list has an entry that no client has appended to it");
        if (attempt[number].append[index].found) return fail(s, number, "an entry exists twice");
        attempt[number].append[index].found = position;
    }
}

static bool is_applied(const struct begin_attempt *a)
{
    for (uint32_t i = 0; i < a->appends; i++)
        if (a->append[i].found) return true;
    return false;
}

/* R1 to R4. Returns NULL if they hold. */
static const char *find_problem(const struct begin_attempt *a)
{
    if (a->end != BEGIN_END_OK && !is_applied(a)) return NULL;
    if (a->end == BEGIN_END_DISCARDED) return "it was applied, although it was not committed";
    if (a->end == BEGIN_END_REPEATED) return "it was applied, although COMMIT replied REPEATED";
    if (a->refused) return "it committed, although the server rejected one of its commands";
    for (const struct begin_append *p = a->append; p < a->append + a->appends; p++) {
        if (p->undone && p->found) return "a command was applied that the client had undone";
        if (!p->undone && !p->found) return "it committed, but one of its entries is missing";
        if (p->found && p->reported && p->found != p->reported)
            return "it committed, but the reply to one of its commands was false";
    }
    return NULL;
}

void begin_rule_check(struct sim *s, struct begin_attempt *attempt, uint32_t count,
                      const struct bytes *list, uint32_t lists)
{
    struct token *tokens = mem_zalloc((count + 1) * sizeof *tokens); /* by first attempt */
    for (uint32_t i = 0; i < lists; i++) locate_entries(s, attempt, count, i, list[i]);
    for (uint32_t i = 0; i < count; i++) {
        const char *problem = find_problem(&attempt[i]);
        if (problem) fail(s, i, problem);
        struct token *token = &tokens[attempt[i].first];
        if (attempt[i].end == BEGIN_END_OK && token->acknowledged)
            fail(s, i, "COMMIT replied OK to a repetition");
        if (!is_applied(&attempt[i])) continue;
        if (token->applied) fail(s, i, "an earlier attempt with its token was applied too");
        *token = (struct token){.applied = true, .acknowledged = attempt[i].end == BEGIN_END_OK};
    }
    for (uint32_t i = 0; i < count; i++)
        if (attempt[i].end == BEGIN_END_REPEATED && !tokens[attempt[i].first].applied)
            fail(s, i, "COMMIT replied REPEATED, but no attempt with its token was applied");
    mem_free(tokens);
}
