/* FCALL carries a reference in place of its library's code (script.h),
 * because every node keeps all libraries. Its form is '@', version:8, sha:40, whereas code begins
 * with '#'. The functions have no state. */
#ifndef SYNOD_REDIS_COMMAND_FUNCTION_REFERENCE_H
#define SYNOD_REDIS_COMMAND_FUNCTION_REFERENCE_H

#include "redis/command/script.h"

struct function_reference {
    uint64_t version; /* of all libraries, on the client's node */
    struct bytes sha; /* of the code */
};

static inline void function_reference_put(struct buf *out, struct function_reference r)
{
    buf_u8(out, '@');
    buf_u64(out, r.version);
    buf_append_bytes(out, r.sha);
}

/* Returns false if `code` is no reference. */
static inline bool function_reference_get(struct bytes code, struct function_reference *out)
{
    struct reader r = reader_of(code);
    bool is_marked = reader_u8(&r) == '@';
    out->version = reader_u64(&r);
    out->sha = reader_take(&r, SHA1_HEX);
    return is_marked && !r.bad;
}

#endif
