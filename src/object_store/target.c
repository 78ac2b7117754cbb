#include "object_store/target.h"

#include "object_store/s3_credentials.h"

#include <limits.h>
#include <stdio.h>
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
    else if (options->s3_endpoint || options->s3_region || options->s3_profile)
        object_fail(error,
                    "an S3 endpoint, region or profile is set, but the backup target %s is a "
                    "directory; use "
                    "s3://BUCKET/PREFIX, or remove that option",
                    options->target);
    else
        return object_directory_open(options, error);
    return NULL;
}

/* The other cluster's AWS_REGION is that of its own bucket, so the region is always named. */
bool target_access(const struct target_options *o, char out[TARGET_ACCESS_MAX])
{
    const char *region = o->s3_region, *profile = o->s3_profile;
    if (!region && bytes_starts_with(bytes_str(o->target), "s3://"))
        region = s3_variable(profile, "AWS_REGION", "AWS_DEFAULT_REGION");
    int size = snprintf(out, TARGET_ACCESS_MAX, "%s%s%s%s%s", o->s3_endpoint ? o->s3_endpoint : "",
                        region || profile ? "," : "", region ? region : "", profile ? "," : "",
                        profile ? profile : "");
    return size < TARGET_ACCESS_MAX;
}

struct object_store *target_open_by_access(const char *target, const char *access,
                                           struct object_error *error)
{
    char text[TARGET_ACCESS_MAX], *rest = text;
    const char *part[3];
    (void)snprintf(text, sizeof text, "%s", access ? access : "");
    for (int i = 0; i < 3; i++) {
        part[i] = strsep(&rest, ",");
        if (part[i] && !*part[i]) part[i] = NULL;
    }
    return target_open(
        &(struct target_options){target, part[0], .s3_region = part[1], .s3_profile = part[2]},
        error);
}
