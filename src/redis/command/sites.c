#include "redis/command/sites.h"
#include "redis/command/scan.h"
#include "redis/command/tables.h"
#include "redis/encoding/fields.h"
#include "shard/key_layout.h"

#define KEYS_MAX       200000 /* of the slot, which any user can fill */
#define TEXT_BYTES_MAX 512

struct listing {
    struct view *view;
    struct buf items;
    size_t sites, keys;
};

static struct bytes shorten(struct bytes text)
{
    return bytes_of(text.data, text.size < TEXT_BYTES_MAX ? text.size : TEXT_BYTES_MAX);
}

static struct bytes text_of(struct view *v, const struct object *o, const char *field)
{
    struct bytes value;
    return fields_get(v, o, bytes_str(field), &value) == VIEW_FOUND ? shorten(value) : BYTES("");
}

/* Any client may have written the field. Sums of such numbers must not overflow. */
static int64_t number_of(struct view *v, const struct object *o, const char *field)
{
    int64_t n;
    return bytes_to_i64(text_of(v, o, field), &n) && n > 0 && n < 1ll << 48 ? n : 0;
}

/* A time from the future is as useless as a missing one. */
static int64_t age_of(struct view *v, const struct object *o, const char *field)
{
    int64_t ms = number_of(v, o, field), age_ms = view_unix_ms(v) - ms;
    return !ms || age_ms < -VIEW_TIME_AHEAD_MS_MAX ? -1 : age_ms > 0 ? age_ms : 0;
}

static bool add_site(void *ctx, uint64_t cursor, const struct object *o)
{
    struct listing *l = ctx;
    struct view *v = l->view;
    struct reply out = {&l->items, 2};
    size_t size = o->key.size - strlen(SITE_SUFFIX);
    (void)cursor;
    if (o->type != OBJECT_HASH || size > o->key.size ||
        !bytes_equal(keys_suffix(o->key, size), BYTES(SITE_SUFFIX)) || !number_of(v, o, "version"))
        return ++l->keys < KEYS_MAX;
    reply_array(&out, SITE_COLUMNS);
    reply_bulk(&out, shorten(bytes_of(o->key.data, size)));
    /* A link removes the state when it deletes keys to make room. */
    reply_bulk(&out, text_of(v, o, "error").size   ? BYTES("stopped")
                     : text_of(v, o, "state").size ? text_of(v, o, "state")
                                                   : BYTES("converging"));
    reply_bulk(&out, text_of(v, o, "error"));
    reply_i64(&out, v->db);
    reply_i64(&out, age_of(v, o, "contact-ms"));
    reply_i64(&out, age_of(v, o, "current-ms"));
    reply_i64(&out, number_of(v, o, "delay-ms"));
    reply_i64(&out, number_of(v, o, "pending"));
    reply_i64(&out, number_of(v, o, "gaps"));
    reply_i64(&out, number_of(v, o, "lost"));
    return ++l->sites < SITES_MAX;
}

void sites_read(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct listing l = {v};
    uint16_t slot = view_slot(v, a->v[2]);
    uint8_t selected = v->db;
    for (uint64_t dbs = scan_databases(v, slot, slot + 1); dbs && !v->missed && l.sites < SITES_MAX;
         dbs &= dbs - 1) {
        v->db = (uint8_t)__builtin_ctzll(dbs);
        l.keys = 0;
        (void)scan_slots(v, scan_slot_cursor(slot), slot + 1, add_site, &l);
    }
    v->db = selected;
    reply_array(out, l.sites);
    buf_append_bytes(out->out, buf_bytes(&l.items));
    buf_deinit(&l.items);
}

const struct command sites_commands[] = {
    {"sites-read", "synod", 3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_READONLY, 2, 2, 1, CMD_FANOUT_NONE,
     sites_read, "cluster", "synod 0.12", "O(N)", "Describes the links that write to this cluster",
     ""}};
const size_t sites_command_count = 1;
