/* The text form of a transaction id, which TXN LIST, TXN STATUS and TRACE use. */
#include "node/coordinator/txn_coordinator.h"

/* the bits of the id's first word that hold the incarnation */
#define INCARNATION_MASK ((1ull << 48) - 1)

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
