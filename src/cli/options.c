/* The option parser. */
#include "cli/options.h"

#include "base/bytes.h"
#include "cli/terminal.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define MESSAGE_SIZE 8192
#define LABEL_SIZE   512 /* An option's name. */
#define HELP_INDENT  32  /* The column at which descriptions start. */
#define HELP_WIDTH   100

/* A message may quote a server, a file or a mistyped URL. */
static void format_message(char out[MESSAGE_SIZE], const char *format, va_list args)
{
    (void)vsnprintf(out, MESSAGE_SIZE, format, args);
    terminal_clean_lines(out);
}

int cli_fail(const char *format, ...)
{
    char message[MESSAGE_SIZE];
    va_list args;
    va_start(args, format);
    format_message(message, format, args);
    va_end(args);
    fprintf(stderr, "synod: %s\n", message);
    return EXIT_FAILED;
}

int cli_usage(const char *command, const char *format, ...)
{
    char message[MESSAGE_SIZE];
    va_list args;
    va_start(args, format);
    format_message(message, format, args);
    va_end(args);
    fprintf(stderr, "%s: %s; see `%s --help`\n", command, message, command);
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
    uint64_t number;
    if (o->zero_word && strcmp(value, o->zero_word) == 0) {
        *(uint64_t *)o->target = 0;
        return EXIT_DONE;
    }
    if (!quantity_parse(value, o->unit, &number, error))
        return cli_usage(command, "%s cannot be '%s': %s", label, value, error);
    if (number < o->min || number > o->max)
        return cli_usage(
            command, "%s must be from %s to %s, not '%s'%s%s", label,
            quantity_format(o->min, o->unit, min), quantity_format(o->max, o->unit, max), value,
            o->unit == QUANTITY_COUNT ? "" : "; a bare number is in ", quantity_unit_name(o->unit));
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

int option_set(const char *command, const char *label, const struct option *o, const char *value)
{
    char host[256];
    uint16_t port;
    if (o->given) *o->given = true;
    if (o->kind != OPTION_FLAG && (!value || !*value))
        return cli_usage(command, "%s needs a value", label);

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

/* ---- help ---- */

/* Appends an option's description, followed by the facts that its table entry implies. */
static void describe_one(const struct option *o, struct buf *text)
{
    char min[QUANTITY_TEXT_SIZE], max[QUANTITY_TEXT_SIZE];
    buf_printf(text, "%s", o->help);
    if (o->kind == OPTION_NUMBER && o->max < UINT32_MAX)
        buf_printf(text, " Range: %s to %s.", quantity_format(o->min, o->unit, min),
                   quantity_format(o->max, o->unit, max));
    if (o->unit != QUANTITY_COUNT)
        buf_printf(text, " A bare number is in %s.", quantity_unit_name(o->unit));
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

void options_describe(const struct option *table, const char *dashes, struct buf *out)
{
    for (const struct option *o = table; o->name; o++) {
        SCOPED_BUF text = {0};
        size_t line_start = out->size;
        buf_printf(out, "  %s%s", dashes, o->name);
        if (o->value) buf_printf(out, " %s", o->value);
        describe_one(o, &text);
        put_wrapped(out, out->size - line_start, (const char *)text.data);
    }
}

void options_help(const struct options *options)
{
    struct buf text = buf_copy(bytes_str(options->usage));
    if (options->table->name) buf_printf(&text, "\nOptions:\n");
    options_describe(options->table, "--", &text);
    fwrite(text.data, 1, text.size, stdout);
    buf_deinit(&text);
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
    if (!*value && o->kind != OPTION_FLAG && *at < argc) *value = argv[(*at)++];
    return o;
}

/* Sets the option at argv[*at], and advances *at past it and its value. */
static int argument_set(const struct option *table, int argc, char **argv, int *at)
{
    char label[LABEL_SIZE];
    const char *value;
    snprintf(label, sizeof label, "%.*s", (int)strcspn(argv[*at], "="), argv[*at]);
    const struct option *o = option_take(table, argc, argv, at, &value);
    return o ? option_set(argv[0], label, o, value) : EXIT_USAGE;
}

int options_parse(const struct options *options, int argc, char **argv, int *positional_count)
{
    const struct option *table = options->table;
    int status = EXIT_DONE;
    int kept = 1;
    bool ended = false;

    for (int at = 1; at < argc && status == EXIT_DONE;) {
        if (!ended && strcmp(argv[at], "--") == 0) {
            ended = true;
            at++;
        } else if (!ended && (strcmp(argv[at], "--help") == 0 || strcmp(argv[at], "-h") == 0)) {
            options_help(options);
            status = OPTIONS_HELP_SHOWN;
        } else if (!ended && strncmp(argv[at], "--", 2) == 0) {
            status = argument_set(table, argc, argv, &at);
        } else if (positional_count) {
            argv[kept++] = argv[at++];
            ended |= options->stop_at_positional;
        } else {
            status = cli_usage(argv[0], "unexpected argument '%s'", argv[at]);
        }
    }
    if (positional_count) *positional_count = kept - 1;
    return status;
}
