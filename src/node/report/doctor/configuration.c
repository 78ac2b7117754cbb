/* The findings about mistakes that would strike later: in a node's files, in the options that must
 * agree, and in an upgrade. */
#include "node/report/doctor/doctor.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/reconnect_check.h"
#include "node/core/settings.h"

/* The detail may quote the node's files, so it needs the right to configure the node. */
static void add_private_detail(struct diagnosis *d, struct bytes text)
{
    if (d->reader && doctor_may_run(d, "config|set"))
        doctor_detail(d, "%.*s", (int)text.size, (const char *)text.data);
}

static void check_restart(struct diagnosis *d)
{
    struct bytes problem = bytes_str(d->node->frontend.host_info.start_problem);
    struct reconnect_status s = reconnect_check_status(d->node);
    bool is_tls = bytes_starts_with(problem, "TLS:");
    if (problem.size) {
        doctor_add(d, is_tls ? FINDING_BAD_TLS_FILES : FINDING_BAD_FILES, SEVERITY_WARNING, d->self,
                   "the node's %sfiles would fail at its next start", is_tls ? "TLS " : "");
        add_private_detail(d, problem);
    }
    /* A single failure also occurs when the peer is stopping. */
    if (s.failures > 1)
        doctor_add(d, FINDING_NO_RECONNECT, SEVERITY_CRITICAL, d->self,
                   "a new connection to node %u fails (%s), although the open ones work", s.failed,
                   s.cause);
}

void doctor_check_configuration(struct diagnosis *d)
{
    const struct node *n = d->node;
    SCOPED_BUF why = {0};
    struct bytes changing = setting_text(n, SETTING_AGREED_CHANGE);
    check_restart(d);
    if (agreed_options_differ(n, &why)) {
        /* The first word is the option's name. */
        struct bytes words = buf_bytes(&why), name = setting_next_word(&words);
        doctor_add(d, FINDING_OPTIONS_DIFFER, SEVERITY_WARNING, 0, "the nodes differ in %.*s",
                   (int)name.size, (const char *)name.data);
        add_private_detail(d, buf_bytes(&why));
    } else if (changing.size) {
        doctor_add(d, FINDING_OPTIONS_UNLOCKED, SEVERITY_WARNING, 0,
                   "the cluster accepts nodes with any value of %.*s", (int)changing.size,
                   (const char *)changing.data);
    }
    if (n->ring.epoch && n->ring.cluster_version < node_cluster_version_max(n))
        doctor_add(
            d, FINDING_UPGRADE_UNFINISHED, SEVERITY_WARNING, 0,
            "the upgrade from cluster version %u to %u is not finished, so new features are off",
            n->ring.cluster_version, node_cluster_version_max(n));
}
