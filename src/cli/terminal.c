#include "cli/terminal.h"

#include <stdint.h>
#include <string.h>

/* Returns the size of the printable UTF-8 character at `at`, or 0 if there is none. Terminals also
 * obey the controls U+0080 to U+009F, and some decode overlong forms. */
static size_t printable_size(const uint8_t *at)
{
    static const uint32_t lowest[] = {[2] = 0xa0, [3] = 0x800, [4] = 0x10000};
    if (*at < 0x80) return *at >= ' ' && *at != 0x7f;
    if (*at < 0xc0 || *at > 0xf4) return 0;
    size_t size = *at < 0xe0 ? 2 : *at < 0xf0 ? 3 : 4;
    uint32_t code = *at & (0x7fu >> size);
    for (size_t i = 1; i < size; i++) {
        if ((at[i] & 0xc0) != 0x80) return 0;
        code = code << 6 | (at[i] & 0x3f);
    }
    return code >= lowest[size] ? size : 0;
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
        size_t size = printable_size((const uint8_t *)text);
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
