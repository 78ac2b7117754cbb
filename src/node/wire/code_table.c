/* A packed command lists its arguments, each as: head (blob), size of the code (varint), and unless
 * that is 0, offset of the code (varint) and tail (blob). */
#include "node/wire/code_table.h"
#include "base/hash.h"
#include "node/wire/chunking.h"
#include "redis/command/idempotency.h"
#include "redis/command/multi.h"

#define CODE_BYTES_MIN 64u /* shorter code is not worth an entry */
/* Longer code arrives over several calls, so that it cannot delay heartbeats. */
#define FRAME_CODE_BYTES_MAX (WIRE_CHUNK_BYTES - 64)
#define EXPANSION_FACTOR     4 /* one command's code may be this many times the table's limit */

struct packed_arg {
    struct bytes head, code, tail;
};

void code_table_reset(struct code_table *t)
{
    buf_deinit(&t->code);
    map_deinit(&t->offsets);
    *t = (struct code_table){0};
}

/* ---- the sender ---- */

/* Returns the part of argument 1 that is code. All functions of a library share that part. */
static struct bytes code_of(const struct command *cmd, const struct cmd_args *a)
{
    if (!cmd || !(cmd->flags & CMD_SCRIPT) || a->count < 2 || !a->v[1].size) return BYTES("");
    struct bytes arg = a->v[1];
    const uint8_t *at = cmd->kind == CMD_IS_FCALL ? memchr(arg.data, '\n', arg.size) : arg.data;
    return at ? bytes_of(at, arg.size - (size_t)(at - arg.data)) : BYTES("");
}

/* Returns the code within argument `i`, which is negative for the arguments of a token. */
static struct bytes code_in_arg(const struct command *cmd, const struct cmd_args *a, int64_t i)
{
    SCOPED_BUF storage = {0};
    struct cmd_args queued;
    if (cmd->kind != CMD_IS_BATCH) return i == 1 ? code_of(cmd, a) : BYTES("");
    if (i < 3 || a->v[i].size < CODE_BYTES_MIN || !multi_get_command(a->v[i], &queued, &storage))
        return BYTES("");
    return code_of(command_find(&queued, NULL), &queued);
}

/* Finds or adds the code. Returns false if the table was full and is now empty. */
static bool place_code(struct code_table *t, struct bytes code, size_t *offset)
{
    uint64_t hash = hash64_keyed(code, 0);
    uintptr_t found = (uintptr_t)map_get(&t->offsets, hash);
    *offset = found - 1;
    if (found && code.size <= t->code.size - *offset &&
        bytes_equal(code, bytes_of(t->code.data + *offset, code.size)))
        return true;
    if (t->code.size + code.size > t->bytes_max) {
        buf_clear(&t->code);
        map_deinit(&t->offsets);
        t->sent = 0;
        return false;
    }
    *offset = t->code.size;
    map_put(&t->offsets, hash, (void *)(uintptr_t)(*offset + 1));
    buf_append_bytes(&t->code, code);
    return true;
}

static void put_code_frame(struct code_table *t, struct buf *frame)
{
    size_t size = t->code.size - t->sent, begun = wire_begin(frame, WIRE_CODE);
    if (size > FRAME_CODE_BYTES_MAX) size = FRAME_CODE_BYTES_MAX;
    buf_u32(frame, (uint32_t)t->sent);
    buf_append(frame, t->code.data + t->sent, size);
    wire_end(frame, begun);
    t->sent += size;
}

static void put_arg(struct buf *packed, struct bytes arg, struct bytes code, size_t offset)
{
    size_t head = code.size ? (size_t)(code.data - arg.data) : arg.size;
    buf_blob(packed, bytes_of(arg.data, head));
    buf_varint(packed, code.size);
    if (!code.size) return;
    buf_varint(packed, offset);
    buf_blob(packed, bytes_of(code.data + code.size, arg.size - head - code.size));
}

bool code_table_pack(struct code_table *t, const struct cmd_args *a, struct buf *frame,
                     struct buf *packed)
{
    struct cmd_args inner;
    const struct command *cmd = idempotency_unwrap(command_find(a, NULL), a, &inner);
    size_t end = 0, code_bytes = 0;
    for (uint32_t i = 0; i < a->count; i++) {
        struct bytes code = code_in_arg(cmd, &inner, (int64_t)i - (a->count - inner.count));
        size_t offset = 0;
        if (code.size < CODE_BYTES_MIN || code.size > t->bytes_max) code.size = 0;
        code_bytes += code.size;
        if (code_bytes > EXPANSION_FACTOR * t->bytes_max ||
            packed->size + a->v[i].size - code.size > WIRE_CHUNK_BYTES ||
            (code.size && !place_code(t, code, &offset)))
            return false;
        if (end < offset + code.size) end = offset + code.size;
        put_arg(packed, a->v[i], code, offset);
    }
    if (end > t->sent) put_code_frame(t, frame);
    return end && end <= t->sent;
}

/* ---- the receiver ---- */

bool code_table_receive(struct code_table *t, struct bytes payload)
{
    struct reader r = reader_of(payload);
    size_t offset = reader_u32(&r), size = reader_remaining(&r);
    if (r.bad || (offset && offset != t->code.size)) return false;
    if (offset + size > t->bytes_max) return false;
    buf_truncate(&t->code, offset);
    buf_append_bytes(&t->code, reader_take(&r, size));
    return true;
}

static bool get_arg(const struct code_table *t, struct reader *r, struct packed_arg *arg)
{
    *arg = (struct packed_arg){.head = reader_blob(r)};
    uint64_t size = reader_varint(r);
    if (!size) return !r->bad;
    uint64_t offset = reader_varint(r);
    if (offset > t->code.size || size > t->code.size - offset) return false;
    arg->code = bytes_of(t->code.data + offset, (size_t)size);
    arg->tail = reader_blob(r);
    return !r->bad;
}

/* Returns 0 if the argument is in one piece already. */
static size_t bytes_to_join(const struct packed_arg *arg)
{
    size_t around = arg->head.size + arg->tail.size;
    return arg->code.size && around ? around + arg->code.size : 0;
}

static struct bytes join_arg(const struct packed_arg *arg, struct buf *storage)
{
    struct bytes joined = bytes_of(storage->data + storage->size, bytes_to_join(arg));
    if (!joined.size) return arg->code.size ? arg->code : arg->head;
    buf_append_bytes(storage, arg->head);
    buf_append_bytes(storage, arg->code);
    buf_append_bytes(storage, arg->tail);
    return joined;
}

/* The first pass validates and measures, so that `storage` does not move during the second. */
bool code_table_unpack(const struct code_table *t, struct cmd_args *a, struct buf *storage)
{
    struct bytes packed = a->v[1];
    struct packed_arg arg;
    size_t code_bytes = 0, joined_bytes = 0;
    uint32_t count = 0;
    if (!packed.size || packed.size > WIRE_CHUNK_BYTES) return false;
    for (struct reader r = reader_of(packed); reader_remaining(&r); count++) {
        if (!get_arg(t, &r, &arg)) return false;
        code_bytes += arg.code.size;
        joined_bytes += bytes_to_join(&arg);
        if (code_bytes > EXPANSION_FACTOR * t->bytes_max) return false;
    }
    size_t array_bytes = count * sizeof *a->v;
    *a = (struct cmd_args){(void *)buf_reserve(storage, array_bytes + joined_bytes), count};
    storage->size = array_bytes;
    struct reader r = reader_of(packed);
    for (uint32_t i = 0; i < count && get_arg(t, &r, &arg); i++) a->v[i] = join_arg(&arg, storage);
    return true;
}
