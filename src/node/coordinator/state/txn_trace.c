/* TRACE for a cross-group transaction: records which requests the coordinator sent to which group,
 * and when.
 *
 * All attempts of one command share a trace. Once the reply is ready, the trace holds the client's
 * request. The reply is sent when all attempts have ended, so that it can show how each group
 * finished, or after TRACE_WAIT. An untraced transaction pays only for a pointer check.
 *
 * The reply consists of lines of text followed by the command's own reply, as in trace.c. */
#include "base/assert.h"
#include "base/mem.h"
#include "node/coordinator/state/txn_trace.h"

#include <ctype.h>
#include <stdio.h>

#define STEPS_MAX     256
#define TRACE_WAIT    (2000 * MS)
#define OUTCOME_BYTES 88
#define REPORT_BYTES  400

struct step {
    char phase[12];
    bool local; /* a step at the coordinator, without a group */
    uint32_t group;
    uint16_t node;
    uint64_t sent_at, replied_at; /* in ns; replied_at is 0 until the reply arrives */
    char label[16];               /* the outcome in one word */
    char outcome[OUTCOME_BYTES], report[REPORT_BYTES];
};

struct txn_trace {
    struct node *node;
    struct request *r; /* the request whose reply waits for this trace, or NULL */
    uint64_t began, replied_at, until;
    /* refs: attempts that share the trace; in_flight: steps without a reply */
    uint32_t refs, tries, in_flight;
    struct step *step;
    uint32_t steps, steps_dropped; /* steps_dropped: steps beyond STEPS_MAX */
};

static uint64_t now(const struct txn_trace *trace)
{
    return io_now(trace->node->io);
}

/* Only a report may keep its tabs, which separate its fields. */
static void put_text(char *out, size_t size, struct bytes text, bool has_fields)
{
    size_t n = text.size < size - 1 ? text.size : size - 1;
    for (size_t i = 0; i < n; i++)
        out[i] = isprint(text.data[i]) || (has_fields && text.data[i] == '\t') ? (char)text.data[i]
                                                                               : ' ';
    out[n] = 0;
}

/* Returns NULL if the trace is full. */
static struct step *step_new(struct txn_trace *trace, const char *phase)
{
    if (trace->steps == STEPS_MAX) {
        trace->steps_dropped++;
        return NULL;
    }
    if ((trace->steps & (trace->steps - 1)) == 0) /* grow at powers of two */
        trace->step =
            mem_realloc(trace->step, (trace->steps ? 2 * trace->steps : 1) * sizeof *trace->step);
    struct step *s = &trace->step[trace->steps++];
    *s = (struct step){.sent_at = now(trace)};
    snprintf(s->phase, sizeof s->phase, "%s", phase);
    return s;
}

static void add_local_step(struct txn_trace *trace, const char *phase, const char *label,
                           const char *outcome)
{
    struct step *s = step_new(trace, phase);
    if (!s) return;
    s->local = true;
    snprintf(s->label, sizeof s->label, "%s", label);
    snprintf(s->outcome, sizeof s->outcome, "%s", outcome);
}

/* ---- lifecycle ---- */

static void add_attempt_step(struct transaction *t)
{
    SCOPED_BUF id = {0};
    char text[OUTCOME_BYTES];
    txn_put_name(&id, t->id);
    snprintf(text, sizeof text, "%u, as transaction %.*s", ++t->trace->tries, (int)id.size,
             (const char *)id.data);
    add_local_step(t->trace, "TRY", t->trace->tries > 1 ? "again" : "first", text);
}

void txn_trace_begin(struct transaction *t)
{
    t->trace = mem_zalloc(sizeof *t->trace);
    t->trace->node = t->node;
    t->trace->began = now(t->trace);
    t->trace->refs = 1;
    add_attempt_step(t);
}

void txn_trace_retry(const struct transaction *t, struct transaction *next)
{
    next->trace = t->trace;
    t->trace->refs++;
    add_attempt_step(next);
}

static void put_reply(struct txn_trace *trace);

/* Sends the client its reply with the steps recorded so far. */
static void send_reply(struct txn_trace *trace)
{
    struct request *r = trace->r;
    put_reply(trace);
    trace->r = NULL;
    request_release_parent(r);
    request_done(r);
}

void txn_trace_end(struct transaction *t)
{
    struct txn_trace *trace = t->trace;
    t->trace = NULL;
    if (--trace->refs) return;
    if (trace->r && !trace->node->lifecycle.dead) send_reply(trace);
    mem_free(trace->step);
    mem_free(trace);
}

void txn_trace_tick(struct transaction *t)
{
    struct txn_trace *trace = t->trace;
    if (!trace->r) return;
    if (trace->node->now >= trace->until)
        send_reply(trace);
    else
        transaction_tick_at(t, trace->until);
}

void txn_trace_drop(struct transaction *t)
{
    t->trace->r = NULL; /* the node frees all requests at shutdown */
}

/* ---- recording steps ---- */

uint32_t txn_trace_request(struct transaction *t, uint32_t part, const char *name)
{
    struct node *n = t->node;
    char phase[12] = {0};
    const char *at = strchr(name, '|') + 1; /* for example "synod|prepare-free" */
    for (size_t i = 0; i + 1 < sizeof phase && at[i] && at[i] != '-'; i++)
        phase[i] = (char)toupper((unsigned char)at[i]);
    struct step *s = step_new(t->trace, phase);
    if (!s) return 0;
    const struct group *g = group_find(n, t->part[part].group);
    s->group = t->part[part].group;
    s->node = g ? group_leader_node(g) : 0;
    t->trace->in_flight++;
    return t->trace->steps;
}

struct outcome_text {
    const char *label, *text; /* without a text, the label serves as one */
};

static struct outcome_text describe_result(const struct transaction *t, uint32_t part,
                                           const char *phase, struct parsed_reply result)
{
    typedef struct outcome_text o;
    bool committed = result.type == REPLY_TYPE_INTEGER && txn_answer_of(result.number).value == 1;
    bool wrote = t->machine.commits && t->state[part].writes;
    switch (phase[0]) {
    case 'L': return (o){"locked"};
    case 'H': return (o){"held", "all is still locked"};
    case 'P':
        return reply_is_integer(result, 0) ? (o){"unprepared", "not prepared"} : (o){"prepared"};
    case 'R':
        if (strcmp(phase, "RELEASE") == 0)
            return (o){"released", "all was still locked, and is released"};
        return (o){committed ? "committed" : "ended"};
    case 'A': return (o){"committed", "committed and applied"};
    case 'D':
        return committed ? (o){"committed", "committed: this group is the primary"}
                         : (o){"unknown", "unknown transaction"};
    default: return (o){wrote ? "applied" : "released"};
    }
}

void txn_trace_response(struct transaction *t, uint32_t step, uint32_t part,
                        struct parsed_reply result, struct bytes report)
{
    struct step *s = &t->trace->step[step - 1];
    const struct group *g = group_find(t->node, s->group);
    t->trace->in_flight--;
    s->replied_at = now(t->trace);
    if (g && group_leader_node(g)) s->node = group_leader_node(g);
    struct outcome_text o = describe_result(t, part, s->phase, result);
    struct bytes text = result.failure ? result.bytes : bytes_str(o.text ? o.text : o.label);
    put_text(s->outcome, sizeof s->outcome, text, false);
    put_text(s->label, sizeof s->label, result.failure ? bytes_cut(&text, " ") : bytes_str(o.label),
             false);
    put_text(s->report, sizeof s->report, report, true);
}

void txn_trace_eval_begin(struct transaction *t)
{
    add_local_step(t->trace, "EVALUATE", "", "");
}

void txn_trace_eval_end(struct transaction *t, bool missed, const char *outcome)
{
    struct step *s = t->trace->steps ? &t->trace->step[t->trace->steps - 1] : NULL;
    if (!s || strcmp(s->phase, "EVALUATE") != 0 || s->replied_at) return; /* the trace was full */
    s->replied_at = now(t->trace);
    snprintf(s->label, sizeof s->label, missed ? "missed" : "evaluated");
    snprintf(s->outcome, sizeof s->outcome, "%s", outcome);
}

void txn_trace_client_reply(struct transaction *t, struct request *r)
{
    struct txn_trace *trace = t->trace;
    struct parsed_reply result = request_result(r);
    char text[OUTCOME_BYTES] = "the client's reply is known";
    if (result.failure) put_text(text, sizeof text, result.bytes, false);
    trace->replied_at = now(trace);
    trace->until = trace->node->now + TRACE_WAIT;
    trace->r = r;
    add_local_step(trace, "ANSWER", result.failure ? "error" : "reply", text);
    transaction_tick_at(t, trace->until);
}

/* ---- formatting ---- */

static double us(const struct txn_trace *trace, uint64_t at)
{
    return (double)(at - trace->began) / 1000.0;
}

/* Writes one line per group, in the order of first contact. Returns the number of groups. */
static uint32_t put_groups(const struct txn_trace *trace, struct buf *out)
{
    const struct node *n = trace->node;
    uint32_t count = 0;
    for (uint32_t i = 0; i < trace->steps; i++) {
        const struct step *s = &trace->step[i];
        const struct group *g = s->local ? NULL : group_find(n, s->group);
        bool known = !g;
        for (uint32_t k = 0; k < i && !known; k++)
            known = !trace->step[k].local && trace->step[k].group == s->group;
        if (known) continue;
        count++;
        buf_printf(out, "group %u: slots %u-%u, leader node %u\tstep=group\tgroup=%u\tleader=%u\n",
                   s->group, g->slot_lo, g->slot_hi ? g->slot_hi - 1 : 0, s->node, s->group,
                   s->node);
    }
    return count;
}

static void put_step(const struct txn_trace *trace, const struct step *s, struct buf *out)
{
    buf_printf(out, "%10.1f  ", us(trace, s->sent_at));
    if (s->replied_at)
        buf_printf(out, "%11.1f  ", us(trace, s->replied_at));
    else
        buf_printf(out, "%11s  ", "-");
    buf_printf(out, "%-8s  ", s->phase);
    if (!s->local) buf_printf(out, "group %u at ", s->group);
    uint16_t node = s->local ? trace->node->identity.node : s->node;
    const char *outcome = s->local || s->replied_at ? s->outcome : "not answered yet";
    buf_printf(out, "node %u: %s\tstep=phase\tphase=%s\tnode=%u\tsent_us=%.1f\tlabel=%s\tresult=%s",
               node, outcome, s->phase, node, us(trace, s->sent_at), s->label, outcome);
    if (s->replied_at) buf_printf(out, "\treplied_us=%.1f", us(trace, s->replied_at));
    if (!s->local) buf_printf(out, "\tgroup=%u", s->group);
    buf_u8(out, '\n');
    if (s->report[0]) buf_printf(out, "%37s%s\n", "", s->report);
}

static void put_text_of(const struct txn_trace *trace, struct buf *out)
{
    SCOPED_BUF groups = {0};
    uint32_t count = put_groups(trace, &groups);
    buf_printf(out,
               "transaction over %u group%s, coordinated by node %u, tries: %u"
               "\tstep=transaction\tgroups=%u\tnode=%u\n",
               count, count == 1 ? "" : "s", trace->node->identity.node, trace->tries, count,
               trace->node->identity.node);
    buf_append_bytes(out, buf_bytes(&groups));
    buf_printf(out, "   sent us   replied us  phase     where: result\n");
    for (uint32_t i = 0; i < trace->steps; i++) put_step(trace, &trace->step[i], out);
    if (trace->steps_dropped)
        buf_printf(out, "... and %u more steps\tstep=note\n", trace->steps_dropped);
    if (trace->in_flight)
        buf_printf(out, "... %u steps have no reply yet\tstep=note\n", trace->in_flight);
    double replied = us(trace, trace->replied_at), ended = us(trace, now(trace));
    buf_printf(out,
               "total at node %u: %.1f us to the answer, %.1f us until %s"
               "\tstep=total\treplied_us=%.1f\t%s_us=%.1f\n",
               trace->node->identity.node, replied, ended,
               trace->in_flight ? "the trace timed out" : "all groups finished", replied,
               trace->in_flight ? "timed_out" : "finished", ended);
}

static void put_reply(struct txn_trace *trace)
{
    struct request *r = trace->r;
    struct buf whole = {0}, text = {0};
    put_text_of(trace, &text);
    trace_put_lines(&(struct reply){&whole, r->caller.version}, r->trace.form, buf_bytes(&text),
                    buf_bytes(&r->reply));
    buf_deinit(&text);
    buf_deinit(&r->reply);
    r->reply = whole;
}
