/* Makes text that the tools did not write, such as a server's error or a key's name, safe to print
 * on a terminal or into a log. The cleaning functions change a C string in place, never
 * lengthen it, and keep no state. */
#ifndef SYNOD_CLI_TERMINAL_H
#define SYNOD_CLI_TERMINAL_H

#include "base/bytes.h"

/* Returns the size of the printable UTF-8 character that starts `text`, or 0 if there is none. */
size_t terminal_printable_size(struct bytes text);
/* Prints a stored value and a newline. Each byte that is not printable appears as \xNN. */
void terminal_print_value(struct bytes value);
/* Prints `question` and reads a line from standard input. Returns true if that line is "yes". */
bool terminal_confirm(const char *question);
/* Replaces control characters, and bytes that are not UTF-8, with '?'. Replaces the credentials in
 * a URL with '*'. */
void terminal_clean_line(char *text);
/* Like terminal_clean_line, but keeps newlines and tabs. */
void terminal_clean_lines(char *text);

#endif
