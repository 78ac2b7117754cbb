/* Starts, takes over and abandons a migration on synod's side. */
#include "cli/migrate/migration.h"

#include <stdio.h>

/* Returns `r` if it is a reply other than an error. */
static const struct client_reply *expect(const struct client_reply *r, const char *action)
{
    if (!r || r->type != CLIENT_ERROR) return r;
    (void)cli_fail("cannot %s: %.*s", action, (int)r->text.size, r->text.data);
    return NULL;
}

/* Takes the reply of START or TAKEOVER. */
static bool take_run(struct control *c, const struct client_reply *r)
{
    if (!expect(r, "put synod into follow mode")) return false;
    c->run = r->integer;
    return true;
}

static bool begin_run(struct control *c, const char *verb)
{
    return take_run(c, control_follow(c, verb));
}

static const struct client_reply *select_database(struct control *c, unsigned database)
{
    char number[16];
    (void)snprintf(number, sizeof number, "%u", database);
    return control_call(c, 2, (struct bytes[]){BYTES("SELECT"), bytes_str(number)});
}

/* Returns the number of keys in all databases, or -1. */
static int64_t count_keys(struct control *c)
{
    int64_t keys = 0;
    for (unsigned database = 0;;) {
        uint64_t resends = c->client.resends;
        const struct client_reply *r = select_database(c, database);
        if (database && client_reply_failed(r, "ERR")) return select_database(c, 0) ? keys : -1;
        if (!expect(r, "count synod's keys")) return -1;
        r = expect(control_call(c, 1, (struct bytes[]){BYTES("DBSIZE")}), "count synod's keys");
        if (!r) return -1;
        /* A new connection has database 0 selected. */
        if (c->client.resends == resends) keys += r->integer, database++;
    }
}

static bool check_empty(struct control *c)
{
    int64_t keys = count_keys(c);
    if (keys < 0) return false;
    const struct client_reply *r =
        control_call(c, 2, (struct bytes[]){BYTES("FUNCTION"), BYTES("LIST")});
    if (!expect(r, "list synod's functions")) return false;
    if (keys == 0 && r->count == 0) return true;
    (void)cli_fail("synod already has keys or functions, and a migration deletes all of them; pass "
                   "--replace to accept that, or use an empty cluster");
    return false;
}

bool follow_mode_enter(struct control *c, const struct migrate_options *options)
{
    struct control_status status;
    if (!control_status(c, &status)) return false;
    if (status.state == CONTROL_ON) return begin_run(c, "TAKEOVER");
    /* --replace does not override this, because a service manager may repeat the old command. */
    if (status.state == CONTROL_STOPPING || (status.state == CONTROL_OFF && status.count)) {
        (void)cli_fail("this cluster has already been promoted and may have newer data than the "
                       "source; to migrate again, first run `synod migrate --abandon`");
        return false;
    }
    if (status.state == CONTROL_OFF && !options->replace && !check_empty(c)) return false;
    return begin_run(c, "START");
}

bool follow_mode_renew(struct control *c, bool *is_over)
{
    struct control_status status;
    if (!control_status(c, &status)) return false;
    *is_over = status.state == CONTROL_OFF || status.state == CONTROL_STOPPING;
    if (*is_over) return false;
    if (status.run != c->run) {
        (void)cli_fail("another `synod migrate` has taken over or abandoned this migration");
        return false;
    }
    const struct client_reply *r = control_follow(c, "TAKEOVER");
    *is_over = client_reply_failed(r, "NOTFOLLOWING");
    return !*is_over && take_run(c, r);
}

bool follow_mode_forget(struct control *c)
{
    struct control_status status;
    bool good;
    while ((good = control_status(c, &status)) && status.count) {
        struct buf name = buf_copy(status.sources[0].items[0].text);
        struct buf old = buf_copy(status.sources[0].items[1].text);
        const struct bytes argv[] = {BYTES("SYNOD"),   BYTES("FOLLOW"), BYTES("ADVANCE"),
                                     buf_bytes(&name), buf_bytes(&old), BYTES("")};
        const struct client_reply *r = control_write(c, 6, argv);
        buf_deinit(&name), buf_deinit(&old);
        if (!client_reply_failed(r, "CHECKPOINT") && !expect(r, "delete a checkpoint"))
            return false;
    }
    return good;
}

bool follow_mode_empty(struct control *c)
{
    const struct bytes keys[] = {BYTES("FLUSHALL")},
                       functions[] = {BYTES("FUNCTION"), BYTES("FLUSH")};
    uint64_t resends = c->client.resends;
    bool is_over = false;
    if (!expect(control_write(c, 1, keys), "delete synod's keys") ||
        !expect(control_write(c, 2, functions), "delete synod's functions"))
        return false;
    /* A resent deletion may still be in flight, and must not hit the new copy. */
    if (c->client.resends == resends || follow_mode_renew(c, &is_over)) return true;
    if (is_over) (void)cli_fail("follow mode was turned off while the migration started");
    return false;
}

bool follow_mode_abandon(struct control *c)
{
    struct control_status status;
    if (!control_status(c, &status)) return false;
    if (status.state == CONTROL_OFF && status.count == 0) return true;
    if (status.state == CONTROL_STOPPING && !expect(control_follow(c, "STOP"), "end follow mode"))
        return false;
    /* Checkpoints can be deleted only in follow mode. */
    return begin_run(c, status.state == CONTROL_ON ? "TAKEOVER" : "START") &&
           follow_mode_forget(c) && expect(control_follow(c, "STOP"), "end follow mode");
}
