#include "node/report/doctor/finding.h"
#include "base/assert.h"

#include <ctype.h>
#include <stddef.h>

const struct doctor_check_info doctor_checks[DOCTOR_CHECKS] = {
    [CHECK_TOLERANCE] = {"tolerance", "every group has a leader"},
    [CHECK_DISK] = {"disk", "no disk is short of space; a forecast needs an hour of history"},
    [CHECK_BACKUP] = {"backup", "the backup is up to date"},
    [CHECK_ERASURE] = {"erasure", "no erasure of deleted data is overdue"},
    [CHECK_TOKENS] = {"tokens", "idempotency tokens are within their limits"},
    [CHECK_PASSWORDS] = {"passwords", "clients must log in"},
    [CHECK_TLS] = {"tls", "no client on another machine can connect without TLS"},
    [CHECK_CONFIGURATION] = {"config", "the nodes agree on their options, and could start again"},
    [CHECK_CLOCKS] = {"clocks", "the clocks agree within 1 s"},
    [CHECK_SYNC] = {"sync", "no node has slow WAL syncs"},
    [CHECK_LATENCY] = {"latency", "few or no commands take over 0.5 s"},
    [CHECK_ERRORS] = {"errors", "no node reports damage or an internal error"},
    [CHECK_HOT_KEYS] = {"hot-keys", "no key dominates a node's load"},
    [CHECK_SHARDING] =
        {"sharding",
         "the cluster reports no obstacle to an automatic split, and no costly pipelines"},
    [CHECK_SITES] = {"sites", "no link or mirror is late or stopped"},
    [CHECK_CLIENTS] = {"clients", "no application causes an incident"},
};

const char *const severity_names[SEVERITIES] = {"critical", "warning", "unchecked", "advice", "ok"};

#define ROW(name, check, scope, fix) {#name, CHECK_##check, SCOPE_##scope, fix},
static const struct finding_info core_rows[FINDING_CORE_KINDS] = {FINDING_TABLE(ROW)};

const struct finding_info *finding_info(enum finding_kind kind)
{
    if (kind < FINDING_CORE_KINDS) return &core_rows[kind];
    size_t index = kind - FINDING_CORE_KINDS;
    EXTENSION_FOR_EACH (finding_rows, more) {
        if (index < more->count) return &more->row[index];
        index -= more->count;
    }
    return NULL;
}

enum finding_kind finding_kind_of(const struct finding_info *row)
{
    enum finding_kind kind = FINDING_CORE_KINDS;
    for (; finding_info(kind) != row; kind++) ASSERT(finding_info(kind));
    return kind;
}

struct finding_id finding_id(enum finding_kind kind)
{
    struct finding_id id = {0};
    const char *name = finding_info(kind)->name;
    for (size_t i = 0; name[i] && i + 1 < sizeof id.text; i++)
        id.text[i] = name[i] == '_' ? '-' : (char)tolower(name[i]);
    return id;
}
