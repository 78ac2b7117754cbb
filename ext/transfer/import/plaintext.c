#include "ext/transfer/import/plaintext.h"

/* A user without INFO cannot know, and is not stopped. */
bool plaintext_is_allowed(struct retry_client *cluster, const char *option)
{
    const struct client_reply *r =
        retry_client_call(cluster, RETRY_CLIENT_TIMEOUT_MS, 1, &BYTES("INFO"));
    if (!r) return false;
    if (!bytes_glob(BYTES("*\nencryption_enabled:1*"), r->text, false)) return true;
    (void)cli_fail("the cluster encrypts its data, but this command needs an unencrypted temporary "
                   "copy; set %s to a directory on an encrypted volume or in memory",
                   option);
    return false;
}
