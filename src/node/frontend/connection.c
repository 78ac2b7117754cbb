/* Operations that other modules perform on a client, outside the flow of commands and replies in
 * client.c. */
#include "node/frontend/frontend.h"
#include "node/core/hosts.h"

#include <stdio.h>
#include <stdlib.h>

static struct address address_for(const struct client *c, const char *plain)
{
    struct address a = {""};
    const char *port = strrchr(plain, ':');
    if (port)
        snprintf(a.text, sizeof a.text, "%.*s:%d", (int)(port - plain), plain,
                 atoi(port + 1) + (c->conn->tls ? c->node->config.tls_port_offset : 0));
    return a;
}

struct address client_address_of(const struct client *c, uint16_t node)
{
    return address_for(c, node_client_address(c->node, node));
}

struct address client_host_address_of(const struct client *c, uint16_t node)
{
    return address_for(c, hosts_address(c->node, node).text);
}

void client_close_async(struct client *c, const char *why)
{
    c->closing = true;
    c->close_reason = why;
    c->node->clients.tick_at = 0;
    /* close it before any more work is done for it */
    timer_set(&c->node->timers, &c->node->loop.tick_timer, 0);
}

/* Some clients, such as ioredis, ignore a failed SELECT and continue in the previous database. The
 * error is therefore the last reply on the connection. */
bool client_may_select(struct client *c, int64_t db, struct reply *out)
{
    const struct node *n = c->node;
    if (db >= 0 && db < node_databases(n)) return true;
    reply_errorf(
        out,
        "ERR DB index is out of range: the highest is %d (--databases); closing the connection so "
        "that no command runs in the wrong database",
        node_databases(n) - 1);
    c->closing = true;
    return false;
}

struct client *client_by_id(struct node *n, uint64_t id)
{
    return map_get(&n->clients.by_id, id);
}

/* A client id has the node id in bits 37 to 52, and a sequence number below. JavaScript's numbers
 * are exact up to 2^53. */
#define ID_SEQUENCE_BITS 37
/* Sequence numbers are reserved on disk in blocks, so that a restarted node does not repeat them.
 * Each start reserves a block, and identity.client_id_blocks counts the further ones. */
#define ID_BLOCK (1ull << 20)

static uint64_t next_sequence(struct node *n)
{
    uint64_t last_block = (n->identity.incarnation + n->identity.client_id_blocks) * ID_BLOCK;
    if (!n->clients.last_id) n->clients.last_id = last_block;
    /* The other half of the block lasts far longer than the write takes. */
    if (n->clients.last_id >= last_block + ID_BLOCK / 2) {
        n->identity.client_id_blocks++;
        identity_save_async(n);
    }
    return ++n->clients.last_id;
}

uint64_t client_new_id(struct node *n)
{
    uint64_t node = n->identity.node, id;
    /* All nodes have the id 0 until they have joined, so they start at random numbers. */
    uint64_t offset = node ? 0 : n->identity.history.id[0];
    do id = node << ID_SEQUENCE_BITS | (next_sequence(n) + offset) % (1ull << ID_SEQUENCE_BITS);
    while (!id || client_by_id(n, id));
    return id;
}
