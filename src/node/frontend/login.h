/* Logins that a feature grants for a limited time, in exchange for a secret that is no password of
 * a user (the hook `log_in` in core/feature.h).
 *
 * When a login ends, its client first gets a chance to renew it. An AUTH that waits in the input,
 * for example behind a blocking command, counts if a feature accepts it for the same user.
 * Otherwise the commands that have arrived still run, and later ones get an error. The connection
 * closes at the latest after LOGIN_DRAIN_NS. A blocking command that has taken nothing gets no
 * reply. As at a shutdown, a command without a reply has therefore not run.
 *
 * Shortly before the end, the connection winds down (wind_down.h). Subscribers and blocked clients
 * stay until the end.
 *
 * A successful AUTH or HELLO replaces the login, RESET removes it, and a failed AUTH leaves it.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_LOGIN_H
#define SYNOD_NODE_FRONTEND_LOGIN_H

#include "node/router/window.h"

#define LOGIN_SUBJECT_SIZE 256
#define LOGIN_DRAIN_NS     (15000 * MS) /* longer than the deadline of a command */

struct login {
    int64_t ends_ms;                  /* Unix time; 0 for a login by password, which never ends */
    char subject[LOGIN_SUBJECT_SIZE]; /* who has logged in, for the audit log */
};

struct login_attempt {
    const struct io_conn *conn;
    struct bytes name, secret; /* the name is `default` if the client has sent none */
    bool is_logged_in;         /* the connection may already run commands */

    /* A feature that accepts the secret sets these. The user must be enabled. */
    struct user *user;
    struct login login;
    /* Otherwise it sets this error reply, which must not quote the secret. */
    char error[256];
    /* It may also set this, and must then call login_resume_waiting within a few seconds. The
     * client's command is then repeated. An HTTP request cannot wait, and gets the error. */
    bool must_wait;
};

/* The state of a connection whose login ends. */
struct client_login {
    struct client *client;
    struct timer timer;
    struct list link; /* in node->access.ended_logins once it winds down; otherwise unlinked */
    uint64_t winds_down_at, ends_at;
    /* Offsets among all bytes of the connection: */
    uint64_t input_end;   /* the end of the input that had arrived when the login ended */
    uint64_t renewed_end; /* the end of the last waiting AUTH that has been accepted */
    bool is_marked;       /* `input_end` is set */
    bool was_searched;    /* the input has been searched for an AUTH since the login ended */
    struct login login;
};

/* Offers the secret to all features. Returns false if none recognizes it, so that it may be a
 * password. Otherwise the results in *a are set. */
bool login_offer(struct node *n, struct login_attempt *a);
/* Repeats the commands of all clients whose attempt had to wait. */
void login_resume_waiting(struct node *n);

/* Replaces the client's login. With NULL, the client keeps its user for an unlimited time. */
void login_set(struct client *c, const struct login *login);
static inline bool login_has_ended(const struct client *c)
{
    return c->login && c->node->now >= c->login->ends_at;
}
static inline bool login_winds_down(const struct client *c)
{
    return c->login && c->node->now >= c->login->winds_down_at;
}
static inline bool login_ends_connection(const struct client *c)
{
    return login_winds_down(c) && (!c->subscriber || login_has_ended(c));
}
/* Call with the client's unconsumed input if its login has ended. May renew the login. */
void login_search_input(struct client *c, struct bytes in);
/* Returns true if the current command has arrived after the end of the login. */
static inline bool login_excludes_command(const struct client *c)
{
    return login_has_ended(c) && window_command_end(c) > c->login->input_end && !c->exec_tail;
}
/* Returns true if the current command is an AUTH that has already renewed the login. Its secret may
 * be out of date by now. */
static inline bool login_was_renewed_by_command(const struct client *c)
{
    return c->login && window_command_end(c) <= c->login->renewed_end && !c->exec_tail;
}

#endif
