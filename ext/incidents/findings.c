/* The findings of `synod doctor` for the open incidents. They name a key or a client only to a
 * reader who could also learn it from SYNOD INCIDENTS. */
#include "ext/incidents/incidents.h"
#include "base/array.h"
#include "node/report/doctor/doctor.h"

#define QUIET_MS_MIN 6000 /* most detectors report every 5 s */

static const struct finding_info findings[] = {
    [INCIDENT_CONNECTIONS] = FINDING_ROW(
        CONNECTIONS, CLIENTS, OWN,
        "Make the application close or pool its connections. Free them now with "
        "`CLIENT KILL USER NAME`. To bound a leak, set `timeout`, or the user's `maxclients=N`."),
    [INCIDENT_RECONNECTS] = FINDING_ROW(
        RECONNECTS, CLIENTS, OWN,
        "Give the application a connection pool, and a pause before it reconnects after an error."),
    [INCIDENT_LOCK_HOLDER] = FINDING_ROW(
        LOCK_HOLDER, CLIENTS, OWN,
        "End the transaction with `CLIENT KILL ADDR ADDRESS`. Make the application commit or roll "
        "back before it does other work, or lower `begin-timeout-max`."),
    [INCIDENT_MAXMEMORY] = FINDING_ROW(
        MAXMEMORY, CLIENTS, OWN,
        "Delete keys, raise `maxmemory`, or choose an eviction policy (docs/how-to/cache.md)."),
    [INCIDENT_HOT_KEY] = FINDING_ROW(HOT_KEY, CLIENTS, OWN, FIX_HOT_KEY),
    [INCIDENT_SLOW_SCRIPT] = FINDING_ROW(
        SLOW_SCRIPT, CLIENTS, OWN,
        "Find the script with `SYNOD GATHER SLOW`, and divide its work into short calls. "
        "`SCRIPT KILL` stops a running one."),
    [INCIDENT_KEYS_LOOP] = FINDING_ROW(
        KEYS_LOOP, CLIENTS, OWN,
        "Use SCAN, or keep the names in a set. `ACL SETUSER NAME -keys` forbids the command."),
    [INCIDENT_SLOW_READER] = FINDING_ROW(
        SLOW_READER, CLIENTS, OWN,
        "Make the client read in a thread of its own, or use a stream, which keeps its entries for "
        "a slow consumer."),
    [INCIDENT_GROWING_QUEUE] = FINDING_ROW(
        GROWING_QUEUE, CLIENTS, OWN,
        "Start, repair or add consumers, or cap the key with LTRIM or XADD MAXLEN. If it is meant "
        "to grow, list it in `CONFIG SET growing-keys PATTERNS`."),
};
_Static_assert(COUNT_OF(findings) == INCIDENT_KINDS, "each kind of incident needs a finding");
static const struct finding_rows incident_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, incident_findings);

static void report_incident(struct diagnosis *d, const struct incident *i)
{
    /* The role of the incident's client. */
    static const char *const roles[INCIDENT_KINDS] = {
        [INCIDENT_CONNECTIONS] = "one of them is",
        [INCIDENT_RECONNECTS] = "one of them was",
        [INCIDENT_LOCK_HOLDER] = "the holder is",
        [INCIDENT_MAXMEMORY] = "the node's busiest writer is",
        [INCIDENT_HOT_KEY] = "its main sender is",
        [INCIDENT_SLOW_SCRIPT] = "the caller is",
        [INCIDENT_KEYS_LOOP] = "the caller is",
        [INCIDENT_SLOW_READER] = "the reader is",
        [INCIDENT_GROWING_QUEUE] = "the producer is",
    };
    static const enum severity severities[] = {[INCIDENT_ADVICE] = SEVERITY_ADVICE,
                                               [INCIDENT_WARNING] = SEVERITY_WARNING,
                                               [INCIDENT_CRITICAL] = SEVERITY_CRITICAL};
    const struct incident_evidence *e = &i->latest;
    const struct incident_client *c = &e->client;
    long long quiet_ms = d->node->wall_ms - i->to_ms;
    const struct finding *f = doctor_add(d, finding_kind_of(&findings[e->kind]),
                                         severities[e->level], d->self, "%s", e->text);
    if (c->address[0])
        doctor_detail(d, "%s addr=%s name=%s user=%s lib=%s", roles[e->kind], c->address, c->name,
                      c->user, c->library);
    if (doctor_may_name(d, e->key.db, e->key.name, e->key.size))
        doctor_detail(d, "; the key is \"%.*s\"", e->key.size, (const char *)e->key.name);
    if (quiet_ms > QUIET_MS_MIN)
        doctor_detail(d, "%slast seen %lld s ago", f->detail[0] ? "; " : "", quiet_ms / 1000);
}

void incidents_diagnose(struct node *n, struct diagnosis *d)
{
    if (!doctor_need_permission(d, finding_kind_of(&findings[INCIDENT_CONNECTIONS]),
                                "synod|incidents"))
        return;
    for (uint32_t i = 0; i < INCIDENTS_MAX; i++)
        if (incident_at(n, i)->is_open) report_incident(d, incident_at(n, i));
}
