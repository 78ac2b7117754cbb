/* Ensures that all nodes of a cluster map keys to hash slots by the same colocation rules
 * (ring/colocation.h).
 *
 * An initial node takes the rules from its options or from its backup, and a joining node takes
 * them from the cluster map. Each saves them in its identity file before it knows any group, so it
 * never computes a slot without them. Nodes compare their rules in HELLO and refuse to communicate
 * if they differ. */
#include "node/cluster/cluster.h"
#include "node/cluster/restored.h"

#include <stdio.h>

/* The option agrees with the rules if applying it to them changes nothing. This test does not
 * depend on the default rules, which a later release may extend. */
static bool option_agrees(const struct node *n, const struct colocation *rules, char *error,
                          size_t error_size)
{
    struct colocation edited = *rules;
    if (!n->config.colocate) return true;
    if (!colocation_edit(&edited, bytes_str(n->config.colocate), error, error_size)) return false;
    if (strcmp(edited.text, rules->text) == 0) return true;
    snprintf(error, error_size,
             "--colocate cannot change the rules of an existing cluster; remove the option, or "
             "import the data into a new cluster. This cluster's rules are: %s",
             colocation_name(rules));
    return false;
}

bool colocation_bootstrap(struct node *n, char *error, size_t error_size)
{
    const struct node_config *c = &n->config;
    struct colocation *rules = &n->identity.colocation;
    if (n->identity.restored)
        return restored_colocation(n, rules, error, error_size) &&
               option_agrees(n, rules, error, error_size);
    return colocation_init(rules, c->colocate, error, error_size);
}

bool colocation_resume(struct node *n, char *error, size_t error_size)
{
    const struct identity *id = &n->identity;
    if (!id->node) return true; /* colocation_adopt checks the option */
    return option_agrees(n, &id->colocation, error, error_size);
}

bool colocation_adopt(struct node *n, struct bytes rows)
{
    struct colocation rules = {0};
    struct ring_row row;
    char error[512];
    for (struct reader r = reader_of(rows); reader_remaining(&r) && !r.bad;)
        if (ring_row_decode(reader_blob(&r), &row) && row.type == RING_ROW_COLOCATION)
            rules = row.colocation;
    if (!option_agrees(n, &rules, error, sizeof error)) {
        node_fatal(n, "cannot join: %s", error);
        return false;
    }
    n->identity.colocation = rules;
    return true;
}

bool colocation_accepts_peer(struct node *n, struct io_conn *c, const struct wire_hello *h)
{
    const struct colocation *rules = &n->identity.colocation;
    char text[512];
    if (bytes_equal(h->colocation, bytes_str(rules->text))) return true;
    snprintf(text, sizeof text,
             "nodes %u and %u have different colocation rules; start all initial nodes with the "
             "same --colocate option. Node %u has: %s",
             h->node, n->identity.node, n->identity.node, colocation_name(rules));
    refusal_put(io_conn_out(c), REFUSAL_OTHER, text);
    if (handshake_may_warn(n))
        node_log(n, LOG_LEVEL_WARN, "rejected the peer connection from %s: %s", c->peer, text);
    return false;
}
