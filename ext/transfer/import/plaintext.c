#include "ext/transfer/import/plaintext.h"

bool plaintext_is_allowed(struct retry_client *cluster)
{
    const struct client_reply *r =
        retry_client_call(cluster, RETRY_CLIENT_TIMEOUT_MS, 1, &BYTES("INFO"));
    if (!r) return false;
    bool is_known = r->type != CLIENT_ERROR;
    if (is_known && !bytes_glob(BYTES("*\nencryption_enabled:1*"), r->text, false)) return true;
    (void)cli_fail("%s, but this command needs an unencrypted temporary copy; set --spool-dir to a "
                   "directory on an encrypted volume or in memory",
                   is_known ? "the cluster encrypts its data"
                            : "the cluster rejects INFO, and may encrypt its data");
    return false;
}
