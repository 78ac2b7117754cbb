#include "node/cluster/access_control.h"
#include "node/cluster/agreed_options.h"
#include "node/core/settings.h"
#include "ring/certificates.h"

#include <stdio.h>

#define DIGEST_BITS 16

_Static_assert(DIGEST_BITS <= 64 / NODE_ACCESS_OPTIONS, "the digests fit into a report");

/* ---- certificates ---- */

static bool is_recorded(const struct node *n, const struct node_host_info *own)
{
    struct certificate c;
    return certificates_find(buf_bytes(&n->cluster.settings->cluster), own->key_id, &c) &&
           c.expiry_s >= own->key_expiry_s &&
           (c.state != CERTIFICATE_OWNED || c.disk == n->identity.disk);
}

bool access_record_certificate(struct node *n, router_done_fn *done, void *ctx)
{
    const struct node_host_info *own = &n->frontend.host_info;
    char id[8], expiry[24];
    if (!own->key_id || n->config.lanes.self.index || !node_is_member(n, n->identity.node) ||
        is_recorded(n, own))
        return false;
    snprintf(id, sizeof id, "%u", n->identity.node);
    snprintf(expiry, sizeof expiry, "%lld", (long long)own->key_expiry_s);
    struct bytes words[] = {BYTES("CERTIFICATE"), bytes_str(id), bytes_str(own->key_id),
                            bytes_str(expiry)};
    router_send_args(n, 0, "synod|map", words, 4, done, ctx);
    return true;
}

bool access_list_revoked(const struct node *n, uint64_t *epoch, struct buf *key_ids)
{
    const struct settings *all = n->cluster.settings;
    struct certificate c;
    if (*epoch == all->epoch) return false;
    *epoch = all->epoch;
    for (struct reader r = reader_of(buf_bytes(&all->cluster)); certificates_next(&r, &c);)
        if (c.state == CERTIFICATE_REVOKED) buf_append(key_ids, c.key_id, CERTIFICATE_ID_CHARS);
    return true;
}

/* ---- options ---- */

uint64_t access_digests(const struct node *n)
{
    uint64_t all = 0;
    for (int i = 0; i < NODE_ACCESS_OPTIONS; i++)
        all |= (uint64_t)n->frontend.host_info.access_digest[i] << i * DIGEST_BITS;
    return all;
}

const char *access_option_name(enum node_access_option option)
{
    static const char *const names[NODE_ACCESS_OPTIONS] = {
        [NODE_ACCESS_PASSWORD] = "requirepass",
        [NODE_ACCESS_SECRETS] = "secret-file or other-secret-file",
        [NODE_ACCESS_AUTHORITIES] = "tls-ca-cert-file",
        [NODE_ACCESS_CLIENT_CERTS] = "tls-auth-clients"};
    return names[option];
}

uint16_t access_find_difference(const struct node *n, enum node_access_option option)
{
    uint16_t own = n->frontend.host_info.access_digest[option];
    if (!own || (option == NODE_ACCESS_PASSWORD && !agreed_options_password_applies(n))) return 0;
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (!p || !p->out_ready) continue;
        uint16_t other = (uint16_t)(p->report.access_digests >> option * DIGEST_BITS);
        if (other && other != own) return id;
    }
    return 0;
}
