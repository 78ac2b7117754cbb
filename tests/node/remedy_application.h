/* An application that keeps sending one command, for the tests of remedies (remedy.h). */
#ifndef SYNOD_TESTS_NODE_REMEDY_APPLICATION_H
#define SYNOD_TESTS_NODE_REMEDY_APPLICATION_H

#include "remedy.h"

static struct application {
    struct client *client[3]; /* it uses those that are not NULL */
    const char *format;       /* of its command, which may use a counter twice */
    int per_s, sent;
} app;

static inline void run_application(struct remedy *r)
{
    for (int i = 0; i < app.per_s; i++, app.sent++)
        client_sendf(app.client[0], app.format, app.sent, app.sent);
    cluster_run(r->c, 1000);
    buf_clear(&app.client[0]->got);
}

static inline struct client *login(struct remedy *r)
{
    struct client *k = client_open(r->c, 0);
    client_check(k, "AUTH ann pw", "+OK\r\n");
    return k;
}

static inline void start(struct remedy *r, int per_s, const char *format)
{
    remedy_start(r, 1);
    remedy_call(r, "ACL SETUSER ann on >pw ~* &* +@all -@admin");
    app = (struct application){{login(r)}, format, .per_s = per_s};
    r->load = run_application;
}

static inline void spread_hot_key(struct remedy *r)
{
    start(r, 1500, "GET popular");
    remedy_await(r, 20);
    assert_non_null(strstr(r->text, "\"popular\""));
    remedy_follow(r, "Spread the data over several keys");
    app.format = "GET popular:%d";
}

#endif
