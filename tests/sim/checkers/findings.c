#include "sim/checkers/findings.h"
#include "base/array.h"
#include "node/report/doctor/doctor.h"
#include "node/report/verdict.h"

const char *findings_missing(struct node *n)
{
    static const struct {
        const char *state, *id;
    } required[] = {
        {"failing", "\"outage\""}, {"joining", "\"not-joined\""}, {"refused", "\"rolled-back\""}};
    SCOPED_BUF metric = {0};
    /* These findings need no INFO, which is slow to produce. */
    doctor_put_metric(n, &(struct fields){0}, &metric);
    buf_u8(&metric, 0);
    const char *state = verdict_cluster_state(n);
    for (size_t i = 0; i < COUNT_OF(required); i++)
        if (!strcmp(state, required[i].state) && !strstr((const char *)metric.data, required[i].id))
            return required[i].id;
    return NULL;
}
