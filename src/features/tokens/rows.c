/* The rows that the limits on tokens add to the core's tables of settings and INFO fields. */
#include "base/array.h"
#include "features/tokens/tokens.h"
#include "node/report/info_fields.h"

const struct setting tokens_settings[] = {
    [SETTING_TOKEN_BYTES_MAX] = {"token-max-bytes", SETTING_SIZE, "0", .cluster_only = true,
                                 .help =
                                     "The limit on the bytes of all idempotency tokens and their "
                                     "replies. 0 means an eighth of the smallest disk, but at most "
                                     "the larger of 64 MiB and maxmemory, if that is set."},
    [SETTING_TOKEN_USER_BYTES_MAX] =
        {"token-user-max-bytes", SETTING_SIZE, "0", .cluster_only = true,
         .help = "The same limit for each user whose rights are restricted. 0 means a quarter of "
                 "the limit on all tokens."},
};
static const struct setting_rows tokens_setting_rows = {tokens_settings, COUNT_OF(tokens_settings)};
EXTENSION_ADD(setting_rows, tokens_setting_rows);

static const struct info_field section_fields[] = {
    {"Tokens", INFO_SECTION, INFO_NO_UNIT,
     "The [idempotency tokens](../concepts/transactions.md#idempotent) of the whole cluster."},
    {"tokens", INFO_GAUGE, INFO_NO_UNIT, "Stored tokens.", .metric = "synod_tokens"},
    {"token_bytes", INFO_GAUGE, INFO_BYTES, "Size of all tokens and their replies.",
     .metric = "synod_token_bytes"},
    {"token_bytes_max", INFO_GAUGE, INFO_BYTES, "The limit on the size of all tokens.",
     .metric = "synod_token_limit_bytes"},
    {"token_user_bytes", INFO_GAUGE, INFO_BYTES,
     "Size of the tokens of the restricted user that has the most.",
     .metric = "synod_token_user_bytes"},
    {"token_user_bytes_max", INFO_GAUGE, INFO_BYTES,
     "The limit on the tokens of each restricted user.", .metric = "synod_token_user_limit_bytes"},
    {"token_replies_dropped", INFO_COUNTER, INFO_NO_UNIT,
     "Replies that this node has dropped near a limit or for an erasure.",
     .metric = "synod_token_replies_dropped_total"},
    {0},
};
static const struct info_rows tokens_section_rows = {"Sites", section_fields};
EXTENSION_ADD(info_rows, tokens_section_rows);
