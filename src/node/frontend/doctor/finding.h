/* The kinds of findings, and the checks that group them. The server computes findings (doctor.h),
 * and `synod doctor` prints them. Threading: the tables are constant. */
#ifndef SYNOD_NODE_FRONTEND_DOCTOR_FINDING_H
#define SYNOD_NODE_FRONTEND_DOCTOR_FINDING_H

#include "node/frontend/doctor/finding_table.h"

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
enum finding_kind { FINDING_TABLE(FINDING_ENUMERATOR) FINDING_KINDS };

extern const struct finding_info {
    const char *name;
    enum doctor_check check;
    enum finding_scope { SCOPE_VIEW, SCOPE_OWN } scope;
    const char *fix;
} finding_kinds[FINDING_KINDS];

struct finding_id {
    char text[32];
};
/* Returns an id such as "disk-full". */
struct finding_id finding_id(enum finding_kind kind);

#endif
