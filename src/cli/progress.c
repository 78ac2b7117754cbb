/* Draws progress bars. */
#include "cli/progress.h"

#include <stdarg.h>
#include <string.h>
#include <unistd.h>

void progress_format_bar(char *out, int width, size_t done, size_t total)
{
    int filled = done >= total ? width : (int)((double)done * width / (double)total);
    out[0] = '[';
    memset(out + 1, '#', (size_t)filled);
    memset(out + 1 + filled, '-', (size_t)(width - filled));
    out[width + 1] = ']';
    out[width + 2] = 0;
}

void progress_begin(struct progress_bar *b, FILE *out, const char *verb)
{
    *b = (struct progress_bar){.out = out, .tty = isatty(fileno(out)), .verb = verb, .tenth = -1};
}

void progress_update(struct progress_bar *b, size_t done, size_t total, const char *note, ...)
{
    char bar[PROGRESS_BAR_WIDTH + 3], text[200];
    va_list args;
    int percent = done >= total ? 100 : (int)((double)done * 100 / (double)total);
    va_start(args, note);
    vsnprintf(text, sizeof text, note, args);
    va_end(args);

    if (b->tty) {
        progress_format_bar(bar, PROGRESS_BAR_WIDTH, done, total);
        int size = fprintf(b->out, "\r%-10s %s %3d %%  %s", b->verb, bar, percent, text);
        if ((size_t)size < b->text_size)
            fprintf(b->out, "%*s", (int)(b->text_size - (size_t)size), "");
        b->text_size = (size_t)size;
    } else if (percent / 10 > b->tenth) {
        b->tenth = percent / 10;
        fprintf(b->out, "%-10s %3d %%  %s\n", b->verb, percent, text);
    }
    fflush(b->out);
}

void progress_end(struct progress_bar *b, bool keep)
{
    if (b->tty && b->text_size) fputs(keep ? "\n" : "\r\033[K", b->out);
    b->text_size = 0;
    fflush(b->out);
}
