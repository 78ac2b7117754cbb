/* The server side of the web console (docs/reference/http.md).
 *
 * The console has no data of its own. Its pages send Redis commands, and each request runs them on
 * a new in-memory client connection. Rights, limits and the audit log therefore apply exactly as on
 * the client port.
 *
 *   console.c           the checks of a request, static files, and the endpoints
 *   console_session.c   tokens
 *   console_batch.c     runs the commands of one request
 *   console_json.c      converts commands from JSON, and replies to JSON
 *   console_reports.c   reports for SYNOD GATHER
 *
 * Threading: everything runs on the event loop. */
#ifndef SYNOD_EXT_CONSOLE_CONSOLE_H
#define SYNOD_EXT_CONSOLE_CONSOLE_H

#include "node/core/feature.h"
#include "node/frontend/client_bus.h"
#include "node/frontend/http_service.h"
#include "node/frontend/login.h"

#include <jansson.h>

#define CONSOLE_TOKEN_SIZE      64                  /* hexadecimal digits */
#define CONSOLE_REPLY_BYTES_MAX HTTP_TICK_BYTES_MAX /* of all replies to one request, in RESP */

struct console_batch;

EXTENSION_DECLARE(features, console_feature);
#define FEATURE_CONSOLE FEATURE_ID(console_feature)

/* ---- console.c ---- */
/* Writes a response whose body is the JSON text `body`. */
void console_respond(struct io_conn *conn, const char *status, struct bytes body);
void console_respond_error(struct io_conn *conn, const char *status, const char *text);

/* ---- console_session.c ---- */
/* Starts a session for `u` and returns its token, or NULL if there is no source of randomness. The
 * token is valid until the next call. With `implicit`, the user has sent no password, and the token
 * works only on connections that need none for that user. */
const char *console_session_begin(struct node *n, const struct user *u, bool implicit);
/* Returns the login of a valid token's session. It is all zeros until the caller sets it, and the
 * session then ends with it. */
struct login *console_session_login(struct node *n, struct bytes token);
/* Returns the user of a token. Returns NULL if the token is unknown or has expired, or if the user
 * has been deleted or disabled, or has other passwords than at the login. */
struct user *console_session_user(struct node *n, const struct io_conn *conn, struct bytes token);
void console_session_end(struct node *n, struct bytes token);
void console_sessions_free(struct node *n);
/* Counts a poll, and returns false if the node gets more than a few open pages explain. There must
 * be a session. */
bool console_sessions_admit_poll(struct node *n);

/* ---- console_batch.c ---- */
/* Prepares to run `count` commands, which `input` holds in RESP, as user `u`. Takes over `input`.
 * With `is_poll`, they stay out of the slow log. Returns NULL after writing an error response to
 * `http`. */
struct console_batch *console_batch_new(struct node *n, struct io_conn *http, struct user *u,
                                        uint8_t db, struct buf *input, size_t count, bool is_poll);
/* Advances the batch. Returns true once it has written its response. Call it in each tick.
 * *bytes_left is the size of the replies that the caller still permits to be converted to JSON. A
 * response is deducted from it, or else waits for the next tick. */
bool console_batch_poll(struct console_batch *b, size_t *bytes_left);
/* Gives a new batch the subject and the end of its session. */
void console_batch_set_login(struct console_batch *b, const struct login *login);
/* Makes a new batch end at its first error reply, which discards an open transaction. */
void console_batch_stop_at_error(struct console_batch *b);
/* Frees the batch. This cancels unfinished commands as a client's disconnection does. */
void console_batch_free(struct console_batch *b);

/* ---- console_json.c ---- */
/* Returns an upper bound on the number of values in a JSON text, without parsing it. */
size_t console_count_json_values(struct bytes text);
/* Appends the JSON array `commands` to `out` in RESP. Returns NULL, or a static error text. */
const char *console_commands_from_json(const json_t *commands, struct buf *out);
/* Returns true if the pages poll with this command, whose first two words are joined as in
 * "synod|status". */
bool console_polls_with(const char *name);
/* Returns true if the JSON array `commands` consists of one such command. */
bool console_is_poll(const json_t *commands);
/* Appends the first reply of *in, which must be complete, to `out` as JSON, and advances *in. */
void console_reply_to_json(struct bytes *in, struct buf *out);

/* ---- console_reports.c ---- */
extern const struct gather_report console_reports[];

#endif
