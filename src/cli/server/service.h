/* The installed service (deploy/synod.service), for commands that act in its place. */
#ifndef SYNOD_CLI_SERVER_SERVICE_H
#define SYNOD_CLI_SERVER_SERVICE_H

#define SERVICE_CONFIG "/etc/synod/synod.conf"

/* Replaces the environment with that of the service, and switches from root to its user. Returns an
 * exit status, after printing any error. Defined in check_cmd.c. */
int service_enter(void);

#endif
