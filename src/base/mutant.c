/* The linker includes this file only in programs that have mutants. */
#include "base/mutant.h"

#include <stdlib.h>

const char *mutant_active = "";

__attribute__((constructor)) static void mutant_select(void)
{
    const char *name = getenv("SYNOD_MUTANT");
    if (name) mutant_active = name;
}
