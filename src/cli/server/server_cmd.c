/* synod server: parses the options and runs a node. */
#include "cli/commands.h"
#include "cli/server/config.h"
#include "base/hash.h"

#include <errno.h>
#include <string.h>
#include <sys/random.h>

int cmd_server(int argc, char **argv)
{
    uint64_t secret;
    if (getrandom(&secret, sizeof secret, 0) != sizeof secret)
        return cli_fail("cannot start the server: getrandom failed: %s; allow that system call",
                        strerror(errno));
    hash_set_secret(secret);
    struct server_options options;
    struct options_text text = {0};
    int status = server_options_parse(&options, &text, argc, argv);
    if (status == EXIT_DONE) server_run(&options);
    options_text_free(&text);
    return status;
}
