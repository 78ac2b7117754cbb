/* synod explain: runs one command under TRACE and draws its path through the cluster. */
#include "base/mem.h"
#include "cli/client.h"
#include "cli/commands.h"
#include "cli/options.h"
#include "cli/request.h"
#include "cli/terminal.h"
#include "cli/admin/trace_diagram.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char usage[] =
    "usage: synod explain [options] COMMAND [ARGUMENT ...]\n\n"
    "Runs one command, including its writes, and draws its path as a sequence diagram. For\n"
    "one group, the diagram shows the Paxos round. For several groups (try MSET a 1 b 2), it\n"
    "shows the phases of two-phase commit. \"* on disk: 1,3\" marks a log entry that is\n"
    "durable on nodes 1 and 3. Times at other nodes are estimates, because each node has its\n"
    "own clock.\n";

static void print_reply(const struct client_reply *r, int depth)
{
    switch (r->type) {
    case CLIENT_INTEGER: printf("(integer) %lld\n", (long long)r->integer); break;
    case CLIENT_NIL: puts("(nil)"); break;
    case CLIENT_ARRAY:
        if (r->count == 0) puts("(empty)");
        for (size_t i = 0; i < r->count; i++) {
            printf("%*s%zu) ", depth * 3, "", i + 1);
            print_reply(&r->items[i], depth + 1);
        }
        break;
    default:
        if (r->type == CLIENT_ERROR) printf("(error) ");
        terminal_print_value(r->text);
    }
}

static void print_path(const struct client_reply *r, const char *name, bool as_text)
{
    SCOPED_BUF diagram = {0};
    if (!as_text && trace_diagram_draw(r, name, &diagram))
        fwrite(diagram.data, 1, diagram.size, stdout);
    else
        for (size_t i = 0; i + 1 < r->count; i++) {
            struct bytes line = (as_text ? &r->items[i] : client_field(&r->items[i], "text"))->text;
            terminal_print_value(line);
        }
}

static int explain(struct client *c, bool as_text, int argc, char **argv)
{
    size_t count = 0;
    struct bytes *args = mem_alloc(((size_t)argc + 2) * sizeof *args);
    args[count++] = BYTES("TRACE");
    if (!as_text) args[count++] = BYTES("FIELDS");
    for (int i = 0; i < argc; i++) args[count++] = bytes_str(argv[i]);
    client_append(c, count, args);
    mem_free(args);
    const struct client_reply *r = client_wait(c);
    if (!r) return cli_fail("%s", client_error(c));
    if (r->type != CLIENT_ARRAY || r->count == 0) {
        print_reply(r, 0);
        return r->type == CLIENT_ERROR ? EXIT_FAILED : EXIT_DONE;
    }
    print_path(r, argv[0], as_text);
    printf("reply: ");
    print_reply(&r->items[r->count - 1], 0);
    return EXIT_DONE;
}

int cmd_explain(int argc, char **argv)
{
    char at[OPTION_ADDRESS_MAX] = "";
    bool as_text = false;
    const struct option table[] = {
        ADMIN_OPTION_AT(at),
        {"text", OPTION_FLAG, &as_text,
         .help = "Print the node's detailed trace instead of the diagram."},
        {0},
    };
    int arg_count;
    int status = options_parse(&(struct options){usage, table, .stop_at_positional = true}, argc,
                               argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count == 0)
        return cli_usage(argv[0], "missing argument: the command to run, such as SET a 1");

    struct client *c = admin_connect(at);
    if (!c) return EXIT_FAILED;
    status = explain(c, as_text, arg_count, argv + 1);
    client_free(c);
    return status;
}
