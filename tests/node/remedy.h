/* Tests that the advice of a finding works. Every finding with a remedy needs such a test, here or
 * in tests/real/remedies.py; tools/remedies checks that.
 *
 *   REMEDY(MOVES_STOPPED, moves_can_be_resumed)
 *   {
 *       remedy_start(r, 3);
 *       remedy_call(r, "SYNOD SET moves-max 0");    cause the finding
 *       remedy_await(r, 30);                        see it, and see that it stays for 30 s
 *       remedy_run(r, "synod set moves-max", NULL); follow the printed advice
 *   }                                               the macro then waits until it has cleared
 *
 * The test fails if it leaves out one of these steps. */
#ifndef SYNOD_TESTS_NODE_REMEDY_H
#define SYNOD_TESTS_NODE_REMEDY_H

#include "cluster.h"
#include "node/report/doctor/finding.h"

struct remedy {
    enum finding_kind kind;
    struct cluster *c;    /* points to `own` unless the test has another cluster */
    uint32_t at;          /* the node that gets the queries and the operator's commands */
    const char *password; /* of the default user, or NULL */
    /* Runs the cluster for about a second whenever the harness waits. NULL leaves it idle. */
    void (*load)(struct remedy *r);
    char text[1024], fix[512]; /* of the finding as last seen; `text` includes the detail */
    bool is_followed, is_cleared;
    struct cluster own;
    struct buf reply;
};

#define REMEDY(finding, name, ...)                                                                 \
    static void name##_steps(struct remedy *r);                                                    \
    TEST(name, __VA_ARGS__)                                                                        \
    {                                                                                              \
        remedy_test(#finding, name##_steps);                                                       \
    }                                                                                              \
    static void name##_steps(struct remedy *r)
void remedy_test(const char *finding, void (*steps)(struct remedy *r));

/* remedy_start starts nodes that keep a history, with one group. To change their configuration,
 * call its two halves instead. */
void remedy_start(struct remedy *r, uint32_t nodes);
void remedy_prepare(struct remedy *r, uint32_t nodes);
void remedy_boot(struct remedy *r);
/* Sends a command that must succeed. The reply is valid until the next call of the harness. */
const char *remedy_call(struct remedy *r, const char *line);

/* Waits for the finding, and checks that it is still there after `lasts_s`. That time should be
 * long enough to show that the finding does not clear without the remedy. */
void remedy_await(struct remedy *r, uint32_t lasts_s);
/* Checks that the advice has these words. The test then does what they say. */
void remedy_follow(struct remedy *r, const char *words);
/* Runs the command in the advice that starts with `start`. `value` replaces its last word unless it
 * is NULL. A command of the CLI is sent as the SYNOD command with the same words. */
void remedy_run(struct remedy *r, const char *start, const char *value);
/* Waits until the finding has been absent for 10 s. Call it to check more after that. */
void remedy_await_clear(struct remedy *r);

#endif
