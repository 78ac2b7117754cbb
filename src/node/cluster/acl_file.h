/* Reads and writes the ACL file of a running node on a pool thread, because its mount may stall.
 * One access runs at a time, so a stalled mount holds one thread, and a read never overtakes a
 * write.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_ACL_FILE_H
#define SYNOD_NODE_CLUSTER_ACL_FILE_H

#include "base/buf.h"
#include "base/io.h"

struct node;

/* `result` is 0 or a negative errno. `text` was written, or was read and has hashes in place of
 * passwords. */
typedef void acl_file_done_fn(struct node *n, void *ctx, int result, struct bytes text);

/* Zero bytes are an idle one. */
struct acl_file {
    struct io_work work;
    struct node *node;
    acl_file_done_fn *done; /* nullptr while no access runs */
    void *ctx;              /* its owner may set it to nullptr during the access */
    struct buf text;
    bool writes;
    int result;
};

/* Writes *text, or reads if `text` is nullptr. Does nothing while another access runs; the end of
 * each access schedules a tick, in which the caller can try again. */
void acl_file_try(struct node *n, struct acl_file *f, const struct bytes *text,
                  acl_file_done_fn *done, void *ctx);
void acl_file_deinit(struct acl_file *f);

#endif
