/* Generates requests from the `syntax` column of the command table, for the fuzzers.
 *
 * Each placeholder in a syntax (`key`, `count`, `score`) names a kind of argument in grammar.c.
 * Most arguments are valid and come from small pools, so that commands meet each other's keys,
 * members and ids. Some are extreme or long, some lists of arguments are thousands long, and some
 * requests are damaged. All choices come from a string of bytes, so that libFuzzer can steer them.
 */
#ifndef SYNOD_TESTS_REDIS_GRAMMAR_H
#define SYNOD_TESTS_REDIS_GRAMMAR_H

#include "redis/command/command.h"

#define GRAMMAR_ROWS_MAX 1024

struct grammar {
    struct reader choices; /* after its end, every choice is the first alternative */
    int64_t now_ms;        /* the caller keeps it current: deadlines are generated near it */
    const struct command *row[GRAMMAR_ROWS_MAX];
    uint32_t rows;
    const char *group; /* most requests are of this group of commands, until it changes */
    struct buf dump;   /* the last reply to DUMP, for RESTORE */

    /* the request that is being generated */
    const struct command *command;
    struct buf *word;
    uint32_t words, capacity;
    uint32_t repeats;           /* how often `x ...` is repeated */
    uint32_t count_at, counted; /* the word that is `numkeys` or its like (0: none); its value */
    struct buf slices;
};

/* Generates the commands that `takes` accepts. `choices` is borrowed until grammar_deinit. */
void grammar_init(struct grammar *g, struct bytes choices, bool (*takes)(const struct command *c));
void grammar_deinit(struct grammar *g);

/* A number below `bound`, which is 65536 at most. */
uint32_t grammar_choose(struct grammar *g, uint32_t bound);
static inline bool grammar_one_in(struct grammar *g, uint32_t n)
{
    return grammar_choose(g, n) == n - 1;
}

/* The next request; valid until the next call. It may be a script that calls a command, or one that
 * fills a key with a large value. */
struct cmd_args grammar_request(struct grammar *g);
/* Prints a request to stderr, with long words and long lists cut short. */
void grammar_print(const struct cmd_args *a);
/* Passes the raw reply to the last request, so that later requests can use it. */
void grammar_note_reply(struct grammar *g, struct bytes reply);

/* The first placeholder in the command's syntax that has no kind of argument; empty if none. */
struct bytes grammar_unknown_placeholder(const struct command *c);

#endif
