/* Tests of the sequence diagrams that `synod explain` draws from TRACE replies. */
#include "test.h"

#include "cli/admin/trace_diagram.h"

#include "node/replica/replica.h"

/* Checks the diagram for a trace whose lines have these fields, and whose command replies OK. The
 * fields are separated by tabs (node/replica/trace.c). */
static void expect_diagram(const char *name, const char *const *lines, const char *picture)
{
    SCOPED_BUF text = {0}, wire = {0}, out = {0};
    struct client_arrays *arrays = NULL;
    struct client_reply r;
    for (; *lines; lines++) buf_printf(&text, "%s\n", *lines);
    trace_put_lines(&(struct reply){&wire, 2}, TRACE_FIELDS, buf_bytes(&text), BYTES("+OK\r\n"));
    assert_int_equal(client_parse(buf_bytes(&wire), &r, &arrays), wire.size);
    assert_true(trace_diagram_draw(&r, name, &out));
    buf_u8(&out, 0);
    assert_string_equal((const char *)out.data, picture);
    client_arrays_free(&arrays);
}

#define PHASE(name, sent, more) "\tstep=phase\tphase=" name "\tsent_us=" #sent more
#define REQUEST(name, group, sent, replied, label)                                                 \
    PHASE(name, sent, "\tgroup=" #group "\treplied_us=" #replied "\tlabel=" label)
#define GROUP(group, leader) "\tstep=group\tgroup=" #group "\tleader=" #leader
#define STEP(step, at, node) "\tstep=" step "\tat_us=" #at "\tnode=" #node "\tposition=22"

TEST(a_transaction_over_two_groups_is_drawn)
{
    static const char *const lines[] = {"\tstep=transaction\tnode=2",
                                        GROUP(15, 3),
                                        GROUP(3, 1),
                                        "a heading",
                                        PHASE("TRY", 1.0, "\tlabel=first"),
                                        REQUEST("LOCK", 15, 10.4, 260.0, "locked"),
                                        REQUEST("LOCK", 3, 12.0, 130.0, "locked"),
                                        PHASE("EVALUATE", 261.0, "\tlabel=evaluated"),
                                        REQUEST("PREPARE", 15, 280.0, 2700.0, "prepared"),
                                        "\tstep=entry\tchosen_us=2310.0\tnodes=1,3",
                                        REQUEST("PREPARE", 3, 281.0, 1780.0, "prepared"),
                                        REQUEST("DECIDE", 15, 2710.0, 3600.0, "committed"),
                                        PHASE("ANSWER", 3601.0, ""),
                                        REQUEST("FINISH", 3, 3620.0, 5020.0, "applied"),
                                        "\tstep=total\treplied_us=3601.0\tfinished_us=5021.9",
                                        NULL};
    expect_diagram(
        "MSET", lines,
        "        ms  client         node 2                   group 15                   group 3\n"
        "                         coordinator              node 3 leads              node 1 leads\n"
        "      0.00     |-- MSET ----->|                         |                         |\n"
        "      0.01     |              |-- LOCK ---------------->|                         |\n"
        "      0.01     |              |-- LOCK ------------------------------------------>|\n"
        "      0.13     |              |<---------------------------------------- locked --|\n"
        "      0.26     |              |<-------------- locked --|                         |\n"
        "      0.26     |              | evaluates               |                         |\n"
        "      0.28     |              |-- PREPARE ------------->|                         |\n"
        "      0.28     |              |-- PREPARE --------------------------------------->|\n"
        "      1.78     |              |<-------------------------------------- prepared --|\n"
        "      2.65     |              |                         | * on disk: 1,3          |\n"
        "      2.70     |              |<------------ prepared --|                         |\n"
        "      2.71     |              |-- DECIDE -------------->|                         |\n"
        "      3.60     |              |<----------- committed --|                         |\n"
        "      3.60     |<------- OK --|                         |                         |\n"
        "      3.62     |              |-- FINISH ---------------------------------------->|\n"
        "      5.02     |              |<--------------------------------------- applied --|\n"
        "replied after 3.60 ms; all groups finished after 5.02 ms\n"
        "(* on disk: the nodes that have made this log entry durable)\n");
}

TEST(a_retry_and_a_request_without_a_reply_are_drawn)
{
    static const char *const lines[] = {
        "\tstep=transaction\tnode=1",
        GROUP(0, 1),
        PHASE("TRY", 1.0, "\tlabel=first"),
        REQUEST("LOCK", 0, 10.0, 20.0, "locked"),
        PHASE("EVALUATE", 20.0, ""),
        REQUEST("PREPARE", 0, 30.0, 90.0, "TXNLOST"),
        PHASE("TRY", 91.0, "\tlabel=again\tresult=2, as transaction 1.1.2"),
        PHASE("FINISH", 92.0, "\tgroup=0"),
        "... and 3 more steps\tstep=note",
        "\tstep=total\treplied_us=50.0\ttimed_out_us=70.0",
        NULL};
    expect_diagram("RENAME", lines,
                   "        ms  client         node 1                    group 0\n"
                   "                         coordinator              node 1 leads\n"
                   "      0.00     |-- RENAME --->|                         |\n"
                   "      0.01     |              |-- LOCK ---------------->|\n"
                   "      0.02     |              |<-------------- locked --|\n"
                   "      0.02     |              | evaluates               |\n"
                   "      0.03     |              |-- PREPARE ------------->|\n"
                   "      0.09     |              |<------------- TXNLOST --|\n"
                   "      0.09     === try 2, as transaction 1.1.2 ==========\n"
                   "      0.09     |              |-- FINISH -------------->|\n"
                   "... and 3 more steps\n"
                   "replied after 0.05 ms; the trace timed out after 0.07 ms\n");
}

TEST(groups_that_do_not_fit_are_counted)
{
    static const char *const lines[] = {"\tstep=transaction\tnode=1",
                                        GROUP(0, 1),
                                        GROUP(1, 1),
                                        GROUP(2, 0),
                                        GROUP(3, 1),
                                        GROUP(4, 1),
                                        GROUP(5, 1),
                                        GROUP(6, 1),
                                        REQUEST("HOLDS", 4, 10.0, 20.0, "held"),
                                        REQUEST("HOLDS", 6, 11.0, 12.0, "held"),
                                        REQUEST("HOLDS", 0, 12.0, 2100.0, "held"),
                                        NULL};
    expect_diagram(
        "MGET", lines,
        "        ms  client         node 1       group 0      group 1      group 2      group 3\n"
        "                         coordinator node 1 leads node 1 leads   no leader  node 1 leads\n"
        "      0.00     |-- MGET ----->|            |            |            |            |\n"
        "      0.01     |              |-- HOLDS -->|            |            |            |\n"
        "      2.10     |              |<--- held --|            |            |            |\n"
        "3 more groups are not drawn\n");
}

TEST(a_forwarded_set_is_drawn)
{
    static const char *const lines[] = {"\tstep=route\tnode=2\tleader=1\tgroup=15",
                                        STEP("evaluate", 3.0, 1),
                                        STEP("propose", 5.0, 1),
                                        STEP("accept", 6.0, 2),
                                        STEP("accept", 6.0, 3),
                                        STEP("on-disk", 700.0, 1),
                                        STEP("on-disk", 650.0, 3),
                                        STEP("chosen", 701.0, 1),
                                        STEP("release", 720.0, 1),
                                        "\tstep=total\treplied_us=820.0",
                                        NULL};
    expect_diagram(
        "SET", lines,
        "        ms  client         node 2                    node 1                    node 3\n"
        "                          forwards               leads group 15                replica\n"
        "      0.00     |-- SET ------>|                         |                         |\n"
        "      0.00     |              |-- forwarded ----------->|                         |\n"
        "      0.05     |              |                         | evaluates               |\n"
        "      0.06     |              |                         | proposes 22             |\n"
        "      0.06     |              |<-------------- Accept --|                         |\n"
        "      0.06     |              |                         |-- Accept -------------->|\n"
        "      0.70     |              |                         |<------------- on disk --|\n"
        "      0.75     |              |                         | * on disk               |\n"
        "      0.75     |              |                         | * chosen, applied       |\n"
        "      0.77     |              |<------------------ OK --|                         |\n"
        "      0.82     |<------- OK --|                         |                         |\n"
        "replied after 0.82 ms\n");
}

TEST(a_reply_that_is_not_a_trace_is_not_drawn)
{
    struct client_reply items[3] = {{.type = CLIENT_BULK, .text = BYTES("transaction over")},
                                    {.type = CLIENT_BULK, .text = BYTES("hash: slot")},
                                    {.type = CLIENT_NIL}};
    struct client_reply r = {.type = CLIENT_ARRAY, .items = items, .count = 3};
    struct buf out = {0};
    assert_false(trace_diagram_draw(&r, "GET", &out));
    r = (struct client_reply){.type = CLIENT_ERROR, .text = BYTES("ERR no")};
    assert_false(trace_diagram_draw(&r, "GET", &out));
    assert_int_equal(out.size, 0);
}
