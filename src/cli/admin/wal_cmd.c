/* synod log: prints or checks the write-ahead log of a stopped node, without changing it. */
#include "cli/commands.h"
#include "cli/key_options.h"
#include "crypto/keyring.h"
#include "host/host.h"
#include "store/wal.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static const char usage[] =
    "usage: synod log dump DIR              Print each record of a node's write-ahead log\n"
    "       synod log check DIR             Print only a summary and any damage\n\n"
    "DIR is the data directory of a stopped node. Exits with 1 if the log is corrupt.\n";

static void print_line(void *ctx, const char *text)
{
    (void)ctx;
    puts(text);
}

static int print_log(const char *dir, const struct key_source *source, bool dump)
{
    char error[512];
    struct master_keys *masters;
    struct keyring *keyring;
    if (access(dir, R_OK | X_OK) != 0)
        return cli_fail("cannot read the data directory '%s': %s", dir, strerror(errno));
    struct host *host =
        host_new(&(struct host_options){.data_dir = dir, .read_only = true, .backend = HOST_EPOLL},
                 error, sizeof error);
    if (!host) return cli_fail("%s", error);
    if (!key_source_load(source, &masters, error, sizeof error) ||
        !wal_load_keyring(host_io(host), masters, &keyring, error, sizeof error)) {
        host_free(host);
        return cli_fail("%s", error);
    }
    int damage = wal_print(host_io(host), keyring, dump, print_line, NULL);
    keyring_free(keyring);
    host_free(host);
    return damage == 2 ? EXIT_FAILED : EXIT_DONE;
}

int cmd_log(int argc, char **argv)
{
    struct key_source source = {0};
    const struct option table[] = {KEY_OPTIONS(source), {0}};
    int arg_count;
    const struct options options = {usage, table, .subcommands = "dump check"};
    int status = options_parse(&options, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count != 2) return cli_usage(argv[0], "%s takes one data directory", argv[1]);
    return print_log(argv[2], &source, strcmp(argv[1], "dump") == 0);
}
