/* The findings of `synod doctor` about the space of idempotency tokens. docs/reference/status.md
 * lists their thresholds. */
#include "features/tokens/tokens.h"
#include "base/array.h"
#include "node/report/doctor/doctor.h"

enum finding_row : uint8_t { ROW_TOKEN_LIMIT, ROW_TOKEN_USER_LIMIT };

static const struct finding_info findings[] = {
    [ROW_TOKEN_LIMIT] = FINDING_ROW(
        TOKEN_LIMIT, TOKENS, VIEW,
        "Give tokens a shorter lifetime with PXAT, or run `CONFIG SET token-max-bytes SIZE`."),
    [ROW_TOKEN_USER_LIMIT] = FINDING_ROW(
        TOKEN_USER_LIMIT, TOKENS, VIEW,
        "Give tokens a shorter lifetime with PXAT, or run `CONFIG SET token-user-max-bytes SIZE`."),
};
static const struct finding_rows tokens_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, tokens_findings);

static enum finding_kind kind_of(enum finding_row row)
{
    return finding_kind_of(&findings[row]);
}

#define TOKENS_ADVICE_PERCENT  70 /* just below the level from which replies are dropped */
#define TOKENS_WARNING_PERCENT 90

static void check_tokens(struct diagnosis *d, bool of_user)
{
    int64_t bytes = doctor_number(d, "tokens", of_user ? "user_bytes" : "bytes");
    int64_t bytes_max = doctor_number(d, "tokens", of_user ? "user_bytes_max" : "bytes_max");
    double percent = bytes_max ? 100.0 * (double)bytes / (double)bytes_max : 0;
    if (percent < TOKENS_ADVICE_PERCENT) return;
    doctor_add(d, of_user ? kind_of(ROW_TOKEN_USER_LIMIT) : kind_of(ROW_TOKEN_LIMIT),
               percent < TOKENS_WARNING_PERCENT ? SEVERITY_ADVICE : SEVERITY_WARNING, 0,
               "%s tokens use %.0f%% of %s; new ones are refused from 100%%",
               of_user ? "one user's" : "idempotency", percent,
               of_user ? "token-user-max-bytes" : "token-max-bytes");
    if (of_user) doctor_detail(d, "%s", doctor_text(d, "tokens", "user"));
}

void tokens_diagnose(struct node *, struct diagnosis *d)
{
    check_tokens(d, false);
    check_tokens(d, true);
}
