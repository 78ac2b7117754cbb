#include "node/core/event_log.h"
#include "base/date.h"
#include "base/mem.h"
#include "node/core/core.h"
#include "shard/key_layout.h"

#include <stdarg.h>
#include <stdio.h>
#include <time.h>

/* A week of one user's flushes takes about 70 kB of the history's 2 MiB for events. */
#define FLUSH_BURST       10
#define FLUSH_EVENT_EVERY (3600000 * MS)
#define FLUSH_LINE_EVERY  (10000 * MS)
#define FLUSH_USERS       256 /* users whose ids differ by a multiple of this share a limit */

struct flush_limits {
    struct rate_limit all, db[KEYS_DATABASES], user[FLUSH_USERS];
};

struct event_log {
    uint64_t count; /* all events so far; this is also the id of the latest */
    struct logged_event entry[EVENT_LOG_ENTRIES];
    struct flush_limits flush_events[2], flush_lines[2]; /* [1] is for FLUSH_PREFIX_MATCH */
};

static struct event_log *log_of(struct node *n)
{
    if (!n->frontend.events) n->frontend.events = mem_zalloc(sizeof *n->frontend.events);
    return n->frontend.events;
}

void event_log_add(struct node *n, const char *kind, int64_t group, int64_t node,
                   const char *format, ...)
{
    struct event_log *log = log_of(n);
    struct logged_event *e = &log->entry[log->count++ % EVENT_LOG_ENTRIES];
    *e = (struct logged_event){n->wall_ms, group, node, kind};
    va_list args;
    va_start(args, format);
    (void)vsnprintf(e->text, sizeof e->text, format, args);
    va_end(args);
}

void node_log_event(struct node *n, enum log_level level, const char *kind, const char *format, ...)
{
    char line[512];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    node_log(n, level, "%s", line);
    event_log_add(n, kind, -1, -1, "%s", line);
}

/* A user's limit is twice that of a database, so a loop on one database does not use it up. */
static bool admits_flush(struct flush_limits *l, const struct flush_event *f, uint64_t now,
                         uint64_t every_ns)
{
    bool admitted = false;
    if (f->dbs == UINT64_MAX) return rate_limit_admit(&l->all, now, every_ns, FLUSH_BURST);
    for (uint64_t dbs = f->dbs; dbs; dbs &= dbs - 1)
        admitted |= rate_limit_admit(&l->db[__builtin_ctzll(dbs)], now, every_ns, FLUSH_BURST);
    return admitted &&
           rate_limit_admit(&l->user[f->user_id % FLUSH_USERS], now, every_ns / 2, 2 * FLUSH_BURST);
}

static void describe_flush(const struct flush_event *f, struct buf *out)
{
    char date[DATE_SIZE];
    static const char *const names[] = {[FLUSH_CLEAR] = "FLUSHDB of database",
                                        [FLUSH_SWAP] = "SWAPDB of databases",
                                        [FLUSH_ANY_MATCH] = "DELMATCH in database",
                                        [FLUSH_PREFIX_MATCH] = "DELMATCH of a prefix in database"};
    if (f->kind == FLUSH_CLEAR && f->dbs == UINT64_MAX) {
        buf_printf(out, "FLUSHALL");
    } else {
        buf_printf(out, "%s %d", names[f->kind], __builtin_ctzll(f->dbs));
        for (uint64_t dbs = f->dbs; dbs &= dbs - 1;) buf_printf(out, ",%d", __builtin_ctzll(dbs));
    }
    buf_printf(out, "%s; the restore point before it is %s",
               f->is_certain ? "" : " (outcome unknown)",
               date_format(f->point_ms, DATE_EXACT, date));
}

void event_log_flush(struct node *n, const struct flush_event *f)
{
    struct event_log *log = log_of(n);
    SCOPED_BUF text = {0};
    describe_flush(f, &text);
    bool limits = f->kind == FLUSH_PREFIX_MATCH;
    if (admits_flush(&log->flush_lines[limits], f, n->now, FLUSH_LINE_EVERY))
        node_log(n, LOG_LEVEL_INFO, "this node ran %.*s%s%s", (int)text.size,
                 (const char *)text.data, f->address ? "; client addr=" : "",
                 f->address ? f->address : "");
    uint64_t every_ns = FLUSH_EVENT_EVERY * (node_is_small(n) ? 6 : 1);
    if (admits_flush(&log->flush_events[limits], f, n->now, every_ns))
        event_log_add(n, "flush", -1, -1, "%.*s", (int)text.size, (const char *)text.data);
}

uint64_t event_log_last_id(const struct node *n)
{
    return n->frontend.events ? n->frontend.events->count : 0;
}

const struct logged_event *event_log_get(const struct node *n, uint64_t id)
{
    return &n->frontend.events->entry[(id - 1) % EVENT_LOG_ENTRIES];
}

static void reply_id(struct reply *out, const char *name, int64_t id)
{
    reply_bulk_str(out, name);
    id < 0 ? reply_nil(out) : reply_i64(out, id);
}

void event_log_reply(const struct node *n, uint64_t after, struct reply *out)
{
    uint64_t count = event_log_last_id(n);
    if (after > count) after = count;
    if (count - after > EVENT_LOG_ENTRIES) after = count - EVENT_LOG_ENTRIES;
    reply_array(out, count - after);
    for (uint64_t i = after; i < count; i++) {
        const struct logged_event *e = event_log_get(n, i + 1);
        reply_map(out, 6);
        reply_id(out, "id", (int64_t)i + 1);
        reply_bulk_str(out, "time-ms"), reply_i64(out, e->at_ms);
        reply_bulk_str(out, "kind"), reply_bulk_str(out, e->kind);
        reply_id(out, "group", e->group);
        reply_id(out, "node", e->node);
        reply_bulk_str(out, "text"), reply_bulk_str(out, e->text);
    }
}

void event_log_free(struct node *n)
{
    mem_free(n->frontend.events);
    n->frontend.events = NULL;
}
