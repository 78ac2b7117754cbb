/* The kinds of findings, and the checks that group them. The server computes findings (doctor.h),
 * and `synod doctor` prints them. Threading: the tables are constant. */
#ifndef SYNOD_NODE_REPORT_DOCTOR_FINDING_H
#define SYNOD_NODE_REPORT_DOCTOR_FINDING_H

#include "base/extension.h"
#include "node/report/doctor/finding_table.h"

/* Within one severity, findings are printed in this order. */
enum doctor_check {
    CHECK_TOLERANCE,
    CHECK_DISK,
    CHECK_BACKUP,
    CHECK_ERASURE,
    CHECK_TOKENS,
    CHECK_PASSWORDS,
    CHECK_TLS,
    CHECK_CONFIGURATION,
    CHECK_CLOCKS,
    CHECK_SYNC,
    CHECK_LATENCY,
    CHECK_ERRORS,
    CHECK_HOT_KEYS,
    CHECK_SHARDING,
    CHECK_SITES,
    CHECK_CLIENTS,
    DOCTOR_CHECKS
};
extern const struct doctor_check_info {
    const char *name;
    const char *passed; /* the text if it has no finding */
} doctor_checks[DOCTOR_CHECKS];

enum severity {
    SEVERITY_CRITICAL, /* data is unavailable, unprotected or about to be */
    SEVERITY_WARNING,
    SEVERITY_UNCHECKED,
    SEVERITY_ADVICE, /* may be intended, and so raises no alert */
    SEVERITY_OK,
    SEVERITIES
};
extern const char *const severity_names[SEVERITIES];

#define FINDING_ENUMERATOR(name, ...) FINDING_##name,
/* The kinds of the extensions follow those of the core. Their numbers differ between programs. */
enum finding_kind { FINDING_TABLE(FINDING_ENUMERATOR) FINDING_CORE_KINDS };

/* A row of the table of findings, which finding_table.h describes. */
struct finding_info {
    const char *name;
    enum doctor_check check;
    enum finding_scope { SCOPE_VIEW, SCOPE_OWN } scope;
    const char *fix;
};
#define FINDING_ROW(name, check, scope, fix)                                                       \
    {                                                                                              \
#name, CHECK_##check, SCOPE_##scope, fix                                                   \
    }

/* The findings of an extension. Write each row with FINDING_ROW, which tools/remedies looks for. */
struct finding_rows {
    const struct finding_info *row;
    size_t count;
};
EXTENSION_LIST(finding_rows, struct finding_rows);

/* Returns the row of a kind, or NULL past the last one. */
const struct finding_info *finding_info(enum finding_kind kind);
/* Returns the kind of a row in an extension's table. */
enum finding_kind finding_kind_of(const struct finding_info *row);

struct finding_id {
    char text[32];
};
/* Returns an id such as "disk-full". */
struct finding_id finding_id(enum finding_kind kind);

#endif
