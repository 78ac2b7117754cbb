#include "redis/internal/lock_args.h"
#include "redis/internal/participant.h"

enum { ARG_TXN, ARG_START, ARG_TOKEN, ARG_LO, ARG_HI, ARG_REVERSE, ARG_WATCHES, ARG_ITEMS };

struct lock_args lock_args_decode(const struct cmd_args *a)
{
    const struct bytes *arg = a->v + 2;
    struct reader start = reader_of(arg[ARG_START]), token = reader_of(arg[ARG_TOKEN]),
                  reverse = reader_of(arg[ARG_REVERSE]);
    struct lock_args lock = {.lo = arg[ARG_LO],
                             .hi = arg[ARG_HI],
                             .watches = arg[ARG_WATCHES],
                             .items = arg[ARG_ITEMS],
                             .page = page_of(arg[ARG_LO])};
    if (!txn_get_id(arg[ARG_TXN], &lock.id)) lock.id = (struct txn_id){0};
    lock.start = reader_u64(&start);
    lock.purpose = reader_u8(&start);
    lock.only_reads = reader_u8(&start) != 0;
    lock.token = reader_u64(&token);
    lock.optional = reader_take(&token, reader_remaining(&token));
    lock.reverse = reader_u64(&reverse) != 0;
    lock.more_rows = reader_take(&reverse, reader_remaining(&reverse));
    return lock;
}

void lock_args_encode(const struct lock_args *lock, struct buf *storage,
                      struct bytes arg[LOCK_ARGS_COUNT])
{
    txn_put_id(storage, lock->id);
    size_t start_at = storage->size;
    buf_u64(storage, lock->start);
    if (lock->purpose || lock->only_reads) buf_u8(storage, lock->purpose);
    if (lock->only_reads) buf_u8(storage, 1);
    size_t token_at = storage->size;
    buf_u64(storage, lock->token);
    buf_append_bytes(storage, lock->optional);
    size_t reverse_at = storage->size;
    buf_u64(storage, lock->reverse);
    buf_append_bytes(storage, lock->more_rows);

    arg[ARG_TXN] = bytes_of(storage->data, start_at);
    arg[ARG_START] = bytes_of(storage->data + start_at, token_at - start_at);
    arg[ARG_TOKEN] = bytes_of(storage->data + token_at, reverse_at - token_at);
    arg[ARG_LO] = lock->lo;
    arg[ARG_HI] = lock->hi;
    arg[ARG_REVERSE] = bytes_of(storage->data + reverse_at, storage->size - reverse_at);
    arg[ARG_WATCHES] = lock->watches;
    arg[ARG_ITEMS] = lock->items;
}

bool lock_args_each_item(const struct lock_args *lock, lock_item_fn *each, void *ctx)
{
    if (!locks_items_valid(lock->items) || !locks_items_valid(lock->optional)) return false;
    locks_items(lock->items, each, ctx);
    locks_items(lock->optional, each, ctx);
    return true;
}
