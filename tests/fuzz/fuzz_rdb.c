/* libFuzzer target for untrusted RDB data. The first byte selects an RDB file, or a DUMP payload in
 * the newest version of Redis or of Valkey. The reader must stay within the input, report offsets
 * in ascending order, and produce commands that are empty or have at least three arguments. */
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "rdb/format.h"
#include "rdb/read.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct seen {
    size_t size;
    uint64_t at, sum;
};

static bool take(void *ctx, const struct rdb_command *c)
{
    struct seen *s = ctx;
    ASSERT(c->kind < RDB_KINDS && c->at >= s->at && c->at <= s->size);
    ASSERT(c->count == 0 || c->count >= 3);
    s->at = c->at;
    /* Reads the argument, so that ASan checks it. */
    for (uint32_t i = 0; i < c->count; i++) s->sum ^= hash64(c->arg[i], s->sum);
    return true;
}

static void read_payload(struct bytes in, uint16_t version)
{
    struct buf payload = {0};
    struct seen s = {.size = in.size};
    struct rdb_reading r = {.on_command = take, .ctx = &s, .options = {1000, in.size % 2}};
    buf_append_bytes(&payload, in);
    buf_u16(&payload, version);
    buf_u64(&payload, rdb_crc64(0, buf_bytes(&payload)));
    ASSERT(rdb_payload_check(buf_bytes(&payload)));
    bool good = rdb_payload_read(buf_bytes(&payload), BYTES("key"), &r);
    ASSERT(good == (r.error[0] == 0));
    buf_deinit(&payload);
}

static void read_file(struct bytes in)
{
    struct buf file = {0};
    struct seen s = {.size = in.size + 9};
    struct rdb_reading r = {.on_command = take, .ctx = &s, .options = {1000, in.size % 2}};
    buf_append(&file, "REDIS0012", 9);
    buf_append_bytes(&file, in);
    bool good = rdb_read(buf_bytes(&file), &r);
    ASSERT(good == (r.error[0] == 0));
    buf_deinit(&file);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (!size) return 0;
    void *copy = mem_dup(data + 1, size - 1);
    struct bytes in = bytes_of(copy, size - 1);
    if (data[0] % 3 == 0)
        read_file(in);
    else
        read_payload(in, data[0] % 3 == 1 ? 12 : RDB_VALKEY);
    mem_free(copy);
    return 0;
}
