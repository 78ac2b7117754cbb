/* Opens the object store that a backup target names: a directory, or s3://BUCKET[/PREFIX].
 *
 * These stores use files, the network and the clock, so they are a library of their own
 * (backup_target_dep) that neither the node nor the simulator links. */
#ifndef SYNOD_OBJECT_STORE_TARGET_H
#define SYNOD_OBJECT_STORE_TARGET_H

#include "object_store/object_store.h"

#define TARGET_TEMPORARY_FOLDER ".tmp" /* in a directory; the first write creates it */

struct target_options {
    const char *target;
    /* The URL of an S3-compatible server. NULL: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or AWS. */
    const char *s3_endpoint;
    /* Create the directory at the first call if it is missing. Otherwise, and if it disappears
     * later, a missing directory is an error, so that it is not mistaken for an empty one. */
    bool create_directory;
    /* S3: how long a call retries once the server has been reached; 0: 5 s. */
    uint32_t retry_ms;
    /* S3: a request is abandoned after this long below 1 KiB/s; 0: 15 s. The command that prints
     * credentials may take twice as long. */
    uint32_t stall_timeout_s;
    const char *s3_region; /* NULL: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1 */
    /* If it is not NULL, the name of every variable that the store reads begins with it and "_". */
    const char *s3_profile;
    /* S3, for a command with a long `retry_ms`: any thread calls it with the error of a request
     * that is being retried, at most every 10 s. Once one call has given up, no other one retries,
     * because the command is about to fail. */
    void (*report_retry)(const char *error);
};

/* Returns the store, or NULL with *error set if the options or the AWS variables are invalid or
 * libcurl is not installed. Does not access the target, so a node can start while it is down. The
 * strings are copied. Reads the environment, so call it before other threads may change that. */
struct object_store *target_open(const struct target_options *options, struct object_error *error);

/* The *access* to a target is the text "ENDPOINT[,REGION[,PROFILE]]", whose parts may be empty. It
 * lets another cluster open the target, and has no secret. Returns false if it does not fit. */
#define TARGET_ACCESS_MAX 256
bool target_access(const struct target_options *options, char out[TARGET_ACCESS_MAX]);
/* Like target_open. `access` may be NULL. */
struct object_store *target_open_by_access(const char *target, const char *access,
                                           struct object_error *error);

/* Returns the target in a form that does not depend on the working directory. The caller frees it
 * with mem_free. */
char *target_absolute(const char *target);

/* The two implementations, which target_open chooses between. */
struct object_store *object_directory_open(const struct target_options *, struct object_error *);
struct object_store *object_s3_open(const struct target_options *, struct object_error *);

#endif
