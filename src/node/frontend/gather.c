/* SYNOD GATHER, which collects one report from every reachable node (client_bus.h), and the related
 * SYNOD HOT and SYNOD EVENTS.
 *
 * The call has two arguments: the report's name, and "2" or "3" for the client's RESP version. A
 * node answers with its id (LEB128) and its report in RESP (blob). The caller's node checks the
 * user's rights, so the other nodes need not know the user. A node that does not know the report
 * answers without one, and is missing from the reply. */
#include "node/core/event_log.h"
#include "base/array.h"
#include "node/frontend/client_bus.h"
#include "node/frontend/report_hooks.h"
#include "redis/protocol/reply_parse.h"
#include "node/core/traffic.h"

#include <ctype.h>

#define SLOWLOG_ENTRIES 32 /* per node */

/* ---- the reports ---- */

static void put_hot_keys(struct node *n, struct reply *out)
{
    const struct command_stats *u = &n->command_stats;
    size_t count = 0;
    hot_keys_decay(n); /* also sorts them by weight */
    while (count < COUNT_OF(u->hot) && u->hot[count].weight >= 2) count++;
    reply_array(out, count);
    for (const struct hot_key *k = u->hot; k < u->hot + count; k++) {
        reply_array(out, 3);
        reply_bulk(out, bytes_of(k->name, k->size));
        reply_i64(out, k->db);
        reply_i64(out, (int64_t)k->weight * SAMPLE_EVERY);
    }
}

/* The entries have the form of hot keys, with the slot in place of the count. */
static void put_key_pair(struct node *n, struct reply *out)
{
    const struct traffic_key *pair = n->command_stats.traffic->pair;
    size_t count = pair[0].slot == pair[1].slot ? 0 : 2;
    reply_array(out, count);
    for (const struct traffic_key *k = pair; k < pair + count; k++) {
        reply_array(out, 3);
        reply_bulk(out, bytes_of(k->name, k->size));
        reply_i64(out, k->db);
        reply_i64(out, k->slot);
    }
}

/* Copies the entries of a report from put_hot_keys whose keys the user may read. */
static void copy_readable_keys(const struct user *u, struct bytes report, struct reply *out)
{
    size_t count = 0, before = out->out->size;
    struct parsed_reply all = reply_parse(report), name, db;
    struct reader r = reader_of(all.bytes);
    for (int64_t size; all.type == REPLY_TYPE_ARRAY && all.number-- > 0 &&
                       (size = reply_parse_size(bytes_of(r.at, reader_remaining(&r)))) > 0;) {
        struct bytes entry = reader_take(&r, (size_t)size);
        struct parsed_reply fields = reply_parse(entry);
        if (!reply_parse_next(&fields, &name) || !reply_parse_next(&fields, &db) || db.number < 0 ||
            db.number >= KEYS_DATABASES || !user_may_read(u, (uint8_t)db.number, name.bytes))
            continue;
        buf_append_bytes(out->out, entry);
        count++;
    }
    size_t end = out->out->size;
    reply_array(out, count);
    reply_move_header(out, end, before);
}

static void put_slow_log(struct node *n, struct reply *out)
{
    command_log_reply(n, COMMAND_LOG_SLOW, SLOWLOG_ENTRIES, out);
}

static const struct gather_report reports[] = {{"load", {"info"}, command_stats_reply_load},
                                               {"hot", {"synod|hot"}, put_hot_keys},
                                               {"slow", {"slowlog|get"}, command_log_reply_groups},
                                               {"slowlog", {"slowlog|get"}, put_slow_log},
                                               {"txns", {"txn|list"}, txn_list},
                                               {0}};

/* Returns report `index` of `table`. If it has too few, deducts their number from *index. */
static const struct gather_report *report_in(const struct gather_report *table, size_t *index)
{
    for (; table && table->name; table++, --*index)
        if (!*index) return table;
    return NULL;
}

/* Returns NULL past the last report. */
static const struct gather_report *report_at(const struct node *n, size_t index)
{
    const struct gather_report *found = report_in(reports, &index);
    FEATURE_FOR_EACH (n, f)
        if (!found) found = report_in(f->gather, &index);
    return found ? found : report_in(n->hooks.report->gather, &index);
}

static const struct gather_report *report_named(const struct node *n, struct bytes name)
{
    const struct gather_report *report;
    for (size_t i = 0; (report = report_at(n, i)); i++)
        if (bytes_equal_nocase(name, report->name)) break;
    return report;
}

/* ---- the call ---- */

static bool run_on_node(struct local_context *l, uint16_t from, struct client_result *result)
{
    const struct gather_report *report = report_named(l->n, l->a->v[0]);
    SCOPED_BUF text = {0};
    (void)from;
    if (!report) return false;
    report->put(l->n, &(struct reply){&text, bytes_equal(l->a->v[1], BYTES("3")) ? 3 : 2});
    result->count = 1;
    if (text.size > CLIENT_CALL_TEXT_MAX)
        result->failure = CLIENT_CALL_TOO_LARGE;
    else {
        buf_varint(&result->text, l->n->identity.node);
        buf_blob(&result->text, buf_bytes(&text));
    }
    return true;
}

static bool reply_to_client(struct local_context *l, const struct client_result *sum,
                            struct request *request)
{
    size_t count = 0, before = l->out->out->size;
    (void)request;
    if (sum->failure) {
        reply_failf(l->out, FAILURE_TRYAGAIN,
                    "a node is too busy to send its report, or the "
                    "report is too large; repeat the command");
        return true;
    }
    for (struct reader r = reader_of(buf_bytes(&sum->text)); reader_remaining(&r); count++) {
        int64_t node = (int64_t)reader_varint(&r);
        struct bytes report = reader_blob(&r);
        if (r.bad || !report.size || reply_parse_size(report) != (int64_t)report.size) break;
        reply_i64(l->out, node);
        if (arg_is(l, 2, "hot"))
            copy_readable_keys(l->c->user, report, l->out);
        else
            buf_append_bytes(l->out->out, report);
    }
    size_t end = l->out->out->size;
    reply_map(l->out, count);
    reply_move_header(l->out, end, before);
    return true;
}

const struct client_call_type client_call_gather = {
    CLIENT_CALL_GATHER, 2, true, run_on_node, reply_to_client, .ignores_redirect = true};

/* ---- commands ---- */

static void reply_unknown_report(struct local_context *l)
{
    SCOPED_BUF names = {0};
    for (size_t i = 0; report_at(l->n, i); i++) {
        if (i) buf_printf(&names, "%s", report_at(l->n, i + 1) ? ", " : " or ");
        for (const char *c = report_at(l->n, i)->name; *c; c++)
            buf_u8(&names, (uint8_t)toupper(*c));
    }
    reply_errorf(l->out, "ERR unknown report; use %.*s", (int)names.size, (const char *)names.data);
}

/* Returns true if `command` is NULL or the user may run it. Otherwise writes an error. */
static bool check_permission(struct local_context *l, const char *command)
{
    if (!command ||
        !user_check_command(l->c->user, command_named(command), &(struct cmd_args){0}, l->c->db)
             .kind)
        return true;
    reply_failf(l->out, FAILURE_NOPERM, "this report needs the permission to run '%s'", command);
    return false;
}

static void local_gather(struct local_context *l)
{
    const struct gather_report *report = report_named(l->n, l->a->v[2]);
    struct bytes args[] = {l->a->v[2], l->out->version == 3 ? BYTES("3") : BYTES("2")};
    if (!report) return reply_unknown_report(l);
    for (size_t i = 0; i < COUNT_OF(report->commands); i++)
        if (!check_permission(l, report->commands[i])) return;
    FEATURE_FOR_EACH (l->n, f)
        if (report->has_findings && !check_permission(l, f->findings_command)) return;
    client_bus_call(l, &client_call_gather, &(struct cmd_args){args, 2});
}

static void local_hot(struct local_context *l)
{
    SCOPED_BUF report = {0};
    bool pair = l->a->count == 3 && arg_is(l, 2, "pair");
    if (l->a->count > 2 && !pair) return reply_error(l->out, "ERR syntax: SYNOD HOT [PAIR]");
    (pair ? put_key_pair : put_hot_keys)(l->n, &(struct reply){&report, l->out->version});
    copy_readable_keys(l->c->user, buf_bytes(&report), l->out);
}

static void local_events(struct local_context *l)
{
    int64_t after = 0;
    if (l->a->count > 3 || (l->a->count == 3 && (!bytes_to_i64(l->a->v[2], &after) || after < 0)))
        return reply_error(l->out, "ERR syntax: SYNOD EVENTS [after-id]");
    event_log_reply(l->n, (uint64_t)after, l->out);
}

const struct local_handler gather_handlers[] = {
    {"synod|events", local_events}, {"synod|gather", local_gather}, {"synod|hot", local_hot}, {0}};
