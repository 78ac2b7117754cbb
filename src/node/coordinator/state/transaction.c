/* An attempt's request, the cause of its abort, and the text form of its id. */
#include "node/coordinator/state/transaction.h"
#include "node/core/rtt.h"

#include <stdarg.h>
#include <stdio.h>

/* the bits of the id's first word that hold the incarnation */
#define INCARNATION_MASK ((1ull << 48) - 1)
#define CAUSE_BYTES_MAX  300
/* The forwarding node must learn of a timeout before its own deadline passes. */
#define FORWARDED_MARGIN (1000 * MS)

void transaction_attach_request(struct transaction *t, struct request *r)
{
    t->r = r;
    if (r) r->owner = (struct request_owner){&t->timer, t};
    transaction_tick_at(t, t->node->now);
}

uint64_t transaction_deadline(const struct transaction *t)
{
    const struct request *r = t->r;
    if (!r) return t->expires_at;
    uint64_t at = request_deadline(r).at;
    if (r->origin.node) return at - FORWARDED_MARGIN - node_allowance(t->node, r->origin.node);
    return t->kind == TXN_KIND_INTERACTIVE && t->expires_at < at ? t->expires_at : at;
}

/* A forwarded script must keep the deadline of its client's node, and BEGIN has its own timeout. */
void transaction_extend_deadline(struct transaction *t, uint64_t ns)
{
    if (t->kind != TXN_KIND_COMMAND) return;
    uint64_t most = DEADLINE_BUDGET_NS + node_fetch_allowance(t->node);
    deadline_raise(&t->r->deadline, u64_min(t->r->deadline.budget_ns + ns, most));
}

struct request *transaction_take_request(struct transaction *t)
{
    struct request *r = t->r;
    if (t->kind != TXN_KIND_INTERACTIVE) t->expires_at = transaction_deadline(t);
    t->r = NULL;
    r->owner = (struct request_owner){0};
    return r;
}

void transaction_note_cause(struct transaction *t, const char *format, ...)
{
    char cause[CAUSE_BYTES_MAX];
    va_list args;
    if (t->kind != TXN_KIND_INTERACTIVE) return;
    va_start(args, format);
    (void)vsnprintf(cause, sizeof cause, format, args);
    va_end(args);
    buf_clear(&t->interactive.cause);
    buf_append_bytes(&t->interactive.cause, bytes_str(cause));
}

void txn_put_name(struct buf *out, struct txn_id id)
{
    buf_printf(out, "%u.%llu.%llu", txn_node(id),
               (unsigned long long)(id.coordinator & INCARNATION_MASK), (unsigned long long)id.seq);
}

bool txn_get_name(struct bytes name, struct txn_id *id)
{
    uint64_t v[3] = {0};
    size_t at = 0, digits = 0;
    for (size_t i = 0; i < name.size; i++) {
        bool digit = name.data[i] >= '0' && name.data[i] <= '9';
        if (!digit && (name.data[i] != '.' || !digits || ++at == 3)) return false;
        digits = digit ? digits + 1 : 0;
        if (digit && v[at] > (UINT64_MAX - 9) / 10) return false;
        if (digit) v[at] = v[at] * 10 + (uint64_t)(name.data[i] - '0');
    }
    if (at != 2 || !digits || v[0] > UINT16_MAX || v[1] > INCARNATION_MASK) return false;
    *id = (struct txn_id){v[0] << 48 | v[1], v[2]};
    return true;
}
