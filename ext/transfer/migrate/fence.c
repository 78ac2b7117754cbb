#include "ext/transfer/migrate/fence.h"

#define REPLICAS_MAX 64 /* For each master. */

static bool read_setting(struct client *c, const char *name, int64_t *value)
{
    const struct client_reply *r = client_call(c, "CONFIG GET %s", name);
    return r && r->count == 2 && bytes_to_i64(r->items[1].text, value);
}

bool fence_read(struct client *c, struct fence_settings *s)
{
    return read_setting(c, "min-replicas-to-write", &s->replicas) &&
           read_setting(c, "min-replicas-max-lag", &s->lag_s);
}

void fence_append_write(struct client *c, struct fence_settings s)
{
    client_appendf(c, "CONFIG SET min-replicas-to-write %lld min-replicas-max-lag %lld",
                   (long long)s.replicas, (long long)s.lag_s);
}

bool fence_write(struct client *c, struct fence_settings s)
{
    fence_append_write(c, s);
    return client_reply_is(client_wait(c), CLIENT_STATUS, "OK");
}

static void add_address(struct buf *addresses, const char address[OPTION_ADDRESS_MAX])
{
    for (size_t at = 0; at < addresses->size; at += OPTION_ADDRESS_MAX)
        if (strcmp((const char *)addresses->data + at, address) == 0) return;
    buf_append(addresses, address, OPTION_ADDRESS_MAX);
}

/* ROLE replies ["master", offset, [[host, port, offset], ...]]. A migration's link has no port. */
void fence_list_replicas(struct client *master, struct buf *addresses)
{
    const struct client_reply *r = client_call(master, "ROLE");
    for (size_t i = 0; r && r->count == 3 && i < r->items[2].count && i < REPLICAS_MAX; i++) {
        const struct client_reply *replica = &r->items[2].items[i];
        char address[OPTION_ADDRESS_MAX] = "";
        int64_t port;
        if (replica->count >= 2 && bytes_to_i64(replica->items[1].text, &port) &&
            source_join_address(replica->items[0].text, port, address))
            add_address(addresses, address);
    }
}
