#include "features/jobs/spec.h"
#include "base/array.h"
#include "base/assert.h"
#include "features/jobs/job_state.h"
#include "features/jobs/records.h"

struct parse {
    const struct bytes *arg;
    size_t at, count;
    struct job_spec *s;
    struct job_spec_error *error;
    /* The keywords of the clauses and limits so far. Each may appear once. */
    const char *seen[24];
    size_t seen_count;
    const char *repeated; /* A keyword that appeared twice, or NULL. */
};

const char *job_op_name(unsigned op)
{
    static const char *const name[JOB_OPS] = {
        "none",     "COUNT",     "SUM",       "MIN",   "MAX",  "AVG", "TOP",
        "DISTINCT", "QUANTILES", "HISTOGRAM", "GROUP", "JOIN", "GREP"};
    return op < JOB_OPS ? name[op] : "unknown";
}

static size_t put(char *to, size_t at, size_t capacity, struct bytes s, bool quote)
{
    for (size_t i = 0; i < s.size && at + 1 < capacity; i++) {
        uint8_t c = s.data[i];
        to[at++] = (char)(quote && (c < 32 || c > 126 || c == '\'') ? '?' : c);
    }
    return at;
}

/* Sets the error to "problem 'arg'; expected", with `arg` optional and truncated to 40 bytes.
 * Always returns false. */
static bool parse_error(struct parse *p, const char *problem, const struct bytes *arg,
                        const char *expected)
{
    char *to = p->error->text;
    size_t capacity = sizeof p->error->text, n = put(to, 0, capacity, bytes_str(problem), false);
    if (arg) {
        size_t shown = arg->size > 40 ? 40 : arg->size;
        n = put(to, n, capacity, BYTES(" '"), false);
        n = put(to, n, capacity, bytes_of(arg->data, shown), true);
        n = put(to, n, capacity, arg->size > shown ? BYTES("...'") : BYTES("'"), false);
    }
    n = put(to, n, capacity, BYTES("; "), false);
    n = put(to, n, capacity, bytes_str(expected), false);
    to[n] = 0;
    return false;
}

static bool more(const struct parse *p)
{
    return p->at < p->count;
}

static bool accept_word(struct parse *p, const char *w)
{
    if (!more(p) || !bytes_equal_nocase(p->arg[p->at], w)) return false;
    p->at++;
    return true;
}

static bool has_clause(const struct parse *p, const char *keyword)
{
    for (size_t i = 0; i < p->seen_count; i++)
        if (strcmp(p->seen[i], keyword) == 0) return true;
    return false;
}

/* Like accept_word, for the keyword of a clause that may appear only once. */
static bool accept_clause(struct parse *p, const char *keyword)
{
    if (!accept_word(p, keyword)) return false;
    ASSERT(p->seen_count < COUNT_OF(p->seen));
    if (has_clause(p, keyword))
        p->repeated = keyword;
    else
        p->seen[p->seen_count++] = keyword;
    return true;
}

static bool text(struct parse *p, const char *of, size_t max, struct bytes *out)
{
    struct bytes name = bytes_str(of);
    if (!more(p)) return parse_error(p, "missing argument for", &name, "add a value after it");
    *out = p->arg[p->at++];
    if (out->size <= max) return true;
    return parse_error(p, "argument too long for", &name,
                       "the limits are 128 bytes for a name, 1 MiB for Lua source, 32 KiB for the "
                       "value of ARG, 64 bytes for STEP and 1 KiB for others");
}

/* Parses an integer from `lo` to `hi`, with an optional suffix k, m or g (powers of 1024). `of`
 * describes the valid range for error messages. */
static bool number(struct parse *p, const char *of, int64_t lo, int64_t hi, uint64_t *out)
{
    struct bytes t = {0};
    int64_t v;
    unsigned shift = 0;
    if (!more(p)) return parse_error(p, "a number is missing", NULL, of);
    struct bytes shown = t = p->arg[p->at++];
    if (t.size > 1) {
        uint8_t last = t.data[t.size - 1] | 0x20;
        shift = last == 'k' ? 10 : last == 'm' ? 20 : last == 'g' ? 30 : 0;
        if (shift) t.size--;
    }
    if (!bytes_to_i64(t, &v)) return parse_error(p, "not an integer:", &shown, of);
    if (v > hi >> shift || v < 0 || v << shift < lo)
        return parse_error(p, "out of range:", &shown, of);
    *out = (uint64_t)v << shift;
    return true;
}

static bool source(struct parse *p, struct bytes *out)
{
    if (!text(p, "LUA", JOB_SOURCE_MAX, out)) return false;
    if (out->size && out->data[0] == 27)
        return parse_error(p, "LUA was given bytecode", NULL, "pass the source text instead");
    if (!out->size)
        return parse_error(p, "LUA was given an empty source", NULL,
                           "pass code that defines the job's functions");
    return true;
}

/* Parses the built-in operation of a COMBINE or REDUCE clause. COMBINE excludes COUNT, because its
 * output may be combined again. */
static uint8_t value_op(struct parse *p, enum job_op first)
{
    for (unsigned op = first; op <= JOB_OP_MAX; op++)
        if (accept_word(p, job_op_name(op))) return (uint8_t)op;
    return JOB_OP_NONE;
}

static bool by(struct parse *p, struct job_query *q)
{
    uint64_t n;
    int64_t probe;
    if (p->at + 1 < p->count && bytes_equal_nocase(p->arg[p->at], "PART") &&
        bytes_to_i64(p->arg[p->at + 1], &probe)) {
        p->at++;
        if (!number(p, "BY PART takes a number from 1 to 64", 1, 64, &n)) return false;
        q->by = JOB_BY_PART;
        q->n = (uint32_t)n;
        return true;
    }
    q->by = JOB_BY_FIELD;
    return text(p, "BY", JOB_FIELD_MAX, &q->by_field);
}

static bool step(struct parse *p, struct job_query *q)
{
    struct bytes t = {0};
    long double v;
    if (!text(p, "STEP", 64, &t)) return false;
    if (!bytes_to_double(t, &v) || !(v >= 1e-300L && v <= 1e290L))
        return parse_error(p, "invalid bucket width", &t, "STEP takes a number above 0");
    q->step = (double)v;
    return true;
}

static bool query_head(struct parse *p, struct job_query *q)
{
    uint64_t n;
    for (uint8_t op = JOB_OP_COUNT; op < JOB_OPS && !q->op; op++)
        if (accept_word(p, job_op_name(op))) q->op = op;
    switch (q->op) {
    case JOB_OP_NONE:
        return parse_error(
            p, more(p) ? "unknown query" : "a query is missing", more(p) ? &p->arg[p->at] : NULL,
            "expected COUNT, SUM, MIN, MAX, AVG, TOP n, DISTINCT, QUANTILES, HISTOGRAM, "
            "GROUP or GREP text");
    case JOB_OP_TOP:
        if (!number(p, "TOP takes a number from 1 to 100000", 1, JOB_TOP_MAX, &n)) return false;
        q->n = (uint32_t)n;
        return true;
    case JOB_OP_REMOVED_JOIN: return parse_error(p, JOB_JOIN_REMOVED, NULL, JOB_JOIN_REMEDY);
    case JOB_OP_GREP: return text(p, "GREP", JOB_PATTERN_MAX, &q->argument);
    case JOB_OP_GROUP:
        for (uint8_t op = JOB_OP_COUNT; op <= JOB_OP_AVG && !q->group_op; op++)
            if (accept_word(p, job_op_name(op))) q->group_op = op;
        if (!q->group_op) q->group_op = JOB_OP_COUNT;
    }
    return true;
}

/* Parses a FIELD, BY or STEP clause. Returns 1 on success, 0 if the next argument starts none of
 * them, and -1 on error. */
static int query_clause(struct parse *p, struct job_query *q)
{
    if (accept_clause(p, "FIELD")) return text(p, "FIELD", JOB_FIELD_MAX, &q->field) ? 1 : -1;
    if (accept_clause(p, "BY")) return by(p, q) ? 1 : -1;
    if (q->op == JOB_OP_HISTOGRAM && accept_clause(p, "STEP")) return step(p, q) ? 1 : -1;
    return 0;
}

static bool query_end(struct parse *p, struct job_query *q)
{
    if (q->op <= JOB_OP_AVG && q->by) {
        q->group_op = q->op;
        q->op = JOB_OP_GROUP;
    }
    struct bytes name = bytes_str(job_op_name(q->op));
    if (q->op == JOB_OP_GROUP && !q->by)
        return parse_error(p, "GROUP requires a BY clause", NULL, "add BY field or BY PART n");
    if (q->op != JOB_OP_GROUP && q->by)
        return parse_error(p, "BY cannot be used with", &name,
                           "use it with GROUP, COUNT, SUM, MIN, MAX or AVG");
    return true;
}

static bool type(struct parse *p)
{
    enum record_type named = more(p) ? record_type_named(p->arg[p->at]) : RECORD_TYPES;
    if (named < RECORD_TYPES) {
        p->at++;
        p->s->type = (uint8_t)(named + 1);
        return true;
    }
    return parse_error(p, more(p) ? "unknown type" : "TYPE requires an argument",
                       more(p) ? &p->arg[p->at] : NULL,
                       "expected string, hash, list, set, zset, stream or json");
}

static bool database(struct parse *p)
{
    uint64_t db;
    if (!number(p, "DB takes a database number from 0 to 63", 0, JOB_DATABASES - 1, &db))
        return false;
    p->s->db = (uint8_t)db;
    p->s->has_db = true;
    return true;
}

static bool argument(struct parse *p)
{
    struct job_spec *s = p->s;
    if (s->arguments == JOB_ARGUMENTS_MAX)
        return parse_error(p, "the job has more than 16 ARG clauses", NULL,
                           "pass several values in one argument, as JSON");
    struct job_argument *a = &s->argument[s->arguments++];
    if (!text(p, "ARG", JOB_NAME_MAX, &a->name) ||
        !text(p, "ARG name", JOB_ARGUMENT_BYTES_MAX, &a->value))
        return false;
    for (const struct job_argument *earlier = s->argument; earlier < a; earlier++)
        if (bytes_equal(earlier->name, a->name))
            return parse_error(p, "repeated ARG", &a->name, "give each name once");
    return true;
}

static bool limits(struct parse *p)
{
    struct job_limits *l = &p->s->limits;
    const struct {
        const char *word, *range;
        uint64_t *to;
        int64_t lo, hi;
    } row[] = {
        {"TIME", "TIME takes milliseconds, 1000 to 86400000", &l->time_ms, 1000, 86400000},
        {"CPU", "CPU takes milliseconds, 1000 to 86400000", &l->cpu_ms, 1000, 86400000},
        {"MEMORY", "MEMORY takes bytes, 16m to 64g", &l->memory, 16 << 20, 64LL << 30},
        {"SPILL", "SPILL takes bytes, 0 to 1024g", &l->spill, 0, 1024LL << 30},
        {"OUTPUT", "OUTPUT takes bytes, 1k to 64g", &l->output, 1024, 64LL << 30},
    };
    size_t from = p->at;
    for (bool found = true; found;) {
        found = false;
        for (size_t i = 0; i < COUNT_OF(row); i++)
            if (accept_clause(p, row[i].word)) {
                if (!number(p, row[i].range, row[i].lo, row[i].hi, row[i].to)) return false;
                found = true;
            }
    }
    if (p->at > from) return true;
    return parse_error(p, more(p) ? "unknown limit" : "LIMITS requires arguments",
                       more(p) ? &p->arg[p->at] : NULL,
                       "expected TIME, CPU, MEMORY, SPILL or OUTPUT, followed by a number");
}

/* Parses a snapshot id in the hexadecimal form that clients see (redis/internal/db_snapshot.h). */
static bool snapshot(struct parse *p)
{
    static const char of[] =
        "SNAPSHOT takes the 16 hexadecimal digits that SNAPSHOT CREATE returned";
    struct bytes t;
    if (!more(p)) return parse_error(p, "the snapshot id is missing", NULL, of);
    t = p->arg[p->at++];
    bool good = bytes_to_hex64(t, &p->s->snapshot) && p->s->snapshot;
    return good || parse_error(p, "invalid snapshot id", &t, of);
}

/* Parses a clause that both SUBMIT and RUN accept. Returns 1 on success, 0 if the next argument
 * starts no such clause, and -1 on error. */
static int common_clause(struct parse *p)
{
    struct job_spec *s = p->s;
    if (accept_clause(p, "MATCH")) return text(p, "MATCH", JOB_PATTERN_MAX, &s->match) ? 1 : -1;
    if (accept_clause(p, "TYPE")) return type(p) ? 1 : -1;
    if (accept_clause(p, "DB")) return database(p) ? 1 : -1;
    if (accept_clause(p, "SNAPSHOT")) return snapshot(p) ? 1 : -1;
    if (accept_word(p, "LIMITS")) return limits(p) ? 1 : -1;
    return 0;
}

static bool step_clause(struct parse *p, bool combine, uint8_t *op, struct bytes *lua)
{
    struct bytes name = combine ? BYTES("COMBINE") : BYTES("REDUCE");
    if (accept_word(p, "LUA")) return source(p, lua);
    *op = value_op(p, combine ? JOB_OP_SUM : JOB_OP_COUNT);
    if (*op) return true;
    return parse_error(p, "invalid argument for", &name,
                       combine ? "expected LUA source, SUM, MIN or MAX"
                               : "expected LUA source, SUM, COUNT, MIN or MAX");
}

static bool into_type(struct parse *p)
{
    static const char *const name[JOB_INTO_TYPES] = {NULL, "STRING", "JSON", "HASH"};
    for (uint8_t into = JOB_INTO_STRING; into < JOB_INTO_TYPES; into++) {
        if (!accept_word(p, name[into])) continue;
        p->s->into = into;
        return true;
    }
    return parse_error(p, "invalid argument for", &BYTES("AS"), "expected STRING, JSON or HASH");
}

static int submit_clause(struct parse *p)
{
    struct job_spec *s = p->s;
    uint64_t n;
    if (accept_clause(p, "COMBINE"))
        return step_clause(p, true, &s->combine_op, &s->combine) ? 1 : -1;
    if (accept_clause(p, "REDUCE"))
        return step_clause(p, false, &s->reduce_op, &s->reduce) ? 1 : -1;
    if (accept_word(p, "ARG")) return argument(p) ? 1 : -1;
    if (accept_clause(p, "RETURN")) return 1;
    if (accept_clause(p, "INTO")) {
        if (!s->into) s->into = JOB_INTO_STRING;
        return text(p, "INTO", JOB_PATTERN_MAX, &s->prefix) ? 1 : -1;
    }
    if (accept_clause(p, "AS")) return into_type(p) ? 1 : -1;
    if (accept_clause(p, "REPLACE")) {
        s->replace = true;
        return 1;
    }
    if (accept_clause(p, "PARTITIONS")) {
        if (!number(p, "PARTITIONS takes a number from 1 to 1024", 1, JOB_PARTITIONS_MAX, &n))
            return -1;
        s->partitions = (uint32_t)n;
        return 1;
    }
    return 0;
}

static bool clauses(struct parse *p, bool submit)
{
    while (more(p)) {
        int found = common_clause(p);
        if (!found && submit) found = submit_clause(p);
        if (!found && p->s->kind == JOB_KIND_QUERY) found = query_clause(p, &p->s->query);
        if (found < 0) return false;
        if (p->repeated) {
            struct bytes name = bytes_str(p->repeated);
            return parse_error(p, "repeated option", &name, "give it only once");
        }
        if (found) continue;
        return parse_error(
            p, "unknown option", &p->arg[p->at],
            submit ? "expected COMBINE, REDUCE, MATCH, TYPE, DB, SNAPSHOT, INTO, AS, REPLACE, "
                     "RETURN, PARTITIONS, ARG, LIMITS (and for queries FIELD, BY)"
                   : "expected MATCH, TYPE, DB, FIELD, BY, SNAPSHOT or LIMITS");
    }
    return p->s->kind != JOB_KIND_QUERY || query_end(p, &p->s->query);
}

static bool parse_job_kind(struct parse *p)
{
    struct job_spec *s = p->s;
    uint64_t n;
    if (accept_word(p, "TASKS")) {
        s->kind = JOB_KIND_TASKS;
        if (!number(p, "TASKS takes a number from 1 to 15360", 1,
                    JOB_TASKS_MAX - JOB_PARTITIONS_MAX, &n))
            return false;
        s->tasks = (uint32_t)n;
        if (accept_word(p, "LUA")) return source(p, &s->map);
        return parse_error(p, "TASKS requires Lua source", NULL, "expected TASKS n LUA source");
    }
    if (!accept_word(p, "MAP"))
        return parse_error(
            p, "the job has no MAP or TASKS clause", NULL,
            "expected MAP LUA source, MAP query or TASKS n LUA source after the name");
    if (accept_word(p, "LUA")) return source(p, &s->map);
    s->kind = JOB_KIND_QUERY;
    return query_head(p, &s->query);
}

/* Rejects clauses that cannot be used together. */
static bool check_combination(struct parse *p)
{
    const struct job_spec *s = p->s;
    if (s->kind == JOB_KIND_QUERY &&
        (s->combine.size || s->reduce.size || s->combine_op || s->reduce_op || s->arguments))
        return parse_error(p, "ARG, COMBINE and REDUCE cannot be used with a built-in query", NULL,
                           "remove these clauses");
    if (s->kind == JOB_KIND_TASKS && (s->type || s->snapshot || has_clause(p, "MATCH")))
        return parse_error(p, "MATCH, TYPE and SNAPSHOT cannot be used with TASKS", NULL,
                           "remove these clauses, because a TASKS job reads no keys");
    if ((s->into || s->replace) && !has_clause(p, "INTO"))
        return parse_error(p, "AS and REPLACE require INTO", NULL, "add INTO key-prefix");
    if (s->replace && !s->prefix.size)
        return parse_error(p, "REPLACE with an empty prefix would delete all other keys", NULL,
                           "give INTO a prefix");
    if (s->into && has_clause(p, "RETURN"))
        return parse_error(p, "INTO and RETURN exclude each other", NULL, "remove one of them");
    return true;
}

static void defaults(struct job_spec *s)
{
    *s = (struct job_spec){.match = BYTES("*"),
                           .query = {.step = 1},
                           .limits = {.time_ms = 3600 * 1000,
                                      .cpu_ms = 600 * 1000,
                                      .memory = 256u << 20,
                                      .spill = 16ull << 30,
                                      .output = 16ull << 30}};
}

bool job_spec_submit(const struct bytes *args, size_t count, struct job_spec *out,
                     struct job_spec_error *error)
{
    struct parse p = {args, 0, count, out, error};
    defaults(out);
    if (!text(&p, "JOB SUBMIT", JOB_NAME_MAX, &out->name)) return false;
    if (!out->name.size)
        return parse_error(&p, "the job's name is empty", NULL, "use a name of 1 to 128 bytes");
    return parse_job_kind(&p) && clauses(&p, true) && check_combination(&p);
}

bool job_spec_run(const struct bytes *args, size_t count, struct job_spec *out,
                  struct job_spec_error *error)
{
    struct parse p = {args, 0, count, out, error};
    defaults(out);
    out->kind = JOB_KIND_QUERY;
    return query_head(&p, &out->query) && clauses(&p, false);
}

bool job_field_is_path(struct bytes field)
{
    return bytes_equal(field, BYTES("$")) || bytes_starts_with(field, "$.") ||
           bytes_starts_with(field, "$[");
}

bool job_spec_matches(const struct job_spec *s, struct bytes key, uint8_t type)
{
    if (s->type && s->type != type + 1) return false;
    return bytes_glob(s->match, key, false);
}
