/* Tests of the command line code: options, the RESP client's parser, process
 * identity, status output and the load generator. */
#include "test.h"
#include "base/buf.h"
#include "base/prng.h"
#include "bench/load/bench_keys.h"
#include "bench/load/bench_wire.h"
#include "cli/client.h"
#include "bench/load/histogram.h"
#include "cli/options.h"
#include "cli/terminal.h"
#include "cli/local/process.h"
#include "cli/server/config.h"
#include "cli/admin/status_parse.h"
#include "cli/admin/status.h"
#include "cli/doctor/report.h"

#include <math.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

/* Parses `words` as the server's arguments, and discards the usage errors on stderr. */
static int server_parse(struct server_options *o, struct options_text *text, int count,
                        const char *const *words)
{
    char *argv[32] = {"synod server"};
    for (int i = 0; i < count; i++) argv[i + 1] = (char *)words[i];
    FILE *saved = stderr;
    stderr = fopen("/dev/null", "w");
    int status = server_options_parse(o, text, count + 1, argv);
    fclose(stderr);
    stderr = saved;
    return status;
}

#define SERVER_PARSE(o, ...)                                                                       \
    server_parse(o, &text, (int)(sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *)),          \
                 (const char *[]){__VA_ARGS__})

TEST(a_server_gets_its_defaults_from_the_listening_address)
{
    struct server_options o;
    __attribute__((cleanup(options_text_free))) struct options_text text = {0};
    assert_int_equal(SERVER_PARSE(&o, "--data", "d"), EXIT_DONE);
    assert_string_equal(o.listen, "127.0.0.1:6379");
    assert_string_equal(o.peer, "127.0.0.1:16379");
    assert_string_equal(o.http, "127.0.0.1:7379");
    /* unset: the node uses the default, or the value stored at bootstrap */
    assert_int_equal(o.groups, 0);
    assert_int_equal(o.replicas, 0);

    assert_int_equal(SERVER_PARSE(&o, "--data=d", "--listen=[::1]:7001", "--http", "[::1]:9000"),
                     EXIT_DONE);
    assert_string_equal(o.peer, "[::1]:17001");
    assert_string_equal(o.http, "[::1]:9000");
}

TEST(a_bootstrapping_node_finds_itself_among_the_seeds)
{
    struct server_options o;
    __attribute__((cleanup(options_text_free))) struct options_text text = {0};
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--listen", "localhost:7002", "--seeds",
                                  "127.0.0.1:17001,localhost:17002,127.0.0.1:17003"),
                     EXIT_DONE);
    assert_int_equal(o.seed_count, 3);
    assert_int_equal(o.own_seed, 1);
    /* peers resolve the name each time they connect */
    assert_string_equal(o.peer, "localhost:17002");
    assert_string_equal(o.bind_peer, "127.0.0.1:17002");
    assert_string_equal(o.listen, "127.0.0.1:7002");
}

TEST(a_node_announces_an_address_that_peers_can_reach)
{
    struct server_options o;
    __attribute__((cleanup(options_text_free))) struct options_text text = {0};
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--listen", "0.0.0.0:7002", "--seeds",
                                  "192.0.2.7:17002,127.0.0.1:17002,127.0.0.1:17003"),
                     EXIT_DONE);
    assert_int_equal(o.own_seed, 1); /* 192.0.2.7 is not an address of this machine */
    assert_string_equal(o.bind_listen, "0.0.0.0:7002");
    assert_string_equal(o.bind_peer, "0.0.0.0:17002");
    assert_string_equal(o.listen, "127.0.0.1:7002");
    assert_string_equal(o.peer, "127.0.0.1:17002");
    assert_int_equal(
        SERVER_PARSE(&o, "--data", "d", "--listen", "0.0.0.0:7002", "--seeds", "127.0.0.1:17001"),
        EXIT_DONE);
    assert_string_equal(o.peer, "127.0.0.1:17002");
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--listen", "127.0.0.1:7002", "--announce",
                                  "db1.example:6379"),
                     EXIT_DONE);
    assert_string_equal(o.listen, "db1.example:6379");
    assert_string_equal(o.peer, "db1.example:17002");
    assert_string_equal(o.http, "db1.example:8002");
    assert_string_equal(o.bind_listen, "127.0.0.1:7002");
}

TEST(usage_errors_and_failures_have_different_exit_statuses)
{
    struct server_options o;
    __attribute__((cleanup(options_text_free))) struct options_text text = {0};
    assert_int_equal(SERVER_PARSE(&o, "--groups", "3"), EXIT_USAGE); /* no --data */
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--groups", "0"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--groups", "99999"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--groups", "1x"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--groups"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--grouse", "1"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--io", "kqueue"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--listen", "nowhere"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--listen", "h:60000"),
                     EXIT_USAGE); /* peer port > 65535 */
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--seeds", "h:1,,h:2"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--seeds", "h:1,h:1"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "stray"), EXIT_USAGE);
    assert_int_equal(SERVER_PARSE(&o, "--data", "d", "--config", "/nonexistent"), EXIT_FAILED);
}

TEST(the_command_line_overrides_the_config_file)
{
    char path[] = "/tmp/synod-test-XXXXXX";
    int fd = mkstemp(path);
    dprintf(fd, "# a comment\n\ndata \"/some dir\"\n  groups   5\r\nread-mode quorum\nio epoll");
    close(fd);

    struct server_options o;
    __attribute__((cleanup(options_text_free))) struct options_text text = {0};
    assert_int_equal(SERVER_PARSE(&o, "--groups", "7", "--config", path), EXIT_DONE);
    assert_string_equal(o.data_dir, "/some dir");
    assert_int_equal(o.groups, 7);
    assert_int_equal(o.read_mode, SERVER_READ_QUORUM);
    assert_int_equal(o.io, SERVER_IO_EPOLL);
    unlink(path);
}

TEST(cluster_options_work_on_the_command_line_and_in_the_config_file)
{
    char path[] = "/tmp/synod-test-XXXXXX";
    int fd = mkstemp(path);
    dprintf(fd, "seeds 127.0.0.1:16379\nhold-cluster-version\nno-client-handoff yes\n"
                "restored-from-backup\ndead-node-timeout 2m\nwal-segment-size 16mb\n");
    close(fd);

    struct server_options o[2];
    __attribute__((cleanup(options_text_free))) struct options_text text = {0};
    assert_int_equal(SERVER_PARSE(&o[0], "--data", "d", "--seeds", "127.0.0.1:16379",
                                  "--hold-cluster-version", "--no-client-handoff",
                                  "--restored-from-backup", "--dead-node-timeout", "120s",
                                  "--wal-segment-size", "16"),
                     EXIT_DONE);
    assert_int_equal(SERVER_PARSE(&o[1], "--data", "d", "--config", path), EXIT_DONE);
    for (int k = 0; k < 2; k++) {
        assert_int_equal(o[k].seed_count, 1);
        assert_true(o[k].hold_cluster_version && o[k].no_client_handoff &&
                    o[k].restored_from_backup);
        assert_int_equal(o[k].dead_node_timeout_s, 120);
        assert_int_equal(o[k].wal_segment, 16u << 20);
    }
    unlink(path);
}

/* ---- units and suggestions ---- */

TEST(quantities_are_converted_to_the_unit_of_their_option)
{
    static const struct {
        const char *text;
        enum quantity_unit unit;
        uint64_t value;
    } cases[] = {
        {"0", QUANTITY_BYTES, 0},
        {"7k", QUANTITY_BYTES, 7168},
        {"256MB", QUANTITY_BYTES, 256u << 20},
        {"9223372036854775807", QUANTITY_BYTES, INT64_MAX},
        {"512", QUANTITY_MIB, 512},
        {"1.5GiB", QUANTITY_MIB, 1536},
        {"2048kb", QUANTITY_MIB, 2},
        {"2Gi", QUANTITY_MIB, 2048},
        {"512Mi", QUANTITY_MIB, 512},
        {"6M", QUANTITY_MIB, 6},
        {"6min", QUANTITY_LONG_SECONDS, 360},
        {"0", QUANTITY_MILLISECONDS, 0},
        {"250ms", QUANTITY_MILLISECONDS, 250},
        {"0.25s", QUANTITY_MILLISECONDS, 250},
        {"5m", QUANTITY_SECONDS, 300},
        {"2d", QUANTITY_SECONDS, 172800},
        {"12", QUANTITY_COUNT, 12},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char error[QUANTITY_ERROR_SIZE], text[QUANTITY_TEXT_SIZE];
        uint64_t value = 1, again = 1;
        assert_true(quantity_parse(cases[i].text, cases[i].unit, &value, error));
        assert_int_equal(value, cases[i].value);
        assert_true(quantity_parse(quantity_format(value, cases[i].unit, text), cases[i].unit,
                                   &again, error));
        assert_int_equal(again, value);
    }
}

TEST(an_invalid_quantity_is_rejected_with_its_reason)
{
    static const struct {
        const char *text;
        enum quantity_unit unit;
        const char *reason;
    } cases[] = {
        {"", QUANTITY_BYTES, "expected a size"},
        {"mb", QUANTITY_BYTES, "expected a size"},
        {"5", QUANTITY_SECONDS, "needs a unit"},
        {"30", QUANTITY_LONG_SECONDS, "needs a unit"},
        {"6M", QUANTITY_SECONDS, "months or minutes"},
        {"6M", QUANTITY_LONG_SECONDS, "months or minutes"},
        {"6m", QUANTITY_LONG_MILLISECONDS, "months or minutes"},
        {"-1", QUANTITY_SECONDS, "expected a duration"},
        {"1k", QUANTITY_COUNT, "expected a whole number"},
        {"1s", QUANTITY_BYTES, "unknown unit 's'"},
        {"1mb", QUANTITY_SECONDS, "unknown unit 'mb'"},
        {"1 mb", QUANTITY_BYTES, "unknown unit"},
        {"1.mb", QUANTITY_BYTES, "unknown unit"},
        {"1.5", QUANTITY_BYTES, "whole number of bytes"},
        {"100kb", QUANTITY_MIB, "whole number of MiB"},
        {"1500ms", QUANTITY_SECONDS, "whole number of seconds"},
        {"9223372036854775808", QUANTITY_BYTES, "too large"},
        {"9007199254740993g", QUANTITY_BYTES, "too large"},
        {"18446744073709551616", QUANTITY_BYTES, "too many digits"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char error[QUANTITY_ERROR_SIZE];
        uint64_t value = 42;
        assert_false(quantity_parse(cases[i].text, cases[i].unit, &value, error));
        assert_non_null(strstr(error, cases[i].reason));
        assert_int_equal(value, 42);
    }
}

TEST(only_a_near_name_is_suggested)
{
    static const char *const known[] = {"undrain", "drain", "list", "capacity"};
    static const char *const cases[][2] = {
        {"drian", "drain"},
        {"undrian", "undrain"},
        {"LIST", "list"},
        {"lst", "list"},
        {"cap", "capacity"},
        {"nonsense", "none"},
        {"x", "none"},
        {"", "none"},
        {"drain-drain-drain-drain-drain-drain-drain-drain-drain", "none"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct suggestion s = {.typed = bytes_str(cases[i][0])};
        for (size_t k = 0; k < sizeof known / sizeof *known; k++) suggest_offer(&s, known[k]);
        assert_string_equal(s.best ? s.best : "none", cases[i][1]);
    }
}

/* ---- the client's parser ---- */

/* Appends a random RESP2 reply to `wire`, and its expected text form to the last argument. */
static void reply_random(struct prng *r, unsigned depth, struct buf *wire,
                         struct buf *expected_text)
{
    static const char letters[] = "ab\r\n$*:\0-";
    uint64_t kind = prng_below(r, depth < 4 ? 6 : 5), size = prng_below(r, 9);
    switch (kind) {
    case 0: buf_printf(wire, "+OK%u\r\n", depth), buf_printf(expected_text, "+OK%u ", depth); break;
    case 1:
        buf_printf(wire, "-ERR %u\r\n", depth), buf_printf(expected_text, "-ERR %u ", depth);
        break;
    case 2:
        buf_printf(wire, ":-%d\r\n", (int)size + 1),
            buf_printf(expected_text, ":-%d ", (int)size + 1);
        break;
    case 3:
        buf_printf(wire, size & 1 ? "$-1\r\n" : "*-1\r\n"), buf_printf(expected_text, "nil ");
        break;
    case 4:
        buf_printf(wire, "$%d\r\n", (int)size);
        buf_printf(expected_text, "$%d ", (int)size);
        for (uint64_t i = 0; i < size; i++) {
            uint8_t c = (uint8_t)letters[prng_below(r, sizeof letters)];
            buf_u8(wire, c), buf_u8(expected_text, c);
        }
        buf_printf(wire, "\r\n");
        break;
    default:
        buf_printf(wire, "*%d\r\n", (int)size), buf_printf(expected_text, "*%d ", (int)size);
        for (uint64_t i = 0; i < size; i++) reply_random(r, depth + 1, wire, expected_text);
    }
}

static void reply_to_text(const struct client_reply *r, struct buf *expected_text)
{
    switch (r->type) {
    case CLIENT_STATUS:
        buf_printf(expected_text, "+%.*s ", (int)r->text.size, (const char *)r->text.data);
        break;
    case CLIENT_ERROR:
        buf_printf(expected_text, "-%.*s ", (int)r->text.size, (const char *)r->text.data);
        break;
    case CLIENT_INTEGER: buf_printf(expected_text, ":%d ", (int)r->integer); break;
    case CLIENT_NIL: buf_printf(expected_text, "nil "); break;
    case CLIENT_BULK:
        buf_printf(expected_text, "$%zu ", r->text.size);
        buf_append_bytes(expected_text, r->text);
        break;
    case CLIENT_ARRAY:
        buf_printf(expected_text, "*%zu ", r->count);
        for (size_t i = 0; i < r->count; i++) reply_to_text(&r->items[i], expected_text);
    }
}

TEST(a_reply_truncated_at_any_byte_is_incomplete)
{
    struct prng r;
    prng_init(&r, 3);
    for (int round = 0; round < 300; round++) {
        struct buf wire = {0}, expected_text = {0}, actual = {0};
        struct client_arrays *arrays = NULL;
        struct client_reply reply;
        reply_random(&r, 0, &wire, &expected_text);

        size_t step = wire.size > 2000 ? 37 : 1;
        for (size_t cut = 0; cut < wire.size; cut += step) {
            uint8_t *copy = malloc(
                cut ? cut : 1); /* exactly this size, so that a sanitizer detects an overrun */
            memcpy(copy, wire.data, cut);
            assert_int_equal(client_parse(bytes_of(copy, cut), &reply, &arrays), 0);
            assert_null(arrays);
            free(copy);
        }
        assert_int_equal(client_parse(buf_bytes(&wire), &reply, &arrays), wire.size);
        reply_to_text(&reply, &actual);
        assert_true(bytes_equal(buf_bytes(&expected_text), buf_bytes(&actual)));
        client_arrays_free(&arrays);
        buf_deinit(&wire), buf_deinit(&expected_text), buf_deinit(&actual);
    }
}

TEST(garbage_and_hostile_lengths_are_refused)
{
    static const char *const bad[] = {
        "\r\n",         "hello\r\n",        "$x\r\n", "$-2\r\n", "$99999999999\r\n",
        "*-2\r\n",      "*99999999999\r\n", ":\r\n",  ":1x\r\n", "$1\r\nabc\r\n",
        "*1\r\n%0\r\n",
    };
    struct client_arrays *arrays = NULL;
    struct client_reply reply;
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        assert_int_equal(client_parse(bytes_str(bad[i]), &reply, &arrays), -1);
        assert_null(arrays);
    }
    /* A plausible array length must not allocate memory before the elements arrive. The limit is
     * skipped under ASan, whose own mappings exceed it. */
#ifndef __SANITIZE_ADDRESS__
    struct rlimit old, tight;
    assert_int_equal(getrlimit(RLIMIT_AS, &old), 0);
    tight = old;
    tight.rlim_cur = 1u << 30;
    assert_int_equal(setrlimit(RLIMIT_AS, &tight), 0);
#endif
    assert_int_equal(client_parse(BYTES("*60000000\r\n:1\r\n"), &reply, &arrays), 0);
#ifndef __SANITIZE_ADDRESS__
    assert_int_equal(setrlimit(RLIMIT_AS, &old), 0);
#endif

    struct prng r;
    prng_init(&r, 4);
    for (int round = 0; round < 20000; round++) {
        static const char alphabet[] = "$*:+-\r\n0123456789a";
        uint8_t text[24];
        size_t size = prng_below(&r, sizeof text);
        for (size_t i = 0; i < size; i++)
            text[i] = (uint8_t)alphabet[prng_below(&r, sizeof alphabet - 1)];
        int64_t used = client_parse(bytes_of(text, size), &reply, &arrays);
        assert_in_range(used + 1, 0, size + 1);
        client_arrays_free(&arrays);
    }
}

/* ---- processes ---- */

TEST(a_recycled_process_number_is_never_taken_for_the_old_process)
{
    pid_t pid = fork();
    if (pid == 0) {
        execlp("sleep", "sleep", "60", NULL);
        _exit(1);
    }
    struct process p, other;
    assert_true(process_identify(pid, &p));
    /* Wait until the exec has finished. During an exec a process has no arguments, so it matches
     * any argument. */
    for (int i = 0; i < 1000 && (!process_alive(&p, "60") || process_alive(&p, "61")); i++)
        usleep(1000);
    assert_true(process_alive(&p, "60"));
    assert_false(process_alive(&p, "61"));

    other = p;
    other.start++;
    assert_false(process_alive(&other, "60"));
    assert_int_equal(process_open(&other, "60"), -1);
    assert_int_equal(process_open(&p, "61"), -1);

    int fd = process_open(&p, "60");
    assert_true(fd >= 0);
    assert_false(process_wait(fd, pid, 0));
    assert_int_equal(process_signal(fd, SIGKILL), 0);
    assert_true(process_wait(fd, pid, 10000));
    assert_false(process_alive(&p, "60"));
    close(fd);
    assert_int_equal(waitpid(pid, NULL, WNOHANG), -1); /* reaped */
}

TEST(a_pid_file_reads_back_as_written)
{
    char path[] = "/tmp/synod-test-XXXXXX";
    close(mkstemp(path));
    struct process p = {1234, 567890123456789}, q = {0};
    assert_false(process_file_read(path, &q)); /* empty */
    assert_int_equal(process_file_write(path, &p), 0);
    assert_true(process_file_read(path, &q));
    assert_int_equal(q.pid, p.pid);
    assert_true(q.start == p.start);
    unlink(path);
    assert_false(process_file_read(path, &q));
}

/* ---- status ---- */

/* Converts ' to " so that the JSON in the tests is readable. The caller frees the result. */
static char *json_of(const char *text)
{
    char *json = strdup(text);
    for (char *c = json; *c; c++)
        if (*c == '\'') *c = '"';
    return json;
}

#define CLUSTER "{'cluster':{'id':'x','version':'1','epoch':1,'state':'degraded','self':1},"

TEST(a_malformed_status_is_an_error)
{
    static const char *const bad[] = {
        "", "[]", "{}", "{'cluster':1,'nodes':2,'groups':3}", CLUSTER "'nodes':[],'groups':7}",
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        char error[256] = "", *json = json_of(bad[i]);
        assert_null(status_parse(bytes_str(json), error, sizeof error));
        assert_true(strlen(error) > strlen("the node's status cannot be read: "));
        free(json);
    }
}

/* Returns the output of status_print for a JSON status. The caller frees the result. */
static char *printed_status(const char *readable)
{
    char *json = json_of(readable), *text = NULL, error[256];
    size_t size;
    FILE *out = open_memstream(&text, &size);
    json_t *o = status_parse(bytes_str(json), error, sizeof error);
    assert_non_null(o);
    status_print(out, o);
    fclose(out);
    json_decref(o);
    free(json);
    return text;
}

TEST(a_status_is_printed_with_a_summary)
{
    char *text = printed_status(
        CLUSTER
        "'nodes':[{'id':1,'address':'127.0.0.1:7001','peer':'p','zone':'z','status':'up','up':true,"
        "'age_ms':0,'leads':1,'follows':0,'disk_bytes':1500000000,'wal_bytes':1,"
        "'disk_free_bytes':2,'memory_bytes':3,'uptime_s':4,'io':'epoll'}],"
        "'groups':[{'id':0,'slots':[[0,8191],[9000,9000]],'leader':1,'chosen':57,'replicas':["
        "{'node':1,'role':'leader','applied':57,'lag':0},"
        "{'node':2,'role':'follower','applied':50,'lag':7}]},"
        "{'id':1,'slots':[],'leader':0,'chosen':0,'replicas':[]}]}");
    assert_non_null(strstr(text, "1.5 GB"));
    assert_non_null(strstr(text, "0-8191,9000"));
    assert_non_null(strstr(text, "1:leader  2:7"));
    assert_non_null(strstr(text, "1 of 1 nodes up, 1 of 2 groups have a leader, largest lag 7"));
    free(text);
}

TEST(a_table_fits_its_cells_and_shows_control_characters_as_text)
{
    char *text = printed_status(
        CLUSTER
        "'nodes':[{'id':1,'address':'a:1','zone':'a\\u001b[2Jb','status':'up','up':true,'witness':"
        "true},"
        "{'id':20000,'address':7,'keys':1234567890}],'groups':[{'slots':[[1],7],'replicas':[1]}]}");
    assert_non_null(
        strstr(text, "\n node  address  zone    state     leads  follows        keys  "));
    assert_non_null(
        strstr(text, "\n    1  a:1      a?[2Jb  up            -        -           -  "));
    assert_non_null(
        strstr(text, "\n20000  7        -       -             -        -  1234567890  "));
    assert_non_null(strstr(text, "  witness\n"));
    free(text);
}

/* A transaction that two groups report counts once, in its most advanced state. */
TEST(transactions_are_counted_once)
{
    char *text = printed_status(
        CLUSTER
        "'nodes':[],'groups':["
        "{'id':0,'slots':[],'leader':1,'chosen':0,'replicas':[],'transactions':["
        "{'id':'1.2.3','state':'prepared','age_ms':20},{'id':'1.2.4','state':'open','age_ms':3}]},"
        "{'id':1,'slots':[],'leader':1,'chosen':0,'replicas':[],'transactions':["
        "{'id':'2.2.4','state':'in doubt','age_ms':7100},"
        "{'id':'1.2.3','state':'decided','age_ms':19}]}]}");
    assert_non_null(strstr(text, "cross-group transactions: 1 open, 0 prepared, 1 in doubt, 1 "
                                 "committed and finishing; the oldest, 2.2.4, began 7.1 s ago\n"));
    free(text);
}

#define FIGURES                                                                                    \
    "'zone':'z','age_ms':0,'leads':1,'follows':0,'disk_bytes':1,'wal_bytes':1,"                    \
    "'disk_free_bytes':2,'memory_bytes':3,'uptime_s':4,'io':'epoll'}"

TEST(a_learner_without_a_leader_is_not_catching_up)
{
    char *text = printed_status(
        CLUSTER "'nodes':[],'groups':[{'id':3,'slots':[],'leader':0,'chosen':57,'target':[5],"
                "'replicas':[{'node':5,'role':'learner','applied':0,'lag':57}]}]}");
    assert_non_null(strstr(text, "5  waiting, because the group has no leader\n"));
    free(text);
}

TEST(a_learner_that_lacks_keys_is_not_about_to_vote)
{
    char *text = printed_status(
        CLUSTER "'nodes':[],'groups':[{'id':3,'slots':[],'leader':1,'chosen':57,'target':[5],"
                "'replicas':[{'node':5,'role':'learner','applied':57,'lag':0,'rebuild':'x'}]}]}");
    assert_non_null(strstr(text, "5  waiting, because the new replica lacks some keys\n"));
    free(text);
}

TEST(a_move_shows_its_source_target_and_progress)
{
    char *text = printed_status(
        CLUSTER
        "'nodes':[{'id':1,'address':'a:1','status':'draining','up':true," FIGURES ","
        "{'id':2,'address':'a:2','status':'up','up':true," FIGURES ","
        "{'id':3,'address':'a:3','status':'down','up':false," FIGURES ","
        "{'id':4,'address':'a:4','status':'dead','up':false," FIGURES "],"
        "'groups':[{'id':3,'slots':[[0,8191]],'leader':1,'chosen':57,'target':[2,5],'replicas':["
        "{'node':1,'role':'leader','applied':57,'lag':0},"
        "{'node':2,'role':'follower','applied':57,'lag':0},"
        "{'node':5,'role':'learner','applied':0,'lag':57,'snapshot_percent':40,"
        "'snapshot_bytes':2000000,'snapshot_ms':4000}]},"
        "{'id':4,'slots':[[8192,16383]],'leader':2,'chosen':1,'splits_at':9000,'replicas':[]}]}");
    assert_non_null(strstr(text, "group 3: 1 -> 5  snapshot [########------------] 40 %, 2.0 MB "
                                 "sent, about 6 s\n"));
    assert_non_null(strstr(text, "group 4: splits at slot 9000\n"));
    assert_non_null(strstr(text, "node 1 is draining: 1 replicas left\n"));
    assert_non_null(strstr(text, "node 4 is dead and its replicas were rebuilt; `synod node remove "
                                 "4` removes it from the cluster\n"));
    assert_non_null(strstr(text, "2 of 3 nodes up (not counting dead nodes), 2 of 2 groups "
                                 "have a leader, largest lag 57, 2 moves in progress\n"));
    free(text);
}

TEST(the_zones_of_a_status_are_a_table_with_their_round_trip_times)
{
    char *text = printed_status(
        "{'cluster':{'id':'x','version':'1','epoch':1,'state':'degraded','self':1,'zones':{"
        "'survive':'zone','leader_zones':'auto','leader_order':['east'],'list':["
        "{'name':'east','nodes':2,'nodes_up':2,'leads':4,'groups_at_risk':3,'rtt_us':[200,70000]},"
        "{'name':'europe-west','nodes':1,'nodes_up':0,'rtt_us':[70000,0]}]}},"
        "'nodes':[],'groups':[]}");
    assert_non_null(
        strstr(text, "zone         nodes up  leads  groups at risk  rtt:      east europe-west\n"
                     "east           2 of 2      4               3          0.2 ms     70.0 ms\n"
                     "europe-west    0 of 1      0               0         70.0 ms           -\n"
                     "settings: survive zone, leader-zones auto (now east)\n"));
    free(text);
}

TEST(the_doctor_takes_the_detail_of_an_obstacle_to_a_split_from_any_node)
{
    struct survey_node node[2] = {{.id = 1}, {.id = 2}};
    struct survey s = {.node = {&node[0], &node[1]}, .count = 2, .viewer = &node[0]};
    struct report r = {&s};
    for (int i = 0; i < 2; i++) {
        node[i].contact = CONTACT_ANSWERED;
        node[i].part[PART_FINDINGS] =
            json_pack("{s[{ssssssss}]}", "findings", "id", "split-keys", "check", "sharding",
                      "severity", "warning", "detail", i ? "MSET a b" : "");
    }
    report_collect(&r);
    size_t found = 0;
    for (size_t i = 0; i < r.count; i++) found += strcmp(r.entry[i].detail, "MSET a b") == 0;
    assert_int_equal(found, 1);
    report_free(&r);
    for (int i = 0; i < 2; i++) json_decref(node[i].part[PART_FINDINGS]);
}

TEST(status_advises_no_removal_of_a_replaced_node)
{
    char *text = printed_status(
        CLUSTER "'nodes':[{'id':3,'address':'a:3','status':'dead','replaced_by':4," FIGURES ","
                "{'id':4,'address':'a:3','status':'up'," FIGURES "],'groups':[]}");
    assert_non_null(strstr(text, "node 3 was replaced by node 4, and is removed automatically\n"));
    assert_null(strstr(text, "synod node remove"));
    free(text);
}

TEST(a_move_that_only_adds_or_only_removes_a_replica_is_shown)
{
    char *text = printed_status(
        CLUSTER
        "'nodes':[],'groups':[{'id':2,'slots':[],'leader':1,'chosen':1,'target':[2,3],'replicas':["
        "{'node':1,'role':'leader','applied':1,'lag':0},"
        "{'node':2,'role':'down','votes':true,'applied':1,'lag':0},"
        "{'node':3,'role':'down','votes':false,'applied':0,'lag':-1}]},"
        "{'id':0,'slots':[],'leader':1,'chosen':1,'target':[1],'replicas':["
        "{'node':1,'role':'leader','applied':1,'lag':0},"
        "{'node':2,'role':'follower','applied':1,'lag':0}]},"
        "{'id':1,'slots':[],'leader':1,'chosen':1,'target':[1,2],'replicas':["
        "{'node':1,'role':'leader','applied':1,'lag':0}]}]}");
    assert_non_null(strstr(text, "group 2: 1 -> 3  waiting, because that node is down\n"));
    assert_non_null(strstr(text, "group 0: 2 leaves\n"));
    assert_non_null(strstr(text, "group 1: + 2  not started yet\n"));
    free(text);
}

/* ---- the load generator ---- */

static int order_u64(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

TEST(quantiles_agree_with_a_sorted_array_within_the_step)
{
    enum { VALUES = 5000 };
    static uint64_t value[VALUES];
    struct histogram *h = calloc(1, sizeof *h);
    struct prng r;
    prng_init(&r, 5);
    for (size_t i = 0; i < VALUES; i++) {
        value[i] = prng_u64(&r) >> prng_below(&r, 64);
        histogram_add(h, value[i]);
    }
    qsort(value, VALUES, sizeof *value, order_u64);

    static const double share[] = {0.001, 0.5, 0.9, 0.99, 0.999, 1};
    for (size_t i = 0; i < sizeof share / sizeof *share; i++) {
        uint64_t exact = value[(size_t)(share[i] * VALUES + 0.999999) - 1],
                 found = histogram_quantile(h, share[i]);
        assert_true(found >= exact && found - exact <= exact / 64);
    }
    assert_true(histogram_quantile(h, 1) == value[VALUES - 1]);
    free(h);
}

TEST(an_empty_histogram_has_only_zeros)
{
    struct histogram *h = calloc(1, sizeof *h);
    assert_int_equal(histogram_quantile(h, 0.5), 0);
    free(h);
}

/* Feeds `text` to the parser, both whole and byte by byte. Both must produce the results in
 * `expected`: o for success, e for an error reply, x for a protocol error. */
static void expect_results(const struct bench_wire *start, struct bytes text, const char *expected)
{
    for (size_t step = 1; step <= text.size; step += text.size - 1) {
        struct bench_wire w = *start;
        struct buf out = {0};
        struct bytes error;
        char actual[32] = "";
        size_t at = 0, end = 0, used;
        while (end < text.size) {
            end = end + step < text.size ? end + step : text.size;
            enum bench_result h;
            do {
                h = bench_wire_decode(&w, bytes_of(text.data + at, end - at), &used, &out, &error);
                at += used;
                if (h == BENCH_OK || h == BENCH_ERROR || h == BENCH_BAD)
                    strcat(actual, h == BENCH_OK ? "o" : h == BENCH_ERROR ? "e" : "x");
            } while (h != BENCH_MORE && h != BENCH_BAD);
            if (h == BENCH_BAD) break;
        }
        assert_string_equal(actual, expected);
        buf_deinit(&out);
    }
}

TEST(the_load_generator_counts_an_operation_at_its_reply)
{
    struct bench_wire w = {0};
    struct buf out = {0};
    for (int i = 0; i < 6; i++) bench_wire_encode(&w, &out, BENCH_GET, BYTES("k"), BYTES(""));
    expect_results(&w, BYTES("$3\r\na\r\n\r\n$-1\r\n:7\r\n-ERR no\r\n+OK\r\n$0\r\n\r\n"), "oooeoo");
    expect_results(&w, BYTES("+OK\r\n*1\r\n"), "ox");
    buf_deinit(&out);
}

TEST(a_write_with_wait_is_done_when_enough_replicas_have_it)
{
    struct bench_wire w = {.wait_replicas = 2};
    struct buf out = {0};
    for (int i = 0; i < 4; i++) bench_wire_encode(&w, &out, BENCH_SET, BYTES("k"), BYTES("v"));
    expect_results(&w, BYTES("+OK\r\n:2\r\n+OK\r\n:1\r\n-ERR no\r\n:2\r\n+OK\r\n-ERR no\r\n"),
                   "oeee");
    buf_deinit(&out);
}

TEST(a_transfer_succeeds_only_if_the_exec_reply_has_no_error)
{
    struct bench_wire w = {0};
    struct buf out = {0};
    for (int i = 0; i < 5; i++) bench_wire_transfer(&w, &out, BYTES("a"), BYTES("b"), BYTES("7"));
    struct bytes one = BYTES("*1\r\n$5\r\nMULTI\r\n*3\r\n$6\r\nDECRBY\r\n$1\r\na\r\n$1\r\n7\r\n"
                             "*3\r\n$6\r\nINCRBY\r\n$1\r\nb\r\n$1\r\n7\r\n*1\r\n$4\r\nEXEC\r\n");
    assert_int_equal(out.size, 5 * one.size);
    assert_memory_equal(out.data, one.data, one.size);
#define QUEUED "+OK\r\n+QUEUED\r\n+QUEUED\r\n"
    expect_results(&w,
                   BYTES(QUEUED "*2\r\n:-7\r\n:7\r\n" QUEUED "-TXNABORT no\r\n"
                                "-ERR no\r\n-ERR no\r\n+QUEUED\r\n-EXECABORT no\r\n" QUEUED
                                "*2\r\n-ERR no\r\n:7\r\n" QUEUED "*-1\r\n"),
                   "oeeee");
    expect_results(&w, BYTES(QUEUED "*2\r\n:x\r\n"), "x");
    expect_results(&w, BYTES("*2\r\n"), "x");
    buf_deinit(&out);
}

TEST(keys_follow_the_requested_distribution)
{
    static const double zipf[] = {0, 0.5, 0.99};
    enum { KEYS = 1000, DRAWS = 200000 };
    uint32_t *seen = calloc(KEYS, sizeof *seen);
    for (size_t z = 0; z < sizeof zipf / sizeof *zipf; z++) {
        struct prng random;
        struct bench_keys k;
        double share[2], sum[2] = {0};
        prng_init(&random, 1);
        bench_keys_init(&k, KEYS, zipf[z]);
        memset(seen, 0, KEYS * sizeof *seen);
        for (int i = 0; i < DRAWS; i++) seen[bench_keys_draw(&k, &random)]++;
        for (int i = 0; i < KEYS; i++) sum[i < 100] += pow(i + 1, -zipf[z]);
        share[0] = sum[1] / (sum[0] + sum[1]), share[1] = 0;
        for (int i = 0; i < 100; i++) share[1] += seen[i] / (double)DRAWS;
        assert_true(fabs(share[0] - share[1]) < 0.02);
    }
    free(seen);
}

TEST(a_transfer_picks_a_different_account_with_the_same_tag)
{
    static const uint64_t count[] = {2, 3, 9, 10, 25, 10000};
    for (size_t c = 0; c < sizeof count / sizeof *count; c++) {
        struct prng random;
        struct bench_keys k;
        prng_init(&random, 1);
        bench_keys_init(&k, count[c], 0.99);
        for (int i = 0; i < 1000; i++) {
            uint64_t from = bench_keys_draw(&k, &random);
            uint64_t to = bench_keys_tagged(&k, from, &random);
            uint64_t any = bench_keys_other(&k, from, &random);
            assert_true(from < count[c] && to < count[c] && any < count[c]);
            assert_true(to != from && any != from);
            assert_int_equal(bench_keys_tag(&k, to), bench_keys_tag(&k, from));
        }
    }
}

TEST(messages_lose_control_characters_and_credentials)
{
    static const char *const cases[][2] = {
        {"\033[1m\r\n\t\177", "?[1m????"},
        {"\302\233 \233 \300\233 \340\202\233 \342\202", "?? ? ?? ??? ??"},
        {"caf\303\251 \342\202\254", "caf\303\251 \342\202\254"},
        {"not 'redis://me:p/@w@host' or rediss://:x@h",
         "not 'redis://*******@host' or rediss://**@h"},
        {"a redis:// URL, s3://bucket, @admin", "a redis:// URL, s3://bucket, @admin"}};
    char text[80];
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        terminal_clean_line(strcpy(text, cases[i][0]));
        assert_string_equal(text, cases[i][1]);
    }
    terminal_clean_lines(strcpy(text, "a\r\n\tb"));
    assert_string_equal(text, "a?\n\tb");
}
