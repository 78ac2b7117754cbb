/* Builds the file of `synod doctor --bundle`.
 *
 * The bundle must be safe to publish, so nothing is copied and then censored. It receives numbers
 * and booleans, and only those names and texts that the lists below admit. A field that a node
 * gains later stays out until it is added here, unless it is a number in a known place. */
#include "cli/clock.h"
#include "base/array.h"
#include "cli/doctor/report.h"
#include "node/report/info_fields.h"
#include "redis/command/command.h"

/* Each list has a space on both sides of every word. */

/* Members of SYNOD STATUS and SYNOD HISTORY. */
static const char containers[] = " cluster nodes groups layout zones list rtt_us backup standby "
                                 "safe_to_stop security encryption slots target transactions "
                                 "replicas series periods events ";
static const char texts[] = " id version state status address peer zone name io role ballot "
                            "survive kind problem ";
/* The texts of these kinds of events name only nodes and groups. Others may quote a path, a URL or
 * a setting. */
static const char event_kinds[] = " leader outage node clock network start stop crash crashed move "
                                  "resize unreachable paused stopped "
                                  "disk-full slow-disk ";
/* A script can reply with any error code. */
static const char error_codes[] =
    " ERR UNKNOWN TRYAGAIN CLUSTERDOWN TXNABORT TXNLOST OOM IOERR BUSY LOADING READONLY MASTERDOWN "
    "MOVED EXECABORT WRONGTYPE NOSCRIPT NOGROUP NOAUTH NOPERM WRONGPASS DENIED REFUSED FEEDGAP "
    "NOFEED NOSNAPSHOT JOBFAILED NOJOB CROSSSLOT BUSYGROUP BUSYKEY UNBLOCKED ROLLEDBACK other ";
/* Text fields of INFO. The prefixes are followed by a command or a number, and have figures. */
static const char info_texts[] = " synod_version cluster_health multiplexing_api engine "
                                 "backup_state standby_role maxmemory maxmemory_policy "
                                 "eventloop_longest_activity eventloop_recent_longest_activity ";
static const char *const info_prefixes[] = {"cmdstat_", "latency_percentiles_usec_", "group", "db"};
static const char settings[] =
    " backup-full-interval-seconds backup-log-limit backup-point-interval-ms "
    "backup-retention-seconds busy-reply-threshold cluster-enabled databases io-threads loglevel "
    "maxclients maxmemory maxmemory-policy node-memory notify-keyspace-events ordered-pipelines "
    "protected-mode read-index read-mode scripting slowlog-log-slower-than snapshot-rate timeout ";

static bool is_listed(const char *list, const char *word)
{
    char padded[80];
    return !strchr(word, ' ') &&
           snprintf(padded, sizeof padded, " %s ", word) < (int)sizeof padded &&
           strstr(list, padded);
}

/* ---- status and history ---- */

static json_t *copy_figures(json_t *j);

static bool admits(json_t *object, const char *name, const json_t *value)
{
    if (json_is_object(value) || json_is_array(value)) return is_listed(containers, name);
    if (!json_is_string(value) || is_listed(texts, name)) return true;
    return strcmp(name, "text") == 0 && is_listed(event_kinds, status_text(object, "kind"));
}

/* Copies the members whose names are listed in `names`, or all if it is NULL. */
static json_t *copy_members(json_t *object, const char *names)
{
    json_t *out = json_object(), *value;
    const char *name;
    json_object_foreach(object, name, value)
    {
        if (!names || is_listed(names, name)) json_object_set_new(out, name, copy_figures(value));
    }
    return out;
}

/* Returns a new reference. A string that is not the member of an object becomes null. */
static json_t *copy_figures(json_t *j)
{
    if (json_is_array(j)) {
        json_t *out = json_array();
        for (size_t i = 0; i < json_array_size(j); i++)
            json_array_append_new(out, copy_figures(json_array_get(j, i)));
        return out;
    }
    if (!json_is_object(j)) return !j || json_is_string(j) ? json_null() : json_incref(j);
    json_t *out = json_object(), *value;
    const char *name;
    json_object_foreach(j, name, value)
    {
        if (strcmp(name, "errors") == 0)
            json_object_set_new(out, name, copy_members(value, error_codes));
        else if (strcmp(name, "series") == 0)
            json_object_set_new(out, name, copy_members(value, NULL));
        else if (admits(j, name, value))
            json_object_set_new(out, name,
                                json_is_string(value) ? json_incref(value) : copy_figures(value));
    }
    return out;
}

/* ---- INFO and CONFIG ---- */

/* A script chooses its error code, so no part of one may pass as the value. */
static bool is_error_count(const char *value)
{
    if (!bytes_starts_with(bytes_str(value), "count=")) return false;
    value += strlen("count=");
    return !value[strspn(value, "0123456789")];
}

static bool info_admits(const char *name, const char *value)
{
    const struct info_field *f = info_field_named(bytes_str(name));
    if (f && (f->type == INFO_COUNTER || f->type == INFO_GAUGE)) return true;
    for (size_t i = 0; i < COUNT_OF(info_prefixes); i++) {
        if (!bytes_starts_with(bytes_str(name), info_prefixes[i])) continue;
        const char *rest = name + strlen(info_prefixes[i]);
        if (command_named(rest) || !rest[strspn(rest, "0123456789")]) return true;
    }
    return bytes_starts_with(bytes_str(name), "errorstat_")
               ? is_listed(error_codes, name + strlen("errorstat_")) && is_error_count(value)
               : is_listed(info_texts, name);
}

static bool config_admits(const char *name, const char *value)
{
    (void)value;
    return is_listed(settings, name);
}

static json_t *copy_fields(json_t *object, bool (*is_admitted)(const char *name, const char *value))
{
    json_t *out = object ? json_object() : json_null(), *value;
    const char *name;
    json_object_foreach(object, name, value)
    {
        if (is_admitted(name, json_string_value(value))) json_object_set(out, name, value);
    }
    return out;
}

/* ---- the slow log ---- */

/* `pairs` has names and values in turn. The arguments and the client of the slowest call stay out.
 */
static json_t *slow_command_json(const json_t *pairs)
{
    json_t *out = json_object();
    for (size_t i = 0; i < json_array_size(pairs); i += 2) {
        const char *name = json_string_value(json_array_get(pairs, i));
        json_t *value = json_array_get(pairs, i + 1);
        if (json_is_array(value)) {
            name = "slowest-us";
            value = json_array_get(value, 2);
        }
        if (name &&
            (json_is_integer(value) || (strcmp(name, "command") == 0 && json_is_string(value) &&
                                        command_named(json_string_value(value)))))
            json_object_set(out, name, value);
    }
    return out;
}

static json_t *slow_log_json(const struct survey *s, int64_t node)
{
    for (size_t k = 0; k < s->count; k++) {
        const json_t *all = s->node[k]->part[PART_SLOW];
        for (size_t i = 0; i < json_array_size(all); i += 2) {
            if (json_integer_value(json_array_get(all, i)) != node) continue;
            json_t *commands = json_array_get(all, i + 1), *out = json_array();
            for (size_t c = 0; c < json_array_size(commands); c++)
                json_array_append_new(out, slow_command_json(json_array_get(commands, c)));
            return out;
        }
    }
    return json_null();
}

/* ---- the bundle ---- */

static json_t *node_json(const struct survey *s, const struct survey_node *n)
{
    static const char *const contacts[] = {"answered", "absent", "silent", "rejected"};
    return json_pack("{s:I, s:s, s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "id", (json_int_t)n->id,
                     "contact", contacts[n->contact], "status", copy_figures(n->part[PART_STATUS]),
                     "info", copy_fields(n->part[PART_INFO], info_admits), "config",
                     copy_fields(n->part[PART_CONFIG], config_admits), "slow_log",
                     slow_log_json(s, n->id), "history_minutes", copy_figures(n->part[PART_RECENT]),
                     "history_hours", copy_figures(n->part[PART_HOURS]), "history_week",
                     copy_figures(n->part[PART_WEEK]));
}

json_t *bundle_json(const struct report *r)
{
    json_t *nodes = json_array();
    for (size_t i = 0; i < r->survey->count; i++)
        json_array_append_new(nodes, node_json(r->survey, r->survey->node[i]));
    return json_pack("{s:s, s:I, s:o, s:o}", "version", SYNOD_VERSION, "time_ms",
                     (json_int_t)clock_wall_ms(), "findings", report_json(r, false), "nodes",
                     nodes);
}
