/* Names of hosts, looked up at each dial: a node may live elsewhere by then. A name server may take
 * its time, so that is done on a thread that no disk waits for. */
#include "base/mem.h"
#include "host/internal.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>

struct lookup {
    struct pool_job job;
    struct conn *conn;
    char host[256], port[8];
    union host_address address; /* family 0: none was found */
};

/* Nodes listen on IPv4 unless they are told otherwise, so that goes first. */
static void lookup_run(struct pool_job *job)
{
    struct lookup *l = (struct lookup *)job;
    struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM}, *found = NULL;
    if (getaddrinfo(l->host, l->port, &hints, &found) != 0) return;
    const struct addrinfo *best = found;
    while (best && best->ai_family != AF_INET) best = best->ai_next;
    if (!best) best = found;
    if (best && best->ai_addrlen <= sizeof l->address)
        memcpy(&l->address, best->ai_addr, best->ai_addrlen);
    freeaddrinfo(found);
}

static void lookup_finish(struct pool_job *job)
{
    struct lookup *l = (struct lookup *)job;
    struct conn *c = l->conn;
    c->lent = false; /* a dead one may be freed now */
    c->address = l->address;
    if (!l->address.any.sa_family)
        conn_broken(c, -EHOSTUNREACH);
    else if (c->state == CONN_STARTING)
        conn_make_ready(host_of(c->io.io), c);
    mem_free(l);
}

static void lookup_drop(struct pool_job *job)
{
    struct lookup *l = (struct lookup *)job;
    l->conn->lent = false;
    mem_free(l);
}

bool names_look(struct host *h, struct conn *c, const char *address)
{
    const char *colon = strrchr(address, ':');
    int64_t port;
    if (!colon || colon == address || !bytes_to_i64(bytes_str(colon + 1), &port) || port < 1 ||
        port > 65535 || strpbrk(address, " []"))
        return false;
    struct lookup *l = mem_zalloc(sizeof *l);
    l->job = (struct pool_job){.run = lookup_run, .finish = lookup_finish, .drop = lookup_drop};
    l->conn = c;
    (void)snprintf(l->host, sizeof l->host, "%.*s", (int)(colon - address), address);
    (void)snprintf(l->port, sizeof l->port, "%d", (int)port);
    (void)snprintf(c->io.peer, sizeof c->io.peer, "%s", address);
    c->lent = true;
    pool_push(h->name_pool, &l->job);
    return true;
}
