/* Locates the files that the demo needs: the examples and the server program. These functions have
 * no state and may be called from any thread. */
#ifndef SYNOD_DEMO_EXAMPLE_H
#define SYNOD_DEMO_EXAMPLE_H

#include <limits.h>
#include <stdbool.h>

#define EXAMPLE_PATH_MAX (PATH_MAX + 128)

/* Writes the path of examples/`name` to `path`. Searches the working directory first, and then the
 * parent of this program's directory. Returns false if the file is in neither place. */
bool example_find(const char *name, char path[EXAMPLE_PATH_MAX]);

/* Writes the path of `name`, relative to the directory of this program, to `path`. Returns false if
 * no such readable file exists. */
bool path_beside_program(const char *name, char path[EXAMPLE_PATH_MAX]);

#endif
