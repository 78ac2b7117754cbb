#include "backup/target.h"

#include <limits.h>
#include <unistd.h>

char *target_absolute(const char *target)
{
    char directory[PATH_MAX];
    struct buf text = {0};
    if (*target != '/' && !bytes_starts_with(bytes_str(target), "s3://") &&
        getcwd(directory, sizeof directory))
        buf_printf(&text, "%s/", directory);
    buf_append(&text, target, strlen(target) + 1);
    return (char *)text.data;
}

struct object_store *target_open(const struct target_options *options, struct object_error *error)
{
    struct bytes target = bytes_str(options->target);
    if (bytes_starts_with(target, "s3://")) return object_s3_open(options, error);
    /* A mistyped URL must not become a local directory. It is not quoted, because a URL can contain
     * a password. */
    size_t scheme = strcspn(options->target, ":/");
    if (!target.size || options->target[scheme] == ':')
        object_fail(error, "the backup target must be a directory or s3://BUCKET/PREFIX; give the "
                           "URL of an S3 server as the endpoint");
    else if (options->s3_endpoint)
        object_fail(error,
                    "an S3 endpoint is set, but the backup target %s is a directory; use "
                    "s3://BUCKET/PREFIX, or remove the endpoint",
                    options->target);
    else
        return object_directory_open(options, error);
    return NULL;
}
