/* The sandboxed processes that parse dumps may die at any time, for example for lack of memory. */
#include "test.h"

#include "ext/transfer/import/dump_reader.h"
#include "ext/transfer/migrate/value_digest.h"

#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <unistd.h>

/* The commands exceed a pipe's buffer, so the parser cannot finish before it is killed. */
TEST(a_dump_whose_parser_is_killed_fails_instead_of_ending)
{
    struct dump_reader d;
    enum dump_event event;
    SCOPED_BUF file = buf_copy(BYTES("REDIS0003"));
    for (int i = 0; i < 500000; i++) buf_append_bytes(&file, BYTES("\0\1k\1v"));
    buf_u8(&file, 0xff);
    int fd = memfd_create("dump", 0);
    assert_int_equal(write(fd, file.data, file.size), file.size);
    assert_true(dump_reader_start(&d, fd, "dump", (struct rdb_options){0}));
    while ((event = dump_reader_next(&d)) != DUMP_FAILED) {
        assert_int_not_equal(event, DUMP_DONE);
        if (event == DUMP_CHECKED) assert_int_equal(kill(d.pid, SIGKILL), 0);
        if (event == DUMP_NOTHING) (void)poll(&(struct pollfd){d.fd, POLLIN}, 1, -1);
    }
    assert_non_null(strstr(d.error, "exited early"));
    dump_reader_close(&d);
}

TEST(a_digest_whose_process_is_killed_is_an_error)
{
    struct digester d;
    struct value_digest digest;
    char error[SOURCE_ERROR_MAX];
    assert_true(digester_open(&d, error));
    assert_int_equal(kill(d.pid, SIGKILL), 0);
    assert_false(digester_receive(&d, &digest, error));
    assert_non_null(strstr(error, "has exited"));
    digester_close(&d);
}
