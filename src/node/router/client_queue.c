/* A client's answers stand in a line, in the order of its commands; and how much may wait in it. */
#include "node/router/request.h"
#include "base/assert.h"
#include "base/mem.h"

#include <stdio.h>

#define CLIENT_ANSWERS_MAX 4096         /* in flight on one connection, before its input waits */
#define CLIENT_REPLIES_MAX IO_OUT_HIGH  /* bytes, but for the last of them */
#define CLIENT_ASYNC_MAX   (8u << 20)   /* bytes of arguments that its requests hold */
#define ROOM_MIN           1024u        /* for a reply; so some 1000 of a client are under way */
#define ROOM_MAX           (256u << 10) /* without asking: larger ones come one by one (flow_control.c) */

#define SLOW_WORDS 32 /* of a command, and bytes of each, that are kept, as in Redis; */
#define SLOW_WORD  128
#define SLOW_PENDING                                                                               \
    (64u << 10) /* ... for answers of one client that are under way: then only names */

static void put_shown(struct buf *out, const struct command *cmd, const struct cmd_args *args)
{
    uint32_t words = args->count < SLOW_WORDS ? args->count : SLOW_WORDS;
    for (uint32_t i = 0; i < words; i++) {
        struct bytes word = cmd->flags & CMD_SECRET ? needs_shown(cmd, args, i) : args->v[i];
        bool cut = word.size > SLOW_WORD, last = i == SLOW_WORDS - 1 && args->count > SLOW_WORDS;
        char more[64];
        if (last) {
            int size = snprintf(more, sizeof more, "... (%u more arguments)", args->count - i);
            buf_blob(out, bytes_of(more, (size_t)size));
        } else if (cut) {
            int size = snprintf(more, sizeof more, "... (%zu more bytes)", word.size - SLOW_WORD);
            buf_varint(out, SLOW_WORD + (size_t)size);
            buf_append(out, word.data, SLOW_WORD);
            buf_append(out, more, (size_t)size);
        } else {
            buf_blob(out, word);
        }
    }
}

static void keep_words(struct client *c, struct answer *a)
{
    size_t before = c->said.size;
    if (!a->command || c->node->slow_micros < 0 || before - c->said_at > SLOW_PENDING) return;
    put_shown(&c->said, a->command, &(struct cmd_args){c->args.v, c->args.count});
    a->said_size = (uint32_t)(c->said.size - before);
}

/* Of an answer that `ran`, whose words begin there. Their array is in `storage`. */
static struct cmd_args words_at(const struct client *c, const struct answer *a, size_t at,
                                struct buf *storage)
{
    struct reader r = reader_of(bytes_of(c->said.data + at, a->said_size));
    uint32_t count = 0;
    for (buf_clear(storage); reader_left(&r); count++) {
        struct bytes word = reader_blob(&r);
        buf_append(storage, &word, sizeof word);
    }
    return (struct cmd_args){(struct bytes *)(void *)storage->data, count};
}

void client_put_words(const struct client *c, struct buf *out)
{
    const struct answer *a = client_answer_at(c, 0);
    if (!a->command) return;
    if (a->ran == a->command) {
        struct buf storage = {0};
        struct cmd_args words = words_at(c, a, c->said_at, &storage);
        put_shown(out, a->ran, &words);
        buf_deinit(&storage);
    } else if (a->ran || !a->said_size) {
        buf_blob(out, bytes_str(a->command->name));
    } else {
        buf_append(out, c->said.data + c->said_at, a->said_size);
    }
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
    c->node->advanced = true;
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

static struct answer *answer_held(struct client *c, struct hold hold, size_t held_before)
{
    bool silent = reply_silent(c);
    if (silent) c->held.size = held_before;
    ASSERT(c->held.size - held_before <= UINT32_MAX);
    struct answer *a = answer_add(c);
    *a = (struct answer){.hold = hold,
                         .size = (uint32_t)(c->held.size - held_before),
                         .silent = silent,
                         .began = c->node->now,
                         .command = c->last_command};
    return a;
}

void client_answer(struct client *c, struct hold hold, size_t held_before)
{
    keep_words(c, answer_held(c, hold, held_before));
}

void client_answer_ran(struct client *c, struct hold hold, size_t held_before,
                       const struct command *cmd, const struct cmd_args *args, int32_t slot)
{
    struct answer *a = answer_held(c, hold, held_before);
    size_t before = c->said.size;
    for (uint32_t i = 0; i < args->count; i++) buf_blob(&c->said, args->v[i]);
    a->said_size = (uint32_t)(c->said.size - before);
    a->ran = cmd;
    a->version = c->version;
    a->db = c->db;
    a->ticket = c->ticket;
    a->slot = (int16_t)slot;
}

void client_tell(struct client *c, struct bytes push)
{
    if (c->answer_seq >= c->pushes_after) return buf_append_bytes(io_conn_out(c->conn), push);
    buf_append_bytes(&c->held, push);
    *answer_add(c) =
        (struct answer){.hold = HOLD_NONE, .size = (uint32_t)push.size, .began = c->node->now};
    c->pushes_after = c->answer_seq + c->answer_count;
}

/* By those that came before, so that most replies fit. */
static size_t room_for(const struct client *c)
{
    size_t room = c->reply_expected + c->reply_expected / 4;
    return room < ROOM_MIN ? ROOM_MIN : room > ROOM_MAX ? ROOM_MAX : room;
}

/* For its i-th answer. */
static struct request *request_for(struct client *c, uint32_t i)
{
    struct request *r = request_new(c->node);
    r->client = c;
    r->seq = c->answer_seq + i;
    r->version = c->version;
    r->db = c->db;
    r->ticket = c->ticket;
    c->async++;
    r->room = room_for(c);
    client_reserve(r, r->room);
    return r;
}

struct request *client_request(struct client *c)
{
    struct node *n = c->node;
    struct request *r = request_for(c, c->answer_count);
    struct answer *a = answer_add(c);
    *a = (struct answer){.hold = HOLD_NONE,
                         .silent = reply_silent(c),
                         .began = n->now,
                         .command = c->last_command,
                         .request = r};
    keep_words(c, a);
    return r;
}

/* Answers before this one cannot be sent again: what stands behind them is of several groups, or
 * may wait for ever, and has not waited for them. */
static uint32_t first_to_rescue(const struct client *c)
{
    for (uint32_t i = c->answer_count; i && !MUTANT(MUTANT_RESENT_LATE); i--) {
        const struct request *r = client_answer_at(c, i - 1)->request;
        if (!r || r->command->flags & CMD_PUBLISH) continue;
        if (r->group == UINT32_MAX || r->command->awaits) return i;
    }
    return 0;
}

void client_rescue(struct client *c)
{
    struct node *n = c->node;
    if (c->eras_ended == n->eras_ended) return;
    c->eras_ended = n->eras_ended;
    struct buf storage = {0};
    size_t held_at = c->held_at, said_at = c->said_at;
    for (uint32_t i = 0, first = first_to_rescue(c); i < c->answer_count; i++) {
        struct answer *a = client_answer_at(c, i);
        if (i >= first && a->ran && !a->request && a->hold.era != n->group[a->hold.group]->era) {
            struct cmd_args words = words_at(c, a, said_at, &storage);
            struct request *r = a->request = request_for(c, i);
            request_take(r, a->ran, &words, a->version);
            buf_append(&r->reply, c->held.data + held_at, a->size);
            request_until(r, a->began + REQUEST_DEADLINE);
            if (!MUTANT(MUTANT_DB_RESENT)) r->db = a->db;
            r->ticket = a->ticket;
            r->group = a->hold.group;
            r->hold = a->hold;
            r->keyed = a->slot >= 0;
            r->slot = (uint16_t)a->slot;
            r->sent = n->advanced = true;
            c->async_epoch = 0; /* nothing overtakes it */
            request_evaluated(r);
        }
        held_at += a->size;
        said_at += a->said_size;
    }
    buf_deinit(&storage);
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

size_t client_in_flight(const struct client *c)
{
    return c->async_bytes + c->said.size - c->said_at + c->held.size - c->held_at + c->reserved +
           io_conn_backlog(c->conn);
}

bool client_must_pause(const struct client *c)
{
    return c->barrier || c->stalled || c->fenced || c->closing ||
           c->answer_count >= CLIENT_ANSWERS_MAX || client_has_enough(c) ||
           c->async_bytes + c->said.size - c->said_at > CLIENT_ASYNC_MAX;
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
    /* Pausing keeps a half-closed connection open until its outstanding replies are sent. */
    bool lingers = c->conn->ended && c->answer_count && !MUTANT(MUTANT_BLOCK_HALF_CLOSE);
    bool pause = lingers || client_must_pause(c);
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
