/* A table-driven parser for command-line options (--name VALUE, --name=VALUE, --flag). The server
 * also reads its config files through such a table (server/directives.h).
 *
 * Each entry of the table gives an option's name, type, bounds, help text and the variable that
 * receives its value. No option is ignored: it is an error to repeat one with another value, unless
 * it is a list, or to give one where a rule (struct option_rule) forbids it.
 *
 * A usage error is reported as one line on stderr, and the caller then exits with EXIT_USAGE. */
#ifndef SYNOD_CLI_OPTIONS_H
#define SYNOD_CLI_OPTIONS_H

#include "base/buf.h"
#include "base/quantity.h"
#include "cli/suggest.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { EXIT_DONE = 0, EXIT_FAILED = 1, EXIT_USAGE = 2 };
enum {
    /* A status which means that the user requested help and the help text was printed. A subcommand
     * returns this status, and the program then exits with 0. */
    OPTIONS_HELP_SHOWN = -1
};

#define OPTION_ADDRESS_MAX 272 /* A 255-byte host name, brackets, a colon, a port and a NUL. */

enum option_kind {
    OPTION_FLAG,    /* bool *: takes no value, or =yes or =no */
    OPTION_TEXT,    /* const char **: points to the text that was given */
    OPTION_NUMBER,  /* uint64_t *: a count, size or duration in `unit`, from min to max */
    OPTION_CHOICE,  /* int *: an index into `choices` */
    OPTION_LIST,    /* struct option_list *: like OPTION_TEXT, but may be repeated */
    OPTION_ADDRESS, /* char[OPTION_ADDRESS_MAX]: a valid HOST:PORT */
};

#define OPTION_LIST_MAX 16

struct option_list {
    const char *value[OPTION_LIST_MAX];
    size_t count;
};

struct option {
    const char *name; /* Without dashes. NULL ends the table. */
    enum option_kind kind;
    void *target;
    uint64_t min, max;          /* Inclusive bounds of a number, size or duration. */
    const char *const *choices; /* For OPTION_CHOICE; ends with NULL. */
    const char *value; /* The value's placeholder in --help, such as "DIR"; NULL for a flag. */
    const char *help;  /* Full sentences, ending with the default. --help wraps them. */
    bool *given;       /* If not NULL, set to true when the option is present. */
    enum quantity_unit unit; /* For OPTION_NUMBER: the unit of the target and of its bounds. */
    const char *zero_word;   /* For OPTION_NUMBER: a word such as "auto" that stores 0, or NULL. */
    const char *variable;    /* The environment variable that supplies a missing value, or NULL. */
    /* For the server's OPTION_TEXT: the value may be several arguments; an empty one means NULL. */
    bool words, may_be_empty;
    bool rare; /* Only --help-all lists it. */
};

/* The table entry of every command that prints a table. `flag` is a bool. */
#define OPTION_JSON(flag)                                                                          \
    {                                                                                              \
        "json", OPTION_FLAG, &(flag), .help = "Print JSON instead of a table."                     \
    }

/* Restricts where options apply. Each member is a list of words with spaces between them, or NULL.
 * A word is an option with its dashes, or a subcommand. */
struct option_rule {
    const char *options;  /* NULL ends the table. */
    const char *needs;    /* One of these must be present. They are all options, or none is. */
    const char *excludes; /* None of these may be present. */
};

struct options {
    const char *usage; /* Whole lines that --help prints above the options. */
    const struct option *table;
    bool stop_at_positional; /* The first positional argument ends the options, like "--". */
    /* If not NULL, the first positional argument must be one of these space-separated words. */
    const char *subcommands;
    const struct option_rule *rules; /* May be NULL. */
    /* If not NULL, the names that the first positional argument may have, for completion. */
    const struct option *settings;
};

/* With this argument, a command prints its part of the shell completion, and does nothing else. */
#define OPTIONS_COMPLETION_ARGUMENT "--print-completion"

/* Parses argv[1..] and stores the values. argv[0] is the subcommand's full name ("synod server"),
 * for messages. Positional arguments are moved to argv[1..] and counted in *positional_count; if
 * that pointer is NULL, they are an error. "--" ends the options.
 *
 * Returns EXIT_DONE, OPTIONS_HELP_SHOWN after --help, or EXIT_USAGE after printing an error. */
int options_parse(const struct options *options, int argc, char **argv, int *positional_count);
/* If `argument` is --help, -h, --help-all or OPTIONS_COMPLETION_ARGUMENT, prints the requested text
 * on standard output and returns true. The help omits the options that `subcommand` rejects; it may
 * be NULL. */
bool options_describe(const struct options *options, const char *command, const char *subcommand,
                      const char *argument);

/* Looks up a command-line option in `table` by its name. Returns NULL if there is no such option.
 */
const struct option *option_find(const struct option *table, struct bytes name);
/* Returns NAME for the word "--NAME", "--NAME=VALUE" or "--NAME VALUE", and otherwise nothing. */
[[nodiscard]] struct bytes option_name_in(const char *word);
/* Returns true if this word of a command line is an option. It is then never the value of the one
 * before it, because that is how an unset shell variable looks. */
[[nodiscard]] bool option_is_named_by(const struct option *table, const char *word);
/* Considers every option name in `table` as a candidate for the "did you mean" hint after
 * a mistyped option. */
void option_suggest(const struct option *table, struct suggestion *s);
/* Validates the text `value` (NULL if none was given) of a command-line option, and stores the
 * result in the option's variable. `label` names the option in messages, such as "--memory".
 * Returns EXIT_DONE, or EXIT_USAGE after printing an error. */
int option_set(const char *command, const char *label, const struct option *o, const char *value);

/* Splits "host:port" or "[ipv6]:port", and removes the brackets. Returns false if the address is
 * malformed or the host does not fit. */
bool address_split(const char *address, char *host, size_t host_size, uint16_t *port);

/* Writes `address` with its port replaced to `out`, which has OPTION_ADDRESS_MAX bytes. Returns
 * false if the address or the port is invalid. */
bool address_with_port(const char *address, uint32_t port, char *out);

struct json_t;
/* Prints a JSON value and a newline on standard output, and releases the value. */
void cli_print_json(struct json_t *value);

/* Makes the following functions, on the calling thread only, store their first message in the empty
 * string `out` instead of printing. NULL ends that. */
void cli_capture_errors(char *out, size_t size);
/* Prints "synod: MESSAGE" on stderr and returns EXIT_FAILED. */
int cli_fail(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Prints "COMMAND: MESSAGE" and a pointer to --help on stderr, and returns EXIT_USAGE. */
int cli_usage(const char *command, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Prints a usage error for an unknown name on the command line, with a "did you mean" hint if a
 * similar name exists, and returns EXIT_USAGE. `kind` is a noun for the message, such as
 * "subcommand". */
int cli_unknown(const char *command, const char *kind, struct suggestion *s);

#endif
