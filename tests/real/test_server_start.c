/* The steps of `synod server` before it runs the node. This file replaces server_run. */
#include "test.h"

#include "base/hash.h"
#include "cli/commands.h"
#include "cli/server/config.h"

#include <sys/wait.h>
#include <unistd.h>

static int result_pipe[2];

_Noreturn void server_run(struct server_options *options)
{
    (void)options;
    uint64_t hash = hash64_keyed(BYTES("key"), 0);
    _exit(write(result_pipe[1], &hash, sizeof hash) != sizeof hash);
}

/* Returns the hash that a key has in the tables of a new server process. */
static uint64_t hash_in_new_server(void)
{
    uint64_t hash;
    assert_int_equal(pipe(result_pipe), 0);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (!pid) _exit(cmd_server(3, (char *[]){"server", "--data", "unused", NULL}));
    close(result_pipe[1]);
    assert_int_equal(read(result_pipe[0], &hash, sizeof hash), sizeof hash);
    close(result_pipe[0]);
    assert_int_equal(waitpid(pid, NULL, 0), pid);
    return hash;
}

/* A client that knows the secret can choose keys that collide in every table (base/hash.h). */
TEST(each_server_process_has_its_own_hash_secret)
{
    uint64_t first = hash_in_new_server();
    assert_int_not_equal(first, hash64_keyed(BYTES("key"), 0));
    assert_int_not_equal(first, hash_in_new_server());
}
