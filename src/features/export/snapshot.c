/* The SNAPSHOT command (docs/internals/snapshots.md). The list of snapshots and their metadata come
 * from group 0. The contents of a snapshot are read from the replica states that this node retains
 * (snapshot_pin.c). */
#include "features/export/export.h"
#include "node/db_snapshot/db_snapshot.h"
#include "node/db_snapshot/snapshot_read.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "node/frontend/frontend.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "redis/command/scan.h"
#include "features/export/columns.h"

#include <stdio.h>

#define TTL_DEFAULT_MS (15 * 60 * 1000ull)
#define SPLITS_MAX     4096
#define SCAN_BYTES     (4u << 20) /* per reply; the last record may exceed it */
#define PART_BYTES     (4u << 20) /* per part of a value, with WITHDUMPS */

/* ---- arguments ---- */

static bool get_name(const struct cmd_args *a, uint64_t *snapshot_id, struct reply *out)
{
    if (db_snapshot_name_get(a->v[2], snapshot_id)) return true;
    reply_error(out, "ERR invalid snapshot id; use the 16 hexadecimal digits that SNAPSHOT CREATE "
                     "or SNAPSHOT LIST returned");
    return false;
}

static bool get_seconds(struct bytes text, uint64_t *ttl_ms, struct reply *out)
{
    int64_t s;
    if (!bytes_to_i64(text, &s)) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    if (s < 1 || s > (int64_t)(DB_SNAPSHOT_TTL_MAX_MS / 1000)) {
        reply_errorf(out, "ERR the TTL of a snapshot must be 1 to %d seconds",
                     (int)(DB_SNAPSHOT_TTL_MAX_MS / 1000));
        return false;
    }
    *ttl_ms = (uint64_t)s * 1000;
    return true;
}

static bool get_ttl(const struct cmd_args *a, uint64_t *ttl_ms, struct reply *out)
{
    *ttl_ms = TTL_DEFAULT_MS;
    if (a->count == 2) return true;
    if (a->count == 4 && bytes_equal_nocase(a->v[2], "ttl"))
        return get_seconds(a->v[3], ttl_ms, out);
    reply_error(out, ERR_SYNTAX);
    return false;
}

/* Parses an inclusive slot range such as "100-199" into [lo, hi). */
static bool get_split(struct bytes text, uint16_t *lo, uint16_t *hi, struct reply *out)
{
    const uint8_t *dash = text.size ? memchr(text.data, '-', text.size) : NULL;
    int64_t first, last;
    if (dash && bytes_to_i64(bytes_of(text.data, (size_t)(dash - text.data)), &first) &&
        bytes_to_i64(bytes_of(dash + 1, (size_t)(text.data + text.size - dash) - 1), &last) &&
        first >= 0 && first <= last && last < SLOT_COUNT) {
        *lo = (uint16_t)first;
        *hi = (uint16_t)(last + 1);
        return true;
    }
    reply_error(out, "ERR invalid split; use a slot range in the form first-last, as SNAPSHOT "
                     "SPLITS returns it");
    return false;
}

/* ---- permissions ----
 *
 * A user that may not read all keys is "restricted". It scans only patterns that its rules cover,
 * and lists, describes, renews and drops only the snapshots that it owns. It may read any snapshot
 * whose id it is given, and gets the splits for that. */

/* Returns the client's user if that is restricted, and otherwise NULL. */
static const struct user *restricted_user(const struct client *c, const struct command *cmd)
{
    for (uint8_t db = 0; c && c->user_id && db < KEYS_DATABASES; db++)
        if (!user_may_use(c->user, cmd, 1ull << db, ACL_ACCESS_READ, BYTES(""),
                          USER_KEYS_WITH_PREFIX))
            return c->user;
    return NULL;
}

/* Returns the id of a restricted user, or 0. */
static uint32_t owner_of(const struct local_context *l)
{
    const struct user *u = restricted_user(l->c, l->cmd);
    return u ? u->id : 0;
}

/* Returns false after writing an error. A scan that skipped forbidden keys instead would give a
 * wrong total, or an incomplete export, without an error. */
static bool may_scan(const struct request *r, const struct user *u, const struct scan_options *o,
                     struct reply *out)
{
    struct bytes pattern = o->has_pattern ? o->pattern : BYTES("*");
    if (user_may_use(u, r->command, 1ull << r->caller.db, ACL_ACCESS_READ, pattern,
                     USER_KEYS_MATCHING))
        return true;
    acl_log_add(r->node, r->client, bytes_str(u->name),
                &(struct denial){DENIED_KEY, r->command, pattern}, "toplevel");
    reply_failf(out, FAILURE_NOPERM,
                "User %s has no permissions to read all keys that match '%.*s' in database %u; "
                "use a MATCH pattern within the user's key patterns",
                u->name, (int)u64_min(pattern.size, 128), pattern.data, r->caller.db);
    return false;
}

/* ---- metadata from group 0 ---- */

struct snapshot_lookup {
    struct node *node;
    struct request *r;
    uint64_t snapshot_id;
    void (*handle)(struct snapshot_lookup *q, const struct db_snapshot_meta *s, struct reply *out);
    uint32_t owner; /* unless it is 0, LIST and INFO show only this user's snapshots */
};

static void finish(struct request *r)
{
    request_release_parent(r);
    request_done(r);
}

static void on_lookup_reply(void *ctx, struct parsed_reply got)
{
    struct snapshot_lookup *q = ctx;
    struct reply out = request_reply(q->r);
    struct db_snapshot_meta s;
    if (q->node->lifecycle.dead) {
        mem_free(q);
        return;
    }
    if (got.failure)
        reply_relay(&out, got.failure, got.bytes);
    else if (got.type == REPLY_TYPE_NIL || !db_snapshot_meta_get(got.bytes, &s))
        q->handle(q, NULL, &out);
    else
        q->handle(q, &s, &out);
    finish(q->r);
    mem_free(q);
}

static struct request *new_request(struct client *c, const struct command *cmd,
                                   const struct cmd_args *a)
{
    struct request *r = request_new_parent(c, cmd, a);
    request_claim_parent(r);
    return r;
}

/* Sends GET, DROP or RENEW for the client's snapshot to group 0, and passes the row to `handle`.
 * ttl_ms is 0 except for RENEW. */
static void send_lookup(struct local_context *l, const char *verb, uint64_t ttl_ms,
                        void (*handle)(struct snapshot_lookup *q, const struct db_snapshot_meta *s,
                                       struct reply *out))
{
    uint64_t snapshot_id;
    if (!get_name(l->a, &snapshot_id, l->out)) return;
    bool changes = strcmp(verb, "GET") != 0;
    uint32_t owner = changes ? owner_of(l) : 0;
    struct snapshot_lookup *q = mem_zalloc(sizeof *q);
    SCOPED_BUF numbers = {0};
    *q = (struct snapshot_lookup){l->n, new_request(l->c, l->cmd, l->a), snapshot_id, handle,
                                  owner_of(l)};
    buf_u64(&numbers, snapshot_id);
    if (ttl_ms) buf_u64(&numbers, ttl_ms);
    buf_u64(&numbers, owner);
    struct bytes arg[] = {bytes_str(verb), bytes_of(numbers.data, 8), bytes_of(numbers.data + 8, 8),
                          bytes_of(numbers.data + numbers.size - 8, 8)};
    router_send_args(l->n, 0, changes ? "synod|snapshot" : "synod|snapshot-read", arg,
                     2 + !!ttl_ms + !!owner, on_lookup_reply, q);
}

static void reply_no_snapshot(struct reply *out)
{
    reply_failf(out, FAILURE_NO_SNAPSHOT,
                "the snapshot does not exist, has expired or was dropped; create a "
                "new one with SNAPSHOT CREATE");
}

/* Writes a snapshot as a map: for SNAPSHOT INFO if `details` is set, otherwise for SNAPSHOT LIST.
 */
static void put_snapshot(const struct node *n, const struct db_snapshot_meta *s, bool details,
                         struct reply *out)
{
    char id[DB_SNAPSHOT_NAME_BYTES + 1];
    int64_t left_ms = (int64_t)s->expires_ms - n->wall_ms;
    const struct {
        const char *name;
        int64_t value;
    } field[] = {
        {"created-ms", (int64_t)s->created_ms},
        {"ttl-ms", left_ms > 0 ? left_ms : 0},
        {"freeze-us", (int64_t)(s->freeze_ns / 1000)},
        {"groups", s->parts},
        {"local-pins", groups_count_pins(n, s->id)},
        /* The last two fields are the details. */
        {"coordinator", s->node},
        {"transactions", (int64_t)(s->committed_txns.size / DB_SNAPSHOT_TXN_ID_BYTES)},
    };
    size_t count = COUNT_OF(field) - (details ? 0 : 2);
    db_snapshot_name_put(id, s->id);
    reply_map(out, 1 + count);
    reply_bulk_str(out, "id");
    reply_bulk_str(out, id);
    for (size_t i = 0; i < count; i++) {
        reply_bulk_str(out, field[i].name);
        reply_i64(out, field[i].value);
    }
}

static void handle_info(struct snapshot_lookup *q, const struct db_snapshot_meta *s,
                        struct reply *out)
{
    if (!s || (q->owner && s->owner != q->owner)) {
        reply_no_snapshot(out);
        return;
    }
    put_snapshot(q->node, s, true, out);
}

static void handle_drop(struct snapshot_lookup *q, const struct db_snapshot_meta *s,
                        struct reply *out)
{
    reply_i64(out, s != NULL);
    if (s) db_snapshot_release(q->node, q->snapshot_id);
}

static void handle_renew(struct snapshot_lookup *q, const struct db_snapshot_meta *s,
                         struct reply *out)
{
    (void)q;
    if (s)
        reply_ok(out);
    else
        reply_no_snapshot(out);
}

static void on_list_reply(void *ctx, struct parsed_reply got)
{
    struct snapshot_lookup *q = ctx;
    struct reply out = request_reply(q->r);
    if (q->node->lifecycle.dead) {
        mem_free(q);
        return;
    }
    if (got.type == REPLY_TYPE_ARRAY) {
        struct db_snapshot_meta shown[DB_SNAPSHOTS_MAX];
        size_t count = 0;
        for (struct parsed_reply row; count < COUNT_OF(shown) && reply_parse_next(&got, &row);)
            if (db_snapshot_meta_get(row.bytes, &shown[count]))
                count += !q->owner || shown[count].owner == q->owner;
        reply_array(&out, count);
        for (size_t i = 0; i < count; i++) put_snapshot(q->node, &shown[i], false, &out);
    } else {
        reply_relay(&out, got.failure, got.bytes);
    }
    finish(q->r);
    mem_free(q);
}

void snapshot_list_command(struct local_context *l)
{
    struct snapshot_lookup *q = mem_zalloc(sizeof *q);
    *q = (struct snapshot_lookup){
        .node = l->c->node, .r = new_request(l->c, l->cmd, l->a), .owner = owner_of(l)};
    router_send_args(l->c->node, 0, "synod|snapshot-read", &BYTES("LIST"), 1, on_list_reply, q);
}

/* ---- splits ---- */

/* Returns 0 for a node in this data centre, 1 for a distant one, and 2 for an unreachable one. */
static int distance_of(struct node *n, uint16_t node)
{
    if (node == n->identity.node) return 0;
    return node_is_reachable(n, node) ? node_allowance(n, node) > 0 : 2;
}

/* Writes the addresses of the nodes that hold a group's part, the near ones first. Among those, the
 * leader is last. `rotation` selects the first follower, to spread the readers. */
static void put_nodes(const struct client *c, struct db_snapshot_meta_part part, uint32_t rotation,
                      struct reply *out)
{
    struct node *n = c->node;
    uint16_t node[PAXOS_MEMBERS_MAX];
    uint32_t count = snapshot_part_nodes(n, part, node), followers = count;
    const struct group *g = group_find(n, part.group);
    if (g && count && node[count - 1] == group_leader_node(g)) followers--;
    reply_array(out, count);
    for (int distance = 0; distance <= 2; distance++) {
        for (uint32_t i = 0; i < count; i++) {
            uint16_t id = node[i < followers ? (rotation + i) % followers : i];
            if (distance_of(n, id) == distance) reply_bulk_str(out, client_address_of(c, id).text);
        }
    }
}

static void handle_splits(struct snapshot_lookup *q, const struct db_snapshot_meta *s,
                          struct reply *out)
{
    int64_t wanted = 1;
    size_t count = 0;
    uint32_t rotation = 0;
    if (!s || !q->r->client) {
        reply_no_snapshot(out);
        return;
    }
    (void)bytes_to_i64(q->r->args.v[3], &wanted);
    for (uint32_t i = 0; i < s->parts; i++) {
        struct db_snapshot_meta_part p = db_snapshot_part_get(s, i);
        count += snapshot_range_count(&p, wanted);
    }
    reply_array(out, count);
    for (uint32_t i = 0; i < s->parts; i++) {
        struct db_snapshot_meta_part p = db_snapshot_part_get(s, i);
        uint32_t pieces = snapshot_range_count(&p, wanted);
        for (uint32_t k = 0; k < pieces; k++) {
            char text[16];
            uint16_t lo, hi;
            snapshot_range(&p, pieces, k, &lo, &hi);
            (void)snprintf(text, sizeof text, "%u-%u", lo, hi - 1);
            reply_array(out, 2);
            reply_bulk_str(out, text);
            put_nodes(q->r->client, p, rotation++, out);
        }
    }
}

void snapshot_splits_command(struct local_context *l)
{
    int64_t wanted;
    if (!bytes_to_i64(l->a->v[3], &wanted) || wanted < 1 || wanted > SPLITS_MAX)
        reply_errorf(l->out, "ERR the number of splits must be 1 to %d", SPLITS_MAX);
    else
        send_lookup(l, "GET", 0, handle_splits);
}

/* ---- scan ---- */

struct scan {
    struct list link; /* in node->scans */
    struct node *node;
    struct request *r;
    struct snapshot_stream *stream;
    struct budget_work job;
    uint64_t submitted_at;
    struct scan_options options;
    struct glob_meter meter;
    bool is_restricted;       /* the reply must not depend on keys that do not match */
    bool values, dumps, part; /* `part` reads a part of one key's value (SNAPSHOT PART) */
    struct dump_part of_value;
    bool lists_databases; /* SNAPSHOT DATABASES: the result is the bit set `dbs` */
    uint64_t dbs;
    uint64_t cursor;
    enum snapshot_result result;
    struct buf records;
    struct columns_request columns; /* its names are NULL without COLUMNS */
    struct db_snapshot_place place;
    struct buf text; /* the reply, which the pool thread builds */
    struct reply reply;
    enum failure failure;
};

static void scan_free(struct scan *s)
{
    list_remove(&s->link);
    if (s->stream) snapshot_close(s->stream);
    buf_deinit(&s->records);
    buf_deinit(&s->text);
    mem_free(s);
}

void snapshot_scans_free(struct node *n)
{
    while (!list_empty(&exports_of(n)->scans))
        scan_free(LIST_OF(exports_of(n)->scans.next, struct scan, link));
}

static bool scan_filter(void *ctx, struct bytes key, uint8_t type)
{
    struct scan *s = ctx;
    if (s->options.has_type && s->options.type != type) return false;
    return !s->options.has_pattern || glob_metered(&s->meter, s->options.pattern, key, false);
}

static void read_columns(struct scan *s)
{
    SCOPED_BUF cursor = {0};
    struct columns *c = columns_new(&s->columns, &s->reply);
    if (!c) return;
    struct db_snapshot_read_options options = {.count = s->options.count,
                                               .bytes_max = 2 * s->columns.bytes_max,
                                               .filter = scan_filter,
                                               .ctx = s,
                                               .hides_rejected = s->is_restricted,
                                               .visit = columns_add,
                                               .visit_ctx = c,
                                               .place = &s->place};
    budget_work_watch(&s->job, snapshot_view(s->stream));
    s->result = snapshot_read_batch(s->stream, &s->cursor, &options, NULL);
    if (s->result == SNAPSHOT_MORE)
        buf_printf(&cursor, "%llu-%llu-%llu", (unsigned long long)s->cursor,
                   (unsigned long long)s->place.skipped, (unsigned long long)s->place.from);
    if (s->result <= SNAPSHOT_END)
        columns_reply(c, cursor.size ? buf_bytes(&cursor) : BYTES("0"), &s->reply);
    columns_free(c);
}

static void read_records(struct scan *s)
{
    if (s->lists_databases) {
        s->result = snapshot_databases(s->stream, &s->dbs);
        return;
    }
    if (s->part) {
        s->result = snapshot_read_value_part(s->stream, s->r->args.v[4], &s->of_value, &s->records);
        return;
    }
    struct db_snapshot_read_options options = {.count = s->options.count,
                                               .bytes_max = SCAN_BYTES,
                                               /* so that the reply fits in a frame */
                                               .value_max =
                                                   s->dumps ? PART_BYTES : SNAPSHOT_VALUE_MAX / 2,
                                               .no_values = !s->values && !s->dumps,
                                               .dumps = s->dumps,
                                               .dump_target = s->of_value.target,
                                               .filter = scan_filter,
                                               .ctx = s,
                                               .hides_rejected = s->is_restricted};
    s->result = snapshot_read_batch(s->stream, &s->cursor, &options, &s->records);
}

static void put_score(struct bytes item, struct reply *out)
{
    char text[BYTES_DOUBLE_MAX];
    double score;
    memcpy(&score, item.data, sizeof score);
    reply_bulk(out, bytes_of(text, bytes_put_double(text, score)));
}

/* Writes the fields and values of a stream entry. */
static void put_fields(struct bytes item, struct reply *out)
{
    struct reader r = reader_of(item);
    size_t count = 0;
    for (; reader_remaining(&r); count++) (void)reader_blob(&r);
    reply_array(out, count);
    for (r = reader_of(item); reader_remaining(&r);) reply_bulk(out, reader_blob(&r));
}

static void put_record(const struct scan *s, struct db_snapshot_record *rec, struct reply *out)
{
    reply_bulk(out, rec->key);
    if (!s->values) return;
    const struct value_type *type = value_type_of(rec->type);
    reply_bulk_str(out, type->name);
    if (type->shape == VALUE_WHOLE) {
        reply_bulk(out, rec->value);
        return;
    }
    bool scored = type->shape == VALUE_SCORED, entries = type->shape == VALUE_ENTRIES;
    reply_array(out, entries ? rec->items / 2 : rec->items);
    for (uint64_t i = 0; i < rec->items; i++) {
        struct bytes item = reader_blob(&rec->item);
        if (entries && i % 2 == 0) reply_array(out, 2);
        if (scored && i % 2)
            put_score(item, out);
        else if (entries && i % 2)
            put_fields(item, out);
        else
            reply_bulk(out, item);
    }
}

static void put_part(const struct scan *s, struct reply *out)
{
    reply_array(out, 2);
    reply_i64(out, (int64_t)s->of_value.next);
    reply_bulk(out, buf_bytes(&s->records));
}

static void put_databases(uint64_t dbs, struct reply *out)
{
    reply_array(out, (size_t)__builtin_popcountll(dbs));
    for (; dbs; dbs &= dbs - 1) reply_i64(out, __builtin_ctzll(dbs));
}

static void put_dump(struct reader *r, struct reply *out)
{
    struct db_snapshot_dump d;
    if (!db_snapshot_dump_next(r, &d)) return;
    reply_bulk(out, d.key);
    reply_i64(out, d.expire_ms);
    d.dump.size ? reply_bulk(out, d.dump) : reply_nil(out);
}

static void put_records(const struct scan *s, struct reply *out)
{
    struct reader r = reader_of(buf_bytes(&s->records));
    SCOPED_BUF items = {0};
    struct reply to = {&items, out->version};
    struct db_snapshot_record rec;
    size_t count = 0;
    if (s->lists_databases) return put_databases(s->dbs, out);
    if (s->part) return put_part(s, out);
    for (; s->dumps && reader_remaining(&r); count += 3) put_dump(&r, &to);
    for (; db_snapshot_record_next(&r, !s->values, &rec); count += s->values ? 3 : 1)
        put_record(s, &rec, &to);
    scan_reply(out, s->cursor == DB_SNAPSHOT_CURSOR_END ? 0 : s->cursor, count, &items);
}

static void scan_run(void *ctx)
{
    struct scan *s = ctx;
    if (s->columns.names) return read_columns(s);
    read_records(s);
    if (s->result <= SNAPSHOT_END) put_records(s, &s->reply);
    buf_deinit(&s->records);
}

static void take_reply(struct scan *s)
{
    struct buf unused = s->r->reply;
    s->r->reply = s->text;
    s->r->failure.why = s->failure;
    s->text = unused;
}

static void scan_done(void *ctx)
{
    struct scan *s = ctx;
    struct reply out = request_reply(s->r);
    node_begin_event(s->node);
    s->node->stats.refused_memory += s->job.over_budget;
    if (s->job.over_budget)
        reply_fail(&out, FAILURE_MEMORY_BUDGET);
    else if (s->job.cancelled)
        reply_error(&out, "ERR the scan was stopped, because its connection has ended");
    else if (s->meter.exhausted)
        reply_fail(&out, FAILURE_PATTERN_TOO_COSTLY);
    else if (s->result == SNAPSHOT_MORE || s->result == SNAPSHOT_END)
        take_reply(s);
    else if (s->result == SNAPSHOT_E_TOO_LARGE)
        reply_failf(&out, FAILURE_LIMIT,
                    "a value in this split is larger than %u MiB; read it in parts, with COLUMNS "
                    "or with SNAPSHOT PART",
                    SNAPSHOT_VALUE_MAX >> 21);
    else
        reply_failf(&out, FAILURE_IOERR,
                    "the storage engine failed to read the snapshot; retry on another "
                    "node that SNAPSHOT SPLITS lists");
    finish(s->r);
    scan_free(s);
}

/* A client that has closed only its sending side still gets the reply of an ordinary scan. */
static bool scan_is_unwanted(const void *ctx)
{
    const struct scan *s = ctx;
    const struct client *c = s->r->client;
    return s->r->abandoned || (c && c->conn->ended && s->node->now - s->submitted_at > 1000 * MS);
}

static void scan_opened(void *ctx, struct snapshot_stream *stream, enum failure why,
                        const char *error)
{
    struct scan *s = ctx;
    if (error) {
        reply_failf(REQUEST_REPLY(s->r), why, "%s", error);
        finish(s->r);
        scan_free(s);
        return;
    }
    s->stream = stream;
    snapshot_select(stream, s->r->caller.db);
    s->reply = (struct reply){&s->text, s->r->caller.version, .failure = &s->failure};
    s->job.work = (struct io_work){.run = scan_run, .done = scan_done, .ctx = s};
    /* The paths of one document can take seconds, and so can skipping hidden keys. */
    if (s->columns.names || s->is_restricted) {
        s->job.work.client_waiting = true;
        s->job.user_id = s->r->caller.user_id;
        s->submitted_at = s->node->now;
        s->job.is_unwanted = scan_is_unwanted;
    }
    budget_work_submit(s->node, &s->job);
}

/* Parses "FOR server" at argument `i`. Returns false if the arguments are anything else. */
static bool get_target(const struct cmd_args *a, uint32_t i, uint8_t *target)
{
    if (i + 1 >= a->count || !bytes_equal_nocase(a->v[i], "for")) return false;
    for (uint8_t t = 0; t < RDB_TARGETS; t++)
        if (bytes_equal_nocase(a->v[i + 1], rdb_target_names[t])) {
            *target = t;
            return true;
        }
    return false;
}

/* Parses "COLUMNS count column...", if those are the arguments from `i` on. */
static bool get_columns(const struct cmd_args *a, uint32_t i, struct columns_request *q)
{
    int64_t count;
    if (i + 1 >= a->count || !bytes_equal_nocase(a->v[i], "columns") ||
        !bytes_to_i64(a->v[i + 1], &count) || count != a->count - i - 2)
        return false;
    q->names = a->v + i + 2;
    q->count = (uint32_t)count;
    return true;
}

/* With COLUMNS, a cursor other than 0 has the form POSITION-SKIPPED-FROM. */
static bool get_cursor(struct bytes text, struct scan *s, struct reply *out)
{
    uint64_t *const place[] = {&s->place.from, &s->place.skipped};
    for (size_t i = 0; i < COUNT_OF(place) && s->columns.names && text.size; i++) {
        const uint8_t *dash = memrchr(text.data, '-', text.size);
        size_t size = dash ? (size_t)(dash - text.data) : 0;
        if (!dash || !bytes_to_i64(bytes_of(dash + 1, text.size - size - 1), (int64_t *)place[i]))
            break;
        text.size = size;
    }
    return scan_cursor_parse(text, &s->cursor, out);
}

/* Parses the options for the form of the reply, and passes the other options to scan_options_parse.
 */
static bool get_options(const struct cmd_args *a, struct scan *s, struct reply *out)
{
    struct cmd_args rest = {mem_alloc(a->count * sizeof *rest.v), 0};
    for (uint32_t i = 5; i < a->count; i++) {
        bool value = i > 5 && rest.count % 2;
        if (!value && bytes_equal_nocase(a->v[i], "withvalues"))
            s->values = true;
        else if (!value && bytes_equal_nocase(a->v[i], "withdumps"))
            s->dumps = true;
        else if (!value && s->dumps && get_target(a, i, &s->of_value.target))
            i++;
        else if (!value && bytes_equal_nocase(a->v[i], "elements"))
            s->columns.of_elements = true;
        else if (!value && get_columns(a, i, &s->columns))
            break;
        else
            rest.v[rest.count++] = a->v[i];
    }
    bool good = scan_options_parse(&s->options, &rest, 0, OBJECT_NONE, out);
    mem_free(rest.v);
    s->options.count = u64_min(s->options.count, SCAN_STEP_KEYS_MAX);
    s->columns.type = s->options.has_type ? s->options.type : OBJECT_NONE;
    s->columns.rows_max = s->options.count;
    s->columns.row_bytes_max =
        node_is_small(s->node) ? COLUMNS_SMALL_ROW_BYTES_MAX : COLUMNS_ROW_BYTES_MAX;
    s->columns.bytes_max = node_is_small(s->node) ? SCAN_BYTES / 4 : SCAN_BYTES;
    if (good && (s->options.with_sizes || s->options.bytes_min ||
                 s->values + s->dumps + !!s->columns.names > 1 ||
                 (s->columns.of_elements && !s->columns.names))) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    return good;
}

/* SNAPSHOT PART id split key from [FOR server]: reads a part of a value that is too large for
 * SNAPSHOT SCAN WITHDUMPS. Returns an error message or NULL. */
static const char *get_part(const struct cmd_args *a, struct scan *s, uint16_t lo, uint16_t hi)
{
    int64_t from;
    uint16_t slot = node_slot(s->node, a->v[4]);
    if (a->count > 6 && (a->count != 8 || !get_target(a, 6, &s->of_value.target)))
        return ERR_SYNTAX;
    if (slot < lo || slot >= hi)
        return "ERR the key's slot is outside the given split; use the split whose scan returned "
               "the key";
    if (!bytes_to_i64(a->v[5], &from) || from < 0) return ERR_NOT_INTEGER;
    s->of_value.from = (uint64_t)from;
    s->of_value.bytes_max = PART_BYTES;
    return NULL;
}

/* Parses the arguments that follow the split. Returns false after writing an error. */
static bool get_read(const struct cmd_args *a, struct scan *s, uint16_t lo, uint16_t hi,
                     struct reply *out)
{
    s->lists_databases = bytes_equal_nocase(a->v[1], "databases");
    s->part = bytes_equal_nocase(a->v[1], "part");
    if (s->lists_databases) return true;
    const struct user *u = restricted_user(s->r->client, s->r->command);
    s->is_restricted = u != NULL;
    if (!s->part)
        return get_options(a, s, out) && get_cursor(a->v[4], s, out) &&
               (!u || may_scan(s->r, u, &s->options, out));
    const char *error = get_part(a, s, lo, hi);
    if (error) reply_error(out, error);
    return !error;
}

void snapshot_start_read(struct request *r)
{
    uint64_t snapshot_id;
    uint16_t lo, hi;
    struct reply out = request_reply(r);
    struct scan *s = mem_zalloc(sizeof *s);
    *s = (struct scan){.node = r->node, .r = r};
    list_push(&exports_of(s->node)->scans, &s->link);
    if (get_name(&r->args, &snapshot_id, &out) && get_split(r->args.v[3], &lo, &hi, &out) &&
        get_read(&r->args, s, lo, hi, &out))
        return snapshot_open(s->node, snapshot_id, lo, hi, scan_opened, s);
    finish(r);
    scan_free(s);
}

/* ---- handlers ---- */

void snapshot_create_command(struct local_context *l)
{
    uint64_t ttl_ms;
    uint32_t owner = owner_of(l);
    if (!get_ttl(l->a, &ttl_ms, l->out)) return;
    if (owner && ttl_ms > DB_SNAPSHOT_OWNED_AGE_MAX_MS) return db_snapshot_reply_too_old(l->out);
    db_snapshot_create(l->n, new_request(l->c, l->cmd, l->a), ttl_ms, 0, owner);
}

void snapshot_info_command(struct local_context *l)
{
    send_lookup(l, "GET", 0, handle_info);
}

void snapshot_drop_command(struct local_context *l)
{
    send_lookup(l, "DROP", 0, handle_drop);
}

void snapshot_renew_command(struct local_context *l)
{
    uint64_t ttl_ms;
    if (get_seconds(l->a->v[3], &ttl_ms, l->out)) send_lookup(l, "RENEW", ttl_ms, handle_renew);
}

void snapshot_read_command(struct local_context *l)
{
    snapshot_start_read(new_request(l->c, l->cmd, l->a));
}
