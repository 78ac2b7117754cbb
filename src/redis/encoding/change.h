/* The list of the keys that an evaluation or a write set changes. WATCH, blocked clients, the lock
 * queue, client-side caches, message order and change feeds all read this one list.
 *
 * The list is not stored separately, but read from the effects (shard/effects.h). Invariant: the
 * effects name every changed key, by a write of its meta row or by a *note*. The object layer
 * (object.h) maintains the invariant, and the simulator checks it.
 *
 * A note is an effect (EFFECT_NOTE) whose key is the key's meta row. As an effect, it is undone
 * with its write, and travels with it in a write set and in a prepared transaction. Notes stay out
 * of log entries. If view.changes.notes is set, every change has a note that describes it.
 * Otherwise only a change that leaves the meta row alone has one, and a write set has none.
 *
 * A note's value is kind:1, the operation's name (blob), and a detail that depends on the kind.
 * A note with an empty key is a *boundary*. It begins the writes of the next member of a batch of
 * transactions (node/coordinator/batch/txn_batch.h), and its value is that member's number.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_ENCODING_CHANGE_H
#define SYNOD_REDIS_ENCODING_CHANGE_H

#include "redis/encoding/object.h"

#define CHANGE_OP_EXPIRED "expired"

enum change_kind {
    /* The kinds of notes. Their numbers are sent between nodes and stored in prepared records. */
    CHANGE_EDITED,   /* the key changed in place */
    CHANGE_REPLACED, /* the key was created, deleted or given another value */
    CHANGE_FIELDS,   /* the detail has the names of a hash's changed fields, as blobs */
    CHANGE_REDO, /* the detail is a redo log (redo_log.h), or empty if none describes the change */
    CHANGE_REQUESTED, /* nothing changed, but the reader that the detail names needs the value */
    CHANGE_FIELDS_DELETED, /* like CHANGE_FIELDS, but all were deleted */
    /* The kinds that follow from other effects. */
    CHANGE_WRITTEN, /* the meta row was written */
    CHANGE_DELETED, /* the meta row was deleted */
    CHANGE_WIPED,   /* keys were deleted without being named; `key` and `row` are empty */
};

/* All bytes point into the effects. */
struct key_change {
    uint8_t kind;
    uint8_t db;              /* KEYS_HIDDEN_DB for a hidden object */
    struct bytes key, row;   /* row: the storage key of its meta row */
    struct bytes op, detail; /* empty unless the change is a note */
};

/* ---- reading ---- */

struct changes {
    struct reader effects;
    struct bytes last_row;
};

static inline struct changes changes_of(struct bytes effects)
{
    return (struct changes){.effects = reader_of(effects)};
}
/* Reads the next changed key, or returns false at the end. Skips CHANGE_REQUESTED, and notes that
 * only describe the previous change. A key that was changed several times may appear again. */
bool changes_next(struct changes *list, struct key_change *out);

/* Decodes one effect, for a reader that needs every note. Returns false if the effect neither names
 * a key nor wipes keys. */
bool change_decode(const struct effect *e, struct key_change *out);
static inline bool change_is_note(const struct key_change *c)
{
    return c->kind <= CHANGE_FIELDS_DELETED;
}
/* Returns the member that the effect begins, or 0 if it is not a boundary. */
uint8_t change_boundary_member(const struct effect *e);

/* ---- taking notes ---- */

/* Adds a note about the key whose meta row is `row`. `op` is NULL if it is unknown. */
void change_note_row(struct view *v, struct bytes row, uint8_t kind, const char *op,
                     struct bytes detail);
/* Adds a note that the running operation has changed the key `o` of the selected database. `o->key`
 * must not be borrowed from the view. */
void change_note_key(struct view *v, const struct object *o, uint8_t kind, struct bytes detail);
/* Describes a change that has written the key's meta row, if the view takes such notes. */
static inline void change_describe(struct view *v, const struct object *o, uint8_t kind)
{
    if (v->changes.notes && !o->hidden) change_note_key(v, o, kind, (struct bytes){0});
}
/* Returns true if a change to the elements or chunks of `o` needs change_describe_redo. A value
 * that is stored inline is small, so feeds report it whole. */
static inline bool change_needs_redo(const struct view *v, const struct object *o)
{
    return v->changes.notes && o->objid && !o->hidden;
}
/* Adds a CHANGE_REDO note. Leaves out a log that would take much of the view's room for effects. */
void change_describe_redo(struct view *v, const struct object *o, struct bytes log);
/* Notes every key that a write set changes as replaced, if the write set has no notes. That happens
 * if it was computed before its node had learned that the group needs them. */
void change_describe_write_set(struct view *v, struct bytes write_set);
/* Adds a boundary, if the view takes notes. `member` is at least 1. */
void change_note_boundary(struct view *v, uint8_t member);

#endif
