/* A client's answers stand in a line, in the order of its commands; and how much may wait in it. */
#include "node/call/request.h"
#include "base/assert.h"
#include "base/mem.h"

#include <stdio.h>

#define CLIENT_ANSWERS_MAX 4096         /* in flight on one connection, before its input waits */
#define CLIENT_REPLIES_MAX IO_OUT_HIGH  /* bytes, but for the last of them */
#define CLIENT_ASYNC_MAX   (8u << 20)   /* bytes of arguments that its requests hold */
#define ROOM_MIN           1024u        /* for a reply; so some 1000 of a client are under way */
#define ROOM_MAX           (256u << 10) /* without asking: larger ones come one by one (room.c) */

#define SLOW_WORDS 32 /* of a command, and bytes of each, that are kept, as in Redis; */
#define SLOW_WORD  128
#define SLOW_PENDING                                                                               \
    (64u << 10) /* ... for answers of one client that are under way: then only names */

static void keep_words(struct client *c, struct answer *a)
{
    const struct resp_args *args = &c->args;
    uint32_t words = args->count < SLOW_WORDS ? args->count : SLOW_WORDS;
    a->said_at = (uint32_t)c->said.size;
    if (!a->command || c->node->slow_micros < 0 || c->said.size > SLOW_PENDING) return;
    uint32_t open = a->command->parent ? 2 : 1; /* its name */
    if (!(a->command->flags & CMD_SECRET)) open = UINT32_MAX;
    for (uint32_t i = 0; i < words; i++) {
        struct bytes word = i < open ? args->v[i] : BYTES("(redacted)");
        bool cut = word.size > SLOW_WORD, last = i == SLOW_WORDS - 1 && args->count > SLOW_WORDS;
        char more[64];
        if (last) {
            int size = snprintf(more, sizeof more, "... (%u more arguments)", args->count - i);
            buf_blob(&c->said, bytes_of(more, (size_t)size));
        } else if (cut) {
            int size = snprintf(more, sizeof more, "... (%zu more bytes)", word.size - SLOW_WORD);
            buf_varint(&c->said, SLOW_WORD + (size_t)size);
            buf_append(&c->said, word.data, SLOW_WORD);
            buf_append(&c->said, more, (size_t)size);
        } else {
            buf_blob(&c->said, word);
        }
    }
    a->said_size = (uint32_t)c->said.size - a->said_at;
}

static struct answer *answer_add(struct client *c)
{
    if (c->answer_count == c->answer_capacity) {
        uint32_t capacity = c->answer_capacity ? 2 * c->answer_capacity : 8;
        struct answer *bigger = mem_alloc(capacity * sizeof *bigger);
        for (uint32_t i = 0; i < c->answer_count; i++)
            bigger[i] = c->answers[(c->answer_head + i) & (c->answer_capacity - 1)];
        mem_free(c->answers);
        c->answers = bigger;
        c->answer_head = 0;
        c->answer_capacity = capacity;
    }
    if (c->answer_count == 0) list_push(&c->node->waiting, &c->waiting);
    return &c->answers[(c->answer_head + c->answer_count++) & (c->answer_capacity - 1)];
}

/* Is the command now answered to be silent? Its effects happen, its reply does not leave. */
static bool reply_silent(struct client *c)
{
    enum client_reply_mode mode = c->reply_mode;
    if (mode == CLIENT_REPLY_SKIP_NEXT) c->reply_mode = CLIENT_REPLY_SKIP;
    if (mode == CLIENT_REPLY_SKIP) c->reply_mode = CLIENT_REPLY_ON;
    return mode != CLIENT_REPLY_ON;
}

void client_answer(struct client *c, struct hold hold, size_t held_before)
{
    bool silent = reply_silent(c);
    if (silent) c->held.size = held_before;
    ASSERT(c->held.size - held_before <= UINT32_MAX);
    budget_take(c->node, c->held.size - held_before);
    struct answer *a = answer_add(c);
    *a = (struct answer){.hold = hold,
                         .size = (uint32_t)(c->held.size - held_before),
                         .silent = silent,
                         .began = c->node->now,
                         .command = c->last_command};
    keep_words(c, a);
}

/* By those that came before, so that most replies fit. */
static size_t room_for(const struct client *c)
{
    size_t room = c->reply_expected + c->reply_expected / 4;
    return room < ROOM_MIN ? ROOM_MIN : room > ROOM_MAX ? ROOM_MAX : room;
}

struct request *client_request(struct client *c)
{
    struct node *n = c->node;
    struct request *r = request_new(n);
    r->client = c;
    r->seq = c->answer_seq + c->answer_count;
    r->version = c->version;
    c->async++;
    r->room = room_for(c);
    client_reserve(r, r->room);
    struct answer *a = answer_add(c);
    *a = (struct answer){.hold = HOLD_NONE,
                         .silent = reply_silent(c),
                         .began = n->now,
                         .command = c->last_command,
                         .request = r};
    keep_words(c, a);
    return r;
}

void client_begins_again(struct client *c, const struct request *r)
{
    uint32_t at = c->answer_head + (uint32_t)(r->seq - c->answer_seq);
    c->answers[at & (c->answer_capacity - 1)].began = c->node->now;
}

void client_hold_bytes(struct client *c, struct request *r, size_t bytes)
{
    c->async_bytes += bytes;
    r->counted += bytes;
}

void client_reserve(struct request *r, size_t bytes)
{
    if (!r->client) return;
    ASSERT(r->client->reserved >= r->reserved);
    r->client->reserved += bytes - r->reserved;
    r->reserved = bytes;
}

void client_wrote(struct client *c, uint32_t group)
{
    uint32_t words = group / 64 + 1;
    if (words > c->written_words) {
        c->written = mem_realloc(c->written, words * sizeof *c->written);
        memset(c->written + c->written_words, 0, (words - c->written_words) * sizeof *c->written);
        c->written_words = words;
    }
    c->written[group / 64] |= 1ull << group % 64;
}

/* Do as many replies wait for it, or are on their way, as may? */
bool client_has_enough(const struct client *c)
{
    size_t replies = c->held.size - c->held_at + c->reserved + io_conn_backlog(c->conn);
    return replies > CLIENT_REPLIES_MAX;
}

bool client_must_pause(const struct client *c)
{
    return c->barrier || c->stalled || c->closing || c->answer_count >= CLIENT_ANSWERS_MAX ||
           client_has_enough(c) || c->async_bytes > CLIENT_ASYNC_MAX;
}

const struct request *client_first_request(const struct client *c)
{
    return c->answer_count ? c->answers[c->answer_head].request : NULL;
}

bool client_lags(const struct client *c)
{
    const struct request *r = client_first_request(c);
    return io_conn_backlog(c->conn) > IO_OUT_HIGH || (r && r->wanted);
}

bool client_awaits(const struct client *c, const struct request *r)
{
    return client_first_request(c) == r && io_conn_backlog(c->conn) <= IO_OUT_HIGH;
}

bool client_takes(const struct client *c, const struct request *r)
{
    return !client_has_enough(c) || client_awaits(c, r);
}

void client_pause(struct client *c)
{
    bool pause = client_must_pause(c);
    if (pause == c->paused) return;
    c->paused = pause;
    io_conn_pause(c->conn, pause);
}

void client_unblock(struct client *c)
{
    c->barrier = NULL;
    client_pause(c);
}

/* ---- what a READONLY client has seen ---- */

static struct seen *seen_of(struct client *c, uint32_t group)
{
    if (group >= c->seen_groups) {
        uint32_t groups = c->node->group_count;
        ASSERT(group < groups);
        c->seen = mem_realloc(c->seen, groups * sizeof *c->seen);
        memset(c->seen + c->seen_groups, 0, (groups - c->seen_groups) * sizeof *c->seen);
        c->seen_groups = groups;
    }
    return &c->seen[group];
}

/* What it did before it said so was not noted: it may be all that anybody was told here. */
void client_reads_only(struct client *c)
{
    struct node *n = c->node;
    c->readonly = true;
    if (c->seen) return;
    for (uint32_t i = 0; i < n->group_count; i++)
        *seen_of(c, i) = (struct seen){n->group[i]->told, c->answer_seq + c->answer_count};
}

void client_saw(struct client *c, uint32_t group, uint64_t upto)
{
    if (!c->seen || group >= c->node->group_count) return;
    struct seen *s = seen_of(c, group);
    if (upto > s->upto) s->upto = upto;
}

void client_asked(struct client *c, uint32_t group)
{
    if (c->seen) seen_of(c, group)->asked = c->answer_seq + c->answer_count;
}

bool client_may_read(struct client *c, const struct group *g)
{
    const struct seen *s = seen_of(c, g->id);
    return MUTANT(MUTANT_STALE_FORGETS) ||
           (s->asked <= c->answer_seq && s->upto <= g->shard->applied);
}
