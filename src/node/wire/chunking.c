#include "node/wire/chunking.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "node/wire/wire.h"

struct load { /* one frame */
    struct list link;
    size_t size, sent;
    struct buf head;
    uint32_t at;    /* the part that is next: 0: head; i: value[i - 1] */
    size_t at_byte; /* of that part */
    uint32_t count;
    struct value *value[];
};

struct lane {
    struct list link;
    uint64_t order;
    struct list loads;
};

void bulk_init(struct bulk *b)
{
    *b = (struct bulk){0};
    list_init(&b->lanes);
}

/* ---- sending ---- */

static void load_free(struct load *l)
{
    for (uint32_t i = 0; i < l->count; i++) value_release(l->value[i]);
    buf_deinit(&l->head);
    mem_free(l);
}

static struct lane *lane_of(const struct bulk *b, uint64_t order)
{
    for (struct list *i = b->lanes.next; order && i != &b->lanes; i = i->next) {
        struct lane *lane = LIST_OF(i, struct lane, link);
        if (lane->order == order) return lane;
    }
    return NULL;
}

bool bulk_has(const struct bulk *b, uint64_t order)
{
    return lane_of(b, order) != NULL;
}

void bulk_put(struct bulk *b, uint64_t order, struct buf *head, struct value *const *values,
              uint32_t count)
{
    struct load *l = mem_zalloc(sizeof *l + count * sizeof *l->value);
    l->head = *head;
    *head = (struct buf){0};
    l->size = l->head.size;
    for (uint32_t i = 0; i < count; i++) {
        if (!values[i]) continue;
        l->value[l->count++] = value_keep(values[i]);
        l->size += values[i]->size;
    }
    b->waiting += l->size;

    struct lane *lane = lane_of(b, order);
    if (!lane) {
        lane = mem_alloc(sizeof *lane);
        lane->order = order;
        list_init(&lane->loads);
        list_push(&b->lanes, &lane->link);
    }
    list_push(&lane->loads, &l->link);
}

static void load_copy(struct load *l, size_t size, struct buf *out)
{
    l->sent += size;
    while (size) {
        struct bytes part = l->at ? value_bytes(l->value[l->at - 1]) : buf_bytes(&l->head);
        size_t left = part.size - l->at_byte, n = left < size ? left : size;
        buf_append(out, part.data + l->at_byte, n);
        size -= n;
        l->at_byte += n;
        if (l->at_byte == part.size) l->at++, l->at_byte = 0;
    }
}

/* Sends a small frame, or one piece. */
static void lane_move(struct bulk *b, struct lane *lane, struct buf *out)
{
    struct load *l = LIST_OF(lane->loads.next, struct load, link);
    size_t left = l->size - l->sent, size = left < BULK_FROM ? left : BULK_FROM;
    bool large = l->size > BULK_FROM;
    if (large) wire_put_piece(out, (uint32_t)l->size, (uint32_t)l->sent, (uint32_t)size);
    load_copy(l, size, out);
    b->waiting -= size;
    if (l->sent < l->size) return;

    list_remove(&l->link);
    load_free(l);
    if (list_empty(&lane->loads)) {
        list_remove(&lane->link);
        mem_free(lane);
    } else if (LIST_OF(lane->loads.next, struct load, link)->size > BULK_FROM) {
        list_remove(&lane->link); /* the next order's turn */
        list_push(&b->lanes, &lane->link);
    }
}

void bulk_move(struct bulk *b, struct io_conn *c)
{
    if (list_empty(&b->lanes)) return;
    while (!list_empty(&b->lanes) && (io_conn_backlog(c) < BULK_AHEAD || MUTANT(MUTANT_BULK_FIRST)))
        lane_move(b, LIST_OF(b->lanes.next, struct lane, link), io_conn_out(c));
    if (!list_empty(&b->lanes)) io_conn_tell_drained(c);
}

/* ---- receiving ---- */

static bool piece_begin(struct bulk *b, const struct wire_piece *p)
{
    if (p->at == 0 && !b->coming && p->total > BULK_FROM) {
        b->coming = value_room(p->total);
        b->came = 0;
    }
    if (!b->coming || p->total != b->coming->size || p->at != b->came) return false;
    if (p->size == 0 || p->size > BULK_FROM || p->size > p->total - p->at) return false;
    b->piece = p->size;
    return true;
}

size_t bulk_take(struct bulk *b, struct bytes in, struct bytes *frame, struct value **whole)
{
    size_t head = 0;
    *whole = NULL;
    *frame = (struct bytes){0};
    if (!b->piece) {
        struct wire_piece p;
        int is_piece = wire_get_piece(in, &p);
        if (is_piece < 0 || (is_piece && !piece_begin(b, &p))) return SIZE_MAX;
        if (!is_piece) {
            size_t size = wire_frame_size(in);
            if (size && size != SIZE_MAX) *frame = bytes_of(in.data, size);
            return size;
        }
        head = WIRE_HEAD + WIRE_PIECE_HEAD;
    }
    size_t left = in.size - head, size = left < b->piece ? left : b->piece;
    memcpy(b->coming->data + b->came, in.data + head, size);
    b->came += size;
    b->piece -= size;
    if (b->came == b->coming->size) {
        *whole = b->coming;
        *frame = value_bytes(b->coming);
        b->coming = NULL;
    }
    return head + size;
}

void bulk_reset(struct bulk *b)
{
    for (struct list *i; (i = list_pop(&b->lanes));) {
        struct lane *lane = LIST_OF(i, struct lane, link);
        while ((i = list_pop(&lane->loads))) load_free(LIST_OF(i, struct load, link));
        mem_free(lane);
    }
    value_release(b->coming);
    bulk_init(b);
}
