/* Enables the mutant (planted bug) whose number is in SYNOD_MUTANT, before this program's tests
 * run. */
#include "base/mutant.h"

#include <stdlib.h>

int mutant_active;

__attribute__((constructor)) static void plant(void)
{
    const char *number = getenv("SYNOD_MUTANT");
    mutant_active = number ? atoi(number) : 0;
}
