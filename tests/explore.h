/* Helpers for the explorers, which are exhaustive state-space searches: a compressed state
 * encoding, a queue of states, a set of visited states, and recovery from failed assertions. Each
 * explorer includes this header in one translation unit and defines its own state. Not
 * thread-safe. */
#ifndef SYNOD_TESTS_EXPLORE_H
#define SYNOD_TESTS_EXPLORE_H

#include <setjmp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

static inline void *must(void *p)
{
    if (!p) fprintf(stderr, "explorer: out of memory\n"), exit(2);
    return p;
}

/* ---- state compression: a mask of the nonzero words in each 64, followed by those words ---- */

#define SQUEEZED_WORDS(size) ((size) / 8 + (size) / 512 + 1) /* Upper bound for `size` bytes. */

/* Compresses `size` bytes (a multiple of 8) into `to`. Returns the end of the output. */
static inline uint64_t *squeeze(const void *from, size_t size, uint64_t *to)
{
    const uint64_t *in = from;
    for (size_t left = size / 8, n; left; left -= n, in += n) {
        uint64_t mask = 0;
        n = left < 64 ? left : 64;
        for (size_t i = n; i-- > 0;) mask = 2 * mask + (in[i] != 0);
        *to++ = mask;
        for (; mask; mask &= mask - 1) *to++ = in[__builtin_ctzll(mask)];
    }
    return to;
}

/* Reverses squeeze. Returns the end of the consumed input. */
static inline const uint64_t *expand(const uint64_t *from, void *to, size_t size)
{
    uint64_t *out = to;
    memset(to, 0, size);
    for (size_t i = 0; i < size / 8; i += 64)
        for (uint64_t mask = *from++; mask; mask &= mask - 1)
            out[i + (size_t)__builtin_ctzll(mask)] = *from++;
    return from;
}

/* ---- FIFO queue of states to expand; {0} is an empty queue ---- */

enum { CHUNK_WORDS = 1 << 17 };
struct chunk {
    struct chunk *next;
    size_t used;
    uint64_t word[CHUNK_WORDS];
};
struct queue {
    struct chunk *first, *last;
    size_t read; /* Words consumed from the first chunk. */
};

/* Returns space for the next state, which may take up to `words` words. */
static inline uint64_t *queue_reserve(struct queue *q, size_t words)
{
    if (!q->last || q->last->used + words > CHUNK_WORDS) {
        struct chunk *c = must(malloc(sizeof *c));
        c->next = NULL;
        c->used = 0;
        if (q->last)
            q->last->next = c;
        else
            q->first = c;
        q->last = c;
    }
    return q->last->word + q->last->used;
}

/* Enqueues the state that the caller wrote into the reserved space, up to `end`. */
static inline void queue_put(struct queue *q, const uint64_t *end)
{
    q->last->used = (size_t)(end - q->last->word);
}

static inline const uint64_t *queue_first(struct queue *q)
{
    struct chunk *c = q->first;
    if (q->read == c->used) {
        q->first = c->next;
        q->read = 0;
        free(c);
    }
    return q->first->word + q->read;
}

/* Dequeues the first state, which ends at `end`. */
static inline void queue_drop(struct queue *q, const uint64_t *end)
{
    q->read = (size_t)(end - q->first->word);
}

/* ---- set of the hashes of visited states; {0} is an empty set ---- */

struct hash128 {
    uint64_t a, b; /* `a` is 0 in a free slot. */
};

struct seen {
    struct hash128 *slot;
    uint64_t mask, count;
};

/* Returns the slot that holds `h`, or the free slot where it belongs. */
static inline struct hash128 *seen_slot(const struct seen *s, struct hash128 h)
{
    uint64_t i = h.b & s->mask;
    while (s->slot[i].a && (s->slot[i].a != h.a || s->slot[i].b != h.b)) i = (i + 1) & s->mask;
    return &s->slot[i];
}

/* Doubles the table. Nearly every lookup misses the CPU caches, so the table uses huge pages to
 * avoid a TLB miss as well. */
static inline void seen_grow(struct seen *s)
{
    struct seen old = *s;
    size_t capacity = old.slot ? 2 * (old.mask + 1) : 1 << 16, size = capacity * sizeof *s->slot;
    void *fresh = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    (void)madvise(fresh, size, MADV_HUGEPAGE);
    *s = (struct seen){must(fresh == MAP_FAILED ? NULL : fresh), capacity - 1, old.count};
    if (!old.slot) return;
    for (uint64_t i = 0; i <= old.mask; i++)
        if (old.slot[i].a) *seen_slot(s, old.slot[i]) = old.slot[i];
    munmap(old.slot, (old.mask + 1) * sizeof *old.slot);
}

/* Adds `h` to the set. Returns false if it was already present. */
static inline bool seen_add(struct seen *s, struct hash128 h)
{
    if (2 * s->count >= s->mask) seen_grow(s);
    h.a |= 1;
    struct hash128 *slot = seen_slot(s, h);
    if (slot->a) return false;
    *slot = h;
    s->count++;
    return true;
}

/* ---- assertions ---- */

/* With on_abort as the SIGABRT handler, a failed assertion jumps back to the caller of
 * sigsetjmp(on_assert, 0). */
extern sigjmp_buf on_assert;

static inline void on_abort(int sig)
{
    sigset_t set;
    (void)sig;
    sigemptyset(&set);
    sigaddset(&set, SIGABRT);
    sigprocmask(SIG_UNBLOCK, &set, NULL);
    siglongjmp(on_assert, 1);
}

#endif
