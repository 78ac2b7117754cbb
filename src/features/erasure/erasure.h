/* Erasure removes deleted data from the disks of all nodes (src/features/erasure/README.md). The
 * leader of group 0 coordinates it (coordinator.c), each node cleans its own files (pass.c), and
 * the durable state is the struct ring_erasure in the cluster map.
 *
 * INV-ERASE-1: no file of any member has data that was deleted before ring_erasure.erased_ms.
 *
 * Threading: event loop only. */
#ifndef SYNOD_FEATURES_ERASURE_ERASURE_H
#define SYNOD_FEATURES_ERASURE_ERASURE_H

#include "node/core/settings.h"
#include "node/core/feature.h"
#include "node/router/router.h"
#include "features/erasure/erase.h"

enum erasure_setting : uint8_t { SETTING_DELETED_DATA_AGE_S };
extern const struct setting erasure_settings[];
static inline enum setting_id erasure_setting(enum erasure_setting row)
{
    return setting_id_of(&erasure_settings[row]);
}

EXTENSION_DECLARE(features, erasure_feature);
#define FEATURE_ERASURE FEATURE_ID(erasure_feature)

/* The obstacle to a node's pass. */
enum erasure_wait {
    ERASURE_DONE,
    ERASURE_WORKING,
    ERASURE_AWAITS_REPLICA, /* a local replica is behind */
    ERASURE_AWAITS_PEER,    /* another replica needs the old log */
    ERASURE_AWAITS_BACKUP,
    ERASURE_AWAITS_SPACE,
    ERASURE_AWAITS_READER,
    ERASURE_AWAITS_SET_ASIDE, /* data that was set aside recently */
    ERASURE_AWAITS_OPERATOR,  /* such data that the node may not or cannot delete */
    ERASURE_AWAITS_NODE,      /* the node does not report */
    ERASURE_WAITS
};

/* A node's answer to a poll. */
struct erasure_progress {
    uint8_t wait; /* enum erasure_wait */
    uint8_t percent;
    uint64_t token; /* a random number that changes whenever the pass starts again */
};

#define ERASURE_CAUSES_MAX 8
#define ERASURE_TEXT_SIZE  320

/* The coordinator's description of its work, which all nodes show. */
struct erasure_report {
    int64_t requested_ms; /* as in the row that it describes */
    uint8_t percent;
    bool is_stalled;     /* nothing will happen soon */
    bool awaits_replies; /* leaders should drop the stored replies of tokens */
    uint8_t cause_count;
    struct erasure_cause {
        int64_t until_ms; /* 0 if unknown */
        char text[ERASURE_TEXT_SIZE];
    } cause[ERASURE_CAUSES_MAX];
};

struct erasure_pass {
    uint64_t serial;   /* the ring_erasure.serial of the phase, or 0 */
    uint64_t openings; /* replicas_state.openings at the start */
    enum { PASS_FENCE, PASS_TAILS, PASS_WAL, PASS_ENGINE, PASS_DONE } step;
    struct erasure_progress progress;
    uint64_t step_at;
    struct set_aside_job {
        struct io_work work;
        bool running;
        uint64_t retry_at;
        int64_t age_min_s;
        int result;
    } set_aside;
};

struct erasure {
    struct node *node;
    bool saw_set_aside; /* host_info listed such data at the last tick */
    struct erasure_pass pass;
    struct erasure_coordinator *coordinator; /* NULL until this node first has work as one */
    struct erasure_report report;
    uint64_t report_at; /* 0 if there is none */
    bool is_proposing;
    uint64_t propose_at;
    uint64_t skew_at;        /* when to store the struct erase_skew again */
    uint64_t ahead_since;    /* when this node saw that the groups' times are ahead; or 0 */
    uint64_t logs_erased_at; /* the slow log and the ACL log; 0 before the first tick */
};

static inline struct erasure *erasure_of(const struct node *n)
{
    return n->feature[FEATURE_ERASURE];
}
/* Call after x->report has been replaced. */
void erasure_note_report(struct erasure *x);
/* Returns the setting deleted-data-max-age-seconds in ms; 0 means no bound. */
static inline int64_t erasure_age_max_ms(const struct node *n)
{
    return 1000 * setting_number(n, erasure_setting(SETTING_DELETED_DATA_AGE_S));
}
/* An operator's request lasts until all is erased. That of BGREWRITEAOF ends with one round. */
static inline bool erasure_is_requested(const struct ring_erasure *e)
{
    bool has_had_round = e->phase == ERASURE_IDLE && e->began_ms >= e->requested_ms;
    return e->requested_ms > e->erased_ms && !(e->request == ERASURE_BY_CRON && has_had_round);
}
static inline bool erasure_is_by_cron(const struct ring_erasure *e)
{
    return e->requested_ms > e->erased_ms && e->request == ERASURE_BY_CRON;
}

/* ---- erasure.c ---- */

/* Tries to replace the cluster map's record, unless another change is in flight. Nothing changes if
 * this node's map is out of date, so the caller must decide again later. */
void erasure_propose(struct erasure *x, struct ring_erasure next);
/* Sends x->report to all other nodes, and asks them for their progress. */
void erasure_send_poll(struct erasure *x, uint64_t poll);

/* ---- pass.c ---- */

void erasure_pass_tick(struct erasure *x);
/* Returns this node's progress in the phase `serial`. Also makes the groups that it leads advance,
 * on which the other nodes depend. */
struct erasure_progress erasure_pass_poll(struct erasure *x, uint64_t serial);

/* ---- coordinator.c ---- */

void erasure_coordinator_tick(struct erasure *x);
void erasure_coordinator_on_progress(struct erasure *x, uint16_t node, uint64_t poll,
                                     struct erasure_progress progress);
void erasure_coordinator_free(struct erasure *x);
/* Returns the Unix time in ms at which the next round starts by itself, or INT64_MAX. */
int64_t erasure_due_ms(const struct node *n);

/* Adds the findings of `synod doctor` (findings.c). */
void erasure_diagnose(struct node *n, struct diagnosis *d);

#endif
