#include "node/cluster/address.h"
#include "node/cluster/cluster.h"
#include "node/cluster/probe.h"
#include "node/core/hosts.h"
#include "base/mem.h"

#include <stdarg.h>
#include <stdio.h>

#define PROBE_PAUSE (1000 * MS)
#define LOG_EVERY   (10000 * MS)
/* A rejected process retries after at most a probe's timeout, so an older rejection has ended. */
#define NOTICE_LASTS (10000 * MS)
#define TEXT_BYTES   (3 * RING_ADDRESS_BYTES + 256)

struct notice {
    uint64_t until, log_at;
    char text[TEXT_BYTES];
};

struct address_state {
    bool is_proven;
    bool must_wait;
    bool is_other_machine;
    bool copy_answers;                   /* the last probe found this disk in another process */
    char moved_from[RING_ADDRESS_BYTES]; /* the host's address before an unconfirmed move, or "" */
    struct peer_probe probe;             /* of this node's own address */
    uint64_t probe_at;
    struct notice problem, suspect;
    uint64_t suspect_process;
    struct node_set unreached_by;
};

static void notice_log(struct node *n, struct notice *t)
{
    if (n->now < t->log_at) return;
    t->log_at = n->now + LOG_EVERY;
    node_log(n, LOG_LEVEL_WARN, "%s", t->text);
}

static void notice_set(struct node *n, struct notice *t, const char *format, va_list args)
{
    vsnprintf(t->text, sizeof t->text, format, args);
    for (char *c = t->text; *c; c++) /* another process may have chosen an address */
        if (*c < ' ' || *c > '~') *c = '?';
    t->until = n->now + NOTICE_LASTS;
    notice_log(n, t);
}

static const char *notice_text(const struct node *n, const struct notice *t)
{
    return n->now < t->until ? t->text : NULL;
}

__attribute__((format(printf, 2, 3))) static void set_problem(struct node *n, const char *format,
                                                              ...)
{
    va_list args;
    va_start(args, format);
    notice_set(n, &n->cluster.address->problem, format, args);
    va_end(args);
}

/* ---- moves ---- */

static bool has_host(const char *address, const char *host)
{
    size_t size = strlen(host);
    return strncmp(address, host, size) == 0 && strrchr(address, ':') == address + size;
}

bool address_confirms_move(const char *given, const char *from, const char *to)
{
    return given && (strcmp(given, from) == 0 || (has_host(from, given) && !has_host(to, given)));
}

static bool stands_for_host(const struct node *n, const struct ring_node *row)
{
    const struct ring_lane *own = &n->config.lanes.self;
    if (!own->index)
        return row->id == n->identity.node && (!row->disk || row->disk == n->identity.disk);
    return row->lane.host == own->host && !row->lane.index;
}

/* Returns the host's address in the map if it differs from `address`, and otherwise NULL. Lane 0
 * stands for the host, so that one confirmation covers all lanes. A row has no address if another
 * node has moved there. */
static const char *former_address(const struct node *n, const char *address)
{
    const char *former = NULL;
    NODE_FOR_EACH (n, id) {
        const struct ring_node *row = node_row(n, id);
        if (!stands_for_host(n, row) || !node_is_member(n, id) || !row->peer[0]) continue;
        if (strcmp(row->peer, address) == 0) return NULL;
        former = row->peer;
    }
    return former;
}

static bool has_other_hosts(const struct node *n)
{
    NODE_FOR_EACH (n, id)
        if (node_is_member(n, id) && !hosts_is_own(n, id)) return true;
    return false;
}

/* A single host that never had a backup shares nothing with its copies, so it moves freely. */
void address_check_move(struct node *n)
{
    struct address_state *a = n->cluster.address;
    const char *to = n->config.lanes.self.index ? n->config.address.host : n->advertised.peer;
    const char *from = n->identity.node && to ? former_address(n, to) : NULL;
    if (!from || (!has_other_hosts(n) && !n->ring.backup_id)) return;
    if (n->config.address.is_unchecked ||
        address_confirms_move(n->config.address.moved_from, from, to)) {
        node_log(n, LOG_LEVEL_INFO, "this host moves from %s to %s", from, to);
        return;
    }
    a->is_proven = false;
    a->must_wait = has_other_hosts(n) && !n->lifecycle.active;
    snprintf(a->moved_from, sizeof a->moved_from, "%s", from);
    set_problem(n,
                "this host %s, because its address has changed to %s; stop it if it is a copy; if "
                "it has moved, restart it with --moved-from %s",
                a->must_wait ? "does not serve" : "is not backed up", to, from);
    a->problem.until = UINT64_MAX;
}

void address_doubt_machine(struct node *n, const char *record)
{
    struct address_state *a = n->cluster.address;
    if (a->moved_from[0]) return;
    a->is_other_machine = true;
    a->is_proven = false;
    set_problem(n,
                "this host is not backed up, because its data directory comes from another "
                "machine; stop it if it is a copy; if it has moved, delete %s and restart it",
                record);
    a->problem.until = UINT64_MAX;
}

/* ---- the proof ---- */

static bool awaits_operator(const struct address_state *a)
{
    return a->moved_from[0] || a->is_other_machine;
}

static void note_proof(struct address_state *a)
{
    if (awaits_operator(a)) return;
    a->is_proven = true;
    a->copy_answers = false;
    a->problem.until = 0;
}

void address_on_dialled(struct node *n, uint16_t by)
{
    node_set_remove(&n->cluster.address->unreached_by, by);
    /* The lanes of a host dial each other at local addresses. */
    if (!hosts_is_own(n, by)) note_proof(n->cluster.address);
}

void address_on_probe(struct node *n, uint64_t run)
{
    if (run == n->identity.history.id[0]) note_proof(n->cluster.address);
}

/* A probe that reached this process has already been noted by address_on_probe. Without an answer,
 * the node may just be behind a NAT that does not forward connections from inside. */
static void on_probe_done(void *ctx, uint64_t disk, const char *cause)
{
    struct node *n = ctx;
    struct address_state *a = n->cluster.address;
    a->probe_at = n->now + PROBE_PAUSE;
    node_schedule_tick(n, a->is_proven ? n->now : a->probe_at);
    if (a->is_proven) return;
    a->copy_answers = disk == n->identity.disk;
    if (a->copy_answers)
        set_problem(n,
                    "this node is a copy, because its address %s leads to another process with the "
                    "same data directory; stop it",
                    n->advertised.peer);
    else if (n->config.backup_store && n->group_count && n->group[0]->leading)
        set_problem(
            n,
            "this host is not backed up, because it cannot reach itself at %s (%s); stop it "
            "if it is a copy; otherwise open that port, or set --address-check no",
            n->advertised.peer, disk ? "another node answers" : cause);
}

void address_on_unreached(struct node *n, uint16_t by)
{
    struct address_state *a = n->cluster.address;
    node_set_add(&a->unreached_by, by);
    if (a->copy_answers || awaits_operator(a)) return;
    set_problem(n,
                "node %u rejects this node, because the address %s does not lead to it; stop it if "
                "it is a copy; otherwise correct --announce, DNS or the firewall",
                by, n->advertised.peer);
}

bool address_is_unreached(const struct node *n, uint16_t by)
{
    return node_set_has(n->cluster.address->unreached_by, by);
}

void address_tick(struct node *n)
{
    struct address_state *a = n->cluster.address;
    peer_probe_tick(&a->probe);
    if (awaits_operator(a)) {
        if (a->must_wait && node_due(n, a->problem.log_at)) notice_log(n, &a->problem);
    } else if (!a->is_proven && n->lifecycle.active && !a->probe.conn && node_due(n, a->probe_at)) {
        peer_probe_start(&a->probe, n->advertised.peer);
    }
}

void address_init(struct node *n)
{
    struct address_state *a = n->cluster.address = mem_zalloc(sizeof *a);
    const struct node_address *c = &n->config.address;
    a->probe = (struct peer_probe){n, on_probe_done, n};
    node_table_link(n); /* before the first map, the rows come from the identity file */
    address_check_move(n);
    if (c->is_unchecked || c->is_local || !n->config.bind.peer) note_proof(a);
}

void address_free(struct node *n)
{
    if (n->cluster.address) peer_probe_cancel(&n->cluster.address->probe);
    mem_free(n->cluster.address);
}

bool address_must_wait(const struct node *n)
{
    return n->cluster.address->must_wait;
}

bool address_may_be_copy(const struct node *n)
{
    return awaits_operator(n->cluster.address) || n->cluster.address->copy_answers;
}

bool address_is_proven(const struct node *n)
{
    return n->cluster.address->is_proven;
}

const char *address_for_map(const struct node *n)
{
    const char *before = node_row(n, n->identity.node)->peer;
    return n->cluster.address->moved_from[0] && before[0] ? before : n->advertised.peer;
}

const char *address_problem(const struct node *n)
{
    return notice_text(n, &n->cluster.address->problem);
}

/* ---- other processes ---- */

void address_note_suspect(struct node *n, uint64_t process, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    n->cluster.address->suspect_process = process;
    notice_set(n, &n->cluster.address->suspect, format, args);
    va_end(args);
}

void address_clear_suspect(struct node *n, uint64_t process)
{
    if (process == n->cluster.address->suspect_process) n->cluster.address->suspect.until = 0;
}

const char *address_suspect(const struct node *n)
{
    return notice_text(n, &n->cluster.address->suspect);
}
