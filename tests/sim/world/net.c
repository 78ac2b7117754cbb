/* The simulated network, with the guarantees and failure modes of TCP. A stream is a connection
 * with two ends and one pipe in each direction. Bytes in a pipe keep their order, but may arrive
 * late or in pieces, and are lost when the stream breaks.
 *
 * While a link is blocked, its pipes hold their data. If that lasts longer than the stream's
 * timeout, the sender's end breaks, and the other end notices only when it next sends. A host
 * without power does not respond; after it boots, it resets the connections that it no longer
 * knows. On links between nodes, whole frames may also be dropped, duplicated or delayed, and thus
 * reordered, as on a datagram network. */
#include "sim/world/internal.h"

#define READ_MAX (64u << 10)
/* On a route with limited bandwidth, a large write arrives gradually, in pieces of this size. */
#define THIN_PIECE_BYTES (16u << 10)

enum chunk_kind { CHUNK_DATA, CHUNK_FIN, CHUNK_RESET };

struct chunk {
    struct chunk *next;
    uint64_t due;
    uint8_t kind;
    size_t size;
    uint8_t data[];
};

struct stream;

struct pipe {
    struct stream *stream;
    uint8_t side; /* index of the sending end */
    struct chunk *head, *tail;
    size_t in_flight;   /* bytes sent that have not arrived yet */
    struct buf arrived; /* bytes in the receiver's socket buffer */
    uint64_t last_due;
    uint64_t sent_at; /* when the last byte will have entered a route with limited bandwidth */
    struct event *event;
    bool held, ended; /* held: waiting for a blocked link; ended: FIN has arrived */
};

struct stream {
    struct list in_world, in_path;
    struct world *w;
    uint64_t id;
    uint32_t host[2];
    struct conn *end[2];
    struct pipe pipe[2];
    uint64_t stall_timeout_ns;
    size_t window;
    bool framed, open, timed_out;
    bool dropped;               /* world_drop_connections */
    uint32_t refs;              /* number of scheduled events that refer to the stream */
    struct list delayed_frames; /* list of struct delayed_frame */
    /* Used only while connecting. */
    char address[64];
    uint64_t connect_deadline;
};

struct conn {
    struct io_conn base;   /* must be the first field */
    struct stream *stream; /* NULL if the program opened the connection after it had died */
    uint8_t side;
    bool opened, resumed, drain, broken, paused, retired, in_ready_list;
    int error;
    struct buf in;
    uint64_t sent_bytes, written_at_read; /* the latter for world_peer_written_at_read */
    struct list in_host, in_ready, in_dirty;
};

struct io_listener {
    struct list in_host;
    const struct io_handler *handler;
    void *ctx;
    char address[64];
};

static struct host *conn_host(const struct conn *c)
{
    return host_of(c->base.io);
}

/* ---- streams ---- */

static void pipe_clear(struct pipe *p)
{
    while (p->head) {
        struct chunk *c = p->head;
        p->head = c->next;
        mem_free(c);
    }
    p->tail = NULL;
    p->in_flight = 0;
    p->sent_at = 0;
}

/* A frame that is held back and sent later. */
struct delayed_frame {
    struct list in_stream;
    struct pipe *pipe;
    size_t size;
    uint8_t data[];
};

static void stream_release(struct stream *s)
{
    struct list *at;
    if (s->end[0] || s->end[1] || s->refs) return;
    list_remove(&s->in_world);
    list_remove(&s->in_path);
    while ((at = list_pop(&s->delayed_frames)))
        mem_free(LIST_OF(at, struct delayed_frame, in_stream));
    for (int i = 0; i < 2; i++) {
        event_cancel(&s->pipe[i].event);
        pipe_clear(&s->pipe[i]);
        buf_deinit(&s->pipe[i].arrived);
    }
    mem_free(s);
}

static struct list *streams_between(struct world *w, uint32_t a, uint32_t b)
{
    return &path_of(w, a < b ? a : b, a < b ? b : a)->streams;
}

static struct stream *stream_new(struct world *w, uint32_t from, uint32_t to)
{
    struct stream *s = mem_zalloc(sizeof *s);
    s->w = w;
    s->id = ++w->stream_next;
    s->host[0] = from;
    s->host[1] = to;
    s->stall_timeout_ns = world_draw(w, 2 * SECOND, 20 * SECOND);
    list_init(&s->delayed_frames);
    s->window = (size_t)world_draw(w, 64u << 10, 512u << 10);
    s->framed = from < w->options.framed_hosts && to < w->options.framed_hosts && w->options.frame;
    for (uint8_t i = 0; i < 2; i++) {
        s->pipe[i].stream = s;
        s->pipe[i].side = i;
    }
    list_push(&w->streams, &s->in_world);
    list_push(streams_between(w, from, to), &s->in_path);
    return s;
}

static struct world_link *pipe_link(const struct pipe *p)
{
    const struct stream *s = p->stream;
    return &path_of(s->w, s->host[p->side], s->host[!p->side])->link;
}

static const struct world_route *pipe_route(const struct pipe *p)
{
    const struct stream *s = p->stream;
    return route_between(s->w, s->host[p->side], s->host[!p->side]);
}

static void conn_ready(struct conn *c)
{
    struct host *h = conn_host(c);
    if (c->retired) return;
    if (!c->in_ready_list) list_push(&h->ready, &c->in_ready);
    c->in_ready_list = true;
    host_ready(h);
}

static void conn_break(struct conn *c, int error)
{
    if (!c || c->broken || c->retired) return;
    c->broken = true;
    c->error = error;
    conn_ready(c);
}

/* ---- pipes ---- */

static void pipe_step(void *ctx);

static void pipe_wake(struct pipe *p)
{
    struct world *w = p->stream->w;
    if (!p->head || p->held || p->stream->dropped) return;
    if (p->event && p->event->at <= p->head->due) return;
    event_cancel(&p->event);
    p->event = world_event(w, p->head->due > w->now ? p->head->due - w->now : 0, pipe_step, p);
}

/* Queues `size` bytes on the pipe's route, and returns the time that they take to cross it. */
static uint64_t pipe_cross_route(struct pipe *p, size_t size)
{
    struct world *w = p->stream->w;
    const struct world_route *r = pipe_route(p);
    uint64_t senders = 1;
    if (!r->bytes_per_s) return r->latency_ns;
    for (struct list *at = w->streams.next; at != &w->streams; at = at->next)
        for (int i = 0; i < 2; i++) {
            const struct pipe *other = &LIST_OF(at, struct stream, in_world)->pipe[i];
            senders += other != p && other->sent_at > w->now && pipe_route(other) == r;
        }
    if (p->sent_at < w->now) p->sent_at = w->now;
    p->sent_at += senders * size * SECOND / r->bytes_per_s;
    return p->sent_at - w->now + r->latency_ns;
}

static void pipe_append(struct pipe *p, uint8_t kind, struct bytes data)
{
    struct world *w = p->stream->w;
    struct world_link *l = pipe_link(p);
    struct host *sender = w->host[p->stream->host[p->side]];
    uint64_t due = w->now + sender->skew + l->latency_ns + prng_below(&w->random, l->jitter_ns) +
                   l->ns_per_kib * (data.size / 1024) + pipe_cross_route(p, data.size);
    struct chunk *c = mem_alloc(sizeof *c + data.size);

    if (due < p->last_due) due = p->last_due;
    p->last_due = due;
    *c = (struct chunk){.due = due, .kind = kind, .size = data.size};
    if (data.size) memcpy(c->data, data.data, data.size);
    if (p->tail)
        p->tail->next = c;
    else
        p->head = c;
    p->tail = c;
    p->in_flight += data.size;
    pipe_wake(p);
}

/* Sends data, usually as one chunk but sometimes split at random offsets. */
static void pipe_send(struct pipe *p, struct bytes data)
{
    struct world *w = p->stream->w;
    w->counts.bytes += data.size;
    while (data.size > THIN_PIECE_BYTES && pipe_route(p)->bytes_per_s) {
        pipe_append(p, CHUNK_DATA, (struct bytes){data.data, THIN_PIECE_BYTES});
        data = (struct bytes){data.data + THIN_PIECE_BYTES, data.size - THIN_PIECE_BYTES};
    }
    while (data.size > 1 && prng_chance(&w->random, pipe_link(p)->split_ppm)) {
        size_t n = 1 + (size_t)prng_below(&w->random, data.size - 1);
        pipe_append(p, CHUNK_DATA, (struct bytes){data.data, n});
        data = (struct bytes){data.data + n, data.size - n};
    }
    if (data.size) pipe_append(p, CHUNK_DATA, data);
}

/* Discards all data in flight and sends a reset to the other end. */
static void pipe_reset(struct pipe *p)
{
    /* Over a slow link, each further reset would replace this one before it arrives. */
    if (p->head && p->head->kind == CHUNK_RESET) return;
    pipe_clear(p);
    p->last_due = 0;
    pipe_append(p, CHUNK_RESET, (struct bytes){0});
}

static void pipe_times_out(void *ctx)
{
    struct pipe *p = ctx;
    struct stream *s = p->stream;
    p->event = NULL;
    ASSERT(p->held);
    pipe_clear(p);
    s->w->counts.timeouts++;
    s->timed_out = true;
    conn_break(s->end[p->side], -ETIMEDOUT); /* the receiver is not notified */
}

static void pipe_hold(struct pipe *p)
{
    struct world *w = p->stream->w;
    p->held = true;
    w->counts.held++;
    event_cancel(&p->event);
    p->event = world_event(w, p->stream->stall_timeout_ns, pipe_times_out, p);
}

static void chunk_arrives(struct pipe *p, const struct chunk *c)
{
    struct stream *s = p->stream;
    struct conn *to = s->end[!p->side];

    world_hash_event(s->w, 'B', s->id << 1 | p->side,
                     c->size ? hash64((struct bytes){c->data, c->size}, 0) : c->kind);
    /* As in host/socket_error.h, a reset does not cost a client the commands that have arrived. */
    bool reset_is_end = to && to->base.handler->ended;
    switch (c->kind == CHUNK_RESET && reset_is_end ? CHUNK_FIN : c->kind) {
    case CHUNK_DATA:
        if (to) {
            buf_append(&p->arrived, c->data, c->size);
            conn_ready(to);
        } else { /* The receiving end is closed, so the sender gets a reset. */
            s->w->counts.half_open++;
            if (s->end[p->side]) pipe_reset(&s->pipe[!p->side]);
        }
        break;
    case CHUNK_FIN:
        p->ended = true;
        if (to) conn_ready(to);
        break;
    default: conn_break(to, -ECONNRESET);
    }
}

static void pipe_step(void *ctx)
{
    struct pipe *p = ctx;
    struct stream *s = p->stream;
    struct world *w = s->w;

    p->event = NULL;
    s->refs++;
    while (p->head && p->head->due <= w->now) {
        if (pipe_link(p)->blocked || !w->host[s->host[!p->side]]->powered) {
            pipe_hold(p);
            break;
        }
        struct chunk *c = p->head;
        p->head = c->next;
        if (!p->head) p->tail = NULL;
        p->in_flight -= c->size;
        chunk_arrives(p, c);
        mem_free(c);
    }
    pipe_wake(p);
    s->refs--;
    stream_release(s);
}

void net_unblocked(struct world *w, uint32_t from, uint32_t to)
{
    LIST_FOR_EACH (struct stream, s, streams_between(w, from, to), in_path) {
        for (int i = 0; i < 2; i++) {
            struct pipe *p = &s->pipe[i];
            if (!p->held || s->host[i] != from || s->host[!i] != to) continue;
            p->held = false;
            /* Delivery resumes with the next retransmission, after a random delay. */
            event_cancel(&p->event);
            if (p->head)
                p->event = world_event(w, prng_below(&w->random, 300 * MILLISECOND), pipe_step, p);
        }
    }
}

/* ---- connections ---- */

static struct conn *conn_new(struct host *h, const struct io_handler *handler, void *ctx)
{
    struct conn *c = mem_zalloc(sizeof *c);
    c->base = (struct io_conn){.io = &h->io, .handler = handler, .ctx = ctx, .in_limit = 64u << 10};
    list_push(&h->conns, &c->in_host);
    list_init(&c->in_ready);
    list_init(&c->in_dirty);
    return c;
}

static void conn_count_kept(struct conn *c)
{
    io_conn_account_input(&c->base, c->in.size, c->in.size);
}

static void conn_free(struct conn *c)
{
    list_remove(&c->in_host);
    list_remove(&c->in_ready);
    list_remove(&c->in_dirty);
    buf_deinit(&c->in);
    conn_count_kept(c);
    buf_deinit(&c->base.out);
    io_conn_drop_queued(&c->base);
    mem_free(c);
}

/* Moves a closed connection to the host's list of connections to free. Its memory stays valid until
 * the program's code is off the stack. */
static void conn_retire(struct conn *c)
{
    struct host *h = conn_host(c);
    c->retired = true;
    list_remove(&c->in_ready);
    list_remove(&c->in_dirty);
    list_remove(&c->in_host);
    list_push(&h->closed_conns, &c->in_host);
}

void net_free_closed(struct host *h)
{
    struct list *at;
    while (h->depth == 0 && (at = list_pop(&h->closed_conns)))
        conn_free(LIST_OF(at, struct conn, in_host));
}

static void conn_detach(struct conn *c)
{
    struct stream *s = c->stream;
    c->stream = NULL;
    if (!s) return;
    s->end[c->side] = NULL;
    stream_release(s);
}

static void frame_send_delayed(void *ctx);

static void frame_delay(struct pipe *p, struct bytes frame)
{
    struct delayed_frame *late = mem_alloc(sizeof *late + frame.size);
    late->pipe = p;
    late->size = frame.size;
    memcpy(late->data, frame.data, frame.size);
    list_push(&p->stream->delayed_frames, &late->in_stream);
    p->stream->refs++;
    p->stream->w->counts.frames_delayed++;
    world_after(p->stream->w, 1 + prng_below(&p->stream->w->random, pipe_link(p)->delay_ns),
                frame_send_delayed, late);
}

static void frame_send_delayed(void *ctx)
{
    struct delayed_frame *late = ctx;
    struct stream *s = late->pipe->stream;
    if (s->end[late->pipe->side] && !s->end[late->pipe->side]->broken)
        pipe_send(late->pipe, (struct bytes){late->data, late->size});
    list_remove(&late->in_stream);
    mem_free(late);
    s->refs--;
    stream_release(s);
}

static void frame_send(struct pipe *p, struct bytes frame)
{
    struct world *w = p->stream->w;
    struct world_link *l = pipe_link(p);

    w->counts.frames++;
    if (!w->options.may_disturb || !w->options.may_disturb(frame)) {
        pipe_send(p, frame);
        return;
    }
    if (prng_chance(&w->random, l->drop_ppm)) {
        w->counts.frames_lost++;
        return;
    }
    if (prng_chance(&w->random, l->duplicate_ppm)) {
        w->counts.frames_duplicated++;
        if (l->delay_ns && prng_chance(&w->random, 500000))
            frame_delay(p, frame);
        else
            pipe_send(p, frame);
    }
    if (prng_chance(&w->random, l->delay_ppm))
        frame_delay(p, frame);
    else
        pipe_send(p, frame);
}

/* Sends as many complete frames as fit into the window, and at least one if the pipe is empty.
 * Returns the number of bytes consumed. */
static size_t frames_send(struct pipe *p, struct bytes out, size_t space)
{
    struct world *w = p->stream->w;
    size_t taken = 0;
    while (taken < out.size) {
        struct bytes left = {out.data + taken, out.size - taken};
        size_t n = w->options.frame(left);
        /* the rest of the frame follows in a later iteration */
        if (n == 0 && space != SIZE_MAX) break;
        /* not a frame, so pass the bytes through unchanged */
        if (n == 0 || n > left.size) n = left.size;
        if (n > space && p->in_flight + p->arrived.size > 0) break;
        frame_send(p, (struct bytes){left.data, n});
        taken += n;
        space -= n < space ? n : space;
    }
    return taken;
}

static void conn_flush(struct conn *c, bool all)
{
    struct stream *s = c->stream;
    struct world *w = s->w;
    struct pipe *p = &s->pipe[c->side];
    struct buf *out = &c->base.out;

    if (!s->open || c->broken || !io_conn_backlog(&c->base)) return;
    size_t used = p->in_flight + p->arrived.size;
    size_t window = s->window + route_extra_window(pipe_route(p));
    size_t space = all ? SIZE_MAX : used < window ? window - used : 0;
    /* One more byte than fits, so that a full socket differs from a wait for the turn. */
    if (out->size <= space) io_conn_take_queued(&c->base, all ? SIZE_MAX : space - out->size + 1);
    size_t n =
        s->framed ? frames_send(p, buf_bytes(out), space) : (out->size < space ? out->size : space);
    if (!s->framed && n) pipe_send(p, (struct bytes){out->data, n});
    buf_drop_front(out, n);
    c->sent_bytes += n;
    if (!prng_chance(&w->random, pipe_link(p)->reset_ppm)) return;
    w->counts.resets++;
    /* data already sent arrives before the reset */
    if (prng_chance(&w->random, 500000))
        pipe_append(p, CHUNK_RESET, (struct bytes){0});
    else
        pipe_reset(p);
    conn_break(c, -ECONNRESET);
}

void net_flush(struct host *h)
{
    struct list *at;
    h->io.output_is_behind = false;
    while ((at = list_pop(&h->dirty))) {
        struct conn *c = LIST_OF(at, struct conn, in_dirty);
        c->base.dirty = false;
        size_t before = io_conn_backlog(&c->base);
        if (before > IO_OUT_HIGH) c->base.wants_drained = true;
        if (c->stream) conn_flush(c, false);
        size_t backlog = io_conn_backlog(&c->base);
        h->io.output_is_behind |= c->base.queue && backlog > IO_OUT_HIGH && backlog < before;
        if (c->base.wants_drained && backlog < IO_OUT_LOW) {
            c->base.wants_drained = false;
            c->drain = true;
            conn_ready(c);
        }
    }
}

void net_dirty(struct io *io, struct io_conn *base)
{
    struct host *h = host_of(io);
    struct conn *c = (struct conn *)(void *)base;
    base->dirty = true;
    if (h->dead || c->retired) return;
    list_push(&h->dirty, &c->in_dirty);
}

static void conn_send_close(struct conn *c, bool reset)
{
    struct stream *s = c->stream;
    if (!s || !s->open || c->broken) return;
    if (reset)
        pipe_reset(&s->pipe[c->side]);
    else
        pipe_append(&s->pipe[c->side], CHUNK_FIN, (struct bytes){0});
}

static void conn_close(struct conn *c, bool flush, bool reset)
{
    ASSERT(!c->retired);
    if (c->stream) {
        if (flush) conn_flush(c, true);
        conn_send_close(c, reset || (c->stream->pipe[!c->side].arrived.size > 0 && !flush));
    }
    conn_retire(c);
    conn_detach(c);
}

void net_close(struct io *io, struct io_conn *base, bool flush)
{
    if (!host_of(io)->dead) conn_close((struct conn *)(void *)base, flush, false);
}

void world_close_with_reset(struct io_conn *base)
{
    conn_close((struct conn *)(void *)base, false, true);
}

void net_pause(struct io *io, struct io_conn *base, bool paused)
{
    struct conn *c = (struct conn *)(void *)base;
    if (host_of(io)->dead || c->retired) return;
    if (c->paused) conn_ready(c);
    if (c->paused && !paused) c->resumed = true;
    c->paused = paused;
}

bool net_has_ended(struct io *io, struct io_conn *base)
{
    const struct conn *c = (struct conn *)(void *)base;
    (void)io;
    return c->broken || !c->stream || c->stream->pipe[!c->side].ended;
}

void world_half_close(struct io_conn *base)
{
    struct conn *c = (struct conn *)(void *)base;
    ASSERT(c->stream && c->stream->open);
    conn_flush(c, true);
    conn_send_close(c, false);
}

bool world_conn_timed_out(const struct io_conn *base)
{
    const struct conn *c = (const struct conn *)(const void *)base;
    return c->stream && c->stream->timed_out;
}

const struct io_conn *world_conn_other_end(const struct io_conn *base)
{
    const struct conn *c = (const struct conn *)(const void *)base;
    const struct conn *other = c->stream ? c->stream->end[!c->side] : NULL;
    return other ? &other->base : NULL;
}

uint64_t world_peer_written_at_read(const struct io_conn *base)
{
    const struct conn *other = (const struct conn *)(const void *)world_conn_other_end(base);
    return other ? other->written_at_read : UINT64_MAX;
}

/* ---- handlers ---- */

struct conn *net_ready(struct host *h)
{
    struct list *at = list_pop(&h->ready);
    if (!at) return NULL;
    struct conn *c = LIST_OF(at, struct conn, in_ready);
    c->in_ready_list = false;
    return c;
}

static void conn_finish(struct conn *c, int error)
{
    conn_send_close(c, error != 0);
    conn_retire(c);
    conn_detach(c);
    world_hash_event(conn_host(c)->w, 'C', conn_host(c)->id, (uint64_t)-error);
    if (c->base.handler->closed) c->base.handler->closed(c->base.ctx, &c->base, error);
}

/* Wakes a sender with pending output after the receiver has freed window space. */
static void window_opens(struct conn *sender)
{
    if (!sender || sender->broken || !io_conn_backlog(&sender->base) || sender->base.dirty) return;
    net_dirty(sender->base.io, &sender->base);
    host_ready(conn_host(sender));
}

/* Moves up to `space` bytes from the socket buffer to the connection's input. Returns the number
 * moved. */
static size_t conn_take(struct conn *c, size_t space)
{
    struct pipe *p = &c->stream->pipe[!c->side];
    size_t n = p->arrived.size;
    if (n > space) n = space;
    if (n > READ_MAX) n = READ_MAX;
    if (n == 0) return 0;
    buf_append(&c->in, p->arrived.data, n);
    c->written_at_read = c->sent_bytes + io_conn_backlog(&c->base);
    conn_count_kept(c);
    buf_drop_front(&p->arrived, n);
    window_opens(c->stream->end[!c->side]);
    return n;
}

static void conn_read(struct host *h, struct conn *c)
{
    struct pipe *p = &c->stream->pipe[!c->side];
    bool resumed = c->resumed;

    c->resumed = false;
    size_t space = c->base.in_limit > c->in.size ? c->base.in_limit - c->in.size : 0;
    if (conn_take(c, space) == 0 && !(resumed && c->in.size)) return;

    size_t used = c->base.handler->data(c->base.ctx, &c->base, buf_bytes(&c->in));
    if (c->retired || h->dead) return;
    ASSERT(used <= c->in.size);
    buf_drop_front(&c->in, used);
    conn_count_kept(c);
    if (c->in.size >= c->base.in_limit && used == 0 && !c->paused) {
        conn_finish(c, -EMSGSIZE);
        return;
    }
    if (p->arrived.size && !c->paused) conn_ready(c);
}

void net_handle(struct host *h, struct conn *c)
{
    if (c->opened) {
        c->opened = false;
        if (c->base.handler->opened) c->base.handler->opened(c->base.ctx, &c->base);
        if (c->retired || h->dead) return;
    }
    if (c->broken) {
        conn_finish(c, c->error);
        return;
    }
    if (!c->paused) {
        conn_read(h, c);
        if (c->retired || h->dead) return;
    } else if (io_conn_reads_while_paused(&c->base) && conn_take(c, READ_MAX) > 0) {
        conn_ready(c);
    }
    if (c->drain) {
        c->drain = false;
        if (c->base.handler->drained) c->base.handler->drained(c->base.ctx, &c->base);
        if (c->retired || h->dead) return;
    }
    struct pipe *p = &c->stream->pipe[!c->side];
    if (!p->ended || p->arrived.size || (c->resumed && !c->paused)) return;
    bool first = !c->base.ended;
    c->base.ended = true;
    if (first && c->base.handler->ended) c->base.handler->ended(c->base.ctx, &c->base);
    if (!c->retired && !h->dead && !c->paused && !c->resumed) conn_finish(c, 0);
}

/* ---- connecting ---- */

int net_listen(struct io *io, const char *address, const struct io_handler *handler, void *ctx,
               struct io_listener **out)
{
    struct host *h = host_of(io);
    *out = NULL;
    if (h->dead) return -EIO;
    if (strlen(address) >= sizeof(*out)->address) return -EINVAL;
    LIST_FOR_EACH (struct io_listener, listener, &h->listeners, in_host)
        if (strcmp(listener->address, address) == 0) return -EADDRINUSE;
    struct io_listener *l = mem_zalloc(sizeof *l);
    l->handler = handler;
    l->ctx = ctx;
    strcpy(l->address, address);
    list_push(&h->listeners, &l->in_host);
    *out = l;
    return 0;
}

void net_unlisten(struct io *io, struct io_listener *l)
{
    if (host_of(io)->dead || !l) return;
    list_remove(&l->in_host);
    mem_free(l);
}

static struct io_listener *listener_find(const struct host *h, const char *address)
{
    LIST_FOR_EACH (struct io_listener, l, &h->listeners, in_host)
        if (strcmp(l->address, address) == 0) return l;
    return NULL;
}

/* Draws the time that a packet of the handshake takes from one host to another. */
static uint64_t handshake_delay(struct world *w, uint32_t from, uint32_t to)
{
    const struct world_link *l = &path_of(w, from, to)->link;
    return route_between(w, from, to)->latency_ns + l->latency_ns +
           prng_below(&w->random, l->jitter_ns);
}

static void connect_completes(void *ctx)
{
    struct stream *s = ctx;
    s->refs--;
    if (s->end[0] && s->open) {
        s->end[0]->opened = s->end[0]->base.connected = true;
        conn_ready(s->end[0]);
        if (!s->end[0]->base.dirty) net_dirty(s->end[0]->base.io, &s->end[0]->base);
    } else if (s->end[0]) {
        s->w->counts.refused++;
        conn_break(s->end[0], -ECONNREFUSED);
    } else if (s->end[1]) {
        pipe_reset(&s->pipe[0]);
    }
    stream_release(s);
}

static void connect_arrives(void *ctx)
{
    struct stream *s = ctx;
    struct world *w = s->w;
    struct world_link *forward = &path_of(w, s->host[0], s->host[1])->link,
                      *back = &path_of(w, s->host[1], s->host[0])->link;
    struct host *to = w->host[s->host[1]];

    if (!s->end[0]) {
        s->refs--;
        stream_release(s);
        return;
    }
    if (forward->blocked || back->blocked || !to->powered) {
        if (w->now < s->connect_deadline) {
            world_after(w, 100 * MILLISECOND + prng_below(&w->random, SECOND), connect_arrives, s);
            return;
        }
        s->refs--;
        w->counts.timeouts++;
        conn_break(s->end[0], -ETIMEDOUT);
        return;
    }
    struct io_listener *l = to->running && !to->dead ? listener_find(to, s->address) : NULL;
    if (l && !prng_chance(&w->random, forward->refuse_ppm)) {
        struct conn *c = conn_new(to, l->handler, l->ctx);
        c->stream = s;
        c->side = 1;
        c->opened = true;
        s->end[1] = c;
        s->open = true;
        snprintf(c->base.peer, sizeof c->base.peer, "10.0.0.%u:%u", s->host[0] + 1,
                 (unsigned)(20000 + s->id % 40000));
        w->counts.connects++;
        conn_ready(c);
    }
    world_after(w, handshake_delay(w, s->host[1], s->host[0]), connect_completes, s);
}

struct io_conn *net_connect(struct io *io, const char *address, const struct io_handler *handler,
                            void *ctx)
{
    struct host *h = host_of(io);
    struct world *w = h->w;
    struct conn *c = conn_new(h, handler, ctx);
    unsigned number = 0;

    snprintf(c->base.peer, sizeof c->base.peer, "%s", address);
    if (h->dead) return &c->base;
    bool known =
        sscanf(address, "10.0.0.%u:", &number) == 1 && number > 0 && number <= w->options.hosts;
    struct stream *s = stream_new(w, h->id, known ? number - 1 : h->id);
    c->stream = s;
    s->end[0] = c;
    snprintf(s->address, sizeof s->address, "%s", address);
    s->connect_deadline = w->now + world_draw(w, SECOND, 5 * SECOND);
    s->refs++;
    world_after(w, h->skew + handshake_delay(w, h->id, s->host[1]), connect_arrives, s);
    return &c->base;
}

/* ---- crashes, resets and cleanup ---- */

void net_reap(struct host *h, enum world_death how)
{
    struct list *at;
    while ((at = list_pop(&h->conns))) {
        struct conn *c = LIST_OF(at, struct conn, in_host);
        if (how == WORLD_EXIT) conn_send_close(c, prng_chance(&h->w->random, 500000));
        conn_detach(c);
        conn_free(c);
    }
    while ((at = list_pop(&h->listeners))) mem_free(LIST_OF(at, struct io_listener, in_host));
    while ((at = list_pop(&h->closed_conns))) conn_free(LIST_OF(at, struct conn, in_host));
}

void world_drop_connections(struct world *w, uint32_t from, uint32_t to)
{
    LIST_FOR_EACH (struct stream, s, streams_between(w, from, to), in_path) {
        if (s->host[0] != from || s->host[1] != to || !s->open) continue;
        s->dropped = true;
        for (int i = 0; i < 2; i++) event_cancel(&s->pipe[i].event);
    }
}

void world_reset_one(struct world *w)
{
    uint32_t count = 0;
    struct stream *chosen = NULL;
    LIST_FOR_EACH (struct stream, s, &w->streams, in_world)
        if (s->end[0] && s->end[1] && s->open && prng_below(&w->random, ++count) == 0) chosen = s;
    if (!chosen) return;
    w->counts.resets++;
    for (int i = 0; i < 2; i++) {
        pipe_clear(&chosen->pipe[i]);
        conn_break(chosen->end[i], -ECONNRESET);
    }
}

void net_free(struct world *w)
{
    struct list *at;
    while ((at = w->streams.next) != &w->streams) {
        struct stream *s = LIST_OF(at, struct stream, in_world);
        ASSERT(!s->end[0] && !s->end[1]);
        s->refs = 0;
        stream_release(s);
    }
}
