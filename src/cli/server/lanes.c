/* Derives a lane's directory, ports and node configuration from its host's options (lanes.h). */
#include "cli/server/lanes.h"
#include "base/array.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define READ_THREADS_MIN 4

void lanes_directory(const char *data_dir, unsigned index, char *out)
{
    snprintf(out, PATH_MAX, index ? "%s/" LANES_DIR_PREFIX "%u" : "%s", data_dir, index);
}

bool lanes_has_directory(const char *data_dir, unsigned index)
{
    char dir[PATH_MAX], identity[PATH_MAX + 16];
    lanes_directory(data_dir, index, dir);
    snprintf(identity, sizeof identity, "%s/identity", dir);
    return access(identity, F_OK) == 0;
}

bool lanes_exist(const char *data_dir)
{
    for (unsigned i = 1; i < RING_LANES_MAX; i++)
        if (lanes_has_directory(data_dir, i)) return true;
    return false;
}

/* ---- ports ---- */

/* Returns 0 for an empty address. */
static int port_of(const char *address)
{
    const char *colon = strrchr(address, ':');
    return colon ? atoi(colon + 1) : 0;
}

static void shift_port(char address[OPTION_ADDRESS_MAX], int shift)
{
    int port = port_of(address) + shift;
    char *colon = strrchr(address, ':');
    snprintf(colon, OPTION_ADDRESS_MAX - (size_t)(colon - address), ":%d", port);
}

/* Marks the ports as taken if each of them is 0 or free after the shift. */
static bool take_ports(bool *taken, const int *ports, size_t count, int shift)
{
    for (size_t i = 0; i < count; i++)
        if (ports[i] && taken[ports[i] + shift]) return false;
    for (size_t i = 0; i < count; i++)
        if (ports[i]) taken[ports[i] + shift] = true;
    return true;
}

static bool are_valid_ports(const int *ports, size_t count, int shift)
{
    for (size_t i = 0; i < count; i++)
        if (ports[i] && (ports[i] + shift < 1 || ports[i] + shift > UINT16_MAX)) return false;
    return true;
}

/* All ports of a lane have the same distance from the host's, because clients expect the same
 * distance between the plain and the TLS port on every node. */
int lanes_choose_ports(struct server_options *o, unsigned count)
{
    bool taken[UINT16_MAX + 1] = {false};
    int own[] = {port_of(o->bind_listen), (int)o->tls_port, port_of(o->bind_peer)};
    int advertised[] = {port_of(o->listen), port_of(o->peer)};
    int shift = o->lanes.first_port ? (int)o->lanes.first_port - own[0] : 1;
    (void)take_ports(taken, own, COUNT_OF(own), 0);
    taken[port_of(o->bind_http)] = true;
    taken[o->sentinel_port[0]] = true;
    taken[o->sentinel_port[1]] = true;
    for (unsigned lane = 0; lane < count; shift++) {
        if (!are_valid_ports(own, COUNT_OF(own), shift) ||
            !are_valid_ports(advertised, COUNT_OF(advertised), shift))
            return cli_usage("synod server",
                             "the ports of lane %u would be out of range; change --lane-port",
                             lane);
        if (take_ports(taken, own, COUNT_OF(own), shift)) o->lanes.shift[lane++] = shift;
    }
    return EXIT_DONE;
}

void lanes_shared_ports(const struct server_options *o, uint16_t out[HOST_SHARED_PORTS])
{
    out[0] = (uint16_t)port_of(o->bind_listen);
    out[1] = (uint16_t)o->tls_port;
    out[2] = (uint16_t)o->sentinel_port[0];
    out[3] = (uint16_t)o->sentinel_port[1];
}

/* Lane 0 keeps the host's peer address, by which --seeds knows it. */
static int peer_shift(const struct server_lanes *l, unsigned index)
{
    return index ? l->shift[index] : 0;
}

/* ---- a lane's options ---- */

void lanes_adapt_options(struct server_options *o)
{
    struct server_lanes *l = &o->lanes;
    unsigned read_threads = (o->read_threads ? o->read_threads : IO_READ_THREADS_MAX) / l->count;
    o->read_threads = read_threads > READ_THREADS_MIN ? read_threads : READ_THREADS_MIN;
    o->io_threads_auto = false;
    o->io_threads = 0;
    o->redis.pid_file = NULL;
    if (!l->self.index) return;
    lanes_directory(o->data_dir, l->self.index, l->data_dir);
    o->data_dir = l->data_dir;
    shift_port(o->peer, peer_shift(l, l->self.index));
    shift_port(o->bind_peer, peer_shift(l, l->self.index));
    o->bind_http[0] = 0; /* the console's sessions are in one process */
    o->redis.socket = NULL;
}

/* Writes the listening address `bound`, which may have a scheme, with its port shifted. */
static const char *shifted_copy(char out[OPTION_ADDRESS_MAX], const char *bound, int shift)
{
    snprintf(out, OPTION_ADDRESS_MAX, "%s", bound);
    shift_port(out, shift);
    return out;
}

/* The lanes connect to each other at the address that they are bound to. The advertised one may be
 * closed for lack of a secret, be behind NAT, or have changed for all of them at once. */
static void find_local_peers(struct server_lanes *l, const char *bound, struct node_lanes *out)
{
    const char *slash = strrchr(bound, '/'), *address = slash ? slash + 1 : bound;
    int port = port_of(address) - peer_shift(l, l->self.index);
    if (bytes_starts_with(bytes_str(address), "0.0.0.0:")) address = "127.0.0.1:";
    if (bytes_starts_with(bytes_str(address), "[::]:")) address = "[::1]:";
    for (unsigned i = 0; i < l->span; i++) {
        snprintf(l->peer[i], sizeof l->peer[i], "%.*s:%d", (int)(strrchr(address, ':') - address),
                 address, port + peer_shift(l, i));
        out->peer[i] = l->peer[i];
    }
}

void lanes_configure(struct server_options *o, struct node_config *c)
{
    struct server_lanes *l = &o->lanes;
    int shift = l->shift[l->self.index];
    c->lanes = (struct node_lanes){.self = l->self, .count = (uint8_t)o->cores};
    c->lanes.self.shared_port = (uint16_t)port_of(o->listen);
    c->listen = shifted_copy(l->listen, o->listen, shift);
    c->bind.lane[0] = shifted_copy(l->bind[0], c->bind.client, shift);
    if (c->bind.tls) c->bind.lane[1] = shifted_copy(l->bind[1], c->bind.tls, shift);
    find_local_peers(l, c->bind.peer, &c->lanes);
    if (!l->self.index) return;
    c->address.host = shifted_copy(l->host_peer, o->peer, -peer_shift(l, l->self.index));
    c->seeds = (struct node_seeds){.list = l->peer[0], .never_bootstrap = true};
    c->groups = 0;
    c->replicas = 0;
}
