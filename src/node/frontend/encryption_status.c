#include "node/frontend/encryption_status.h"
#include "crypto/keyring.h"
#include "node/core/core.h"

#include <inttypes.h>

#define WHOLE_PPM 1000000u

static uint64_t encrypted_ppm(struct node *n)
{
    struct engine *e = n->config.engine;
    struct wal_stats wal;
    wal_stats(n->wal, &wal);
    uint64_t total = wal.segments * wal.segment_bytes + e->ops->disk_bytes(e);
    uint64_t plain = wal.plaintext_bytes + (e->ops->plain_bytes ? e->ops->plain_bytes(e) : 0);
    if (!plain) return WHOLE_PPM;
    if (plain >= total) return 0;
    return (uint64_t)((double)(total - plain) / (double)total * (WHOLE_PPM - 1));
}

struct encryption_status encryption_status(struct node *n)
{
    struct master_keys *masters = keyring_master_keys(n->config.keyring);
    if (!masters) return (struct encryption_status){0};
    return (struct encryption_status){master_keys_current_id(masters), encrypted_ppm(n)};
}

void encryption_put_info(struct node *n, struct buf *out)
{
    struct encryption_status s = encryption_status(n);
    buf_printf(out, "encryption_enabled:%d\r\n", n->config.keyring != NULL);
    if (n->config.keyring)
        buf_printf(out, "encryption_key_id:%016" PRIx64 "\r\n", s.master_key_id);
    else
        buf_printf(out, "encryption_key_id:none\r\n");
    buf_printf(out, "encrypted_ppm:%" PRIu64 "\r\nencryption_reload_failed:%d\r\n", s.encrypted_ppm,
               n->frontend.host_info.key_reload_failed);
}
