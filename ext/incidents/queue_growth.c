/* Detects queues that only grow (workload.h).
 *
 * The producer's node finds the lists and streams to which its clients append the most, and reads
 * their lengths once per window. Replies would not do, because XADD, EXEC and scripts do not return
 * a length. The length of a stream with consumer groups is the largest lag of a group. */
#include "ext/incidents/workload.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/router/router.h"

#include <inttypes.h>

#define APPENDS_MIN      100 /* recent appends, below which a key is not measured */
#define HALF_LIFE_CHECKS 12
#define RISES_MIN        5 /* without a fall between them */
#define GROWTH_MIN       1000

enum probe { PROBE_LIST, PROBE_GROUPS, PROBE_STREAM };

/* The measurements of the suspect with the same index. */
struct queue {
    struct queue_growth *all;
    uint64_t subject;
    enum probe probe;
    bool is_probing;
    bool is_other_type; /* a script has declared the key, and it is no list */
    uint32_t rises;
    int64_t first_length, length;
    uint64_t first_at; /* when first_length was measured; 0: nothing is measured yet */
};

struct queue_growth {
    struct node *node;
    const struct command *appends[5]; /* the first is XADD */
    uint64_t checks;
    struct suspects producers;
    struct queue queue[SUSPECTS_MAX];
};

struct queue_growth *queue_growth_new(struct node *n)
{
    static const char *const names[] = {"xadd", "lpush", "rpush", "lpushx", "rpushx"};
    struct queue_growth *q = mem_zalloc(sizeof *q);
    q->node = n;
    for (size_t i = 0; i < COUNT_OF(q->appends); i++) q->appends[i] = command_named(names[i]);
    return q;
}

void queue_growth_free(struct queue_growth *q)
{
    mem_free(q);
}

/* ---- producers ---- */

struct append {
    struct queue_growth *all;
    struct client *client;
    const struct command *command;
    uint64_t weight;
};

static void count_append(void *ctx, struct bytes key)
{
    const struct append *a = ctx;
    if (key.size && key.size <= INCIDENT_KEY_BYTES_MAX)
        suspects_add(&a->all->producers, hash64_numbered(key, a->client->db), a->weight, a->client,
                     a->command, key);
}

void queue_growth_note_write(struct queue_growth *q, struct client *c, const struct command *cmd,
                             const struct cmd_args *a)
{
    for (size_t i = 0; i < COUNT_OF(q->appends); i++)
        if (cmd == q->appends[i])
            count_append(&(struct append){q, c, cmd, i ? a->count - 2 : 1}, a->v[1]);
}

void queue_growth_note_script(struct queue_growth *q, struct client *c, const struct command *cmd,
                              const struct cmd_args *a, uint64_t weight)
{
    (void)command_keys(cmd, a, count_append, &(struct append){q, c, cmd, weight});
}

/* ---- measuring ---- */

static const struct suspect *suspect_of(const struct queue *queue)
{
    return &queue->all->producers.suspect[queue - queue->all->queue];
}

static bool is_meant_to_grow(const struct node *n, const struct incident_key *key)
{
    struct bytes rest = setting_text(n, SETTING_GROWING_KEYS), pattern;
    while ((pattern = setting_next_word(&rest)).size)
        if (bytes_glob(pattern, bytes_of(key->name, key->size), false)) return true;
    return false;
}

/* A stream without groups may be a log that its readers follow with XREAD, so it is only advice. */
static void note_length(struct queue *queue, int64_t length)
{
    static const char *const nouns[] = {[PROBE_LIST] = "a list",
                                        [PROBE_GROUPS] = "the lag of a stream's consumer group",
                                        [PROBE_STREAM] = "a stream without consumer groups"};
    struct node *n = queue->all->node;
    bool has_risen = queue->first_at && length > queue->length;
    if (!queue->first_at || length < queue->length || !length) {
        queue->first_at = n->now;
        queue->first_length = length;
        queue->rises = 0;
    }
    queue->length = length;
    queue->rises += has_risen;
    if (!has_risen || queue->rises < RISES_MIN || length - queue->first_length < GROWTH_MIN) return;
    if (is_meant_to_grow(n, &suspect_of(queue)->key)) return;
    struct incident_evidence e =
        suspects_evidence(suspect_of(queue), INCIDENT_GROWING_QUEUE,
                          queue->probe == PROBE_STREAM ? INCIDENT_ADVICE : INCIDENT_WARNING);
    e.weight = (uint64_t)length;
    e.age_ns = n->now - queue->first_at;
    incident_raise(n, &e,
                   "a queue only grows: %s in slot %u of database %u has risen from %" PRId64
                   " to %" PRId64 " entries in %" PRIu64 " s",
                   nouns[queue->probe], e.key.slot, e.key.db, queue->first_length, length,
                   (uint64_t)(e.age_ns / (1000 * MS)));
}

/* Returns the largest lag in the items of a reply to XINFO GROUPS. An unknown lag counts as 0. */
static int64_t largest_lag(struct parsed_reply groups)
{
    struct reader r = reader_of(groups.bytes);
    int64_t largest = 0;
    for (int64_t size; groups.number-- > 0 &&
                       (size = reply_parse_size(bytes_of(r.at, reader_remaining(&r)))) > 0;) {
        struct parsed_reply fields = reply_parse(reader_take(&r, (size_t)size)), name, value;
        while (reply_parse_next(&fields, &name) && reply_parse_next(&fields, &value))
            if (bytes_equal(name.bytes, BYTES("lag")) && value.number > largest)
                largest = value.number;
    }
    return largest;
}

static void send_probe(struct queue *queue, enum probe probe);

static void on_probe_reply(void *ctx, struct parsed_reply got)
{
    struct queue *queue = ctx;
    queue->is_probing = false;
    if (queue->subject != suspect_of(queue)->subject) return;
    queue->is_other_type = got.failure == FAILURE_WRONGTYPE;
    if (got.type == REPLY_TYPE_INTEGER)
        note_length(queue, got.number);
    else if (got.type == REPLY_TYPE_ARRAY && got.number)
        note_length(queue, largest_lag(got));
    else if (got.type == REPLY_TYPE_ARRAY)
        send_probe(queue, PROBE_STREAM);
}

static void send_probe(struct queue *queue, enum probe probe)
{
    static const char *const commands[] = {
        [PROBE_LIST] = "llen", [PROBE_GROUPS] = "xinfo|groups", [PROBE_STREAM] = "xlen"};
    const struct incident_key *key = &suspect_of(queue)->key;
    struct bytes name = bytes_of(key->name, key->size);
    queue->probe = probe;
    queue->is_probing = true;
    (void)router_send_to_slot(queue->all->node, key->slot,
                              &(struct router_command){commands[probe], &name, 1, on_probe_reply,
                                                       queue, .db = key->db, .unordered = true});
}

void queue_growth_check(struct queue_growth *q)
{
    bool decays = ++q->checks % HALF_LIFE_CHECKS == 0;
    for (size_t i = 0; i < SUSPECTS_MAX; i++) {
        const struct suspect *s = &q->producers.suspect[i];
        struct queue *queue = &q->queue[i];
        if (queue->is_probing) continue;
        if (queue->subject != s->subject || !s->weight) *queue = (struct queue){q, s->subject};
        if (s->weight >= APPENDS_MIN && (!queue->is_other_type || decays))
            send_probe(queue, s->command == q->appends[0] ? PROBE_GROUPS : PROBE_LIST);
    }
    if (decays) suspects_decay(&q->producers, 1);
}
