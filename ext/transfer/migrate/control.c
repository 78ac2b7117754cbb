#include "ext/transfer/migrate/control.h"

#include "base/array.h"
#include "cli/clock.h"
#include "ext/transfer/migrate/migration.h"

#include <poll.h>
#include <stdio.h>

#define CALL_TIMEOUT_MS 10000
#define PROBE_MS        1000
#define RETRY_MS        200
#define WARNING_MS      10000

void control_clone(struct control *to, const struct control *from, int stop_fd)
{
    *to = *from;
    to->client.client = NULL;
    to->client.stop_fd = stop_fd;
}

void control_close(struct control *c)
{
    retry_client_close(&c->client);
}

const char *control_live_address(struct control *c)
{
    struct pollfd stop = {.fd = c->client.stop_fd, .events = POLLIN};
    uint64_t warned_ms = clock_ms();
    for (unsigned i = 0; poll(&stop, 1, i ? RETRY_MS : 0) <= 0; i++) {
        char error[256] = "no reply to PING";
        if (c->client.addresses == 0) return "";
        const char *address = c->client.address[i % c->client.addresses];
        struct client *probe = client_connect(address, PROBE_MS, error, sizeof error);
        bool replies = probe && client_call(probe, "PING");
        client_free(probe);
        if (replies) return address;
        if (clock_ms() - warned_ms < WARNING_MS) continue;
        migrate_log("still looking for a node that replies; %s: %s", address, error);
        warned_ms = clock_ms();
    }
    return NULL;
}

static const struct client_reply *call(struct control *c, bool attached, size_t argc,
                                       const struct bytes *argv)
{
    /* The client gives up from time to time. The error that it prints then serves as a warning. */
    for (;;) {
        const struct client_reply *r =
            attached ? retry_client_call_attached(&c->client, c->run, CALL_TIMEOUT_MS, argc, argv)
                     : retry_client_call(&c->client, CALL_TIMEOUT_MS, argc, argv);
        if (c->client.stopped) return NULL;
        if (r && !retry_client_is_transient(r)) return r;
        if (r) migrate_log("still retrying: %.*s", (int)r->text.size, r->text.data);
        c->client.resends++;
    }
}

const struct client_reply *control_call(struct control *c, size_t argc, const struct bytes *argv)
{
    return call(c, false, argc, argv);
}

const struct client_reply *control_follow(struct control *c, const char *verb)
{
    return control_call(c, 3, (struct bytes[]){BYTES("SYNOD"), BYTES("FOLLOW"), bytes_str(verb)});
}

const struct client_reply *control_write(struct control *c, size_t argc, const struct bytes *argv)
{
    return call(c, true, argc, argv);
}

struct advance {
    struct bytes argv[6];
};

static struct advance advance_of(struct bytes name, struct bytes old, struct bytes next)
{
    return (struct advance){{BYTES("SYNOD"), BYTES("FOLLOW"), BYTES("ADVANCE"), name, old, next}};
}

const struct client_reply *control_advance(struct control *c, struct bytes name, struct bytes old,
                                           struct bytes next)
{
    struct advance a = advance_of(name, old, next);
    return control_write(c, COUNT_OF(a.argv), a.argv);
}

void control_append_advance(struct client *c, const char *name, struct bytes old, struct bytes next)
{
    struct advance a = advance_of(bytes_str(name), old, next);
    client_append(c, COUNT_OF(a.argv), a.argv);
}

/* The reply is ["state", state, "run", run, "sources", [[name, checkpoint, note], ...]]. */
bool control_parse_status(const struct client_reply *r, struct control_status *status)
{
    static const char *const states[] = {"off", "starting", "on", "stopping"};
    if (r->type != CLIENT_ARRAY || r->count < 6 || r->items[5].type != CLIENT_ARRAY) return false;
    *status = (struct control_status){
        .run = r->items[3].integer, .count = r->items[5].count, .sources = r->items[5].items};
    for (size_t i = 0; i < status->count; i++)
        if (status->sources[i].type != CLIENT_ARRAY || status->sources[i].count < 2) return false;
    for (status->state = CONTROL_OFF; status->state <= CONTROL_STOPPING; status->state++)
        if (bytes_equal(r->items[1].text, bytes_str(states[status->state]))) return true;
    return false;
}

bool control_status(struct control *c, struct control_status *status)
{
    const struct client_reply *r = control_follow(c, "STATUS");
    if (!r || control_parse_status(r, status)) return r != NULL;
    struct bytes why = r->type == CLIENT_ERROR ? r->text : BYTES("the reply is malformed");
    (void)cli_fail("cannot read the state of follow mode: %.*s; a migration needs a synod cluster "
                   "and a user with the @admin permission",
                   (int)why.size, why.data);
    return false;
}

struct bytes control_checkpoint(const struct control_status *status, const char *name)
{
    for (size_t i = 0; i < status->count; i++)
        if (bytes_equal(status->sources[i].items[0].text, bytes_str(name)))
            return status->sources[i].items[1].text;
    return BYTES("");
}
