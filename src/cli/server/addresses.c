#include "cli/server/addresses.h"
#include "cli/server/logger.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define LOOKUP_PAUSE_NS 500000000
#define LOOKUPS_PER_LOG 10

/* Resolves HOST:PORT, preferring IPv4. Returns false if the host has no address. */
static bool resolve(const char *address, struct sockaddr_storage *out, socklen_t *size)
{
    char host[256], port[8];
    uint16_t number;
    struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM}, *found;
    if (!address_split(address, host, sizeof host, &number)) return false;
    snprintf(port, sizeof port, "%u", number);
    if (getaddrinfo(host, port, &hints, &found) != 0) return false;
    const struct addrinfo *best = found;
    while (best && best->ai_family != AF_INET) best = best->ai_next;
    if (!best) best = found;
    memcpy(out, best->ai_addr, best->ai_addrlen);
    *size = best->ai_addrlen;
    freeaddrinfo(found);
    return true;
}

static void print_host(const struct sockaddr_storage *a, socklen_t size, char *out, size_t out_size)
{
    if (getnameinfo((const struct sockaddr *)a, size, out, (socklen_t)out_size, NULL, 0,
                    NI_NUMERICHOST) != 0)
        snprintf(out, out_size, "127.0.0.1");
}

/* Replaces a host name such as "localhost" by its address, because the I/O layer listens only on
 * numeric addresses. */
static int to_number(const char *command, const char *address, char *out)
{
    struct sockaddr_storage a;
    socklen_t size;
    char host[128], name[256];
    uint16_t port = 0;
    (void)address_split(address, name, sizeof name, &port);
    if (!resolve(address, &a, &size))
        return cli_usage(
            command, "cannot resolve the host name '%s'; check its spelling, or give an IP address",
            name);
    print_host(&a, size, host, sizeof host);
    snprintf(out, OPTION_ADDRESS_MAX, a.ss_family == AF_INET6 ? "[%s]:%u" : "%s:%u", host, port);
    return EXIT_DONE;
}

static bool is_numeric(const char *address)
{
    char host[256];
    uint16_t port;
    struct in_addr ignored;
    return address_split(address, host, sizeof host, &port) &&
           (strchr(host, ':') || inet_pton(AF_INET, host, &ignored) == 1);
}

static bool all_numeric(const struct server_options *o)
{
    for (unsigned i = 0; i < o->seed_count; i++)
        if (!is_numeric(o->seeds[i])) return false;
    return true;
}

static bool is_wildcard(const char *address)
{
    return strncmp(address, "0.0.0.0:", 8) == 0 || strncmp(address, "[::]:", 5) == 0;
}

/* Only an address of this machine can be bound. */
static bool is_on_this_machine(struct sockaddr_storage a, socklen_t size)
{
    int fd = socket(a.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (a.ss_family == AF_INET)
        ((struct sockaddr_in *)&a)->sin_port = 0;
    else
        ((struct sockaddr_in6 *)&a)->sin6_port = 0;
    bool here = fd >= 0 && bind(fd, (struct sockaddr *)&a, size) == 0;
    if (fd >= 0) close(fd);
    return here;
}

static void log_waiting(const struct server_options *o, const char *host, bool resolved)
{
    char text[OPTION_ADDRESS_MAX + 256];
    SCOPED_BUF line = {0};
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    snprintf(text, sizeof text,
             "waiting for this node's host name %s, which %s; if this lasts, check DNS, or listen "
             "on 0.0.0.0 and give the name in --announce",
             host, resolved ? "resolves to another machine" : "does not resolve");
    logger_format(&line, o->log_format, (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000,
                  LOG_LEVEL_WARN, text);
    fwrite(line.data, 1, line.size, stdout);
    fflush(stdout);
}

/* Blocks until the host name in `address` resolves to this machine. A new pod's name is at first
 * unknown, or still has the previous pod's address. Exits on SIGTERM or SIGINT, which have no
 * default action in a container's first process. */
static void await_own_name(const struct server_options *o, const char *address)
{
    char host[256];
    uint16_t port;
    struct sockaddr_storage a;
    socklen_t size;
    sigset_t stop, before;
    if (is_numeric(address) || !address_split(address, host, sizeof host, &port)) return;
    sigemptyset(&stop);
    sigaddset(&stop, SIGTERM);
    sigaddset(&stop, SIGINT);
    sigprocmask(SIG_BLOCK, &stop, &before);
    for (uint64_t lookups = 0;; lookups++) {
        bool resolved = resolve(address, &a, &size);
        bool here = resolved && is_on_this_machine(a, size);
        if (!here && lookups % LOOKUPS_PER_LOG == 0) log_waiting(o, host, resolved);
        struct timespec pause = {.tv_nsec = here ? 0 : LOOKUP_PAUSE_NS};
        if (sigtimedwait(&stop, NULL, &pause) > 0) exit(EXIT_DONE);
        if (here) break;
    }
    sigprocmask(SIG_SETMASK, &before, NULL);
}

/* Returns true if `address`, an entry of --seeds, reaches the socket bound to `bound`. */
static bool is_own_address(const char *address, const char *bound)
{
    struct sockaddr_storage a;
    socklen_t size;
    char host[256], number[OPTION_ADDRESS_MAX];
    uint16_t port = 0, own = 0;
    if (!resolve(address, &a, &size)) return false;
    (void)address_split(address, host, sizeof host, &port);
    (void)address_split(bound, host, sizeof host, &own);
    if (port != own) return false;
    if (!is_wildcard(bound))
        return to_number("", address, number) == EXIT_DONE && !strcmp(number, bound);
    return is_on_this_machine(a, size);
}

/* Finds the local source address that the kernel would use to reach `address`. Sends no packet. */
static void host_toward(const char *address, char *out, size_t out_size)
{
    struct sockaddr_storage a;
    socklen_t size;
    snprintf(out, out_size, "127.0.0.1");
    if (!resolve(address, &a, &size)) return;
    int fd = socket(a.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return;
    if (connect(fd, (struct sockaddr *)&a, size) == 0 &&
        getsockname(fd, (struct sockaddr *)&a, &size) == 0)
        print_host(&a, size, out, out_size);
    close(fd);
}

static void put_host(char *address, const char *host)
{
    char old[256];
    uint16_t port = 0;
    (void)address_split(address, old, sizeof old, &port);
    snprintf(address, OPTION_ADDRESS_MAX, strchr(host, ':') ? "[%s]:%u" : "%s:%u", host, port);
}

/* Finds the host to advertise in place of a wildcard address. */
static void own_host(const struct server_options *o, char *out, size_t size)
{
    uint16_t port;
    if (o->own_seed < o->seed_count)
        (void)address_split(o->seeds[o->own_seed], out, size, &port);
    else if (o->seed_count)
        host_toward(o->seeds[0], out, size);
    else /* 192.0.2.1 is reserved for documentation, so it selects the default route. */
        host_toward("192.0.2.1:9", out, size);
}

bool addresses_is_loopback(const char *address)
{
    struct sockaddr_storage a;
    socklen_t size;
    char host[256];
    if (!resolve(address, &a, &size)) return false;
    print_host(&a, size, host, sizeof host);
    return io_is_loopback(host) || strcmp(host, "::1") == 0;
}

int addresses_check(const struct server_options *o)
{
    const char *const bound[] = {o->bind_listen, o->bind_peer, o->bind_http};
    struct sockaddr_storage a;
    socklen_t size;
    for (size_t i = 0; i < 3; i++)
        if (*bound[i] && !(resolve(bound[i], &a, &size) && is_on_this_machine(a, size)))
            return cli_fail("%s is not an address of this machine; use this host's own "
                            "configuration, or listen on 0.0.0.0 and set --announce",
                            bound[i]);
    return EXIT_DONE;
}

int addresses_resolve(struct server_options *o, const char *command, const char *announce)
{
    char host[256], *const advertised[] = {o->listen, o->peer, o->http};
    uint16_t port;
    for (size_t i = 0; i < 3 && o->seed_count && !o->only_checks; i++)
        await_own_name(o, advertised[i]);
    int status = to_number(command, o->listen, o->bind_listen);
    if (status == EXIT_DONE) status = to_number(command, o->peer, o->bind_peer);
    if (status == EXIT_DONE && *o->bind_http) status = to_number(command, o->http, o->bind_http);
    if (status != EXIT_DONE) return status;
    if (*announce) {
        (void)address_split(announce, host, sizeof host, &port);
        for (size_t i = 0; i < 3; i++) put_host(advertised[i], host);
        snprintf(o->listen, sizeof o->listen, "%s", announce);
    } else if (!is_wildcard(o->bind_listen)) {
        strcpy(o->listen, o->bind_listen); /* Cluster clients expect numeric addresses. */
    }
    for (o->own_seed = 0; o->own_seed < o->seed_count; o->own_seed++)
        if (strcmp(o->seeds[o->own_seed], o->peer) == 0 ||
            (!*announce && is_own_address(o->seeds[o->own_seed], o->bind_peer)))
            break;
    /* A guess would depend on which names happen to resolve at this start. */
    if (o->seed_count && is_wildcard(o->peer) && !all_numeric(o))
        return cli_usage(command, "--seeds lists host names and this node listens on all "
                                  "addresses; add --announce HOST:PORT with this node's name");
    if (!*announce) own_host(o, host, sizeof host);
    for (size_t i = 0; i < 3; i++)
        if (is_wildcard(advertised[i])) put_host(advertised[i], host);
    if (o->own_seed < o->seed_count) strcpy(o->peer, o->seeds[o->own_seed]);
    /* The node can probe a name itself without delaying its start, unless the peer port is closed
     * for lack of a secret. */
    bool may_resolve = is_numeric(o->peer) || (!o->secret_file && o->backup_target);
    o->address_is_local = !*announce || (may_resolve && is_own_address(o->peer, o->bind_peer));
    return EXIT_DONE;
}

/* Adds one word of --bind to o->redis.more_binds, unless it is optional and unavailable. */
static int add_bind(struct server_options *o, const char *command, struct bytes word)
{
    char host[256], address[OPTION_ADDRESS_MAX];
    struct sockaddr_storage a;
    socklen_t size;
    bool optional = bytes_starts_with(word, "-");
    if (word.size >= sizeof host || o->redis.more_bind_count == SERVER_BINDS_MAX)
        return cli_usage(command, "bind has a host name that is too long, or more than %d hosts",
                         SERVER_BINDS_MAX);
    snprintf(host, sizeof host, "%.*s", (int)word.size - optional, word.data + optional);
    strcpy(address, o->listen);
    put_host(address, !strcmp(host, "*") ? "0.0.0.0" : !strcmp(host, "::*") ? "::" : host);
    if (optional && !(resolve(address, &a, &size) && is_on_this_machine(a, size))) return EXIT_DONE;
    return to_number(command, address, o->redis.more_binds[o->redis.more_bind_count++]);
}

int addresses_bind(struct server_options *o, const char *command, const char *hosts)
{
    struct redis_options *r = &o->redis;
    for (const char *at = hosts; *(at += strspn(at, " \t")); at += strcspn(at, " \t")) {
        int status = add_bind(o, command, bytes_of(at, strcspn(at, " \t")));
        if (status != EXIT_DONE) return status;
    }
    if (!r->more_bind_count)
        return cli_usage(command, "this machine has none of the addresses in `bind %s`", hosts);
    unsigned first = 0;
    while (first < r->more_bind_count && io_is_loopback(r->more_binds[first])) first++;
    if (first == r->more_bind_count) first = 0;
    strcpy(o->listen, r->more_binds[first]);
    r->more_bind_count--;
    memmove(r->more_binds + first, r->more_binds + first + 1,
            (r->more_bind_count - first) * sizeof *r->more_binds);
    return EXIT_DONE;
}
