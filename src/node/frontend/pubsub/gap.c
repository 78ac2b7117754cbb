#include "node/frontend/pubsub/gap.h"
#include "base/mem.h"

#include <string.h>

#define PREFIXES_MAX     16
#define PREFIX_BYTES_MAX 128

struct gap_prefix {
    size_t size;
    uint8_t data[PREFIX_BYTES_MAX];
};

struct bytes gap_prefix(const struct gap *g, uint32_t i)
{
    return bytes_of(g->prefix[i].data, g->prefix[i].size);
}

struct bytes gap_prefix_of(struct bytes channel)
{
    return bytes_of(channel.data,
                    channel.size < PREFIX_BYTES_MAX ? channel.size : PREFIX_BYTES_MAX);
}

static size_t common_size(struct bytes a, struct bytes b)
{
    size_t size = 0;
    while (size < a.size && size < b.size && a.data[size] == b.data[size]) size++;
    return size;
}

static void merge_most_similar(struct gap *g)
{
    uint32_t kept = 0, removed = 1;
    size_t most = 0;
    for (uint32_t i = 0; i < g->count; i++) {
        for (uint32_t k = i + 1; k < g->count; k++) {
            size_t size = common_size(gap_prefix(g, i), gap_prefix(g, k));
            if (size > most) most = size, kept = i, removed = k;
        }
    }
    g->prefix[kept].size = most;
    g->prefix[removed] = g->prefix[--g->count];
}

void gap_add(struct gap *g, struct bytes channel)
{
    if (gap_affects(g, channel, false)) return;
    if (!g->prefix) g->prefix = mem_alloc((PREFIXES_MAX + 1) * sizeof *g->prefix);
    struct gap_prefix *p = &g->prefix[g->count++];
    p->size = gap_prefix_of(channel).size;
    if (p->size) memcpy(p->data, channel.data, p->size);
    if (g->count > PREFIXES_MAX) merge_most_similar(g);
}

/* A pattern is taken to match anything from its first special character on. */
bool gap_affects(const struct gap *g, struct bytes name, bool is_pattern)
{
    for (uint32_t i = 0; i < g->count; i++) {
        size_t same = common_size(name, gap_prefix(g, i));
        if (same == g->prefix[i].size) return true;
        for (size_t at = 0; is_pattern && at <= same && at < name.size; at++)
            if (memchr("*?[\\", name.data[at], 4)) return true;
    }
    return false;
}

void gap_clear(struct gap *g)
{
    mem_free(g->prefix);
    *g = (struct gap){0};
}
