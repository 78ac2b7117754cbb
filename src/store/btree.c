#include "store/btree.h"

#include "base/assert.h"

#define HINT_BITS 9
#define HINTS     (1u << HINT_BITS) /* Also the number of keys at which a tree gets its hints. */

struct btree_hint {
    uint64_t
        hash; /* Compared first, because reading another key's record may miss the CPU cache. */
    struct btree_record **slot;
};

struct btree_inner {
    struct btree_node node;
    struct btree_node *child[BTREE_FANOUT + 1];
};

static struct btree_inner *inner_of(const struct btree_node *n)
{
    ASSERT(!n->leaf);
    return (struct btree_inner *)(uintptr_t)n;
}

static struct btree_leaf *leaf_of(const struct btree_node *n)
{
    ASSERT(n->leaf);
    return (struct btree_leaf *)(uintptr_t)n;
}

/* ---- searching within a node ---- */

static inline uint64_t head_of(struct bytes key, size_t skip)
{
    uint64_t head = 0;
    if (key.size >= skip + 8) {
        memcpy(&head, key.data + skip, 8);
        return __builtin_bswap64(head);
    }
    for (size_t i = skip; i < key.size; i++) head |= (uint64_t)key.data[i] << (56 - 8 * (i - skip));
    return head;
}

/* Compares the key with the node's common prefix. Returns < 0 if the key sorts before all keys of
 * the node, > 0 if it sorts after them, and 0 if it has the prefix. */
static inline int prefix_compare(const struct btree_node *n, struct bytes key)
{
    if (key.size >= n->shared) return n->shared ? memcmp(key.data, n->prefix, n->shared) : 0;
    int order = key.size ? memcmp(key.data, n->prefix, key.size) : 0;
    return order ? order : -1;
}

/* Returns the index of the first head >= h. The binary search is branchless to avoid
 * mispredictions. */
static inline unsigned head_lower(const struct btree_node *n, uint64_t h)
{
    unsigned base = 0, left = n->count;
    while (left > 1) {
        unsigned half = left / 2;
        base += n->head[base + half - 1] < h ? half : 0;
        left -= half;
    }
    return base + (left && n->head[base] < h);
}

/* Prefetches the start of a record, so that reading its key and then a short value waits for memory
 * once. A prefetch beyond the end of the record is harmless. */
static inline void record_prefetch(const struct btree_record *r)
{
    for (uintptr_t at = 0; at < 192; at += 64) __builtin_prefetch((void *)((uintptr_t)r + at));
}

/* Returns the index of the first key >= `key`. Sets *equal if it is exactly that key. */
static unsigned node_find(const struct btree_node *n, struct bytes key, bool *equal)
{
    *equal = false;
    int order = prefix_compare(n, key);
    if (order) return order < 0 ? 0 : n->count;

    uint64_t h = head_of(key, n->shared);
    unsigned low = head_lower(n, h);
    if (low == n->count || n->head[low] != h) return low;

    if (n->leaf) record_prefetch(n->record[low]);
    unsigned high = h == UINT64_MAX ? n->count : head_lower(n, h + 1);
    while (low < high) {
        unsigned middle = low + (high - low) / 2;
        order = bytes_compare(btree_record_key(n->record[middle]), key);
        if (order == 0) {
            *equal = true;
            return middle;
        }
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Prefetches the whole node, so that a search in it waits for memory once instead of at every
 * step. */
static inline void node_prefetch(const struct btree_node *n)
{
    for (size_t at = 0; at < sizeof *n; at += 64) __builtin_prefetch((const uint8_t *)n + at);
}

/* Returns the child of an inner node that may contain the key. A separator is the lowest key of the
 * subtree to its right. */
static inline struct btree_node *child_for(const struct btree_node *n, struct bytes key,
                                           unsigned *at)
{
    bool equal;
    *at = node_find(n, key, &equal);
    *at += equal;
    struct btree_node *child = inner_of(n)->child[*at];
    node_prefetch(child);
    return child;
}

/* ---- changing a node ---- */

/* Sets the length of the node's common prefix and recomputes the heads. */
static void node_share(struct btree_node *n, size_t shared)
{
    if (n->count && shared > 0) memcpy(n->prefix, btree_record_key_at(n->record[0]), shared);
    n->shared = (uint8_t)shared;
    for (unsigned i = 0; i < n->count; i++)
        n->head[i] = head_of(btree_record_key(n->record[i]), shared);
}

static size_t shared_size(struct bytes a, struct bytes b)
{
    size_t max = a.size < b.size ? a.size : b.size, i = 0;
    if (max > BTREE_PREFIX_MAX) max = BTREE_PREFIX_MAX;
    while (i < max && a.data[i] == b.data[i]) i++;
    return i;
}

/* Extends the common prefix after a split, because the remaining keys may share more bytes. */
static void node_reshare(struct btree_node *n)
{
    if (n->count < 2) return;
    size_t shared =
        shared_size(btree_record_key(n->record[0]), btree_record_key(n->record[n->count - 1]));
    if (shared > n->shared) node_share(n, shared);
}

/* Opens a gap for the key at index `at`. The caller sets the record. */
static void node_open(struct btree_node *n, unsigned at, struct bytes key)
{
    ASSERT(n->count < BTREE_FANOUT && at <= n->count);
    if (n->count == 0) {
        n->shared = 0;
    } else if (prefix_compare(n, key)) {
        node_share(n, shared_size(bytes_of(n->prefix, n->shared), key));
    }
    memmove(n->head + at + 1, n->head + at, (n->count - at) * sizeof *n->head);
    memmove(n->record + at + 1, n->record + at, (n->count - at) * sizeof *n->record);
    n->head[at] = head_of(key, n->shared);
    n->record[at] = NULL;
    n->count++;
}

static void node_take_upper(struct btree_node *to, struct btree_node *from, unsigned first)
{
    to->shared = from->shared;
    memcpy(to->prefix, from->prefix, sizeof to->prefix);
    to->count = (uint16_t)(from->count - first);
    memcpy(to->head, from->head + first, to->count * sizeof *to->head);
    memcpy(to->record, from->record + first, to->count * sizeof *to->record);
    from->count = (uint16_t)first;
}

static struct btree_leaf *leaf_new(struct btree *t)
{
    struct btree_leaf *l = slab_alloc(t->slab, sizeof *l);
    l->node.count = 0;
    l->node.shared = 0;
    l->node.leaf = true;
    l->next = l->prev = NULL;
    return l;
}

static struct btree_inner *inner_new(struct btree *t)
{
    struct btree_inner *n = slab_alloc(t->slab, sizeof *n);
    n->node.count = 0;
    n->node.shared = 0;
    n->node.leaf = false;
    return n;
}

/* Returns a new record with the shortest key that is > `left` and <= `right`. */
static struct btree_record *separator_new(struct btree *t, struct bytes left, struct bytes right)
{
    size_t size = 0;
    while (size < left.size && left.data[size] == right.data[size]) size++;
    size++;
    ASSERT(size <= right.size);
    struct btree_record *r = slab_alloc(t->slab, sizeof *r + size);
    *r = (struct btree_record){.key_size = (uint32_t)size & 0x3fffffff};
    memcpy(btree_record_key_at(r), right.data, size);
    return r;
}

/* Splits a full leaf and returns the separator. If keys arrive in ascending order, the left leaf
 * stays almost full. */
static struct btree_record *leaf_split(struct btree *t, struct btree_leaf *l, struct bytes key,
                                       struct btree_node **right)
{
    unsigned last = l->node.count - 1u;
    bool appending = !l->next && bytes_compare(key, btree_record_key(l->node.record[last])) > 0;
    struct btree_leaf *r = leaf_new(t);
    node_take_upper(&r->node, &l->node, appending ? last : BTREE_FANOUT / 2);
    memset(l->node.record + l->node.count, 0, r->node.count * sizeof *l->node.record);
    r->next = l->next;
    r->prev = l;
    if (r->next) r->next->prev = r;
    l->next = r;
    *right = &r->node;
    struct btree_record *separator =
        separator_new(t, btree_record_key(l->node.record[l->node.count - 1]),
                      btree_record_key(r->node.record[0]));
    node_reshare(&l->node);
    node_reshare(&r->node);
    return separator;
}

static struct btree_record *inner_split(struct btree *t, struct btree_inner *l,
                                        struct btree_node **right)
{
    struct btree_inner *r = inner_new(t);
    unsigned middle = l->node.count / 2u;
    node_take_upper(&r->node, &l->node, middle + 1);
    memcpy(r->child, l->child + middle + 1, (r->node.count + 1u) * sizeof *r->child);
    l->node.count = (uint16_t)middle;
    *right = &r->node;
    struct btree_record *separator = l->node.record[middle];
    node_reshare(&l->node);
    node_reshare(&r->node);
    return separator;
}

/* Splits child `at` of the inner node `p`, which must not be full. */
static void child_split(struct btree *t, struct btree_inner *p, unsigned at, struct bytes key)
{
    struct btree_node *child = p->child[at], *right;
    struct btree_record *separator = child->leaf ? leaf_split(t, leaf_of(child), key, &right)
                                                 : inner_split(t, inner_of(child), &right);
    memmove(p->child + at + 2, p->child + at + 1, (p->node.count - at) * sizeof *p->child);
    node_open(&p->node, at, btree_record_key(separator));
    p->node.record[at] = separator;
    p->child[at + 1] = right;
}

_Static_assert(sizeof(struct btree_leaf) == 1024,
               "a leaf must exactly fill a size class of the slab");

/* ---- hints ---- */

/* Hashes only the ends of the key, where the rows of a group differ (shard/key_layout.h). */
static inline uint64_t hint_hash(struct bytes key)
{
    uint64_t last = head_of(key, key.size > 8 ? key.size - 8 : 0);
    return (head_of(key, 0) * 0xbf58476d1ce4e5b9u + last) * 0x9e3779b97f4a7c15u;
}

static inline struct btree_hint *hint_of(const struct btree *t, uint64_t hash)
{
    return &t->hints[hash >> (64 - HINT_BITS)];
}

static inline bool hint_matches(const struct btree_hint *h, uint64_t hash, struct bytes key)
{
    return h->hash == hash && h->slot && *h->slot && bytes_equal(btree_record_key(*h->slot), key);
}

/* ---- the tree ---- */

const struct btree_leaf *btree_seek(const struct btree *t, struct bytes key, unsigned *at)
{
    *at = 0;
    if (!t->root) return NULL;
    const struct btree_node *n = t->root;
    unsigned which;
    while (!n->leaf) n = child_for(n, key, &which);
    bool equal;
    *at = node_find(n, key, &equal);
    return leaf_of(n);
}

struct btree_record **btree_find(const struct btree *t, struct bytes key)
{
    if (!t->root) return NULL;
    struct btree_node *n = t->root;
    unsigned at;
    while (!n->leaf) n = child_for(n, key, &at);
    bool equal;
    at = node_find(n, key, &equal);
    return equal ? &n->record[at] : NULL;
}

struct btree_record **btree_find_hinted(const struct btree *t, struct bytes key)
{
    if (!t->hints) return btree_find(t, key);
    uint64_t hash = hint_hash(key);
    struct btree_hint *h = hint_of(t, hash);
    if (hint_matches(h, hash, key)) return h->slot;
    struct btree_record **slot = btree_find(t, key);
    if (slot) *h = (struct btree_hint){hash, slot};
    return slot;
}

static void btree_grow(struct btree *t)
{
    if (!t->root) {
        t->first = leaf_new(t);
        t->root = &t->first->node;
    } else if (t->root->count == BTREE_FANOUT) {
        struct btree_inner *root = inner_new(t);
        root->child[0] = t->root;
        t->root = &root->node;
    }
}

static struct btree_record **insert_from_root(struct btree *t, struct bytes key)
{
    btree_grow(t);
    struct btree_node *n = t->root;
    if (!n->leaf && n->count == 0) child_split(t, inner_of(n), 0, key);
    while (!n->leaf) { /* Full nodes are split on the way down, so a parent is never full. */
        unsigned at;
        struct btree_node *child = child_for(n, key, &at);
        if (child->count == BTREE_FANOUT) {
            child_split(t, inner_of(n), at, key);
            child = child_for(n, key, &at);
        }
        n = child;
    }
    bool equal;
    unsigned at = node_find(n, key, &equal);
    if (!equal) {
        node_open(n, at, key);
        t->keys++;
    }
    return &n->record[at];
}

struct btree_record **btree_insert(struct btree *t, struct bytes key)
{
    if (!t->hints) {
        if (t->keys < HINTS) return insert_from_root(t, key);
        size_t size = HINTS * sizeof *t->hints;
        t->hints = memset(slab_alloc(t->slab, size), 0, size);
    }
    uint64_t hash = hint_hash(key);
    struct btree_hint *h = hint_of(t, hash);
    if (!hint_matches(h, hash, key)) *h = (struct btree_hint){hash, insert_from_root(t, key)};
    return h->slot;
}

void btree_remove(struct btree *t, struct bytes key)
{
    struct btree_record **slot = btree_find(t, key);
    ASSERT(slot);
    unsigned at;
    struct btree_node *n = (struct btree_node *)(uintptr_t)&btree_seek(t, key, &at)->node;
    ASSERT(&n->record[at] == slot && t->keys > 0);
    n->count--;
    memmove(n->head + at, n->head + at + 1, (n->count - at) * sizeof *n->head);
    memmove(n->record + at, n->record + at + 1, (n->count - at) * sizeof *n->record);
    n->record[n->count] = NULL;
    t->keys--;
}

/* Asserts that the node's keys ascend, lie in [low, high), have its prefix and match their heads.
 * Returns the number of keys in the subtree. */
static uint64_t node_check(const struct btree_node *n, const struct bytes *low,
                           const struct bytes *high, unsigned depth)
{
    ASSERT(depth < 32 && n->count <= BTREE_FANOUT && n->shared <= BTREE_PREFIX_MAX);
    for (unsigned i = 0; i < n->count; i++) {
        struct bytes key = btree_record_key(n->record[i]);
        ASSERT(i == 0 || bytes_compare(btree_record_key(n->record[i - 1]), key) < 0);
        ASSERT((!low || bytes_compare(*low, key) <= 0) && (!high || bytes_compare(key, *high) < 0));
        ASSERT(prefix_compare(n, key) == 0 && n->head[i] == head_of(key, n->shared));
    }
    if (n->leaf) return n->count;

    uint64_t keys = 0;
    for (unsigned i = 0; i <= n->count; i++) {
        struct bytes left = i ? btree_record_key(n->record[i - 1]) : (struct bytes){0};
        struct bytes right = i < n->count ? btree_record_key(n->record[i]) : (struct bytes){0};
        keys += node_check(inner_of(n)->child[i], i ? &left : low, i < n->count ? &right : high,
                           depth + 1);
    }
    return keys;
}

void btree_check(const struct btree *t)
{
    ASSERT(!t->root == !t->first);
    if (!t->root) return;
    ASSERT(node_check(t->root, NULL, NULL, 0) == t->keys);
    uint64_t keys = 0;
    for (const struct btree_leaf *l = t->first, *before = NULL; l; before = l, l = l->next) {
        ASSERT(l->prev == before);
        keys += l->node.count;
    }
    ASSERT(keys == t->keys);
}
