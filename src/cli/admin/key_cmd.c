/* synod key: creates master keys for encryption at rest, shows their ids, and decrypts a
 * node's rescue password. */
#include "cli/commands.h"
#include "cli/key_options.h"
#include "cli/server/rescue_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <jansson.h>
#include <stdio.h>
#include <unistd.h>

static const char usage[] =
    "usage: synod key generate [FILE]       Write a new master key to FILE, or print it\n"
    "       synod key list [options]        Print the id of each given master key\n"
    "       synod key rescue DIR [options]  Print the rescue password of the node in DIR\n\n"
    "A master key encrypts a node's data and its backups. Without the key, nobody can read\n"
    "them, so keep a copy in a safe place. FILE must not exist.\n";

/* Makes a new file's name durable. */
static bool sync_directory_of(const char *path)
{
    char copy[PATH_MAX];
    snprintf(copy, sizeof copy, "%s", path);
    int fd = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool synced = fd >= 0 && fsync(fd) == 0;
    if (fd >= 0) close(fd);
    return synced;
}

static int write_new_file(const char *path, struct bytes text)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return cli_fail("cannot create the key file %s: %s; name a new file in a directory that "
                        "you can write",
                        path, strerror(errno));
    errno = ENOSPC; /* for a short write */
    bool written = write(fd, text.data, text.size) == (ssize_t)text.size && fsync(fd) == 0 &&
                   sync_directory_of(path);
    int cause = errno;
    close(fd);
    if (written) return EXIT_DONE;
    unlink(path);
    return cli_fail("cannot write the key file %s: %s; check the disk", path, strerror(cause));
}

static int generate(const char *path)
{
    struct crypto_random random = crypto_system_random();
    struct crypto_key key;
    char line[2 * CRYPTO_KEY_BYTES + 1];
    key_source_forbid_core_dumps();
    random.fill(random.ctx, &key, sizeof key);
    for (size_t i = 0; i < CRYPTO_KEY_BYTES; i++) snprintf(line + 2 * i, 3, "%02x", key.bytes[i]);
    line[sizeof line - 1] = '\n';
    if (path) return write_new_file(path, bytes_of(line, sizeof line));
    fwrite(line, 1, sizeof line, stdout);
    return EXIT_DONE;
}

static int list(const char *command, const struct key_source *source, bool as_json)
{
    struct master_keys *m;
    char error[512];
    uint64_t id;
    if (!key_source_load(source, &m, error, sizeof error)) return cli_fail("%s", error);
    if (!m) return cli_usage(command, "pass --encryption-key-file or --encryption-key-command");
    json_t *keys = as_json ? json_array() : NULL;
    for (uint32_t i = 0; master_keys_id_at(m, i, &id); i++) {
        if (as_json)
            json_array_append_new(
                keys,
                json_pack("{s:o, s:b}", "id", json_sprintf("%016" PRIx64, id), "current", i == 0));
        else
            printf("%016" PRIx64 " %s\n", id, i ? "decrypts only" : "current");
    }
    if (as_json) cli_print_json(keys);
    master_keys_free(m);
    return EXIT_DONE;
}

static int rescue(const char *dir, const struct key_source *source)
{
    char path[PATH_MAX], file[512], password[RESCUE_PASSWORD_CHARS + 1], error[512];
    struct master_keys *m;
    snprintf(path, sizeof path, "%s/" RESCUE_FILE, dir);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t size = fd < 0 ? -1 : read(fd, file, sizeof file);
    int cause = errno;
    if (fd >= 0) close(fd);
    if (size < 0)
        return cli_fail("cannot read %s: %s; name the data directory of a running node, as the "
                        "user that runs it",
                        path, strerror(cause));
    if (!key_source_load(source, &m, error, sizeof error)) return cli_fail("%s", error);
    bool decoded =
        rescue_file_decode(m, bytes_of(file, (size_t)size), password, error, sizeof error);
    master_keys_free(m);
    if (!decoded) return cli_fail("%s", error);
    puts(password);
    return EXIT_DONE;
}

int cmd_key(int argc, char **argv)
{
    struct key_source source = {0};
    bool as_json = false;
    const struct option table[] = {KEY_OPTIONS(source), OPTION_JSON(as_json), {0}};
    int count;
    static const struct option_rule rules[] = {
        {KEY_OPTION_NAMES, "list rescue"},
        {"--json", "list"},
        {0},
    };
    const struct options options = {usage, table, .subcommands = "generate list rescue",
                                    .rules = rules};
    int status = options_parse(&options, argc, argv, &count);
    if (status != EXIT_DONE) return status;
    if (strcmp(argv[1], "generate") == 0)
        return count > 2 ? cli_usage(argv[0], "generate takes one file name at most")
                         : generate(count == 2 ? argv[2] : NULL);
    if (strcmp(argv[1], "list") == 0)
        return count > 1 ? cli_usage(argv[0], "list takes no arguments, only options")
                         : list(argv[0], &source, as_json);
    return count != 2 ? cli_usage(argv[0], "rescue takes one data directory")
                      : rescue(argv[2], &source);
}
