/* Loads package records into a cluster and reads them back. The loader pipelines requests over
 * connections to several nodes and tolerates node failures. It runs on the caller's thread.
 *
 * A record counts as done only when its reply has arrived. After a lost connection or a transient
 * error (no leader, unknown outcome), the loader sends the request again. That is safe because HSET
 * with the same fields, UNLINK and HGETALL are idempotent. */
#ifndef SYNOD_DEMO_LOADER_H
#define SYNOD_DEMO_LOADER_H

#include "cli/options.h"
#include "demo/packages.h"

#define LOADER_ADDRESSES_MAX 32

enum loader_pass {
    LOADER_CLEAR,  /* UNLINK pkg:NAME, to delete the records of an earlier run */
    LOADER_LOAD,   /* HSET pkg:NAME field value ... */
    LOADER_VERIFY, /* HGETALL pkg:NAME, compared with the record */
};

struct loader_result {
    size_t done;
    size_t retried;   /* requests resent after a lost connection or a transient error */
    size_t missing;   /* LOADER_VERIFY: keys that do not exist */
    size_t different; /* LOADER_VERIFY: keys whose fields differ from the record */
    size_t bytes;     /* payload bytes written (LOADER_LOAD) or read (LOADER_VERIFY) */
    double seconds;
    char example[128]; /* a missing or different key, or the most recent error */
};

struct loader {
    const struct packages *packages;
    char address[LOADER_ADDRESSES_MAX][OPTION_ADDRESS_MAX];
    unsigned addresses;
    unsigned connections; /* per address, 1 to 4 */
    /* An optional progress callback, called about every 5 ms or sooner while the loader writes,
     * verifies or deletes records. If it returns false, the loader stops. */
    bool (*on_progress)(void *ctx, const struct loader_result *so_far);
    void *ctx;
};

/* Deletes, writes or verifies all package records in the cluster, as selected by `pass`, and stores
 * statistics in *out. Returns false, with a one-line reason in `error`, if a request fails
 * permanently, the progress callback returns false, or no record completes for 60 s. */
bool loader_run(const struct loader *l, enum loader_pass pass, struct loader_result *out,
                char *error, size_t error_size);

#endif
