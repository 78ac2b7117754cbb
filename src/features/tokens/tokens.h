/* Bounds the space of idempotency tokens, in total and by user (src/features/tokens/README.md).
 *
 * scan.c runs at each group's leader: it counts the group's tokens and drops replies. tokens.c adds
 * up the counts of all groups, and compares them with the limits. A group that has never had a
 * token costs nothing.
 *
 * Threading: event loop only, except for the reading of a page in scan.c. */
#ifndef SYNOD_FEATURES_TOKENS_TOKENS_H
#define SYNOD_FEATURES_TOKENS_TOKENS_H

#include "node/core/feature.h"
#include "node/replica/leader_hooks.h"
#include "node/core/settings.h"

enum tokens_setting : uint8_t { SETTING_TOKEN_BYTES_MAX, SETTING_TOKEN_USER_BYTES_MAX };
extern const struct setting tokens_settings[];
static inline enum setting_id tokens_setting(enum tokens_setting row)
{
    return setting_id_of(&tokens_settings[row]);
}

EXTENSION_DECLARE(features, tokens_feature);
#define FEATURE_TOKENS FEATURE_ID(tokens_feature)

struct token_account {
    int64_t count, bytes;
};

/* Initialize it with {0}. */
struct token_usage {
    struct token_account all;
    struct map users; /* token_user_id to an owned struct token_account that is not zero */
};

void token_usage_add(struct token_usage *u, uint32_t user_id, struct token_account change);
/* Adds `sign` times each account of `from`. */
void token_usage_merge(struct token_usage *to, const struct token_usage *from, int sign);
void token_usage_clear(struct token_usage *u);

struct tokens {
    struct node *node;
    struct map groups;        /* group id to an owned struct group_usage (tokens.c) */
    struct token_usage total; /* the sum of `groups` */
    int64_t bytes_max, user_bytes_max;
    int64_t unreported_bytes; /* the changes at this node since its last report */
    uint64_t generation;      /* of the settings that the limits reflect */
    uint64_t report_at, measured_at;
    struct disk_size {
        uint16_t node;
        uint64_t bytes;
    } disk[NODE_POSITIONS + 1];

    bool is_reading; /* a node reads one page at a time */
    uint32_t turn;   /* the index of the group that read last */
    uint64_t replies_dropped;
};

static inline struct tokens *tokens_of(const struct node *n)
{
    return n->feature[FEATURE_TOKENS];
}

/* ---- tokens.c ---- */

/* These functions change the usage of a group that this node leads. tokens_replace empties `u`. */
void tokens_charge(struct group *g, uint32_t user_id, struct token_account change);
void tokens_replace(struct group *g, struct token_usage *u);
/* Returns true if the user's tokens, or all tokens, are so near their limit that replies must go.
 */
bool tokens_are_near_limit(const struct tokens *t, uint32_t user_id);
/* Adds a key to `out` for each user that is near a limit, and has stored replies in the group. */
void tokens_list_near_limit(struct group *g, struct map *out);

/* ---- scan.c ---- */

/* A shorter reply is dropped only for an erasure, because that would free next to nothing. */
#define TOKEN_DROP_BYTES_MIN 64

extern const struct leader_hooks token_scan_hooks;

/* Starts to count in the groups that need it, and reads the next page of one group. */
void token_scan_tick(struct tokens *t);
/* Implements feature.internal_command_ran, so that a group's first token counts at once. */
void token_scan_on_command(struct group *g, const struct command *cmd, const struct cmd_args *a);
/* Frees g->feature[FEATURE_TOKENS], which is set while this node accounts for the group. */
void token_scan_free(struct group *g);

/* Adds the findings of `synod doctor` (findings.c). */
void tokens_diagnose(struct node *n, struct diagnosis *d);

#endif
