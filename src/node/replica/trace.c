/* TRACE runs one command and returns the timed steps of its execution, to show how a write reaches
 * the disks of a majority.
 *
 * The leader keeps a timeline for each traced request and records when its entry was sent, was
 * durable and was chosen. The client's node adds the steps before and after. Between nodes a traced
 * reply consists of the text's size (4 bytes), the text, and the command's own reply. An internal
 * command of a transaction is reported in one line, which the coordinator adds to its own trace
 * (txn_trace.c).
 *
 * Each line has a text for people, and may then have fields for programs, each as a tab and
 * NAME=VALUE. The client gets either the texts or the fields (docs/reference/trace.md). */
#include "node/replica/replica.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/internal/participant.h"

#include <stdio.h>

struct timeline {
    struct list link; /* node->replicas.traces */
    uint32_t group;
    bool brief;        /* report in a single line */
    uint64_t position; /* 0: the command wrote nothing */
    uint64_t lsn;
    uint64_t began, evaluated, appended, chosen;
    uint64_t sent[NODE_POSITIONS + 1], disk[NODE_POSITIONS + 1];
};

struct timeline *trace_begin(const struct group *g, const struct command *cmd)
{
    struct node *n = g->node;
    struct timeline *t = mem_zalloc(sizeof *t);
    t->group = g->id;
    t->brief = txn_is_group_command(cmd);
    t->began = io_now(n->io);
    list_push(&n->replicas.traces, &t->link);
    return t;
}

void trace_end(struct timeline *t)
{
    if (!t) return;
    list_remove(&t->link);
    mem_free(t);
}

void trace_evaluated(struct node *n, struct timeline *t, uint64_t position)
{
    t->evaluated = io_now(n->io);
    t->position = position;
}

/* Iterates `t` over the group's timelines whose entry is at or below the given position. */
#define TRACES_OF(n, g, upto, t)                                                                   \
    for (struct list *l_ = (n)->replicas.traces.next; l_ != &(n)->replicas.traces; l_ = l_->next)  \
        for (struct timeline *t = LIST_OF(l_, struct timeline, link);                              \
             t && t->group == (g)->id && t->position && t->position <= (upto); t = NULL)

void trace_append(struct group *g, uint64_t position, uint64_t lsn)
{
    TRACES_OF(g->node, g, position, t)
    {
        if (t->position != position || t->appended) continue;
        t->appended = io_now(g->node->io);
        t->lsn = lsn;
    }
}

void trace_sent(struct group *g, uint64_t last, uint16_t node)
{
    TRACES_OF(g->node, g, last, t)
    {
        if (!t->sent[node_position(node)]) t->sent[node_position(node)] = io_now(g->node->io);
    }
}

void trace_synced(struct group *g, uint64_t lsn)
{
    TRACES_OF(g->node, g, UINT64_MAX, t)
    {
        uint64_t *at = &t->disk[node_position(g->node->identity.node)];
        if (t->lsn && t->lsn <= lsn && !*at) *at = io_now(g->node->io);
    }
}

void trace_accepted(struct group *g, uint64_t position, uint16_t node)
{
    TRACES_OF(g->node, g, position, t)
    {
        if (!t->disk[node_position(node)]) t->disk[node_position(node)] = io_now(g->node->io);
    }
}

void trace_chosen(struct group *g, uint64_t position)
{
    TRACES_OF(g->node, g, position, t)
    {
        if (!t->chosen) t->chosen = io_now(g->node->io);
    }
}

/* A step that has not happened has the time 0, and is left out. */
static void put_step(struct buf *out, const struct timeline *t, const char *step, uint16_t node,
                     uint64_t at, const char *text)
{
    double us = (double)(at - t->began) / 1000.0;
    if (at)
        buf_printf(out, "%+8.1f us  %s\tstep=%s\tat_us=%.1f\tnode=%u\tposition=%llu\n", us, text,
                   step, us, node, (unsigned long long)t->position);
}

/* Reports the entry of a transaction's internal command, if it wrote one. Times are microseconds
 * since its evaluation. */
static void report_line(struct node *n, const struct timeline *t, struct buf *out)
{
    if (!t->position) return;
    SCOPED_BUF nodes = {0};
    const char *sign = ": ";
    buf_printf(out, "entry %llu", (unsigned long long)t->position);
    NODE_FOR_EACH (n, i) {
        if (!t->disk[node_position(i)]) continue;
        buf_printf(out, "%son disk at node %u +%.1f us", sign, i,
                   (double)(t->disk[node_position(i)] - t->evaluated) / 1000.0);
        buf_printf(&nodes, nodes.size ? ",%u" : "%u", i);
        sign = ", ";
    }
    double us = (double)(t->chosen - t->evaluated) / 1000.0;
    if (!t->chosen) return;
    buf_printf(out, "%schosen +%.1f us\tstep=entry\tchosen_us=%.1f\tnodes=", sign, us, us);
    buf_append_bytes(out, buf_bytes(&nodes));
}

/* Appends the leader's steps to `out`, as text. */
void trace_report(const struct group *g, const struct timeline *t, struct buf *out)
{
    char text[160];
    struct node *n = g->node;
    uint16_t self = n->identity.node;
    if (t->brief) {
        report_line(n, t, out);
        return;
    }
    snprintf(text, sizeof text, "leader: node %u evaluates the command on its view of group %u",
             n->identity.node, t->group);
    put_step(out, t, "evaluate", self, t->evaluated, text);
    if (!t->position) {
        put_step(out, t, "confirm", self, t->evaluated,
                 "leader: nothing written; a quorum (or the leader's lease) confirmed the "
                 "leadership after the read");
        return;
    }
    snprintf(text, sizeof text,
             "leader: proposes the effects as the entry at position %llu, ballot %llu.%u",
             (unsigned long long)t->position,
             (unsigned long long)paxos_ballot_round(g->leadership.ballot),
             paxos_ballot_replica(g->leadership.ballot));
    put_step(out, t, "propose", self, t->appended, text);
    NODE_FOR_EACH (n, i) {
        snprintf(text, sizeof text, "Accept sent to node %u", i);
        put_step(out, t, "accept", i, t->sent[node_position(i)], text);
    }
    NODE_FOR_EACH (n, i) {
        snprintf(text, sizeof text,
                 i == n->identity.node ? "on disk at node %u (the leader itself)"
                                       : "Accepted by node %u: it has it on disk",
                 i);
        put_step(out, t, "on-disk", i, t->disk[node_position(i)], text);
    }
    put_step(out, t, "chosen", self, t->chosen,
             "chosen (on disk at a majority) and applied at the leader");
    put_step(out, t, "release", self, io_now(n->io), "reply released");
}

static size_t count_of(struct bytes text, uint8_t byte)
{
    size_t count = 0;
    for (size_t i = 0; i < text.size; i++) count += text.data[i] == byte;
    return count;
}

void trace_put_lines(struct reply *out, enum trace_form form, struct bytes text, struct bytes reply)
{
    size_t lines = count_of(text, '\n');
    reply_array(out, lines + 1);
    while (lines--) {
        struct bytes line = bytes_cut(&text, "\n");
        size_t fields = form == TRACE_FIELDS ? count_of(line, '\t') : 0;
        if (form == TRACE_FIELDS) reply_map(out, 1 + fields), reply_bulk_str(out, "text");
        reply_bulk(out, bytes_cut(&line, "\t"));
        while (fields--) {
            struct bytes value = bytes_cut(&line, "\t");
            reply_bulk(out, bytes_cut(&value, "="));
            reply_bulk(out, value);
        }
    }
    buf_append_bytes(out->out, reply);
}
