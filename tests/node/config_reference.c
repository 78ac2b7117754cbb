/* Prints the table of CONFIG parameters, from which tools/reference generates a part of
 * docs/reference/configuration.md. */
#include "node/frontend/frontend.h"

#include <stdio.h>

int main(void)
{
    struct buf table = {0};
    config_describe(&table);
    fwrite(table.data, 1, table.size, stdout);
    buf_deinit(&table);
    return 0;
}
