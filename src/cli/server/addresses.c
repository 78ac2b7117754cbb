#include "cli/server/addresses.h"

#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/* A socket's address; false: the name has none. */
static bool look_up(const char *address, struct sockaddr_storage *out, socklen_t *size)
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

/* The layers below listen on numbers only: a name ("localhost") becomes its first address. */
static int to_number(const char *command, const char *address, char *out)
{
    struct sockaddr_storage a;
    socklen_t size;
    char host[128], name[256];
    uint16_t port = 0;
    (void)address_split(address, name, sizeof name, &port);
    if (!look_up(address, &a, &size))
        return cli_usage(command, "'%s' is no address of a host", name);
    print_host(&a, size, host, sizeof host);
    snprintf(out, OPTION_ADDRESS_MAX, a.ss_family == AF_INET6 ? "[%s]:%u" : "%s:%u", host, port);
    return EXIT_DONE;
}

static bool is_any(const char *address)
{
    return strncmp(address, "0.0.0.0:", 8) == 0 || strncmp(address, "[::]:", 5) == 0;
}

/* Does the address, of a found list, lead to the socket that is bound to `bound`? */
static bool leads_here(const char *address, const char *bound)
{
    struct sockaddr_storage a;
    socklen_t size;
    char host[256], number[OPTION_ADDRESS_MAX];
    uint16_t port = 0, own = 0;
    if (!look_up(address, &a, &size)) return false;
    (void)address_split(address, host, sizeof host, &port);
    (void)address_split(bound, host, sizeof host, &own);
    if (port != own) return false;
    if (!is_any(bound))
        return to_number("", address, number) == EXIT_DONE && !strcmp(number, bound);
    /* Only an address of this machine can be bound. */
    int fd = socket(a.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (a.ss_family == AF_INET)
        ((struct sockaddr_in *)&a)->sin_port = 0;
    else
        ((struct sockaddr_in6 *)&a)->sin6_port = 0;
    bool here = fd >= 0 && bind(fd, (struct sockaddr *)&a, size) == 0;
    if (fd >= 0) close(fd);
    return here;
}

/* The address that this machine would speak from to that one; nothing is sent. */
static void host_toward(const char *address, char *out, size_t out_size)
{
    struct sockaddr_storage a;
    socklen_t size;
    snprintf(out, out_size, "127.0.0.1");
    if (!look_up(address, &a, &size)) return;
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

/* What others are told in place of 0.0.0.0. */
static void own_host(const struct server_options *o, char *out, size_t size)
{
    uint16_t port;
    if (o->found_self < o->found_count)
        (void)address_split(o->found[o->found_self], out, size, &port);
    else /* of a network for documentation: it asks for the way out of this one */
        host_toward(*o->join ? o->join : "192.0.2.1:9", out, size);
}

int addresses_settle(struct server_options *o, const char *command, const char *announce)
{
    char host[256], *const told[] = {o->listen, o->peer, o->http};
    uint16_t port;
    int status = to_number(command, o->listen, o->bind_listen);
    if (status == EXIT_DONE) status = to_number(command, o->peer, o->bind_peer);
    if (status == EXIT_DONE && *o->bind_http) status = to_number(command, o->http, o->bind_http);
    if (status != EXIT_DONE) return status;
    if (*announce) {
        (void)address_split(announce, host, sizeof host, &port);
        for (size_t i = 0; i < 3; i++) put_host(told[i], host);
        snprintf(o->listen, sizeof o->listen, "%s", announce);
    } else if (!is_any(o->bind_listen)) {
        strcpy(o->listen, o->bind_listen); /* clients of a cluster expect numbers */
    }
    for (o->found_self = 0; o->found_self < o->found_count; o->found_self++)
        if (strcmp(o->found[o->found_self], o->peer) == 0 ||
            (!*announce && leads_here(o->found[o->found_self], o->bind_peer)))
            break;
    own_host(o, host, sizeof host);
    for (size_t i = 0; i < 3; i++)
        if (is_any(told[i])) put_host(told[i], host);
    if (o->found_self < o->found_count) strcpy(o->peer, o->found[o->found_self]);
    return EXIT_DONE;
}
