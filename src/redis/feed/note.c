#include "redis/feed/note.h"
#include "base/mutant.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#define OP_UNKNOWN "write"

static void put_note(struct view *v, struct bytes row, uint8_t kind, const char *op,
                     struct bytes detail)
{
    struct buf *value = &v->feed.value;
    buf_clear(value);
    buf_u8(value, kind);
    buf_blob(value, bytes_str(op));
    buf_append_bytes(value, detail);
    view_note(v, row, buf_bytes(value));
}

void feed_note_add(struct view *v, const struct object *o, uint8_t kind, struct bytes detail)
{
    if (o->hidden) return;
    keys_meta(&v->feed.row, o->slot, v->db, o->key);
    put_note(v, buf_bytes(&v->feed.row), kind, v->feed.op ? v->feed.op : OP_UNKNOWN, detail);
}

void feed_note_snapshot(struct view *v, struct bytes row, uint64_t feed, struct feed_hash_rest rest)
{
    struct buf detail = {0};
    buf_varint(&detail, feed);
    buf_varint(&detail, rest.objid);
    buf_varint(&detail, rest.position);
    buf_varint(&detail, (uint64_t)rest.time_ms);
    put_note(v, row, FEED_NOTE_SNAPSHOT, "snapshot", buf_bytes(&detail));
    buf_deinit(&detail);
}

void feed_note_unnoted(struct view *v, struct bytes write_set)
{
    struct effect e;
    if (MUTANT(feed_trusts_coordinator)) return;
    for (struct reader r = reader_of(write_set); effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_NOTE) return;
    for (struct reader r = reader_of(write_set); effects_next(&r, &e) == 1;)
        if (e.op <= EFFECT_DEL && keys_is_meta(e.key) && !keys_is_hidden_meta(e.key))
            put_note(v, e.key, FEED_NOTE_REPLACED, OP_UNKNOWN, (struct bytes){0});
}

void feed_note_boundary(struct view *v, uint8_t member)
{
    if (v->feed.notes && view_wrote(v)) view_note(v, BYTES(""), bytes_of(&member, 1));
}

uint8_t feed_note_member(const struct effect *e)
{
    return e->op == EFFECT_NOTE && !e->key.size && e->value.size == 1 ? e->value.data[0] : 0;
}

bool feed_note_decode(const struct effect *e, struct feed_note *n)
{
    if (e->op != EFFECT_NOTE || !keys_is_meta(e->key) || keys_is_hidden_meta(e->key)) return false;
    struct reader r = reader_of(e->value);
    *n = (struct feed_note){.kind = (uint8_t)reader_bounded(&r, FEED_NOTE_SNAPSHOT), .row = e->key};
    n->op = reader_blob(&r);
    if (n->kind == FEED_NOTE_SNAPSHOT) {
        n->feed = reader_varint(&r);
        n->rest.objid = reader_varint(&r);
        n->rest.position = reader_varint(&r);
        n->rest.time_ms = (int64_t)reader_varint(&r);
    }
    n->fields = reader_take(&r, reader_remaining(&r));
    return !r.bad;
}
