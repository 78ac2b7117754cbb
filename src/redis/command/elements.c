#include "redis/command/elements.h"
#include "base/array.h"
#include "shard/lookahead.h"

#include <string.h>

#define HEAD_ARGS_MAX    10 /* the name, the key and the options */
#define ELEMENT_ARGS_MAX 3

struct syntax {
    const char *name;
    uint8_t first;       /* The elements begin at this argument, or after further options. */
    uint8_t step;        /* arguments per element */
    const char *counter; /* the option that is followed by the number of elements, or NULL */
    bool has_flags;      /* NX, XX and similar words may precede the elements */
};

static const struct syntax syntaxes[] = {
    {"hset", 2, 2},
    {"hmset", 2, 2},
    {"hmget", 2, 1},
    {"hdel", 2, 1},
    {"hsetex", 2, 2, "fields"},
    {"hgetex", 2, 1, "fields"},
    {"hgetdel", 2, 1, "fields"},
    {"hexpire", 3, 1, "fields"},
    {"hpexpire", 3, 1, "fields"},
    {"hexpireat", 3, 1, "fields"},
    {"hpexpireat", 3, 1, "fields"},
    {"hpersist", 2, 1, "fields"},
    {"httl", 2, 1, "fields"},
    {"hpttl", 2, 1, "fields"},
    {"hexpiretime", 2, 1, "fields"},
    {"hpexpiretime", 2, 1, "fields"},
    {"sadd", 2, 1},
    {"srem", 2, 1},
    {"smismember", 2, 1},
    {"zadd", 2, 2, .has_flags = true},
    {"zrem", 2, 1},
    {"zmscore", 2, 1},
    {"geoadd", 2, 3, .has_flags = true},
    {"geopos", 2, 1},
    {"geohash", 2, 1},
    {"xdel", 2, 1},
    {"xdelex", 2, 1, "ids"},
    {"xack", 3, 1},
    {"xackdel", 3, 1, "ids"},
    {"xnack", 3, 1, "ids"},
    {"xclaim", 5, 1},
};

static const struct syntax *syntax_of(const struct command *c)
{
    for (size_t i = 0; i < COUNT_OF(syntaxes) && !c->parent; i++)
        if (strcmp(c->name, syntaxes[i].name) == 0) return &syntaxes[i];
    return NULL;
}

static bool is_flag(struct bytes word)
{
    static const char *const flags[] = {"nx", "xx", "gt", "lt", "ch"};
    for (size_t i = 0; i < COUNT_OF(flags); i++)
        if (bytes_equal_nocase(word, flags[i])) return true;
    return false;
}

/* Returns the index of the first element, or a number that is at least a->count. */
static uint32_t first_element(const struct syntax *s, const struct cmd_args *a)
{
    uint32_t at = s->first;
    while (s->has_flags && at < a->count && is_flag(a->v[at])) at++;
    while (s->counter && at < a->count && !bytes_equal_nocase(a->v[at], s->counter)) at++;
    return s->counter ? at + 2 : at;
}

/* An option after the elements is run as an element too, and only causes an error reply. */
void elements_look_ahead(const struct command *c, struct view *v, const struct cmd_args *a,
                         struct view_mark start)
{
    const struct syntax *s = v->miss.ahead.missed_kind == LOOKAHEAD_ELEMENTS ? syntax_of(c) : NULL;
    uint32_t head = s ? first_element(s, a) : UINT32_MAX;
    if (head >= a->count || head > HEAD_ARGS_MAX) return;

    struct bytes arg[HEAD_ARGS_MAX + ELEMENT_ARGS_MAX];
    struct cmd_args one = {arg, head + s->step};
    struct lookahead l = {0};
    struct buf reply = {0};
    size_t memory = v->memory;
    memcpy(arg, a->v, head * sizeof *arg);
    if (s->counter) arg[head - 1] = BYTES("1");
    for (uint32_t i = head; i + s->step <= a->count && lookahead_continue(v, &l); i += s->step) {
        view_rewind(v, start);
        memcpy(arg + head, a->v + i, s->step * sizeof *arg);
        c->fn(v, &one, &(struct reply){&reply, 2});
        buf_clear(&reply);
        v->memory = memory;
    }
    lookahead_end(v, &l);
    buf_deinit(&reply);
}
