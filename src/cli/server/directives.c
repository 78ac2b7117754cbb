#include "cli/server/directives.h"
#include "cli/server/ambiguity.h"
#include "base/array.h"
#include "base/mem.h"
#include "base/input.h"
#include "node/core/setting_table.h"

#include <ctype.h>
#include <errno.h>
#include <glob.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define FILE_BYTES_MAX (1u << 20)
#define FILES_MAX      200 /* in total, which also ends a cycle of includes */
#define LABEL_SIZE     512
#define BLANKS         " \t\r"

char *options_text_keep(struct options_text *text, struct bytes bytes)
{
    char *copy = mem_zalloc(bytes.size + 1);
    if (bytes.size) memcpy(copy, bytes.data, bytes.size);
    buf_append(&text->strings, &copy, sizeof copy);
    return copy;
}

const char *options_text_path(struct options_text *text, const char *dir, const char *path)
{
    if (!dir || !path || *path == '/') return path;
    SCOPED_BUF joined = {0};
    buf_printf(&joined, "%s%s%s", dir, dir[strlen(dir) - 1] == '/' ? "" : "/", path);
    path = options_text_keep(text, buf_bytes(&joined));
    return path;
}

void options_text_free(struct options_text *text)
{
    for (size_t at = 0; at < text->strings.size; at += sizeof(char *)) {
        char *string;
        memcpy(&string, text->strings.data + at, sizeof string);
        mem_free(string);
    }
    buf_deinit(&text->strings);
    buf_deinit(&text->config_files);
    *text = (struct options_text){0};
}

struct reading {
    const struct directive_reader *reader;
    const char *command;
    const char *dir; /* the last `dir`, to which a later `include` is relative, as in Redis */
    unsigned files;
};

/* ---- the arguments of one directive ---- */

struct arguments {
    struct buf joined;
    size_t count;
    bool blanks; /* see directive.ambiguous */
};

static void arguments_add(struct arguments *a, struct bytes word)
{
    if (a->count++) buf_u8(&a->joined, ' ');
    buf_append_bytes(&a->joined, word);
    for (size_t i = 0; i < word.size; i++)
        a->blanks |= word.data[i] < ' ' || (word.data[i] == ' ' && word.data[0] != '(');
}

/* Decodes the escape sequence after a backslash in double quotes. Returns the text after it. */
static const char *take_escape(const char *at, struct buf *word)
{
    static const char letters[] = "nrtba", bytes[] = "\n\r\t\b\a";
    if (at[0] == 'x' && isxdigit((uint8_t)at[1]) && isxdigit((uint8_t)at[2])) {
        buf_u8(word, (uint8_t)strtol((char[]){at[1], at[2], 0}, NULL, 16));
        return at + 3;
    }
    const char *letter = strchr(letters, *at);
    buf_u8(word, (uint8_t)(letter ? bytes[letter - letters] : *at));
    return at + 1;
}

const char *directives_take_word(const char *at, struct buf *word)
{
    while (*at && !strchr(BLANKS "\"'", *at)) buf_u8(word, (uint8_t)*at++);
    if (*at != '"' && *at != '\'') return at;
    for (char quote = *at++; *at != quote;) {
        if (!*at) return NULL;
        if (at[0] == '\\' && at[1] && (quote == '"' || at[1] == '\''))
            at = take_escape(at + 1, word);
        else
            buf_u8(word, (uint8_t)*at++);
    }
    return !at[1] || strchr(BLANKS, at[1]) ? at + 1 : NULL;
}

/* Splits `rest`, the part of a redis.conf line after the name. Returns an error message or NULL. */
static const char *split_redis(const char *rest, struct arguments *a)
{
    SCOPED_BUF word = {0};
    while (rest && *(rest += strspn(rest, BLANKS))) {
        buf_clear(&word);
        rest = directives_take_word(rest, &word);
        arguments_add(a, buf_bytes(&word));
    }
    if (!rest) return "has unbalanced quotes";
    return a->joined.size && memchr(a->joined.data, 0, a->joined.size) ? "has a NUL byte" : NULL;
}

static void split_synod(struct bytes value, struct arguments *a)
{
    if (!value.size) return;
    if (value.size >= 2 && strchr("\"'", value.data[0]) &&
        value.data[value.size - 1] == value.data[0])
        value = bytes_of(value.data + 1, value.size - 2);
    arguments_add(a, value);
}

/* ---- files ---- */

static int read_file(struct reading *r, enum directive_source source, const char *path);

/* A pattern with wildcards may match no file, but a plain name must exist. */
static int include(struct reading *r, const struct directive *d)
{
    enum directive_source source = directive_is_in_file(d) ? d->source : DIRECTIVE_REDIS_FILE;
    glob_t found = {0};
    if (d->count != 1) return cli_usage(r->command, "%s needs one file name", d->label);
    const char *pattern = options_text_path(r->reader->text, r->dir, d->value);
    if (!strpbrk(d->value, "*?[")) return read_file(r, source, pattern);
    int status = EXIT_DONE, result = glob(pattern, GLOB_ERR, NULL, &found);
    if (result && result != GLOB_NOMATCH && errno != ENOENT)
        status = cli_fail("cannot list the config files %s: %s", pattern, strerror(errno));
    for (size_t i = 0; i < found.gl_pathc && status == EXIT_DONE; i++)
        status = read_file(r, source, found.gl_pathv[i]);
    globfree(&found);
    return status;
}

/* A shell reads the first value. In the second, $ is a class of events. */
static bool uses_dollar_signs(struct bytes name)
{
    return bytes_equal_nocase(name, "encryption-key-command") ||
           bytes_equal_nocase(name, "notify-keyspace-events");
}

/* Completes the directive with its name and arguments, frees the arguments, and applies it. */
static int deliver(struct reading *r, struct directive d, struct bytes name, struct arguments *a)
{
    char *lower = options_text_keep(r->reader->text, name);
    for (char *c = lower; *c; c++) *c = (char)bytes_lower((uint8_t)*c);
    d.name = lower;
    d.value = a->count ? options_text_keep(r->reader->text, buf_bytes(&a->joined)) : NULL;
    d.count = a->count;
    d.ambiguous = a->count > 1 && a->blanks;
    buf_deinit(&a->joined);
    if (!directive_is_in_file(&d) && d.value && !uses_dollar_signs(name) &&
        input_is_variable(bytes_str(d.value)))
        return cli_usage(r->command,
                         "%s is an unexpanded variable; give its value, or put it in double "
                         "quotes in a config file if it is meant literally",
                         d.label);
    if (strcmp(d.name, "include") == 0) return include(r, &d);
    if (strcmp(d.name, "dir") == 0 && d.value && *d.value) r->dir = d.value;
    if (strcmp(d.name, "config") != 0) return r->reader->apply(r->reader->ctx, &d);
    if (directive_is_in_file(&d))
        return cli_usage(r->command, "%s is only a flag; use `include FILE` in a file", d.label);
    if (!d.value) return cli_usage(r->command, "--config needs a file name");
    return read_file(r, DIRECTIVE_SYNOD_FILE, d.value);
}

/* A node would create such a directory, and serve an empty database or back up into it. */
static bool may_have_trailing_text(const struct reading *r, struct bytes name, struct bytes value)
{
    char path[PATH_MAX];
    const struct option *o = option_find(r->reader->options->table, name);
    snprintf(path, sizeof path, "%.*s", (int)value.size, value.data);
    return o && o->value && (strcmp(o->value, "DIR") == 0 || strcmp(o->value, "TARGET") == 0) &&
           !strchr("\"'", *path) && strpbrk(path, BLANKS) && access(path, F_OK) != 0;
}

static int read_line(struct reading *r, enum directive_source source, const char *path, int number,
                     const char *line)
{
    char label[LABEL_SIZE];
    struct arguments a = {0};
    line += strspn(line, BLANKS);
    if (!*line || *line == '#') return EXIT_DONE;
    struct bytes name = bytes_of(line, strcspn(line, BLANKS));
    struct bytes value = bytes_str(line + name.size + strspn(line + name.size, BLANKS));
    while (value.size && strchr(BLANKS, value.data[value.size - 1])) value.size--;
    /* Such a name may include the value, which an error must not show. */
    if (ambiguity_has_invisible(name) || memchr(name.data, '=', name.size))
        return cli_usage(r->command,
                         "%s:%d: the name has '=' or an invisible character; write the name, a "
                         "space and the value",
                         path, number);
    snprintf(label, sizeof label, "%s:%d: %.*s", path, number, (int)name.size, line);
    const char *wrong = source == DIRECTIVE_REDIS_FILE ? ambiguity_in_redis_file(value)
                                                       : ambiguity_in_synod_file(value);
    if (!wrong && may_have_trailing_text(r, name, value))
        wrong = "has a blank, so other text may follow the path; remove that, or put the path in "
                "double quotes";
    if (uses_dollar_signs(name)) wrong = NULL;
    if (source == DIRECTIVE_SYNOD_FILE)
        split_synod(value, &a);
    else if (!wrong)
        wrong = split_redis(line + name.size, &a);
    if (!wrong) return deliver(r, (struct directive){source, .label = label}, name, &a);
    buf_deinit(&a.joined);
    return cli_usage(r->command, "%s %s", label, wrong);
}

static int read_file(struct reading *r, enum directive_source source, const char *path)
{
    SCOPED_BUF text = {0};
    if (++r->files > FILES_MAX)
        return cli_usage(r->command,
                         "more than %d config files are included; does %s include itself?",
                         FILES_MAX, path);
    buf_append(&r->reader->text->config_files, path, strlen(path) + 1);
    int result = input_read(path, FILE_BYTES_MAX, &text), status = EXIT_DONE, number = 1;
    if (result) return cli_fail("cannot read the config file %s: %s", path, input_error(result));
    for (char *line = (char *)text.data; line && status == EXIT_DONE; number++) {
        char *end = strchr(line, '\n');
        if (end) *end = 0;
        status = read_line(r, source, path, number, line);
        line = end ? end + 1 : NULL;
    }
    return status;
}

/* ---- the environment ---- */

#define VARIABLE_PREFIX "SYNOD_"

/* Returns true for the variables that the command-line clients, bugs.c or the S3 store read, and
 * for those that Kubernetes defines for a Service named synod, such as
 * SYNOD_PORT=tcp://10.0.0.1:6379. */
static bool is_foreign_variable(const char *entry)
{
    static const char *const patterns[] = {"PASSWORD=*",
                                           "TOKEN_FILE=*",
                                           "USER=*",
                                           "CACERT=*",
                                           "CERT=*",
                                           "FATAL_ASSERTIONS=*",
                                           "S3_CREDENTIAL_COMMAND=*",
                                           "AT=*",
                                           "*PORT=tcp://*"};
    struct bytes rest = bytes_str(entry + strlen(VARIABLE_PREFIX));
    for (size_t i = 0; i < COUNT_OF(patterns); i++)
        if (bytes_glob(bytes_str(patterns[i]), rest, false)) return true;
    return false;
}

/* Without one of these options, a node would serve other data, or serve it unprotected. */
static bool needs_value(const char *name)
{
    static const char *const names[] = {"CONFIG",
                                        "INCLUDE",
                                        "DATA",
                                        "DIR",
                                        "SEEDS",
                                        "SECRET-FILE",
                                        "ENCRYPTION-KEY-FILE",
                                        "ENCRYPTION-KEY-COMMAND",
                                        "REQUIREPASS",
                                        "ACL-USERS",
                                        "ACLFILE"};
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (strcmp(name, names[i]) == 0) return true;
    return false;
}

/* Applies one "SYNOD_NAME=value" entry of the environment. Most count as unset if empty. */
static int read_variable(struct reading *r, const char *entry)
{
    char label[LABEL_SIZE], name[LABEL_SIZE];
    struct arguments a = {0};
    const char *value = strchr(entry, '=');
    if (!value || is_foreign_variable(entry)) return EXIT_DONE;
    snprintf(label, sizeof label, "%.*s", (int)(value - entry), entry);
    strcpy(name, label + strlen(VARIABLE_PREFIX));
    for (char *c = name; (c = strchr(c, '_'));) *c = '-';
    if (strcmp(name, "SERVER-USER") == 0) strcpy(name, "user");
    if (!value[1] && needs_value(name))
        return cli_usage(r->command, "the variable %s is empty; give it a value, or unset it",
                         label);
    if (!value[1]) return EXIT_DONE;
    arguments_add(&a, bytes_str(value + 1));
    return deliver(r, (struct directive){DIRECTIVE_ENVIRONMENT, .label = label}, bytes_str(name),
                   &a);
}

/* The environment has no order, so the variables that others override are read first. */
enum variable_pass { VARIABLE_CONFIG, VARIABLE_LISTEN, VARIABLE_OTHERS };

static int read_variables(struct reading *r, enum variable_pass pass)
{
    int status = EXIT_DONE;
    for (char **entry = environ; *entry && status == EXIT_DONE; entry++) {
        struct bytes text = bytes_str(*entry);
        enum variable_pass own = VARIABLE_OTHERS;
        if (bytes_starts_with(text, VARIABLE_PREFIX "CONFIG=") ||
            bytes_starts_with(text, VARIABLE_PREFIX "INCLUDE="))
            own = VARIABLE_CONFIG;
        if (bytes_starts_with(text, VARIABLE_PREFIX "LISTEN=")) own = VARIABLE_LISTEN;
        if (own == pass && bytes_starts_with(text, VARIABLE_PREFIX))
            status = read_variable(r, *entry);
    }
    return status;
}

/* ---- the command line ---- */

static bool is_flag(const char *word)
{
    return strncmp(word, "--", 2) == 0;
}

static bool is_known_flag(const struct option *table, const char *word)
{
    return option_is_named_by(table, word) ||
           (is_flag(word) && setting_find(option_name_in(word), &(struct setting_key){}));
}

/* Collects the arguments of the flag argv[*at], and advances *at past them. Returns its name.
 * As in Redis, one word may hold the flag and its arguments, as in "--save 60 1". The name is empty
 * if that word has unbalanced quotes. */
static struct bytes take_flag(const struct option *table, int argc, char **argv, int *at,
                              struct arguments *a)
{
    const char *flag = argv[(*at)++] + 2;
    struct bytes name = bytes_of(flag, strcspn(flag, "= "));
    const struct option *o = option_find(table, name);
    if (flag[name.size] == ' ') return split_redis(flag + name.size, a) ? BYTES("") : name;
    if (flag[name.size])
        arguments_add(a, bytes_str(flag + name.size + 1));
    else if (!o || o->words)
        while (*at < argc && !is_flag(argv[*at])) arguments_add(a, bytes_str(argv[(*at)++]));
    else if (o->kind != OPTION_FLAG && *at < argc && !is_known_flag(table, argv[*at]))
        arguments_add(a, bytes_str(argv[(*at)++]));
    return name;
}

enum flag_pass { PASS_HELP, PASS_CONFIG, PASS_OTHERS };

/* Handles the flags from argv[at] on that belong to the pass. */
static int read_flags(struct reading *r, int argc, char **argv, int at, enum flag_pass pass)
{
    int status = EXIT_DONE;
    while (at < argc && status == EXIT_DONE) {
        char label[LABEL_SIZE];
        struct arguments a = {0};
        if (options_describe(r->reader->options, r->command, NULL, argv[at]))
            return OPTIONS_HELP_SHOWN;
        if (!is_flag(argv[at]))
            return cli_usage(r->command, "unexpected argument '%s'; a redis.conf must come first",
                             argv[at]);
        struct bytes name = take_flag(r->reader->options->table, argc, argv, &at, &a);
        if (!name.size) {
            buf_deinit(&a.joined);
            return cli_usage(r->command, "a flag has no name, or has unbalanced quotes");
        }
        snprintf(label, sizeof label, "--%.*s", (int)name.size, (const char *)name.data);
        if (pass == (bytes_equal_nocase(name, "config") ? PASS_CONFIG : PASS_OTHERS))
            status = deliver(r, (struct directive){DIRECTIVE_FLAG, .label = label}, name, &a);
        else
            buf_deinit(&a.joined);
    }
    return status;
}

int directives_read(const struct directive_reader *reader, int argc, char **argv)
{
    struct reading r = {reader, argv[0]};
    bool redis = directives_have_redis_file(argc, argv);
    int status = read_flags(&r, argc, argv, 1 + redis, PASS_HELP);
    if (status == EXIT_DONE && redis) status = read_file(&r, DIRECTIVE_REDIS_FILE, argv[1]);
    if (status == EXIT_DONE) status = read_variables(&r, VARIABLE_CONFIG);
    if (status == EXIT_DONE) status = read_flags(&r, argc, argv, 1 + redis, PASS_CONFIG);
    if (status == EXIT_DONE) status = read_variables(&r, VARIABLE_LISTEN);
    if (status == EXIT_DONE) status = read_variables(&r, VARIABLE_OTHERS);
    return status == EXIT_DONE ? read_flags(&r, argc, argv, 1 + redis, PASS_OTHERS) : status;
}
