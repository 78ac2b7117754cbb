#include "node/core/core.h"
#include "node/core/event_log.h"

#include <stdarg.h>
#include <stdio.h>

#define WINDOW (1000 * MS)

static const struct {
    enum log_level level;
    const char *summary; /* follows "N more " */
} kinds[GROUP_EVENTS] = {
    [GROUP_EVENT_CAMPAIGN] = {LOG_LEVEL_INFO, "elections were started by this node"},
    [GROUP_EVENT_ELECTED] = {LOG_LEVEL_INFO, "elections were won by this node"},
    [GROUP_EVENT_HANDOVER] = {LOG_LEVEL_INFO, "hand-overs were started by this node"},
    [GROUP_EVENT_STEPPED_DOWN] = {LOG_LEVEL_INFO, "groups are no longer led by this node"},
    [GROUP_EVENT_NEW_LEADER] = {LOG_LEVEL_INFO, "groups have a new leader"},
    [GROUP_EVENT_UNAVAILABLE] = {LOG_LEVEL_ERROR, "groups became unavailable"},
    [GROUP_EVENT_AVAILABLE] = {LOG_LEVEL_INFO, "groups are available again"},
    [GROUP_EVENT_MOVE] = {LOG_LEVEL_INFO, "steps of replica moves happened"},
    [GROUP_EVENT_RESIZE] = {LOG_LEVEL_INFO, "steps of splits and merges happened"},
    [GROUP_EVENT_DROPPED] = {LOG_LEVEL_INFO, "replicas left this node"},
    [GROUP_EVENT_TRANSFER] = {LOG_LEVEL_INFO, "steps of snapshot transfers happened"},
    [GROUP_EVENT_TRANSFER_FAILED] = {LOG_LEVEL_WARN, "snapshot transfers were cancelled"},
};

/* The kinds under which SYNOD EVENTS shows the events that every node sees. */
static const char *const public_kinds[GROUP_EVENTS] = {[GROUP_EVENT_NEW_LEADER] = "leader",
                                                       [GROUP_EVENT_AVAILABLE] = "leader",
                                                       [GROUP_EVENT_UNAVAILABLE] = "outage",
                                                       [GROUP_EVENT_MOVE] = "move",
                                                       [GROUP_EVENT_RESIZE] = "resize"};

bool group_log(struct node *n, uint32_t group, enum group_event event, const char *format, ...)
{
    struct group_log *log = &n->group_log;
    char text[400];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (!log->window_end) {
        log->window_end = n->now + WINDOW;
        node_schedule_tick(n, log->window_end);
    }
    bool listed = ++log->events[event] <= GROUP_LOG_LINES_MAX;
    node_log(n, listed ? kinds[event].level : LOG_LEVEL_DEBUG, "group %u: %s", group, text);
    if (listed && public_kinds[event])
        event_log_add(n, public_kinds[event], group, -1, "group %u: %s", group, text);
    return listed;
}

static void summarize(struct node *n, enum group_event event)
{
    const struct group_log *log = &n->group_log;
    SCOPED_BUF text = {0};
    buf_printf(&text, "%u more %s in the last second", log->events[event] - GROUP_LOG_LINES_MAX,
               kinds[event].summary);
    for (uint16_t i = 1; event == GROUP_EVENT_NEW_LEADER && i <= NODE_POSITIONS; i++)
        if (log->led_by[i])
            buf_printf(&text, "; node %u took over %u", node_at_position(n, i), log->led_by[i]);
    node_log(n, kinds[event].level, "%.*s (--log-level debug lists each)", (int)text.size,
             (const char *)text.data);
    if (public_kinds[event])
        event_log_add(n, public_kinds[event], -1, -1, "%.*s", (int)text.size,
                      (const char *)text.data);
}

void group_log_tick(struct node *n)
{
    struct group_log *log = &n->group_log;
    if (!log->window_end || !node_due(n, log->window_end)) return;
    group_log_flush(n);
}

void group_log_flush(struct node *n)
{
    for (enum group_event event = 0; event < GROUP_EVENTS; event++)
        if (n->group_log.events[event] > GROUP_LOG_LINES_MAX) summarize(n, event);
    n->group_log = (struct group_log){0};
}
