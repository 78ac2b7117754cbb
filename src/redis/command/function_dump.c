/* The payload of FUNCTION DUMP in the format of Redis 7.0, so that libraries can be moved between
 * Redis and synod. Each library is the byte 0xf5 followed by its code as an RDB string. The payload
 * ends with the RDB version and a checksum, like any dump (rdb/format.h). */
#include "rdb/format.h"
#include "rdb/read.h"
#include "redis/command/script.h"

#define FOOTER 10

void function_dump_begin(struct buf *out)
{
    buf_clear(out);
}

void function_dump_library(struct buf *out, struct bytes code)
{
    buf_u8(out, RDB_OP_FUNCTION);
    rdb_put_string(out, code);
}

void function_dump_end(struct buf *out)
{
    buf_u16(out, RDB_VERSION);
    buf_u64(out, rdb_crc64(0, buf_bytes(out)));
}

bool function_dump_read(struct bytes payload, bool (*each)(void *ctx, struct bytes code), void *ctx)
{
    SCOPED_BUF plain = {0};
    if (!rdb_payload_check(payload)) return false;
    bool valid = true;
    struct reader r = reader_of(bytes_of(payload.data, payload.size - FOOTER));
    while (valid && reader_remaining(&r)) {
        bool is_function = reader_u8(&r) == RDB_OP_FUNCTION;
        struct bytes code = rdb_get_string_bounded(&r, &plain, SCRIPT_CODE_MAX);
        valid = is_function && !r.bad && each(ctx, code);
    }
    return valid;
}
