/* Decides what becomes of a value that may have unreadable rows, and rebuilds a collection whose
 * readable rows have all its elements.
 *
 * Threading: one thread at a time. The function blocks if `fetch` does. */
#ifndef SYNOD_EXT_RECOVER_VALUE_RESCUE_H
#define SYNOD_EXT_RECOVER_VALUE_RESCUE_H

#include "redis/encoding/object.h"
#include "shard/row_copies.h"
#include "store/range_set.h"

/* Set the inputs, and zero the rest. */
struct value_rescue {
    /* Inputs. `fetch` returns ENGINE_E_IO for a row that is lost, or may be. */
    enum engine_result (*fetch)(void *ctx, struct bytes key, struct buf *value);
    void *ctx;
    const struct range_set *doubtful; /* No row outside it is lost. May be nullptr. */
    struct view *view;                /* Has the key's database, and receives a rebuilt value. */

    bool has_failed;       /* A row has become unreadable meanwhile. */
    bool has_unknown_type; /* This build cannot tell whether the value is complete. */
    bool is_oversized;     /* The view has refused the rebuilt value. */
    bool loses_groups;     /* The stream keeps its entries, but not its consumer groups. */
    struct row_copies copies;
};

enum value_fate : uint8_t { FATE_KEPT, FATE_REBUILT, FATE_DELETED };

/* The value must have an object id. The caller deletes it after FATE_DELETED. */
[[nodiscard]] enum value_fate value_rescue(struct value_rescue *w, const struct object *o);

#endif
