/* Draws a sequence diagram as text. Each participant has a vertical lane, time runs downward, and
 * each message is an arrow. The output is deterministic ASCII of at most DIAGRAM_WIDTH columns.
 *
 *         ms  client        node 1             group 3
 *                         coordinator       node 2 leads
 *       0.00    |-- MSET ---->|                  |
 *       0.01    |             |-- LOCK --------->| */
#ifndef SYNOD_CLI_ADMIN_DIAGRAM_H
#define SYNOD_CLI_ADMIN_DIAGRAM_H

#include "base/buf.h"

#define DIAGRAM_WIDTH 100
#define DIAGRAM_LANES 6

struct diagram {
    struct diagram_lane {
        char head[2][20];
        size_t x; /* The column of the lane's vertical line. */
    } lane[DIAGRAM_LANES];
    size_t lanes;
    struct diagram_event {
        double us;
        int from, to;
        char text[DIAGRAM_WIDTH];
    } * event;
    size_t events;
};

/* Adds a lane (one participant's vertical line) with a two-line heading to a sequence diagram. A
 * new diagram is zero-initialized, and a lane must be added before its events. Returns the lane's
 * index, or -1 if the diagram already has the maximum number of lanes. */
int diagram_add_lane(struct diagram *p, const char *head, const char *subtitle);
/* Adds an event to the sequence diagram at time `us` (microseconds). `from` and `to` are indexes of
 * lanes (the participants' vertical lines). The event is an arrow between two lanes, a note on one
 * lane if from == to, or a banner across all lanes if `from` is DIAGRAM_ALL_LANES. Events may be
 * added in any order, and those with equal times keep their order. An event on lane -1 is
 * ignored. */
void diagram_add_event(struct diagram *p, double us, int from, int to, const char *text);
#define DIAGRAM_ALL_LANES (-2)
/* Draws the sequence diagram as text and appends it to `out`. The diagram must have at least one
 * lane (participant). */
void diagram_draw(struct diagram *p, struct buf *out);
void diagram_deinit(struct diagram *p);

#endif
