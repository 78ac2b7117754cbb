#include "cli/terminal.h"
#include "base/input.h"

#include <stdio.h>
#include <string.h>
#include <utf8proc.h>

size_t terminal_printable_size(struct bytes text)
{
    utf8proc_int32_t code;
    utf8proc_ssize_t size = utf8proc_iterate(text.data, (utf8proc_ssize_t)text.size, &code);
    return size > 0 && utf8proc_category(code) != UTF8PROC_CATEGORY_CC ? (size_t)size : 0;
}

bool terminal_confirm(const char *question)
{
    char line[16] = "";
    fputs(question, stdout);
    fflush(stdout);
    return fgets(line, sizeof line, stdin) &&
           bytes_equal(input_trim(bytes_str(line)), BYTES("yes"));
}

void terminal_print_value(struct bytes value)
{
    for (size_t at = 0, size; at < value.size; at += size ? size : 1) {
        size = terminal_printable_size(bytes_of(value.data + at, value.size - at));
        if (size)
            fwrite(value.data + at, 1, size, stdout);
        else
            printf("\\x%02x", value.data[at]);
    }
    putchar('\n');
}

/* A password may contain '/' and '@', so the credentials end at the last '@' of the word. */
static void hide_credentials(char *text)
{
    while ((text = strstr(text, "://"))) {
        text += 3;
        const char *end = memrchr(text, '@', strcspn(text, " "));
        if (end) memset(text, '*', (size_t)(end - text));
    }
}

static void clean(char *text, const char *kept)
{
    hide_credentials(text);
    while (*text) {
        size_t size = terminal_printable_size(bytes_of(text, strnlen(text, 4)));
        if (!size && !strchr(kept, *text)) *text = '?';
        text += size ? size : 1;
    }
}

void terminal_clean_line(char *text)
{
    clean(text, "");
}

void terminal_clean_lines(char *text)
{
    clean(text, "\n\t");
}
