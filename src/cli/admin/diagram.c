#include "cli/admin/diagram.h"

#include "base/assert.h"
#include "base/mem.h"

#include <stdio.h>
#include <string.h>

#define FIRST 15 /* The column of the first lane, to the right of the times. */
#define NEXT  15 /* Columns from the first lane (the client) to the second. */
#define TAIL  18 /* Columns reserved for notes to the right of the last lane. */
#define GAP   26 /* The most columns between two lanes. */

int diagram_add_lane(struct diagram *p, const char *head, const char *subtitle)
{
    if (p->lanes == DIAGRAM_LANES) return -1;
    struct diagram_lane *l = &p->lane[p->lanes];
    snprintf(l->head[0], sizeof l->head[0], "%s", head);
    snprintf(l->head[1], sizeof l->head[1], "%s", subtitle);
    return (int)p->lanes++;
}

void diagram_add_event(struct diagram *p, double us, int from, int to, const char *text)
{
    if (from == -1 || to == -1) return; /* The lane did not fit in the diagram. */
    ASSERT(from == DIAGRAM_ALL_LANES || ((size_t)from < p->lanes && (size_t)to < p->lanes));
    if ((p->events & (p->events - 1)) == 0) /* Double the capacity at each power of two. */
        p->event = mem_realloc(p->event, (p->events ? 2 * p->events : 1) * sizeof *p->event);
    size_t i = p->events++;
    for (; i > 0 && p->event[i - 1].us > us; i--) p->event[i] = p->event[i - 1];
    p->event[i] = (struct diagram_event){.us = us, .from = from, .to = to};
    snprintf(p->event[i].text, sizeof p->event[i].text, "%s", text);
}

void diagram_deinit(struct diagram *p)
{
    mem_free(p->event);
}

/* ---- drawing ---- */

static void place_lanes(struct diagram *p)
{
    size_t gap = p->lanes > 2 ? (DIAGRAM_WIDTH - FIRST - NEXT - TAIL) / (p->lanes - 2) : GAP;
    if (gap > GAP) gap = GAP;
    for (size_t i = 0; i < p->lanes; i++) p->lane[i].x = i ? FIRST + NEXT + (i - 1) * gap : FIRST;
}

static void put(char *row, size_t at, const char *text, size_t size_max)
{
    size_t size = strlen(text);
    if (size > size_max) size = size_max;
    if (at + size > DIAGRAM_WIDTH) size = DIAGRAM_WIDTH - at;
    memcpy(row + at, text, size);
}

static void put_row(struct buf *out, const char *row)
{
    size_t size = DIAGRAM_WIDTH;
    while (size && row[size - 1] == ' ') size--;
    buf_append(out, row, size);
    buf_u8(out, '\n');
}

static void put_heads(const struct diagram *p, struct buf *out)
{
    for (size_t h = 0; h < 2; h++) {
        char row[DIAGRAM_WIDTH];
        memset(row, ' ', sizeof row);
        if (h == 0) put(row, 8, "ms", 2);
        for (size_t i = 0; i < p->lanes; i++) {
            size_t size = strlen(p->lane[i].head[h]);
            put(row, p->lane[i].x - size / 2, p->lane[i].head[h], size);
        }
        put_row(out, row);
    }
}

/* Draws an arrow with its label at the sender's end. */
static void put_arrow(char *row, size_t from, size_t to, const char *text)
{
    size_t lo = from < to ? from : to, hi = from < to ? to : from, width = hi - lo - 1;
    size_t size = strlen(text);
    if (size + 6 > width) size = width - 6;
    memset(row + lo + 1, '-', width);
    if (from < to) {
        row[hi - 1] = '>';
        row[lo + 3] = ' ';
        put(row, lo + 4, text, size);
        row[lo + 4 + size] = ' ';
    } else {
        row[lo + 1] = '<';
        row[hi - 3] = ' ';
        put(row, hi - 3 - size, text, size);
        row[hi - 4 - size] = ' ';
    }
}

static void put_banner(const struct diagram *p, char *row, const char *text)
{
    size_t lo = p->lane[0].x, hi = p->lane[p->lanes - 1].x;
    memset(row + lo, '=', hi - lo + 1);
    row[lo + 3] = ' ';
    put(row, lo + 4, text, hi - lo - 8);
    size_t size = strlen(text) < hi - lo - 8 ? strlen(text) : hi - lo - 8;
    row[lo + 4 + size] = ' ';
}

static void put_event(const struct diagram *p, const struct diagram_event *e, struct buf *out)
{
    char row[DIAGRAM_WIDTH], time[24];
    memset(row, ' ', sizeof row);
    int size = snprintf(time, sizeof time, "%10.2f", e->us / 1000);
    put(row, 0, time, (size_t)size);
    for (size_t i = 0; i < p->lanes; i++) row[p->lane[i].x] = '|';
    if (e->from == DIAGRAM_ALL_LANES) {
        put_banner(p, row, e->text);
    } else if (e->from == e->to) {
        size_t x = p->lane[e->to].x, next = (size_t)e->to + 1;
        size_t size_max = next < p->lanes ? p->lane[next].x - x - 3 : DIAGRAM_WIDTH - x - 2;
        put(row, x + 2, e->text, size_max);
    } else {
        put_arrow(row, p->lane[e->from].x, p->lane[e->to].x, e->text);
    }
    put_row(out, row);
}

void diagram_draw(struct diagram *p, struct buf *out)
{
    ASSERT(p->lanes > 0);
    place_lanes(p);
    put_heads(p, out);
    for (size_t i = 0; i < p->events; i++) put_event(p, &p->event[i], out);
}
