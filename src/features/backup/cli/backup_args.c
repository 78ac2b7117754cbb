#include "features/backup/cli/backup_args.h"

#include "base/date.h"
#include "features/backup/archive/replay.h"
#include "object_store/target.h"
#include "base/mem.h"
#include "cli/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

/* A day has 86,400 indexes. At 20 ms per request, reading them takes about a minute. */
#define PARALLEL_READS 32
/* Amazon S3 may throttle for minutes while it adapts to a higher rate of requests. */
#define RETRY_MINUTES 10
#define DIGITS        "0123456789"
#define TIME_FORMS                                                                                 \
    "a time with a zone such as 2026-03-01T14:30:00Z, a Unix time, or a duration such as '10m "    \
    "ago'"

/* Parses the 16 hexadecimal digits of a cluster id, which `suffix` must follow. */
static bool backup_id_parse(const char *text, const char *suffix, uint64_t *id)
{
    if (strspn(text, DIGITS "abcdef") != 16 || strcmp(text + 16, suffix) != 0) return false;
    *id = strtoull(text, NULL, 16);
    return true;
}

struct cluster_search {
    struct backup_clusters *found;
    bool too_many;
};

static bool note_cluster(void *ctx, const struct object_entry *entry)
{
    struct cluster_search *search = ctx;
    uint64_t id;
    if (!backup_id_parse(entry->name, "/", &id)) return true;
    search->too_many = search->found->count == BACKUP_CLUSTERS_MAX;
    if (!search->too_many) search->found->id[search->found->count++] = id;
    return !search->too_many;
}

static int find_clusters(struct object_store *store, const char *id, struct backup_clusters *found)
{
    struct object_error error;
    struct cluster_search search = {found};
    struct object_listing listing = {.prefix = id ? id : "", .each = note_cluster, .ctx = &search};
    const char *location = object_store_location(store);
    found->count = 0;
    if (object_store_list(store, &listing, &error) != OBJECT_DONE)
        return cli_fail("%s", error.text);
    if (search.too_many)
        return cli_fail("%s has backups of more than %d clusters; choose one with --backup-id",
                        location, BACKUP_CLUSTERS_MAX);
    if (found->count) return EXIT_DONE;
    if (id)
        return cli_fail("%s has no backup with the id %s; this id is not the cluster's, and "
                        "`synod backup list` without --backup-id shows it",
                        location, id);
    return cli_fail("%s has no backups; --from must be the same as the cluster's --backup-target",
                    location);
}

int backup_source_find(const char *command, const struct backup_args *args,
                       struct backup_source *source, struct backup_clusters *clusters)
{
    struct object_error error;
    uint64_t id;
    *source = (struct backup_source){.archive.parallel_reads = PARALLEL_READS};
    if (!args->from) return cli_usage(command, "--from is required");
    if (args->backup_id && !backup_id_parse(args->backup_id, "", &id))
        return cli_usage(command, "--backup-id must be 16 hexadecimal digits, not '%s'",
                         args->backup_id);
    if (args->trust_until &&
        !backup_time_parse(args->trust_until, clock_wall_ms(), &source->archive.trusted_until_ms))
        return cli_usage(command, "--trust-unsigned-until must be " TIME_FORMS ", not '%s'",
                         args->trust_until);
    struct target_options target = backup_args_target(args);
    source->archive.store = target_open(&target, &error);
    bool opened = source->archive.store && key_source_load(&args->keys, &source->archive.keys,
                                                           error.text, sizeof error.text);
    int status = opened ? find_clusters(source->archive.store, args->backup_id, clusters)
                        : cli_fail("%s", error.text);
    if (status != EXIT_DONE) backup_source_close(source);
    return status;
}

int backup_source_load(struct backup_source *source, uint64_t cluster)
{
    struct object_error error, cause;
    catalog_free(source->catalog);
    source->archive.cluster = cluster;
    source->catalog = nullptr;
    /* The record comes first, so that it marks no full backup that the catalog lacks. */
    damage_deinit(&source->damage);
    source->lacks_damage = damage_read(&source->archive, &source->damage, &cause) != ARCHIVE_OK;
    if (catalog_load(&source->archive, &source->catalog, &error) != ARCHIVE_OK)
        return cli_fail("%s", error.text);
    damage_assume_worst(&source->damage, source->catalog);
    if (source->lacks_damage)
        fprintf(stderr, "warning: cannot tell which restore points are damaged: %s\n", cause.text);
    else if (source->damage.is_damaged)
        fputs("warning: cannot tell which restore points are damaged, because that record is "
              "damaged too; run `synod backup verify`\n",
              stderr);
    return EXIT_DONE;
}

int backup_source_open(const char *command, const struct backup_args *args,
                       struct backup_source *source)
{
    struct backup_clusters clusters;
    int status = backup_source_find(command, args, source, &clusters);
    if (status != EXIT_DONE) return status;
    if (clusters.count == 1)
        status = backup_source_load(source, clusters.id[0]);
    else
        status = cli_fail("%s has backups of %zu clusters; choose one with --backup-id, which "
                          "`synod backup list` shows",
                          object_store_location(source->archive.store), clusters.count);
    if (status != EXIT_DONE) backup_source_close(source);
    return status;
}

void backup_source_close(struct backup_source *source)
{
    catalog_free(source->catalog);
    damage_deinit(&source->damage);
    object_store_close(source->archive.store);
    master_keys_free(source->archive.keys);
    *source = (struct backup_source){0};
}

/* ---- times; each take_ function advances *at past the text that it accepts ---- */

static bool take_one_of(const char **at, const char *characters)
{
    if (!**at || !strchr(characters, **at)) return false;
    ++*at;
    return true;
}

static bool take_digits(const char **at, size_t count, int *value)
{
    if (strspn(*at, DIGITS) < count) return false;
    for (*value = 0; count; count--) *value = *value * 10 + *(*at)++ - '0';
    return true;
}

/* Returns the whole milliseconds of a fraction of a second such as ".25", or 0 if there is none. */
static int take_fraction_ms(const char **at)
{
    size_t count = **at == '.' ? strspn(*at + 1, DIGITS) : 0;
    int ms = 0;
    for (size_t i = 1; i <= 3; i++) ms = ms * 10 + (i <= count ? (*at)[i] - '0' : 0);
    if (count) *at += count + 1;
    return ms;
}

static bool parse_zone(const char *at, int *offset_s)
{
    int hours, minutes = 0;
    (void)take_one_of(&at, " ");
    *offset_s = 0;
    if (strcmp(at, "Z") == 0 || strcmp(at, "z") == 0 || strcmp(at, "UTC") == 0) return true;
    int sign = *at == '-' ? -1 : 1;
    if (!take_one_of(&at, "+-") || !take_digits(&at, 2, &hours)) return false;
    if ((take_one_of(&at, ":") || *at) && !take_digits(&at, 2, &minutes)) return false;
    *offset_s = sign * (hours * 3600 + minutes * 60);
    return !*at && hours < 24 && minutes < 60;
}

static bool parse_date(const char *at, int64_t *ms)
{
    struct tm t = {0};
    int offset_s, fraction_ms = 0;
    if (!take_digits(&at, 4, &t.tm_year) || !take_one_of(&at, "-") ||
        !take_digits(&at, 2, &t.tm_mon) || !take_one_of(&at, "-") ||
        !take_digits(&at, 2, &t.tm_mday) || !take_one_of(&at, "Tt ") ||
        !take_digits(&at, 2, &t.tm_hour) || !take_one_of(&at, ":") ||
        !take_digits(&at, 2, &t.tm_min))
        return false;
    if (take_one_of(&at, ":")) {
        if (!take_digits(&at, 2, &t.tm_sec)) return false;
        fraction_ms = take_fraction_ms(&at);
    }
    if (!parse_zone(at, &offset_s)) return false;
    t.tm_year -= 1900;
    t.tm_mon -= 1;
    struct tm normalized = t; /* timegm turns 30 February into a day in March. */
    *ms = ((int64_t)timegm(&normalized) - offset_s) * 1000 + fraction_ms;
    return normalized.tm_mon == t.tm_mon && normalized.tm_mday == t.tm_mday &&
           normalized.tm_hour == t.tm_hour && normalized.tm_min == t.tm_min;
}

/* From 2001 to 2286, a Unix time has 10 digits in seconds and 13 in milliseconds. */
static bool parse_unix_time(const char *text, int64_t *ms)
{
    size_t count = strspn(text, DIGITS);
    const char *rest = text + count;
    if (count != 10 && count != 13) return false;
    *ms = strtoll(text, NULL, 10);
    if (count == 10) *ms = *ms * 1000 + take_fraction_ms(&rest);
    return !*rest;
}

static bool parse_ago(const char *text, int64_t now_ms, int64_t *ms)
{
    char duration[QUANTITY_TEXT_SIZE], error[QUANTITY_ERROR_SIZE];
    uint64_t ago_ms;
    size_t size = strcspn(text, " ");
    if (size >= sizeof duration || strcmp(text + size, " ago") != 0) return false;
    snprintf(duration, sizeof duration, "%.*s", (int)size, text);
    if (!quantity_parse(duration, QUANTITY_MILLISECONDS, &ago_ms, error) ||
        ago_ms > (uint64_t)now_ms)
        return false;
    *ms = now_ms - (int64_t)ago_ms;
    return true;
}

bool backup_time_parse(const char *text, int64_t now_ms, int64_t *ms)
{
    return parse_date(text, ms) || parse_unix_time(text, ms) || parse_ago(text, now_ms, ms);
}

static int check_restorable(const struct catalog_range *ranges, uint32_t count, int64_t ms)
{
    char wanted[DATE_SIZE], before[DATE_SIZE], after[DATE_SIZE];
    uint32_t next = 0;
    while (next < count && ranges[next].to_ms < ms) next++;
    if (next < count && ranges[next].from_ms <= ms) return EXIT_DONE;
    date_format(ms, DATE_EXACT, wanted);
    if (next > 0) date_format(ranges[next - 1].to_ms, DATE_EXACT, before);
    if (next < count) date_format(ranges[next].from_ms, DATE_EXACT, after);
    if (next == 0)
        return cli_fail("cannot restore to %s: the oldest restore point is %s", wanted, after);
    if (next == count)
        return cli_fail("cannot restore to %s: the newest restore point is %s", wanted, before);
    return cli_fail(
        "cannot restore to %s: it is in a gap; the nearest restore points are %s and %s", wanted,
        before, after);
}

int backup_restore_point(const char *command, const struct catalog *catalog, const char *to,
                         int64_t *ms)
{
    *ms = catalog_status(catalog).restorable_ms;
    if (to && strcmp(to, "latest") != 0 && !backup_time_parse(to, clock_wall_ms(), ms))
        return cli_usage(command, "--to must be " TIME_FORMS ", not '%s'", to);
    uint32_t count;
    struct catalog_range *ranges = catalog_ranges(catalog, &count);
    int status = count ? check_restorable(ranges, count, *ms)
                       : cli_fail("backup %016" PRIx64 " has no restore point, because no full "
                                  "backup has been completed",
                                  catalog_archive(catalog)->cluster);
    mem_free(ranges);
    return status;
}

void backup_warn_of_damage(const struct replay_result *result, int64_t wanted_ms)
{
    char time[DATE_SIZE];
    if (result->to_ms < wanted_ms)
        fprintf(stderr, "warning: %s, so the writes after %s are lost\n", result->damage,
                date_format(result->to_ms, DATE_EXACT, time));
    else if (result->damage[0])
        fprintf(stderr, "warning: %s; an older full backup was used instead, and nothing is lost\n",
                result->damage);
}

static void report_retry(const char *error)
{
    fprintf(stderr, "warning: retrying for up to %d minutes: %s\n", RETRY_MINUTES, error);
}

struct target_options backup_args_target(const struct backup_args *args)
{
    return (struct target_options){args->from,
                                   args->s3_endpoint,
                                   .s3_region = args->s3_region,
                                   .s3_profile = args->s3_profile,
                                   .retry_ms = RETRY_MINUTES * 60000,
                                   .report_retry = report_retry};
}
