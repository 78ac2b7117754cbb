/* The filters of CLIENT LIST and CLIENT KILL: those of Redis 8.8 and of Valkey 9.1. */
#ifndef SYNOD_NODE_FRONTEND_CLIENT_FILTER_H
#define SYNOD_NODE_FRONTEND_CLIENT_FILTER_H

#include "node/frontend/server_commands.h"

#define CLIENT_CONDITIONS 15

/* A client must match all conditions. If an option is repeated, the last one counts. The filter
 * points into the command's arguments. */
struct client_filter {
    struct client_condition {
        bool given;
        struct bytes text;
        int64_t number;
        struct map ids;
    } condition[CLIENT_CONDITIONS][2]; /* [1] is the option with the prefix NOT- */
};

/* Parses the options of CLIENT KILL if `kill` is set, otherwise those of CLIENT LIST. Returns false
 * after writing an error. The caller must call client_filter_deinit in either case. */
bool client_filter_parse(struct local_context *l, bool kill, struct client_filter *f);
/* `caller` is the client that sent the command, or NULL if it is on another node. */
bool client_filter_matches(const struct client_filter *f, const struct client *c,
                           const struct client *caller);
void client_filter_deinit(struct client_filter *f);

#endif
