/* Prints the fixed parts of the completion scripts for bash and zsh on standard output.
 *
 * The two parts enclose the rows of a `case` statement in the shell function _synod_lookup. Each
 * command prints its own rows from its option table (options.c). A row sets `words_` to the
 * candidates for one of these keys; without candidates, the shell completes file names:
 *
 *   'synod node'            the first argument
 *   'synod node --'         an option, before a subcommand is known
 *   'synod node drain --'   an option of this subcommand
 *   'synod node --at'       the value of this option; a flag has no row */
#ifndef SYNOD_CLI_COMPLETION_H
#define SYNOD_CLI_COMPLETION_H

#include <stdbool.h>

void completion_print_head(bool zsh);
void completion_print_tail(bool zsh);

#endif
