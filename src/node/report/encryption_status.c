#include "node/report/encryption_status.h"
#include "crypto/keyring.h"
#include "node/core/core.h"

#include <inttypes.h>

#define WHOLE_PPM 1000000u

struct file_bytes {
    uint64_t total, plain;
};

static struct file_bytes file_bytes(struct node *n)
{
    struct engine *e = n->config.engine;
    struct wal_stats wal;
    wal_stats(n->wal, &wal);
    return (struct file_bytes){
        wal.segments * wal.segment_bytes + wal.retained_bytes + e->ops->disk_bytes(e),
        wal.plaintext_bytes + (e->ops->plain_bytes ? e->ops->plain_bytes(e) : 0)};
}

static uint64_t encrypted_ppm(struct node *n)
{
    const struct node_host_info *host = &n->frontend.host_info;
    bool may_need_other_key = host->key_reload_failed && host->set_aside[0];
    if (keyring_forbids_plaintext(n->config.keyring))
        return WHOLE_PPM - (host->plaintext_quarantines || may_need_other_key);
    struct file_bytes b = file_bytes(n);
    if (b.plain >= b.total) return 0;
    return (uint64_t)((double)(b.total - b.plain) / (double)b.total * (WHOLE_PPM - 1));
}

/* The write blocks the event loop, but happens only once in the life of a data directory. */
void encryption_check_complete(struct node *n)
{
    struct keyring *k = n->config.keyring;
    char error[256];
    if (!k || keyring_forbids_plaintext(k) || n->wal_status.full || file_bytes(n).plain) return;
    if (keyring_forbid_plaintext(k, error, sizeof error))
        node_log(n, LOG_LEVEL_INFO, "this node's WAL and storage engine are completely encrypted");
    else
        node_log(n, LOG_LEVEL_WARN, "%s", error);
}

struct encryption_status encryption_status(struct node *n)
{
    struct master_keys *masters = keyring_master_keys(n->config.keyring);
    if (!masters) return (struct encryption_status){0};
    return (struct encryption_status){master_keys_current_id(masters), encrypted_ppm(n)};
}

void encryption_put_info(struct node *n, struct fields *out)
{
    struct encryption_status s = encryption_status(n);
    fields_i64(out, "encryption_enabled", n->config.keyring != NULL);
    if (n->config.keyring)
        fields_printf(out, "encryption_key_id", "%016" PRIx64, s.master_key_id);
    else
        fields_text(out, "encryption_key_id", "none");
    fields_u64(out, "encrypted_ppm", s.encrypted_ppm);
    fields_i64(out, "encryption_reload_failed", n->frontend.host_info.key_reload_failed);
    fields_u64(out, "encryption_plaintext_dirs", n->frontend.host_info.plaintext_quarantines);
}
