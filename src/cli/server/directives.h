/* Reads the directives that configure a server, each a name with a value, from four sources in
 * this order:
 *
 * 1. a file in the syntax of redis.conf, if the first argument names one;
 * 2. the files of SYNOD_CONFIG and --config, in which a value is the rest of the line without
 * enclosing quotes;
 * 3. the environment, in which SYNOD_LOG_LEVEL stands for --log-level;
 * 4. the flags on the command line.
 *
 * This module knows only syntax and `include`. The caller gives the directives their meaning. */
#ifndef SYNOD_CLI_SERVER_DIRECTIVES_H
#define SYNOD_CLI_SERVER_DIRECTIVES_H

#include "cli/options.h"

enum directive_source {
    DIRECTIVE_REDIS_FILE,
    DIRECTIVE_SYNOD_FILE,
    DIRECTIVE_ENVIRONMENT,
    DIRECTIVE_FLAG
};

struct directive {
    enum directive_source source;
    const char *name;  /* in lower case */
    const char *value; /* the arguments, joined with spaces; NULL if there are none */
    size_t count;      /* the number of arguments; at most 1 in a file of --config */
    /* One of several arguments contains a blank outside of parentheses, or a control character, so
     * splitting `value` again would give other words. */
    bool ambiguous;
    const char *label; /* for messages: "--name", "SYNOD_NAME" or "FILE:LINE: name"; valid during
                          the callback */
};

static inline bool directive_is_in_file(const struct directive *d)
{
    return d->source == DIRECTIVE_REDIS_FILE || d->source == DIRECTIVE_SYNOD_FILE;
}

/* Owns the strings into which directives and server options point. Initialize it with {0}, and free
 * it after their last use. */
struct options_text {
    struct buf strings;      /* an array of char * */
    struct buf config_files; /* the paths of those that were read, each ending with a NUL */
};
/* Returns a NUL-terminated copy of `bytes`, which `text` owns. */
char *options_text_keep(struct options_text *text, struct bytes bytes);
/* Returns `path` if it is absolute or `dir` is NULL, and otherwise DIR/PATH, which `text` owns. */
const char *options_text_path(struct options_text *text, const char *dir, const char *path);
void options_text_free(struct options_text *text);

struct directive_reader {
    /* For --help, and to find a flag's arguments: a flag in the table takes one, unless it is an
     * OPTION_FLAG or has `words` set. Other flags take all arguments up to the next flag. */
    const struct options *options;
    struct options_text *text;
    /* Returns EXIT_DONE, or another status after printing an error, which ends the reading. */
    int (*apply)(void *ctx, const struct directive *d);
    void *ctx;
};

/* Passes each directive to reader->apply. argv[0] is the command's name. Returns EXIT_DONE,
 * OPTIONS_HELP_SHOWN, or after printing an error EXIT_USAGE, or EXIT_FAILED for an unreadable
 * file. */
int directives_read(const struct directive_reader *reader, int argc, char **argv);

/* Appends the word at `at`, which is quoted as in a redis.conf, to `word`. Returns the text after
 * it, or NULL if a quote is not closed at the end of the word. */
const char *directives_take_word(const char *at, struct buf *word);

/* Returns true if the command line names a file in the syntax of redis.conf. */
static inline bool directives_have_redis_file(int argc, char **argv)
{
    return argc > 1 && argv[1][0] != '-';
}

#endif
