/* Helpers shared by the administration commands: they choose a node to connect to, send it a
 * command, print errors, and wait until a node is drained or removed. All of them block. */
#ifndef SYNOD_CLI_REQUEST_H
#define SYNOD_CLI_REQUEST_H

#include "cli/options.h"
#include "cli/client.h"
#include "cli/admin/status_parse.h"

/* Defines the --at option, which selects the node that an administration command connects to, as an
 * entry of an option table. `address` is the char[OPTION_ADDRESS_MAX] that receives the value. */
#define ADMIN_OPTION_AT(address)                                                                   \
    {                                                                                              \
        "at", OPTION_ADDRESS, address,                                                             \
            .value = "HOST:PORT", .variable = "SYNOD_AT",                                          \
            .help = "The client address of any node. Default: SYNOD_AT, then a running node of "   \
                    "the cluster in ./synod-data, then 127.0.0.1:7001, then 127.0.0.1:6379."       \
    }

/* Connects to the address `at`. If `at` is NULL or empty, tries the running nodes of the local test
 * cluster in ./synod-data, then 127.0.0.1:7001, then 127.0.0.1:6379. Returns NULL after printing an
 * error. */
struct client *admin_connect(const char *at);

/* Sends one command, and retries it for up to three seconds while the reply is TRYAGAIN. Returns
 * the reply, which may be an error and is valid until the next call on `c`. Returns NULL after
 * printing an error if the connection fails. */
const struct client_reply *admin_call(struct client *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Sends one command whose reply matters only as success or failure, and retries it for up to three
 * seconds while the reply is TRYAGAIN. Returns EXIT_DONE, or EXIT_FAILED after printing an
 * error. */
int admin_call_ok(struct client *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Prints an error reply on stderr, without its leading error code, and returns EXIT_FAILED. */
int admin_report_error(const struct client_reply *r);

/* Fetches the status of the cluster's nodes and groups into *o, reconnecting for up to ten seconds
 * if the connection fails. Reconnecting replaces the connection *c, possibly with NULL. The caller
 * releases *o. Returns false after printing an error. */
bool admin_fetch_status(struct client **c, const char *at, json_t **o);

/* Returns the node's reply to SYNOD STATUS (cli/admin/status.h), which the caller releases. Returns
 * NULL after printing an error. */
json_t *admin_status_json(struct client *c);
/* Prints one member of that reply, such as "nodes", as JSON. Returns an exit status. */
int admin_print_status_member(struct client *c, const char *name);

/* Waits until all replicas have moved off the node, and shows a progress bar. Returns EXIT_DONE, or
 * EXIT_FAILED after printing an error. */
int admin_wait_until_drained(struct client **c, const char *at, int64_t node);
/* Removes the node from the cluster. A node that is down is first declared dead, and the function
 * shows a progress bar until its replicas are rebuilt on other nodes. Returns EXIT_DONE, or
 * EXIT_FAILED after printing an error. */
int admin_remove_node(struct client **c, const char *at, int64_t node);

#endif
