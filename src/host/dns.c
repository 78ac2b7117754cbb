/* DNS lookups for outgoing connections. A name is looked up at each dial, because a node may have
 * moved.
 *
 * A lookup can take many seconds and cannot be cancelled, whereas a node abandons a dial after one
 * second and dials again. Therefore each address has at most one lookup in flight, on a thread of
 * its own, and all dials of the address share it. The result of a slow lookup is cached briefly,
 * because otherwise no dial might live long enough to use it. */
#include "base/mem.h"
#include "host/internal.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>

#define SECOND_NS     1000000000ull
#define SLOW_NS       (SECOND_NS / 2)
#define CACHE_NS      (5 * SECOND_NS)  /* how long the result of a slow lookup is cached */
#define WARN_EVERY_NS (60 * SECOND_NS) /* per address */

struct dns_entry {
    struct pool_job job;
    struct list link; /* in host.dns_entries */
    struct host *host;
    char hostname[256], port[8];
    struct list waiters;
    bool in_flight;
    uint64_t started_at, cached_until, quiet_until; /* host_now() times */
    /* These belong to the pool thread while the lookup is in flight. */
    union host_address address; /* family is 0 if no address was found */
    int error;                  /* result of getaddrinfo */
};

struct waiter {
    struct list link;
    struct conn *conn; /* marked on_pool_thread, so it is not freed */
};

/* Runs the lookup on a pool thread. Prefers an IPv4 address, because nodes listen on IPv4 by
 * default. */
static void lookup_run(struct pool_job *job)
{
    struct dns_entry *n = (struct dns_entry *)job;
    struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM}, *found = NULL;
    n->address = (union host_address){0};
    n->error = getaddrinfo(n->hostname, n->port, &hints, &found);
    if (n->error) return;
    const struct addrinfo *best = found;
    while (best && best->ai_family != AF_INET) best = best->ai_next;
    if (!best) best = found;
    if (best && best->ai_addrlen <= sizeof n->address)
        memcpy(&n->address, best->ai_addr, best->ai_addrlen);
    freeaddrinfo(found);
}

static void warn(struct dns_entry *n, const char *outcome, const char *reason)
{
    uint64_t now = host_now();
    if (now < n->quiet_until) return;
    n->quiet_until = now + WARN_EVERY_NS;
    host_log(n->host, LOG_LEVEL_WARN,
             "the DNS lookup of %s %s after %llu ms: %s; check the host name and the DNS server",
             n->hostname, outcome, (unsigned long long)((now - n->started_at) / 1000000), reason);
}

/* Frees the waiter and returns its connection, which may be freed from now on if it is dead. */
static struct conn *waiter_free(struct waiter *w)
{
    struct conn *c = w->conn;
    c->on_pool_thread = false;
    list_remove(&w->link);
    mem_free(w);
    return c;
}

static void deliver_result(const struct dns_entry *n, struct conn *c)
{
    c->address = n->address;
    if (!n->address.any.sa_family)
        conn_broken(c, -EHOSTUNREACH);
    else if (c->state == CONN_STARTING)
        conn_make_ready(n->host, c);
}

static void lookup_finish(struct pool_job *job)
{
    struct dns_entry *n = (struct dns_entry *)job;
    uint64_t now = host_now();
    n->in_flight = false;
    if (n->error) {
        warn(n, "failed", gai_strerror(n->error));
    } else if (now - n->started_at >= SLOW_NS) {
        warn(n, "succeeded", "the name server is slow");
        n->cached_until = now + CACHE_NS;
    }
    while (!list_empty(&n->waiters))
        deliver_result(n, waiter_free(LIST_OF(n->waiters.next, struct waiter, link)));
}

static void lookup_drop(struct pool_job *job)
{
    struct dns_entry *n = (struct dns_entry *)job;
    while (!list_empty(&n->waiters))
        (void)waiter_free(LIST_OF(n->waiters.next, struct waiter, link));
}

/* Releases the abandoned dials, so that a lookup that hangs does not accumulate connections. */
static void drop_dead_waiters(struct dns_entry *n)
{
    LIST_FOR_EACH_SAFE (struct waiter, w, &n->waiters, link)
        if (w->conn->state == CONN_DEAD) (void)waiter_free(w);
}

/* Returns the entry for an address, creating it if needed. Also frees expired entries. */
static struct dns_entry *dns_entry_for(struct host *h, const char *hostname, const char *port)
{
    uint64_t now = host_now();
    LIST_FOR_EACH_SAFE (struct dns_entry, n, &h->dns_entries, link) {
        if (strcmp(n->hostname, hostname) == 0 && strcmp(n->port, port) == 0) return n;
        if (n->in_flight || now < n->cached_until || now < n->quiet_until) continue;
        list_remove(&n->link);
        mem_free(n);
    }
    struct dns_entry *n = mem_zalloc(sizeof *n);
    n->job = (struct pool_job){.run = lookup_run, .finish = lookup_finish, .drop = lookup_drop};
    n->host = h;
    (void)snprintf(n->hostname, sizeof n->hostname, "%s", hostname);
    (void)snprintf(n->port, sizeof n->port, "%s", port);
    list_init(&n->waiters);
    list_push(&h->dns_entries, &n->link);
    return n;
}

static void wait_for_lookup(struct dns_entry *n, struct conn *c)
{
    struct waiter *w = mem_alloc(sizeof *w);
    drop_dead_waiters(n);
    w->conn = c;
    c->on_pool_thread = true;
    list_push(&n->waiters, &w->link);
    if (!n->in_flight) {
        n->in_flight = true;
        n->started_at = host_now();
        pool_push(n->host->dns_pool, &n->job);
    } else if (host_now() - n->started_at >= SLOW_NS) {
        warn(n, "is still running", "the name server is slow or unreachable");
    }
}

bool dns_resolve(struct host *h, struct conn *c, const char *address)
{
    const char *colon = strrchr(address, ':');
    char hostname[256], port_text[8];
    int64_t port;
    if (!colon || colon == address || !bytes_to_i64(bytes_str(colon + 1), &port) || port < 1 ||
        port > 65535 || strpbrk(address, " []"))
        return false;
    (void)snprintf(hostname, sizeof hostname, "%.*s", (int)(colon - address), address);
    (void)snprintf(port_text, sizeof port_text, "%d", (int)port);
    (void)snprintf(c->io.peer, sizeof c->io.peer, "%s", address);
    struct dns_entry *n = dns_entry_for(h, hostname, port_text);
    if (host_now() < n->cached_until)
        deliver_result(n, c);
    else
        wait_for_lookup(n, c);
    return true;
}

void dns_free(struct host *h)
{
    for (struct list *l; (l = list_pop(&h->dns_entries));)
        mem_free(LIST_OF(l, struct dns_entry, link));
}
