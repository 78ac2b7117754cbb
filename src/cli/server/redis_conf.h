/* Gives the server's directives (directives.h) their meaning, including the ones that come from
 * Redis and Valkey. A directive is one of these:
 *
 * - a server option (config.c), or the startup value of a cluster-wide setting; a number that Redis
 *   accepts but that exceeds synod's range is lowered, with a warning;
 * - ignored, because it has no meaning in synod; one warning lists all of these;
 * - refused, because ignoring it would change results, or expose or lose data;
 * - unknown, which is an error, because it may be a misspelled password or address. */
#ifndef SYNOD_CLI_SERVER_REDIS_CONF_H
#define SYNOD_CLI_SERVER_REDIS_CONF_H

#include "cli/server/config.h"

/* The directives that are translated into server options once all of them have been read. */
struct redis_conf {
    const char *command; /* for messages */
    struct server_options *o;
    struct options_text *text;
    const struct option *table; /* the server's options, including those of redis_conf_options */
    bool has_file;              /* a redis.conf was given, so Redis's defaults apply */

    const char *bind, *socket_mode;
    uint64_t port;
    bool port_given, listen_given;
    int debug_command; /* the index of the value of enable-debug-command */
    bool tls_replication;
    bool protected_mode_from_redis; /* the last protected-mode was in a redis.conf */
    struct buf settings;            /* a list of ring/parameters.h */
    struct buf users;               /* the `user` lines, as the text of an ACL file */
    struct buf ignored;             /* a list of ring/parameters.h, with empty values */
    struct buf warnings;            /* such a list, with the warning about each directive, or "" */
    struct buf flags;               /* such a list, with the value of each flag so far */
};

/* Appends the server options that exist for the sake of Redis's directives to a table. */
void redis_conf_options(struct redis_conf *r, struct buf *table);
/* Applies one directive. This is the `apply` callback of struct directive_reader. */
int redis_conf_apply(void *redis_conf, const struct directive *d);
/* Derives the data directory, the paths, the client addresses and the warning in r->o. Returns
 * EXIT_DONE, or EXIT_USAGE after printing an error. */
int redis_conf_finish(struct redis_conf *r);
void redis_conf_deinit(struct redis_conf *r);

#endif
