/* The option parser. */
#include "cli/options.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "cli/terminal.h"

#include <jansson.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define MESSAGE_SIZE 8192
#define LABEL_SIZE   512 /* An option's name. */
#define HELP_INDENT  32  /* The column at which descriptions start. */
#define HELP_WIDTH   100
#define OPTIONS_MAX  64 /* In one table that options_parse reads. */

/* A message may quote a server, a file or a mistyped URL. */
static void format_message(char out[MESSAGE_SIZE], const char *format, va_list args)
{
    (void)vsnprintf(out, MESSAGE_SIZE, format, args);
    terminal_clean_lines(out);
}

void cli_print_json(json_t *value)
{
    json_dumpf(value, stdout, JSON_COMPACT);
    putchar('\n');
    json_decref(value);
}

static _Thread_local struct {
    char *text;
    size_t size;
} captured;

void cli_capture_errors(char *out, size_t size)
{
    captured.text = out;
    captured.size = size;
}

static bool capture(const char *message)
{
    if (captured.text && !captured.text[0]) snprintf(captured.text, captured.size, "%s", message);
    return captured.text;
}

int cli_fail(const char *format, ...)
{
    char message[MESSAGE_SIZE];
    va_list args;
    va_start(args, format);
    format_message(message, format, args);
    va_end(args);
    if (!capture(message)) fprintf(stderr, "synod: %s\n", message);
    return EXIT_FAILED;
}

int cli_usage(const char *command, const char *format, ...)
{
    char message[MESSAGE_SIZE];
    va_list args;
    va_start(args, format);
    format_message(message, format, args);
    va_end(args);
    if (!capture(message)) fprintf(stderr, "%s: %s; see `%s --help`\n", command, message, command);
    return EXIT_USAGE;
}

int cli_unknown(const char *command, const char *kind, struct suggestion *s)
{
    return cli_usage(command, "unknown %s '%.*s'%s", kind, (int)s->typed.size,
                     (const char *)s->typed.data, suggest_hint(s, ""));
}

bool address_split(const char *address, char *host, size_t host_size, uint16_t *port)
{
    const char *colon = strrchr(address, ':');
    if (!colon || colon == address) return false;

    const char *start = address, *end = colon;
    if (*start == '[') {
        if (end[-1] != ']') return false;
        start++;
        end--;
    } else if (memchr(start, ':', (size_t)(end - start))) {
        return false; /* Without brackets, the port of an IPv6 address is ambiguous. */
    }
    size_t size = (size_t)(end - start);
    int64_t number;
    if (size == 0 || size >= host_size) return false;
    if (!bytes_to_i64(bytes_str(colon + 1), &number) || number < 1 || number > UINT16_MAX)
        return false;

    memcpy(host, start, size);
    host[size] = 0;
    *port = (uint16_t)number;
    return true;
}

bool address_with_port(const char *address, uint32_t port, char *out)
{
    char host[256];
    uint16_t old;
    if (port == 0 || port > UINT16_MAX || !address_split(address, host, sizeof host, &old))
        return false;
    const char *form = strchr(host, ':') ? "[%s]:%u" : "%s:%u";
    int size = snprintf(out, OPTION_ADDRESS_MAX, form, host, (unsigned)port);
    return size > 0 && size < OPTION_ADDRESS_MAX;
}

/* ---- one option ---- */

const struct option *option_find(const struct option *table, struct bytes name)
{
    for (const struct option *o = table; o->name; o++)
        if (bytes_equal(name, bytes_str(o->name))) return o;
    return NULL;
}

struct bytes option_name_in(const char *word)
{
    return strncmp(word, "--", 2) == 0 ? bytes_of(word + 2, strcspn(word + 2, "= ")) : BYTES("");
}

bool option_is_named_by(const struct option *table, const char *word)
{
    return option_find(table, option_name_in(word)) || strcmp(word, "--help") == 0;
}

void option_suggest(const struct option *table, struct suggestion *s)
{
    for (const struct option *o = table; o->name; o++) suggest_offer(s, o->name);
}

static int choice_parse(const char *command, const char *label, const char *const *choices,
                        const char *value, int *index)
{
    struct suggestion nearest = {.typed = bytes_str(value)};
    for (int i = 0; choices[i]; i++) {
        suggest_offer(&nearest, choices[i]);
        if (strcasecmp(choices[i], value) != 0) continue;
        *index = i;
        return EXIT_DONE;
    }
    char known[256] = "";
    size_t used = 0;
    for (int i = 0; choices[i] && used < sizeof known; i++)
        used +=
            (size_t)snprintf(known + used, sizeof known - used, "%s%s", i ? ", " : "", choices[i]);
    return cli_usage(command, "%s must be one of %s, not '%s'%s", label, known, value,
                     suggest_hint(&nearest, ""));
}

static int flag_set(const char *command, const char *label, const struct option *o,
                    const char *value)
{
    static const char *const no_yes[] = {"no", "yes", NULL};
    int yes = 1;
    int status = value ? choice_parse(command, label, no_yes, value, &yes) : EXIT_DONE;
    if (status == EXIT_DONE) *(bool *)o->target = yes;
    return status;
}

static int number_set(const char *command, const char *label, const struct option *o,
                      const char *value)
{
    char error[QUANTITY_ERROR_SIZE], min[QUANTITY_TEXT_SIZE], max[QUANTITY_TEXT_SIZE];
    const char *bare = quantity_bare_unit(o->unit);
    uint64_t number;
    if (o->zero_word && strcmp(value, o->zero_word) == 0) {
        *(uint64_t *)o->target = 0;
        return EXIT_DONE;
    }
    if (!quantity_parse(value, o->unit, &number, error))
        return cli_usage(command, "%s cannot be '%s': %s", label, value, error);
    if (number < o->min || number > o->max)
        return cli_usage(command, "%s must be from %s to %s, not '%s'%s%s", label,
                         quantity_format(o->min, o->unit, min),
                         quantity_format(o->max, o->unit, max), value,
                         bare ? "; a bare number is in " : "", bare ? bare : "");
    *(uint64_t *)o->target = number;
    return EXIT_DONE;
}

static int list_add(const char *command, const char *label, const struct option *o,
                    const char *value)
{
    struct option_list *list = o->target;
    if (list->count == OPTION_LIST_MAX)
        return cli_usage(command, "%s can be given at most %d times", label, OPTION_LIST_MAX);
    list->value[list->count++] = value;
    return EXIT_DONE;
}

static bool takes_path(const struct option *o, const char *value)
{
    return o->value && (strcmp(o->value, "DIR") == 0 || strcmp(o->value, "FILE") == 0 ||
                        (strcmp(o->value, "TARGET") == 0 && !strstr(value, "://")));
}

/* Config files, service managers and container runtimes pass on what a shell would have removed or
 * expanded. A node would create such a path, and serve an empty database from it. */
static int path_check(const char *command, const char *label, const char *path)
{
    static const struct {
        const char *pattern, *what;
    } mistakes[] = {{"~*", "a ~, which only a shell expands"},
                    {"*$[{(A-Za-z_]*", "a variable, which only a shell expands"},
                    {"*#*", "a comment"},
                    {"[\"']*", "quotes"},
                    {"[ \t]*", "a blank at its start"},
                    {"*[ \t;,]", "a blank or a separator at its end"},
                    {"*{{*", "a template's variable"},
                    {"%[A-Za-z]", "a specifier, which only systemd expands"},
                    {"*\\\\", "a backslash at its end"},
                    {"\\\\*", "a backslash at its start, as in the name of a Windows share"},
                    {"*:", "the scheme of a URL"}};
    char start[PATH_MAX];
    /* Each missing directory is checked, because the name of an existing one is intended. */
    for (size_t end = 0, missing = 0; path[end];) {
        end += 1 + strcspn(path + end + 1, "/");
        snprintf(start, sizeof start, "%.*s", (int)end, path);
        if (access(start, F_OK) == 0) missing = end;
        for (size_t i = 0; i < COUNT_OF(mistakes); i++)
            if (bytes_glob(bytes_str(mistakes[i].pattern), bytes_of(path + missing, end - missing),
                           false))
                return cli_usage(command,
                                 "%s has %s: '%s'; write the path alone and in full, or create "
                                 "'%s' first if that is its name",
                                 label, mistakes[i].what, path, start);
    }
    return EXIT_DONE;
}

int option_set(const char *command, const char *label, const struct option *o, const char *value)
{
    char host[256];
    uint16_t port;
    if (o->given) *o->given = true;
    if (o->kind != OPTION_FLAG && (!value || !*value))
        return cli_usage(command, "%s needs a value", label);
    if (takes_path(o, value) && path_check(command, label, value) != EXIT_DONE) return EXIT_USAGE;

    switch (o->kind) {
    case OPTION_FLAG: return flag_set(command, label, o, value);
    case OPTION_TEXT: *(const char **)o->target = value; return EXIT_DONE;
    case OPTION_LIST: return list_add(command, label, o, value);
    case OPTION_NUMBER: return number_set(command, label, o, value);
    case OPTION_CHOICE: return choice_parse(command, label, o->choices, value, o->target);
    case OPTION_ADDRESS:
        if (strlen(value) >= OPTION_ADDRESS_MAX || !address_split(value, host, sizeof host, &port))
            return cli_usage(command, "%s must be HOST:PORT, not '%s'", label, value);
        strcpy(o->target, value);
        return EXIT_DONE;
    }
    return EXIT_USAGE;
}

/* ---- rules ---- */

/* Sets *word to the first word of the space-separated *list, and advances *list past it. Returns
 * false if the list is empty or NULL. */
static bool next_word(const char **list, struct bytes *word)
{
    if (!*list || !**list) return false;
    *word = bytes_of(*list, strcspn(*list, " "));
    *list += word->size + strspn(*list + word->size, " ");
    return true;
}

static bool has_word(const char *list, struct bytes wanted)
{
    for (struct bytes word; next_word(&list, &word);)
        if (bytes_equal(word, wanted)) return true;
    return false;
}

/* Appends the words of a list as "a, b or c". */
static void put_alternatives(const char *list, struct buf *out)
{
    for (struct bytes word; next_word(&list, &word);) {
        buf_append_bytes(out, word);
        if (*list) buf_printf(out, strchr(list, ' ') ? ", " : " or ");
    }
}

/* Returns the option that a word of a rule names, or NULL if the word is a subcommand. */
static const struct option *rule_option(const struct options *options, struct bytes word)
{
    const struct option *o =
        bytes_starts_with(word, "--")
            ? option_find(options->table, bytes_of(word.data + 2, word.size - 2))
            : NULL;
    ASSERT(o || has_word(options->subcommands, word));
    return o;
}

static bool rule_covers(const struct options *options, const struct option_rule *r,
                        const struct option *o)
{
    const char *list = r->options;
    for (struct bytes word; next_word(&list, &word);)
        if (rule_option(options, word) == o) return true;
    return false;
}

static bool subcommand_accepts(const struct options *options, struct bytes subcommand,
                               const struct option *o)
{
    for (const struct option_rule *r = options->rules; subcommand.size && r && r->options; r++) {
        bool needs_another = r->needs && r->needs[0] != '-' && !has_word(r->needs, subcommand);
        if (rule_covers(options, r, o) && (needs_another || has_word(r->excludes, subcommand)))
            return false;
    }
    return true;
}

/* ---- help ---- */

/* Appends an option's description, followed by the facts that its table entry and the rules imply.
 * `subcommand` is empty unless the help is for one subcommand. */
static void describe_one(const struct options *options, struct bytes subcommand,
                         const struct option *o, struct buf *text)
{
    char min[QUANTITY_TEXT_SIZE], max[QUANTITY_TEXT_SIZE];
    buf_printf(text, "%s", o->help);
    if (o->kind == OPTION_NUMBER && o->max < UINT32_MAX)
        buf_printf(text, " Range: %s to %s.", quantity_format(o->min, o->unit, min),
                   quantity_format(o->max, o->unit, max));
    if (quantity_bare_unit(o->unit))
        buf_printf(text, " A bare number is in %s.", quantity_bare_unit(o->unit));
    for (const struct option_rule *r = options->rules; r && r->options; r++) {
        if (!r->needs || has_word(r->needs, subcommand) || !rule_covers(options, r, o)) continue;
        buf_printf(text, " Only with ");
        put_alternatives(r->needs, text);
        buf_u8(text, '.');
    }
    buf_u8(text, 0);
}

/* Appends `text` wrapped between HELP_INDENT and HELP_WIDTH. The current line has `column` bytes.
 */
static void put_wrapped(struct buf *out, size_t column, const char *text)
{
    for (bool first = true; *text; first = false) {
        size_t size = strcspn(text, " ");
        if (first ? column + 2 > HELP_INDENT : column + 1 + size > HELP_WIDTH) {
            buf_u8(out, '\n');
            column = 0;
        }
        size_t gap = column < HELP_INDENT ? HELP_INDENT - column : 1;
        buf_printf(out, "%*s%.*s", (int)gap, "", (int)size, text);
        column += gap + size;
        text += size + strspn(text + size, " ");
    }
    buf_u8(out, '\n');
}

/* The documentation generator, tools/reference, parses this layout. */
static void put_option(const struct options *options, struct bytes subcommand,
                       const struct option *o, struct buf *out)
{
    SCOPED_BUF text = {0};
    size_t line_start = out->size;
    buf_printf(out, "  --%s", o->name);
    if (o->value) buf_printf(out, " %s", o->value);
    describe_one(options, subcommand, o, &text);
    put_wrapped(out, out->size - line_start, (const char *)text.data);
}

static void print_help(const struct options *options, struct bytes subcommand, bool lists_rare)
{
    SCOPED_BUF rare = {0};
    SCOPED_BUF text = buf_copy(bytes_str(options->usage));
    if (options->table->name) buf_printf(&text, "\nOptions:\n");
    for (const struct option *o = options->table; o->name; o++)
        if (subcommand_accepts(options, subcommand, o))
            put_option(options, subcommand, o, o->rare ? &rare : &text);
    if (rare.size && lists_rare)
        buf_printf(&text, "\nRare options:\n%.*s", (int)rare.size, (const char *)rare.data);
    else if (rare.size)
        buf_printf(&text,
                   "\n--help-all also lists the options for tuning, tests and compatibility.\n");
    fwrite(text.data, 1, text.size, stdout);
}

/* ---- completion ---- */

static void print_option_names(const struct options *options, const char *command,
                               struct bytes subcommand)
{
    printf("    '%s%s%.*s --') words_='--help", command, subcommand.size ? " " : "",
           (int)subcommand.size, (const char *)subcommand.data);
    for (const struct option *o = options->table; o->name; o++)
        if (subcommand_accepts(options, subcommand, o)) printf(" --%s", o->name);
    puts("' ;;");
}

/* Lists the alternatives of a placeholder such as "yes|no". Other values complete as file names. */
static void print_values(const char *command, const struct option *o)
{
    printf("    '%s --%s') words_='", command, o->name);
    for (const char *const *choice = o->choices; choice && *choice; choice++)
        printf("%s ", *choice);
    for (const char *c = o->value; !o->choices && strchr(o->value, '|') && *c; c++)
        putchar(*c == '|' ? ' ' : *c);
    puts("' ;;");
}

/* Prints the command's rows of the shell function _synod_lookup (completion.h). */
static void print_completion(const struct options *options, const char *command)
{
    const char *list = options->subcommands;
    printf("    '%s') words_='%s", command, list ? list : "");
    for (const struct option *o = options->settings; o && o->name; o++) printf("%s ", o->name);
    puts("' ;;");
    print_option_names(options, command, BYTES(""));
    for (struct bytes word; next_word(&list, &word);) print_option_names(options, command, word);
    for (const struct option *o = options->table; o->name; o++)
        if (o->kind != OPTION_FLAG) print_values(command, o);
}

bool options_describe(const struct options *options, const char *command, const char *subcommand,
                      const char *argument)
{
    bool known = subcommand && has_word(options->subcommands, bytes_str(subcommand));
    bool all = strcmp(argument, "--help-all") == 0;
    if (all || strcmp(argument, "--help") == 0 || strcmp(argument, "-h") == 0)
        print_help(options, bytes_str(known ? subcommand : ""), all);
    else if (strcmp(argument, OPTIONS_COMPLETION_ARGUMENT) == 0)
        print_completion(options, command);
    else
        return false;
    return true;
}

/* ---- the command line ---- */

/* Returns the option named by argv[*at], sets *value, and advances *at past both. Returns NULL
 * after printing an error. */
static const struct option *option_take(const struct option *table, int argc, char **argv, int *at,
                                        const char **value)
{
    const char *name = argv[(*at)++] + 2;
    size_t size = strcspn(name, "=");
    struct suggestion nearest = {.typed = bytes_of(name, size)};
    const struct option *o = option_find(table, nearest.typed);
    if (!o) {
        option_suggest(table, &nearest);
        suggest_offer(&nearest, "help");
        cli_usage(argv[0], "unknown option '--%.*s'%s", (int)size, name,
                  suggest_hint(&nearest, "--"));
        return NULL;
    }
    *value = name[size] == '=' ? name + size + 1 : NULL;
    if (!*value && o->kind != OPTION_FLAG && *at < argc && !option_is_named_by(table, argv[*at]))
        *value = argv[(*at)++];
    return o;
}

struct command_line {
    const struct options *options;
    const char *command;
    struct bytes subcommand;        /* Empty if the command has none. */
    const char *value[OPTIONS_MAX]; /* By position in the table; NULL if the option is absent. */
};

/* Sets the option at argv[*at], and advances *at past it and its value. */
static int argument_set(struct command_line *l, int argc, char **argv, int *at)
{
    char label[LABEL_SIZE];
    const char *value;
    const struct option *table = l->options->table;
    snprintf(label, sizeof label, "%.*s", (int)strcspn(argv[*at], "="), argv[*at]);
    const struct option *o = option_take(table, argc, argv, at, &value);
    int status = o ? option_set(l->command, label, o, value) : EXIT_USAGE;
    if (status != EXIT_DONE) return status;
    if (!value) value = "yes";
    /* Two names for one option share its variable. */
    for (size_t i = 0; table[i].name && o->kind != OPTION_LIST; i++) {
        ASSERT(i < OPTIONS_MAX);
        if (table[i].target == o->target && l->value[i] && strcmp(l->value[i], value) != 0)
            return cli_usage(l->command, "%s is given twice with different values; keep one",
                             label);
    }
    l->value[o - table] = value;
    return EXIT_DONE;
}

static int subcommand_set(struct command_line *l, const char *typed)
{
    const char *list = l->options->subcommands;
    SCOPED_BUF names = {0};
    if (!list) return EXIT_DONE;
    if (!typed) {
        put_alternatives(list, &names);
        return cli_usage(l->command, "missing subcommand: %.*s", (int)names.size,
                         (const char *)names.data);
    }
    l->subcommand = bytes_str(typed);
    if (has_word(list, l->subcommand)) return EXIT_DONE;
    struct suggestion nearest = {.typed = l->subcommand};
    buf_append(&names, list, strlen(list) + 1);
    for (char *rest = (char *)names.data; rest;) suggest_offer(&nearest, strsep(&rest, " "));
    return cli_unknown(l->command, "subcommand", &nearest);
}

/* Returns the first word of the list that is on the command line, or an empty word. A flag that is
 * turned off counts as absent. */
static struct bytes first_present(const struct command_line *l, const char *list)
{
    struct bytes found = BYTES("");
    for (struct bytes word; next_word(&list, &word);) {
        const struct option *o = rule_option(l->options, word);
        bool present =
            !o ? bytes_equal(word, l->subcommand)
               : l->value[o - l->options->table] && (o->kind != OPTION_FLAG || *(bool *)o->target);
        if (present && !found.size) found = word;
    }
    return found;
}

static int rule_check(const struct command_line *l, const struct option_rule *r)
{
    SCOPED_BUF needs = {0};
    struct bytes name = first_present(l, r->options), other = first_present(l, r->excludes);
    bool lacks = r->needs && !first_present(l, r->needs).size;
    if (!name.size || !(lacks || other.size)) return EXIT_DONE;
    if (lacks && r->needs[0] == '-') {
        put_alternatives(r->needs, &needs);
        return cli_usage(l->command, "%.*s needs %.*s", (int)name.size, (const char *)name.data,
                         (int)needs.size, (const char *)needs.data);
    }
    if (lacks) other = l->subcommand;
    return cli_usage(l->command, "%.*s does not accept %.*s", (int)other.size,
                     (const char *)other.data, (int)name.size, (const char *)name.data);
}

static int variables_apply(const struct command_line *l)
{
    int status = EXIT_DONE;
    for (const struct option *o = l->options->table; o->name && status == EXIT_DONE; o++) {
        const char *value = o->variable ? getenv(o->variable) : NULL;
        if (value && *value && !l->value[o - l->options->table] &&
            subcommand_accepts(l->options, l->subcommand, o))
            status = option_set(l->command, o->variable, o, value);
    }
    return status;
}

int options_parse(const struct options *options, int argc, char **argv, int *positional_count)
{
    struct command_line l = {options, argv[0]};
    int status = EXIT_DONE;
    int kept = 1;
    bool ended = false;

    for (int at = 1; at < argc && status == EXIT_DONE;) {
        if (!ended && strcmp(argv[at], "--") == 0) {
            ended = true;
            at++;
        } else if (!ended &&
                   options_describe(options, argv[0], kept > 1 ? argv[1] : NULL, argv[at])) {
            status = OPTIONS_HELP_SHOWN;
        } else if (!ended && strncmp(argv[at], "--", 2) == 0) {
            status = argument_set(&l, argc, argv, &at);
        } else if (positional_count) {
            argv[kept++] = argv[at++];
            ended |= options->stop_at_positional;
        } else {
            status = cli_usage(argv[0], "unexpected argument '%s'", argv[at]);
        }
    }
    if (positional_count) *positional_count = kept - 1;
    if (status == EXIT_DONE) status = subcommand_set(&l, kept > 1 ? argv[1] : NULL);
    for (const struct option_rule *r = options->rules; status == EXIT_DONE && r && r->options; r++)
        status = rule_check(&l, r);
    return status == EXIT_DONE ? variables_apply(&l) : status;
}
