/* The findings about mistakes that would strike later: in a node's files, in the options that must
 * agree, and in an upgrade. */
#include "node/report/doctor/doctor.h"
#include "node/cluster/access_control.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/file_edits.h"
#include "node/cluster/reconnect_check.h"
#include "node/cluster/zones.h"
#include "node/core/settings.h"
#include "node/report/encryption_status.h"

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

static void check_access_options(struct diagnosis *d)
{
    for (enum node_access_option i = 0; i < NODE_ACCESS_OPTIONS; i++) {
        uint16_t other = access_find_difference(d->node, i);
        if (other)
            doctor_add(d, FINDING_ACCESS_DIFFERS, SEVERITY_WARNING, 0,
                       "nodes %u and %u differ in %s, so one of them may admit a client that the "
                       "other rejects",
                       d->self, other, access_option_name(i));
    }
}

static void check_acl_file(struct diagnosis *d)
{
    struct bytes names = file_edits_outdated_users(d->node);
    if (!names.size) return;
    doctor_add(d, FINDING_ACL_FILE_OUTDATED, SEVERITY_WARNING, d->self,
               "the node's ACL file is outdated, or conflicts with later changes of users");
    add_private_detail(d, names);
}

/* Only the operator knows which key is the new one, so the node with the rarer one is named. */
static void check_master_keys(struct diagnosis *d)
{
    uint64_t key[NODE_POSITIONS + 1], usual = 0;
    uint16_t id[NODE_POSITIONS + 1];
    size_t count = 0, most = 0;
    NODE_FOR_EACH (d->node, i) {
        const struct peer *p = node_peer(d->node, i);
        id[count] = i;
        key[count] = i == d->self        ? encryption_status(d->node).master_key_id
                     : p && p->out_ready ? p->report.master_key_id
                                         : 0;
        count += key[count] != 0;
    }
    for (size_t i = 0; i < count; i++) {
        size_t users = 0;
        for (size_t k = 0; k < count; k++) users += key[k] == key[i];
        if (users > most) most = users, usual = key[i];
    }
    for (size_t i = 0; i < count; i++)
        if (key[i] != usual)
            doctor_add(d, FINDING_KEYS_DIFFER, SEVERITY_WARNING, id[i],
                       "the node encrypts with master key %016llx, but others with %016llx",
                       (unsigned long long)key[i], (unsigned long long)usual);
}

static void check_zones(struct diagnosis *d)
{
    const struct node *n = d->node;
    bool has_zones = false;
    NODE_FOR_EACH (n, i) has_zones |= node_is_member(n, i) && *node_availability_zone(n, i);
    NODE_FOR_EACH (n, i) {
        const struct ring_node *row = node_row(n, i);
        if (has_zones && ring_node_is_live(row) && row->client[0] && !*node_availability_zone(n, i))
            doctor_add(d, FINDING_NO_ZONE, SEVERITY_WARNING, i,
                       "the node has no zone although others have one, so it counts as a further "
                       "zone, and one real zone may get a majority");
    }
}

void doctor_check_configuration(struct diagnosis *d)
{
    const struct node *n = d->node;
    SCOPED_BUF why = {0};
    struct bytes changing = setting_text(n, SETTING_AGREED_CHANGE);
    check_restart(d);
    check_access_options(d);
    check_acl_file(d);
    check_master_keys(d);
    check_zones(d);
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
