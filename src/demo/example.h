/* Files that come with synod. */
#ifndef SYNOD_DEMO_EXAMPLE_H
#define SYNOD_DEMO_EXAMPLE_H

#include <limits.h>
#include <stdbool.h>

#define EXAMPLE_PATH_MAX (PATH_MAX + 128)

/* The file examples/NAME: in the source tree, seen from where we are or from the program in
 * build/src/cli, or where it was installed. False: it is in neither. */
bool example_find(const char *name, char path[EXAMPLE_PATH_MAX]);

/* Writes the path of `name`, relative to the directory of this program, to `path`. Returns false if
 * no such readable file exists. */
bool path_beside_program(const char *name, char path[EXAMPLE_PATH_MAX]);

#endif
