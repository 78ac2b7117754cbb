/* Generates requests for the fuzzers and the simulator from the `syntax` column of the command
 * table. Each placeholder in a syntax (`key`, `count`, `score`) maps to a kind of argument in
 * grammar.c. Most arguments are valid and come from small pools, so that commands share keys,
 * members and ids. Some arguments are extreme or long, some requests have thousands of arguments,
 * and some are malformed. All choices come from a byte string, so that libFuzzer can steer them. */
#ifndef SYNOD_SIM_WORKLOADS_GRAMMAR_H
#define SYNOD_SIM_WORKLOADS_GRAMMAR_H

#include "redis/command/command.h"

#define GRAMMAR_ROWS_MAX 1024
#define GRAMMAR_KEYS     33
/* With grammar.documents, hashes and JSON values have this many keys each, instead of three. */
#define GRAMMAR_DOCUMENTS 12
#define GRAMMAR_KEYS_MAX  (GRAMMAR_KEYS + 2 * (GRAMMAR_DOCUMENTS - 3))

struct grammar {
    struct reader choices; /* Once exhausted, every choice is the first alternative. */
    int64_t now_ms;        /* The caller updates this. Deadlines are generated near it. */
    /* The caller may set this. Requests then have no extreme or malformed arguments, expiry times
     * are short, and only the databases 6 and 7 are named. */
    bool tame;
    /* The caller may set this too. Requests then use GRAMMAR_KEYS_MAX keys, and database 0 instead
     * of 6. */
    bool documents;
    /* The caller may set this. Requests then have few options and fields, and only the shortest
     * expiry times. */
    bool narrow;
    bool large_values; /* The caller may set this. Many values then have tens of kilobytes. */
    const struct command *row[GRAMMAR_ROWS_MAX];
    uint32_t rows;
    const char *group;          /* The command group that most requests currently come from. */
    const struct command *next; /* The caller may set this, and `group`, to select the command. */
    struct buf dump;            /* The last DUMP reply, for use by RESTORE. */

    /* The request under construction. */
    const struct command *command;
    struct buf *word;
    uint32_t words, capacity;
    uint32_t repeats; /* Number of repetitions of `x ...`. */
    /* Index of the argument such as `numkeys` (0 if there is none), and its value. */
    uint32_t count_at, counted;
    struct buf slices;
};

/* Generates the commands that `takes` accepts. `choices` is borrowed until grammar_deinit. */
void grammar_init(struct grammar *g, struct bytes choices, bool (*takes)(const struct command *c));
void grammar_deinit(struct grammar *g);

/* Returns a number below `bound`, which must be at most 65536. */
uint32_t grammar_choose(struct grammar *g, uint32_t bound);
static inline bool grammar_one_in(struct grammar *g, uint32_t n)
{
    return grammar_choose(g, n) == n - 1;
}

/* Returns the next request, which is valid until the next call. The request may be a script that
 * calls a command, or a script that fills a key with a large value. */
struct cmd_args grammar_request(struct grammar *g);
/* Like grammar_request, for a request that builds or uses a collection that is too large for the
 * usual arguments. */
struct cmd_args grammar_large_request(struct grammar *g);
/* Appends the name of one of the keys that requests use. `index` is below GRAMMAR_KEYS_MAX. */
void grammar_key(uint32_t index, struct buf *out);
/* The same for the keys of hashes or JSON values. `index` is below GRAMMAR_DOCUMENTS. */
void grammar_document_key(bool json, uint32_t index, struct buf *out);
/* Prints a request to stderr, truncating long arguments and long argument lists. */
void grammar_print(const struct cmd_args *a);
/* Passes the raw reply to the last request, so that later requests can use it. */
void grammar_note_reply(struct grammar *g, struct bytes reply);

/* Returns the first placeholder in the command's syntax that grammar.c does not know, or an empty
 * slice. */
struct bytes grammar_unknown_placeholder(const struct command *c);

#endif
