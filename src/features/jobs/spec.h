/* Parses and serializes a job specification: the arguments of JOB SUBMIT and JOB RUN. This module
 * does no I/O or allocation of its own. All strings in a parsed or decoded specification point into
 * the input, which must outlive it.
 *
 *   JOB SUBMIT name  MAP LUA source | MAP query | TASKS n LUA source
 *       [COMBINE LUA source | SUM | MIN | MAX]
 *       [REDUCE LUA source | SUM | COUNT | MIN | MAX]
 *       [MATCH pattern] [TYPE string|hash|list|set|zset|stream|json] [DB n] [SNAPSHOT id]
 *       [INTO key-prefix [AS STRING|JSON|HASH] [REPLACE] | RETURN]
 *       [PARTITIONS n] [ARG name value]...
 *       [LIMITS TIME ms | CPU ms | MEMORY bytes | SPILL bytes | OUTPUT bytes ...]
 *   JOB RUN query [MATCH pattern] [TYPE type] [DB n] [SNAPSHOT id] [LIMITS ...]
 *
 *   query: COUNT | SUM | MIN | MAX | AVG | TOP n | DISTINCT | QUANTILES
 *          | HISTOGRAM [STEP width] | GROUP [COUNT|SUM|MIN|MAX|AVG]
 *          | GREP text
 *          [FIELD f] [BY PART n | BY field]
 *
 * FIELD selects one field of a hash or one member's score in a sorted set; without it, a query
 * reads every value. BY groups by the n-th colon-separated part of the key (from 1) or by a hash
 * field. It applies to GROUP, COUNT, SUM, MIN, MAX and AVG. Both accept a JSON path.
 *
 * The MAP source may also define combine and reduce; the COMBINE and REDUCE clauses override them.
 * Keywords are case-insensitive, and the clauses after the first may come in any order. Only ARG
 * and LIMITS may be repeated, with different names. */
#ifndef SYNOD_FEATURES_JOBS_SPEC_H
#define SYNOD_FEATURES_JOBS_SPEC_H

#include "base/buf.h"

#define JOB_NAME_MAX           128
#define JOB_SOURCE_MAX         (1u << 20)
#define JOB_PATTERN_MAX        1024
#define JOB_FIELD_MAX          1024
#define JOB_PARTITIONS_MAX     1024
#define JOB_TOP_MAX            100000
#define JOB_DATABASES          64
#define JOB_ARGUMENTS_MAX      16
#define JOB_ARGUMENT_BYTES_MAX (32u << 10) /* of a value; a name may have JOB_NAME_MAX bytes */
/* Maximum size of an encoded specification, in bytes. */
#define JOB_SPEC_MAX (4u * 1024 * 1024)

/* In JOB LOG, this text follows the time of each line that the job's Lua code logged. */
#define JOB_LOG_MARK "log of "
static inline bool job_log_is_from_lua(struct bytes line)
{
    const uint8_t *unit = line.size ? memchr(line.data, 's', line.size) : NULL;
    return unit && bytes_starts_with(bytes_of(unit, line.size - (size_t)(unit - line.data)),
                                     "s  " JOB_LOG_MARK);
}

#define JOB_JOIN_REMOVED "the built-in JOIN was removed"
#define JOB_JOIN_REMEDY  "join in DuckDB (docs/how-to/analytics.md) or in a Lua job"

/* The numbers are stored. */
enum job_op {
    JOB_OP_NONE,
    JOB_OP_COUNT,
    JOB_OP_SUM,
    JOB_OP_MIN,
    JOB_OP_MAX,
    JOB_OP_AVG,
    JOB_OP_TOP,
    JOB_OP_DISTINCT,
    JOB_OP_QUANTILES,
    JOB_OP_HISTOGRAM,
    JOB_OP_GROUP,
    JOB_OP_REMOVED_JOIN, /* Occurs only in jobs of earlier releases, and never runs. */
    JOB_OP_GREP,
    JOB_OPS
};

enum job_by { JOB_BY_NOTHING, JOB_BY_FIELD, JOB_BY_PART };

struct job_query {
    uint8_t op;
    /* For a GROUP query (like SQL's GROUP BY): the aggregate computed for each group, which is
     * COUNT, SUM, MIN, MAX or AVG. */
    uint8_t group_op;
    uint8_t by;
    uint32_t n;         /* The n of `TOP n` or of `BY PART n`. */
    double step;        /* The initial bucket width of HISTOGRAM; 1 by default. */
    struct bytes field; /* The FIELD argument. If empty, the query reads all values. */
    struct bytes by_field;
    struct bytes argument; /* GREP's search text, or the second key pattern of a removed JOIN. */
};

enum job_kind { JOB_KIND_LUA, JOB_KIND_QUERY, JOB_KIND_TASKS };

/* The type of the keys that INTO writes. The numbers are stored. */
enum job_into { JOB_INTO_NOTHING, JOB_INTO_STRING, JOB_INTO_JSON, JOB_INTO_HASH, JOB_INTO_TYPES };

struct job_limits {
    /* Wall-clock limit of the whole job, and CPU time limit of one execution of a task. */
    uint64_t time_ms, cpu_ms;
    uint64_t memory, spill; /* Memory and temporary disk limits of one task attempt, in bytes. */
    uint64_t output;        /* Limit on the output of each reduce task, in bytes. */
};

struct job_spec {
    struct bytes name; /* Empty for JOB RUN. */
    uint8_t kind;
    struct job_query query; /* Valid if `kind` is JOB_KIND_QUERY. */
    /* The Lua source code of the job's map, combine and reduce steps. If the combine or reduce
     * source is empty, the function of that name in the map source is used, if it exists. */
    struct bytes map, combine, reduce;
    /* The built-in operation (such as SUM) that the job uses instead of Lua code for its combine
     * step and its reduce step, or JOB_OP_NONE. */
    uint8_t combine_op, reduce_op;
    struct bytes match; /* Glob pattern of the keys to read; "*" by default. */
    uint8_t type; /* Restricts the input to one type: enum record_type + 1, or 0 for all types. */
    /* An enum job_into. Unless it is 0, the job writes its result to Redis keys that start with
     * `prefix`. Otherwise the client reads the result as a command's reply. */
    uint8_t into;
    bool replace; /* The job also deletes all other keys that start with `prefix`. */
    struct bytes prefix;
    uint32_t partitions; /* The number of reduce tasks, or 0 for the default. */
    uint32_t tasks;      /* The n of `TASKS n`. Valid if `kind` is JOB_KIND_TASKS. */
    /* The id of an existing database snapshot to read. If 0, the job creates its own. */
    uint64_t snapshot;
    struct job_limits limits;

    uint8_t db;  /* The database that the job reads, and that INTO writes. */
    bool has_db; /* The parser found a DB clause. Not encoded. */
    uint8_t arguments;
    struct job_argument {
        struct bytes name, value;
    } argument[JOB_ARGUMENTS_MAX];
};

struct job_spec_error {
    /* A NUL-terminated, one-line message that states the problem and the expected syntax. */
    char text[256];
};

/* These two functions parse the arguments that follow `JOB SUBMIT` and `JOB RUN`, respectively. On
 * a syntax error they return false, set `error->text`, and leave `out` undefined. */
bool job_spec_submit(const struct bytes *args, size_t count, struct job_spec *out,
                     struct job_spec_error *error);
bool job_spec_run(const struct bytes *args, size_t count, struct job_spec *out,
                  struct job_spec_error *error);

/* Appends the serialized specification to `out`: a version byte, then
 * all fields in declaration order, with numbers as varints and strings prefixed by their length. */
void job_spec_encode(const struct job_spec *s, struct buf *out);
/* Decodes the output of job_spec_encode(). Returns false if the data is corrupt, has an unknown
 * version, or exceeds the limits that the parser enforces. */
bool job_spec_decode(struct bytes data, struct job_spec *out);

/* Returns true if the argument of FIELD or BY is a JSON path: $ alone, or followed by . or [. */
bool job_field_is_path(struct bytes field);

/* Returns true if the key is part of the job's input, according to the job's filters on data type
 * (TYPE) and key pattern (MATCH). `type` is the key's enum
 * record_type. */
bool job_spec_matches(const struct job_spec *s, struct bytes key, uint8_t type);

const char *job_op_name(unsigned op);

#endif
