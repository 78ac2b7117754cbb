/* The last reply of a node that crashes while it evaluates a client's command.
 *
 * Without it, the command looks like any other whose leader died: a forwarding node or a client
 * library resends it to the next leader, which crashes too. So the signal handler tries to reply
 * with an error. The error's claim that nothing changed is true, because writes leave a node only
 * at the end of a loop iteration. This is best effort: it needs an idle socket and a crash on the
 * event loop's thread. */
#ifndef SYNOD_NODE_ROUTER_LAST_REPLY_H
#define SYNOD_NODE_ROUTER_LAST_REPLY_H

/* Callbacks for the crash signal handler (base/crash.h). Each tries to send an error reply for the
 * command that was running when the node crashed, so that the command is not resent. */
void last_reply_to_request(void *request); /* a struct request that is being evaluated */
/* Called from the crash signal handler: tries to send an error reply to `client`, a struct client
 * whose running command has no entry in its reply queue yet. */
void last_reply_to_client(void *client);

#endif
