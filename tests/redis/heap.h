/* Measures how many bytes are allocated at a time through base/mem.h, in a program with one thread.
 * The program must be linked with --wrap for each function that heap.c wraps. */
#ifndef SYNOD_TESTS_REDIS_HEAP_H
#define SYNOD_TESTS_REDIS_HEAP_H

#include <stddef.h>

void heap_mark(void);
/* Returns the peak number of allocated bytes since heap_mark, minus the number at that call. */
size_t heap_peak(void);

#endif
