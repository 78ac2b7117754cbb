/* Who may be a client: `requirepass` and `protected-mode`, as Redis has them. What a stranger may
 * ask is the gate's to say (redis/gate.h). */
#include "node/front/front.h"

bool auth_check(struct client *c, struct bytes user, struct bytes password, struct reply *out)
{
    struct bytes right = buf_bytes(&c->node->password); /* none: any is as good, as with nopass */
    if ((!right.size || proof_same(password, right)) && bytes_equal(user, BYTES("default")))
        return c->known = true;
    reply_error(out, "WRONGPASS invalid username-password pair or user is disabled.");
    return false;
}

const char *auth_refusal(const struct node *n, const struct io_conn *conn)
{
    if (n->client_count >= n->config.clients_max) return "ERR max number of clients reached";
    if (!n->config.protected_mode || n->password.size || io_is_loopback(conn->peer)) return NULL;
    return "DENIED synod is in protected mode: without a password it serves clients of its own "
           "machine only. Start it with --requirepass; or, on a network that you trust, with "
           "--protected-mode no";
}
