/* The in-memory B+tree of a memtable: records ordered by key. The tree holds one pointer per key
 * and does not interpret versions.
 *
 * To make searches fast, each node stores the prefix that all its keys share (at most
 * BTREE_PREFIX_MAX bytes), and for each key the next 8 bytes as a zero-padded big-endian number,
 * its head. Keys with different heads are ordered by them. Only keys with equal heads need a full
 * comparison.
 *
 * Most lookups repeat a recent one: a command reads a row and then writes it, and all commands on a
 * large collection read the same inner rows. A large tree therefore has *hints*, a direct-mapped
 * table from a hash of a key to the slot of a leaf in which the key was last seen. A hint is used
 * only if that slot still holds the key, so changes need not update the table. INV-BTREE-1: a slot
 * that a leaf no longer uses is NULL.
 *
 * Records and nodes are allocated from the memtable's slab. Removal never merges nodes, because
 * memtables are short-lived and removals are rare. The tree has no locking of its own. */
#ifndef SYNOD_STORE_BTREE_H
#define SYNOD_STORE_BTREE_H

#include "base/bytes.h"
#include "store/slab.h"

#define BTREE_FANOUT     61u /* Keys per node; makes a leaf exactly 1 KiB. */
#define BTREE_PREFIX_MAX 28u

/* One version of a key in a memtable. A single allocation holds this header, a pointer to the next
 * older version if there is one, the key, and the value. */
struct btree_record {
    uint64_t position;
    uint32_t value_size;
    uint32_t key_size : 30, has_older : 1, deleted : 1;
};
_Static_assert(sizeof(struct btree_record) == 16,
               "every key pays for this header, so keep it small");

static inline uint8_t *btree_record_key_at(const struct btree_record *r)
{
    return (uint8_t *)(uintptr_t)(r + 1) + (r->has_older ? sizeof(void *) : 0);
}
static inline struct bytes btree_record_key(const struct btree_record *r)
{
    return (struct bytes){btree_record_key_at(r), r->key_size};
}
static inline struct bytes btree_record_value(const struct btree_record *r)
{
    return (struct bytes){btree_record_key_at(r) + r->key_size, r->value_size};
}

struct btree_node {
    uint16_t count;
    uint8_t leaf, shared; /* shared: length of the common prefix in bytes. */
    uint8_t prefix[BTREE_PREFIX_MAX];
    uint64_t head[BTREE_FANOUT];
    /* In a leaf of the B+tree, the key-value records. In an inner node, the separators: record[i]
     * is the lowest key that child i + 1 may contain. */
    struct btree_record *record[BTREE_FANOUT];
};

struct btree_leaf {
    struct btree_node node;
    struct btree_leaf *next, *prev;
};

struct btree {
    struct slab *slab;
    struct btree_node *root; /* NULL until the first insertion. */
    struct btree_leaf *first;
    uint64_t keys;
    struct btree_hint *hints; /* NULL while the tree is small. */
};

/* Returns the address of the pointer to the record with this key, or NULL if the key is absent. The
 * address is valid until the next insertion or removal. */
struct btree_record **btree_find(const struct btree *t, struct bytes key);
/* Like btree_find, but uses and updates the hints, so only one thread may call it. */
struct btree_record **btree_find_hinted(const struct btree *t, struct bytes key);
/* Finds or adds a key in the B+tree, and returns the address of the pointer to its record. For a
 * new key that pointer is NULL, and the caller must store a record there immediately. */
struct btree_record **btree_insert(struct btree *t, struct bytes key);
/* Removes a key, which must be present, from the B+tree. Does not free the key's record. */
void btree_remove(struct btree *t, struct bytes key);
/* Returns the leaf in which `key` belongs, and sets *at to the index of the first key >= `key` in
 * it. That index may be one past the leaf's last key. Returns NULL if nothing was ever inserted. */
const struct btree_leaf *btree_seek(const struct btree *t, struct bytes key, unsigned *at);
/* Asserts the invariants of the tree. Takes time proportional to its size. */
void btree_check(const struct btree *t);

#endif
