/* The settings of a connection under which one of its commands runs. They are copied from the
 * client once, and travel with the command to wherever it is evaluated. */
#ifndef SYNOD_NODE_WIRE_CALLER_H
#define SYNOD_NODE_WIRE_CALLER_H

#include <stdbool.h>
#include <stdint.h>

/* The form in which a client gets the steps of a command (node/replica/trace.c). */
enum trace_form : uint8_t { TRACE_NONE, TRACE_TEXT, TRACE_FIELDS };

/* Whether a connection's commands keep their order over several groups (guarantee G6). Only the
 * first is sent to other nodes before CALLER_ORDER_CLUSTER_VERSION. */
enum caller_order : uint8_t { CALLER_ORDER_OF_CLUSTER, CALLER_ORDER_WAIVED, CALLER_ORDER_KEPT };
constexpr uint8_t CALLER_ORDER_CLUSTER_VERSION = 28;

struct caller {
    uint32_t user_id;      /* its ACL user (redis/acl/users.h); 0 for the node itself */
    uint32_t follow_epoch; /* of a migration (redis/command/follow.h); otherwise 0 */
    uint8_t db;            /* the database in which the command starts */
    uint8_t version;       /* RESP version */
    bool no_touch;         /* CLIENT NO-TOUCH */
    enum caller_order order;
    bool is_woken; /* a blocking command runs again after a wake-up (replica/handoff.h) */
};

/* Stands for the connection (wire_command.client) in a read that is sent to a follower; see
 * frontend/relayed_reads.h. */
#define WIRE_CLIENT_RELAYED (1ull << 62)

#endif
