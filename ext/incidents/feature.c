/* The tables through which the core finds the incidents (incidents.h). */
#include "base/array.h"
#include "base/mem.h"
#include "ext/incidents/forecast.h"
#include "ext/incidents/workload.h"
#include "node/report/info_fields.h"
#include "node/report/report.h"
#include "redis/command/tables.h"

/* ---- names that clients see ---- */

static const struct command command_row[] = {
    LOCAL_SUBCOMMAND(
        "incidents", "synod", 2, CMD_ADMIN | CMD_LOADING | CMD_NOSCRIPT, "cluster", "synod 0.12",
        "O(1)", "Returns the open incidents that this node's clients cause, each with its client",
        ""),
};
static const size_t command_count = COUNT_OF(command_row);
static const struct command_rows incident_commands = {command_row, &command_count};
EXTENSION_ADD(commands, incident_commands);

const struct setting incident_settings[] = {
    {"growing-keys", SETTING_TEXT, "",
     .help = "Glob patterns, separated by spaces, of the lists and "
             "streams that are meant to grow. They raise no incident."},
};
static const struct setting_rows incident_setting_rows = {incident_settings,
                                                          COUNT_OF(incident_settings)};
EXTENSION_ADD(setting_rows, incident_setting_rows);

static const struct info_field metrics[] = {
    {NULL, INFO_GAUGE, INFO_NO_UNIT,
     "The worst open incident of this kind that an application causes: 0 none, 1 advice, 2 "
     "warning, 3 critical.",
     .metric = "synod_incident_level", .labels = "kind"},
    {NULL, INFO_COUNTER, INFO_NO_UNIT, "Incidents of this kind that have reached a warning.",
     .metric = "synod_incidents_total", .labels = "kind"},
    {0},
};
static const struct info_rows incident_metrics = {"blocked_clients", metrics};
EXTENSION_ADD(info_rows, incident_metrics);

/* ---- hooks ---- */

/* These name no user, because anyone who may run INFO can read them. */
static void put_metrics(struct node *n, struct buf *out)
{
    metrics_head(out, "synod_incident_level");
    for (enum incident_kind k = 0; k < INCIDENT_KINDS; k++)
        buf_printf(out, "synod_incident_level{kind=\"%s\"} %d\n", incident_kind_names[k],
                   incidents_totals(n, k).level);
    metrics_head(out, "synod_incidents_total");
    for (enum incident_kind k = 0; k < INCIDENT_KINDS; k++)
        buf_printf(out, "synod_incidents_total{kind=\"%s\"} %llu\n", incident_kind_names[k],
                   (unsigned long long)incidents_totals(n, k).warnings);
}

static void init(struct node *n)
{
    n->feature[FEATURE_INCIDENTS] = mem_zalloc(sizeof(struct incidents_state));
    incidents_of(n)->forecast = mem_zalloc((KEYS_DATABASES + 1) * sizeof(struct forecast));
    incidents_init(n);
    workload_init(n);
}

static void free_state(struct node *n)
{
    workload_free(n);
    incidents_free(n);
    mem_free(incidents_of(n)->forecast);
    mem_free(incidents_of(n));
}

static void tick(struct node *n)
{
    if (!incidents_check_is_due(n)) return;
    workload_check(n);
    lock_holders_check(n);
    incidents_end_check(n);
}

static bool on_notice(struct peer *p, uint8_t message, struct reader *r)
{
    if (message != CLIENT_NOTICE_LOCK_HOLDER) return false;
    lock_holders_on_notice(p->node, r);
    return true;
}

static void limit_measured(struct node *n, const struct limit_usage *u)
{
    forecast_check(n, &incidents_of(n)->forecast[u->index], u);
}

static const struct feature_info info[] = {{"Clients", .put_metrics = put_metrics}, {0}};

static const struct gather_report gather[] = {
    {"users", {"client|list"}, workload_reply_users},
    {"incidents", {"synod|incidents"}, incidents_reply_without_keys},
    {0},
};

static const struct feature incidents_feature = {
    .init = init,
    .free = free_state,
    .tick = tick,
    .commands = incident_handlers,
    .info = info,
    .gather = gather,
    .diagnose_last = incidents_diagnose,
    .findings_command = "synod|incidents",
    .observer = &workload_observer,
    .on_notice = on_notice,
    .limit_measured = limit_measured,
    .each_trouble = incidents_each_trouble,
};
EXTENSION_ADD(features, incidents_feature);
