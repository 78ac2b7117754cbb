/* An object store in a bucket of Amazon S3 or a compatible server. It uses four requests:
 * PutObject (with If-None-Match for put-if-absent), GetObject, ListObjectsV2 and DeleteObject.
 *
 * Every request can be repeated safely. If the reply to a put-if-absent is lost, the repetition
 * finds the object, and object_store.c then compares the contents.
 *
 * A reply counts only if it is recognizably from S3. A wrong endpoint or a proxy's error page must
 * not look like a stored object, a missing object or an empty folder. */
#include "object_store/http_client.h"
#include "object_store/s3_credentials.h"
#include "object_store/s3_protocol.h"
#include "object_store/target.h"
#include "base/array.h"
#include "base/mem.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

enum {
    RETRY_DEFAULT_MS = 5000,
    RETRY_FIRST_CONTACT_MS = 1000, /* until the first reply, the endpoint may simply be wrong */
    REPORT_INTERVAL_MS = 10000,
    BACKOFF_FIRST_MS = 50,
    BACKOFF_MAX_MS = 1600,
    STALL_TIMEOUT_DEFAULT_S = 15,
    PAGE_BYTES_MAX = 4 << 20, /* a page has 1000 keys of at most 1 KiB each */
    SMALL_REPLY_BYTES_MAX = 64 << 10,
    VERSIONS_MAX = 16, /* that a delete removes; only repeated puts add any */
    TOKEN_SIZE = 4096,
    BUCKET_SIZE = 64,
    HOST_SIZE = 300,
    KEY_SIZE = 2 * OBJECT_NAME_MAX + 2,
};

struct s3_store {
    struct object_store store;
    struct http_client *http;
    struct s3_credentials *credentials;
    char region[64], sts_url[HOST_SIZE + 16];
    char signing[96]; /* the value of CURLOPT_AWS_SIGV4 */
    char *ca_file;
    const char *scheme;
    char host[HOST_SIZE];
    char bucket_path[BUCKET_SIZE + 1]; /* "/BUCKET", or "" if the bucket is part of the host */
    char prefix[OBJECT_NAME_MAX + 1];  /* "", or ends with '/' */
    char location[BUCKET_SIZE + OBJECT_NAME_MAX + 8];
    uint32_t retry_ms;
    void (*report_retry)(const char *error);
    _Atomic uint64_t reported_at;
    atomic_bool has_replied, has_given_up;
    atomic_bool honours_if_absent;
    atomic_bool has_mark; /* HIDDEN_VERSIONS_MARK exists */
};

/* One request with its reply. */
struct exchange {
    struct s3_request request;
    struct http_call http;
    struct s3_keys keys; /* of the last attempt */
    char code[64];       /* the error code in the reply, such as "NoSuchKey", or "" */
};

static uint64_t monotonic_ns(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

/* Sleeps for half of `limit_ms` to all of it, so that the nodes do not retry in step. */
static void back_off(struct s3_store *s, uint64_t limit_ms)
{
    uint64_t now = monotonic_ns();
    uint64_t until = now + (limit_ms / 2 + now / 1000 % (limit_ms / 2)) * 1000000;
    while (monotonic_ns() < until && !atomic_load(&s->store.cancelled))
        nanosleep(&(struct timespec){.tv_nsec = 20 * 1000000}, NULL);
}

/* MinIO and SeaweedFS report expired credentials as InvalidAccessKeyId. */
static bool rejects_keys(const struct exchange *x)
{
    static const char *const codes[] = {"ExpiredToken",          "InvalidAccessKeyId",
                                        "InvalidToken",          "InvalidTokenId",
                                        "SignatureDoesNotMatch", "TokenRefreshRequired"};
    for (size_t i = 0; i < COUNT_OF(codes); i++)
        if (strcmp(x->code, codes[i]) == 0) return true;
    return false;
}

static const char *remedy_of(const struct s3_store *s, const struct exchange *x)
{
    static const char *const remedies[][2] = {
        {"NoSuchBucket", "create the bucket, or correct the target"},
        {"InvalidBucketName", "correct the bucket in the target"},
        {"InvalidAccessKeyId", "check AWS_ACCESS_KEY_ID"},
        {"SignatureDoesNotMatch", "check AWS_SECRET_ACCESS_KEY"},
        {"ExpiredToken",
         "renew AWS_SESSION_TOKEN and restart the process, or use SYNOD_S3_CREDENTIAL_COMMAND"},
        {"RequestTimeTooSkewed", "check the clocks of this machine and the server"},
        {"AuthorizationHeaderMalformed", "check AWS_REGION"},
    };
    const char *renewable = s3_credentials_remedy(s->credentials);
    if (renewable && rejects_keys(x)) return renewable;
    for (size_t i = 0; i < COUNT_OF(remedies); i++)
        if (strcmp(x->code, remedies[i][0]) == 0) return remedies[i][1];
    if (x->http.status == 403)
        return "check that the credentials may get, put, delete and list objects";
    return *x->code ? "check the S3 server" : "check that the endpoint is an S3 server";
}

/* Only the code and the message are quoted, because the rest of a reply can repeat the request's
 * headers, including the session token. */
static enum object_status unexpected_reply(const struct s3_store *s, const struct exchange *x,
                                           struct object_error *error)
{
    char message[160] = "";
    const char *region = x->http.bucket_region;
    if (*region && strcmp(region, s->region) != 0 && x->http.status / 100 != 5)
        return object_fail(error,
                           "HTTP status %ld %s: the bucket is in the region %s; set AWS_REGION or "
                           "the option for the S3 region",
                           x->http.status, x->code, region);
    if (*x->code)
        s3_quote_error(buf_bytes(x->http.reply), "Message", bytes_str(x->keys.session_token),
                       message, sizeof message);
    return object_fail(error, "unexpected reply from %s: HTTP status %ld%s%s%s%s; %s", s->host,
                       x->http.status, *x->code ? " " : "", x->code, *message ? ": " : "", message,
                       remedy_of(s, x));
}

static bool is_transient(const struct exchange *x)
{
    long status = x->http.status;
    return (status >= 500 && status != 501) || status == 408 || status == 429 ||
           strcmp(x->code, "RequestTimeout") == 0 ||
           strcmp(x->code, "ConditionalRequestConflict") == 0;
}

static void note_versions(struct s3_store *s, enum object_versions state)
{
    enum object_versions known = s->store.versions;
    while (known < state && !atomic_compare_exchange_weak(&s->store.versions, &known, state))
        continue;
}

static enum http_outcome call_signed(struct s3_store *s, struct exchange *x,
                                     struct object_error *error)
{
    struct buf headers = {0};
    *x->code = 0;
    enum http_outcome outcome = s3_credentials_get(s->credentials, s->http, &x->keys, error);
    if (outcome != HTTP_REPLIED) return outcome;
    s3_append_headers(&headers, &x->request, *x->keys.session_token ? x->keys.session_token : NULL);
    x->http.headers = (const char *)headers.data;
    x->http.signing = s->signing;
    x->http.access_key = x->keys.access_key;
    x->http.secret_key = x->keys.secret_key;
    outcome = http_client_call(s->http, &x->http, error);
    buf_deinit(&headers);
    if (*x->http.version_id) note_versions(s, OBJECT_VERSIONS_SEEN);
    if (outcome != HTTP_REPLIED) return outcome;
    atomic_store(&s->has_replied, true);
    if (x->http.status >= 300)
        (void)s3_xml_text(buf_bytes(x->http.reply), "Code", x->code, sizeof x->code);
    return HTTP_REPLIED;
}

static enum http_outcome attempt(struct s3_store *s, struct exchange *x, struct object_error *error)
{
    enum http_outcome outcome = call_signed(s, x, error);
    if (rejects_keys(x) && s3_credentials_reject(s->credentials, &x->keys))
        outcome = call_signed(s, x, error);
    if (outcome != HTTP_REPLIED || !is_transient(x)) return outcome;
    (void)unexpected_reply(s, x, error);
    return HTTP_TRANSIENT;
}

/* Returns true if a request that has failed since `failed_at` may be tried again. */
static bool may_retry(struct s3_store *s, uint64_t failed_at, const struct object_error *error)
{
    uint64_t now = monotonic_ns(), failing_ms = (now - failed_at) / 1000000;
    bool may = failing_ms <= (s->has_replied ? s->retry_ms : RETRY_FIRST_CONTACT_MS);
    if (!s->report_retry) return may;
    if (!may) s->has_given_up = true;
    if (s->has_given_up) return false;
    uint64_t reported_at = s->reported_at;
    if (failing_ms > RETRY_FIRST_CONTACT_MS &&
        now > reported_at + REPORT_INTERVAL_MS * 1000000ull &&
        atomic_compare_exchange_strong(&s->reported_at, &reported_at, now))
        s->report_retry(error->text);
    return true;
}

/* Sends the request for the object `name`, or for the bucket if that is NULL, and retries transient
 * errors. Returns OBJECT_DONE if there is a reply for the caller to interpret. */
static enum object_status send_request(struct s3_store *s, const char *name, struct exchange *x,
                                       struct object_error *error)
{
    const struct s3_request *r = &x->request;
    SCOPED_BUF url = {0};
    buf_printf(&url, "%s%s%s", s->scheme, s->host, s->bucket_path);
    if (name)
        buf_printf(&url, "/%s%s%s%s%c", s->prefix, name, r->query ? "?" : "",
                   r->query ? r->query : "", 0);
    else
        buf_printf(&url, "%s?%s%c", *s->bucket_path ? "" : "/", r->query, 0);
    x->http.method = r->method;
    x->http.url = (const char *)url.data;
    x->http.body = r->body;
    enum http_outcome outcome = attempt(s, x, error);
    /* The time counts from the first failure, so that a timeout is also retried. */
    uint64_t failed_at = monotonic_ns();
    for (uint64_t pause_ms = BACKOFF_FIRST_MS; outcome == HTTP_TRANSIENT;) {
        if (!may_retry(s, failed_at, error)) break;
        back_off(s, pause_ms);
        if (pause_ms < BACKOFF_MAX_MS) pause_ms *= 2;
        outcome = attempt(s, x, error);
    }
    if (outcome == HTTP_TOO_LARGE) return OBJECT_TOO_LARGE;
    if (outcome == HTTP_CANCELLED) return OBJECT_CANCELLED;
    return outcome == HTTP_REPLIED ? OBJECT_DONE : OBJECT_FAILED;
}

static enum object_status put_once(struct s3_store *s, const char *name, struct bytes data,
                                   bool if_absent, struct object_error *error)
{
    SCOPED_BUF reply = {0};
    struct exchange x = {{.method = "PUT", .body = data, .if_absent = if_absent},
                         {.reply_size_max = SMALL_REPLY_BYTES_MAX, .reply = &reply}};
    enum object_status result = send_request(s, name, &x, error);
    if (result == OBJECT_DONE && if_absent && x.http.status == 412)
        result = OBJECT_EXISTS;
    else if (result == OBJECT_TOO_LARGE ||
             (result == OBJECT_DONE && (x.http.status != 200 || !x.http.has_etag)))
        result = unexpected_reply(s, &x, error);
    return result;
}

/* Some servers ignore If-None-Match, which would let two coordinators overwrite each other's index.
 * The first put-if-absent therefore proves that the server rejects a second put of one name. It
 * uses an object of its own, which no listing reports, so that the test overwrites nothing. */
static enum object_status check_conditional_put(struct s3_store *s, struct object_error *error)
{
    for (int i = 0; i < 2 && !atomic_load(&s->honours_if_absent); i++) {
        enum object_status result = put_once(s, ".synod-probe", BYTES("synod\n"), true, error);
        if (result == OBJECT_EXISTS)
            atomic_store(&s->honours_if_absent, true);
        else if (result != OBJECT_DONE)
            return result;
    }
    if (atomic_load(&s->honours_if_absent)) return OBJECT_DONE;
    return object_fail(error, "the S3 server ignores If-None-Match, so backups would not be safe; "
                              "use a server that supports conditional writes");
}

static enum object_status s3_put(struct object_store *store, const char *name, struct bytes data,
                                 bool if_absent, struct object_error *error)
{
    struct s3_store *s = (struct s3_store *)store;
    enum object_status result = if_absent ? check_conditional_put(s, error) : OBJECT_DONE;
    return result == OBJECT_DONE ? put_once(s, name, data, if_absent, error) : result;
}

static enum object_status s3_get(struct object_store *store, const char *name, size_t size_max,
                                 struct buf *out, struct object_error *error)
{
    struct s3_store *s = (struct s3_store *)store;
    struct exchange x = {{.method = "GET"}, {.reply_size_max = size_max, .reply = out}};
    enum object_status result = send_request(s, name, &x, error);
    if (result != OBJECT_DONE || (x.http.status == 200 && x.http.has_etag)) return result;
    return strcmp(x.code, "NoSuchKey") == 0 ? OBJECT_NOT_FOUND : unexpected_reply(s, &x, error);
}

/* Deletes one version, or with NULL the object. With versioning, that only hides it. */
static enum object_status send_delete(struct s3_store *s, const char *name, const char *version,
                                      struct object_error *error)
{
    SCOPED_BUF reply = {0}, query = {0};
    buf_printf(&query, "versionId=");
    s3_append_encoded(&query, bytes_str(version ? version : ""));
    buf_u8(&query, 0);
    struct exchange x = {{.method = "DELETE", .query = version ? (const char *)query.data : NULL},
                         {.reply_size_max = SMALL_REPLY_BYTES_MAX, .reply = &reply}};
    enum object_status result = send_request(s, name, &x, error);
    bool deleted = x.http.status == 204 || (x.http.status == 200 && !reply.size) ||
                   strcmp(x.code, "NoSuchKey") == 0;
    if (!version && *x.http.version_id) note_versions(s, OBJECT_VERSIONS_KEPT);
    /* The permission is missing, or the version is locked. MinIO reports that with 400. */
    if (result == OBJECT_DONE && version && (x.http.status == 403 || x.http.status == 400))
        return OBJECT_EXISTS;
    if (result == OBJECT_TOO_LARGE || (result == OBJECT_DONE && !deleted))
        result = unexpected_reply(s, &x, error);
    return result;
}

/* Deleting the current version uncovers the one before. Returns OBJECT_EXISTS if one stays. */
static enum object_status remove_versions(struct s3_store *s, const char *name,
                                          struct object_error *error)
{
    SCOPED_BUF reply = {0};
    for (int i = 0; i < VERSIONS_MAX; i++) {
        struct exchange x = {{.method = "GET", .first_byte = true},
                             {.reply_size_max = SMALL_REPLY_BYTES_MAX, .reply = &reply}};
        enum object_status result = send_request(s, name, &x, error);
        if (result != OBJECT_DONE && result != OBJECT_TOO_LARGE) return result;
        if (strcmp(x.code, "NoSuchKey") == 0) return OBJECT_DONE;
        /* An object from before the versioning has the id "null", which a server may omit. */
        result = send_delete(s, name, *x.http.version_id ? x.http.version_id : "null", error);
        if (result != OBJECT_DONE) return result;
        note_versions(s, OBJECT_VERSIONS_DELETED);
    }
    return OBJECT_EXISTS;
}

/* The mark tells other processes that a delete has left versions, which no listing shows them. */
#define HIDDEN_VERSIONS_MARK ".synod-hidden-versions"

static enum object_status read_mark(struct s3_store *s, struct object_error *error)
{
    SCOPED_BUF text = {};
    if (s->store.versions == OBJECT_VERSIONS_KEPT) return OBJECT_DONE;
    enum object_status result =
        s3_get(&s->store, HIDDEN_VERSIONS_MARK, SMALL_REPLY_BYTES_MAX, &text, error);
    if (result != OBJECT_DONE) return result == OBJECT_NOT_FOUND ? OBJECT_DONE : result;
    s->has_mark = true;
    note_versions(s, OBJECT_VERSIONS_KEPT);
    return OBJECT_DONE;
}

static enum object_status write_mark(struct s3_store *s, struct object_error *error)
{
    if (s->store.versions != OBJECT_VERSIONS_KEPT || s->has_mark) return OBJECT_DONE;
    enum object_status result = put_once(s, HIDDEN_VERSIONS_MARK, BYTES("synod\n"), false, error);
    if (result == OBJECT_DONE) s->has_mark = true;
    return result;
}

static enum object_status s3_remove(struct object_store *store, const char *name,
                                    struct object_error *error)
{
    struct s3_store *s = (struct s3_store *)store;
    bool has_versions = store->versions != OBJECT_VERSIONS_NONE;
    enum object_status result = has_versions ? read_mark(s, error) : OBJECT_DONE;
    if (result == OBJECT_DONE)
        result = has_versions ? remove_versions(s, name, error) : send_delete(s, name, NULL, error);
    bool must_hide = result == OBJECT_EXISTS;
    if (must_hide) note_versions(s, OBJECT_VERSIONS_KEPT);
    if (must_hide || result == OBJECT_DONE) result = write_mark(s, error);
    return must_hide && result == OBJECT_DONE ? send_delete(s, name, NULL, error) : result;
}

/* ---- listing ---- */

struct pager {
    const struct object_listing *listing;
    char token[TOKEN_SIZE]; /* names the next page; "" for the first */
    char last[2][KEY_SIZE]; /* the last object and the last folder that were reported */
    bool done;
};

static void append_key_parameter(struct s3_store *s, struct buf *query, const char *parameter,
                                 const char *name)
{
    buf_printf(query, "&%s=", parameter);
    s3_append_encoded(query, bytes_str(s->prefix));
    s3_append_encoded(query, bytes_str(name));
}

static void format_query(struct s3_store *s, const struct pager *p, struct buf *query)
{
    if (*p->token) {
        buf_printf(query, "continuation-token=");
        s3_append_encoded(query, bytes_str(p->token));
        buf_u8(query, '&');
    }
    buf_printf(query, "delimiter=%%2F&list-type=2");
    append_key_parameter(s, query, "prefix", p->listing->prefix);
    /* MinIO rejects a start-after that does not begin with the prefix. */
    const char *after = p->listing->after;
    if (!*p->token && after && bytes_starts_with(bytes_str(after), p->listing->prefix))
        append_key_parameter(s, query, "start-after", after);
    buf_u8(query, 0);
}

/* Returns the name within the store of a listed key, or NULL if synod cannot have written it. */
static const char *name_of_key(struct s3_store *s, char *key, bool folder)
{
    size_t size = strlen(key), prefix_size = strlen(s->prefix);
    if (size <= prefix_size || strncmp(key, s->prefix, prefix_size) != 0) return NULL;
    if (folder != (key[size - 1] == '/')) return NULL;
    if (folder) key[size - 1] = 0;
    bool valid = object_name_is_valid(key + prefix_size);
    if (folder) key[size - 1] = '/';
    return valid ? key + prefix_size : NULL;
}

/* Reports the page's objects or its subfolders. Returns false if the page is malformed. */
static bool report_entries(struct s3_store *s, struct pager *p, struct bytes page, bool folders)
{
    struct bytes element;
    while (!p->done && s3_xml_next(&page, folders ? "CommonPrefixes" : "Contents", &element)) {
        char key[KEY_SIZE], size_text[24];
        int64_t size = 0;
        if (!s3_xml_text(element, folders ? "Prefix" : "Key", key, sizeof key)) continue;
        const char *name = name_of_key(s, key, folders);
        if (!name || !object_listing_includes(p->listing, name)) continue;
        int order = strcmp(name, p->last[folders]);
        if (order == 0) continue;
        if (order < 0 && !folders) return false;
        if (!folders && (!s3_xml_text(element, "Size", size_text, sizeof size_text) ||
                         !bytes_to_i64(bytes_str(size_text), &size) || size < 0))
            return false;
        snprintf(p->last[folders], KEY_SIZE, "%s", name);
        p->done = !p->listing->each(p->listing->ctx, &(struct object_entry){name, (uint64_t)size});
    }
    return true;
}

/* Returns false if the reply is not a complete page that advances the listing. */
static bool read_page(struct s3_store *s, struct pager *p, struct bytes reply)
{
    struct bytes page;
    char truncated[8], token[TOKEN_SIZE];
    if (!s3_xml_next(&reply, "ListBucketResult", &page) ||
        !s3_xml_text(page, "IsTruncated", truncated, sizeof truncated) ||
        !report_entries(s, p, page, false) || !report_entries(s, p, page, true))
        return false;
    if (strcmp(truncated, "false") == 0) p->done = true;
    if (p->done) return true;
    if (!s3_xml_text(page, "NextContinuationToken", token, sizeof token) || !*token ||
        strcmp(token, p->token) == 0)
        return false;
    memcpy(p->token, token, sizeof token);
    return true;
}

static enum object_status s3_list(struct object_store *store, const struct object_listing *listing,
                                  struct object_error *error)
{
    struct s3_store *s = (struct s3_store *)store;
    struct pager p = {listing};
    SCOPED_BUF query = {0}, reply = {0};
    enum object_status result = OBJECT_DONE;
    while (result == OBJECT_DONE && !p.done) {
        buf_clear(&query);
        format_query(s, &p, &query);
        struct exchange x = {{.method = "GET", .query = (const char *)query.data},
                             {.reply_size_max = PAGE_BYTES_MAX, .reply = &reply}};
        result = send_request(s, NULL, &x, error);
        if (result == OBJECT_DONE && x.http.status != 200)
            result = unexpected_reply(s, &x, error);
        else if (result == OBJECT_TOO_LARGE ||
                 (result == OBJECT_DONE && !read_page(s, &p, buf_bytes(&reply))))
            result = object_fail(error,
                                 "%s sent a malformed or unsorted listing; check that the endpoint "
                                 "is an S3 server",
                                 s->host);
    }
    /* Another process may have hidden the objects that the listing lacks. */
    bool checks = store->versions || listing->checks_versions;
    return result == OBJECT_DONE && checks ? read_mark(s, error) : result;
}

/* ---- configuration ---- */

static bool consists_of(const char *text, const char *characters)
{
    return text[strspn(text, characters)] == 0;
}

static bool read_region(struct s3_store *s, const struct target_options *o,
                        struct object_error *error)
{
    const char *region = o->s3_region, *profile = o->s3_profile;
    if (profile && (!*profile || strlen(profile) > 64 || !consists_of(profile, ALPHANUMERIC "_"))) {
        object_fail(error, "the S3 profile must have 1 to 64 letters, digits and '_'");
        return false;
    }
    if (!region) region = s3_variable(profile, "AWS_REGION", "AWS_DEFAULT_REGION");
    if (!region) region = "us-east-1";
    snprintf(s->region, sizeof s->region, "%s", region);
    if (strlen(region) < sizeof s->region && consists_of(region, ALPHANUMERIC "-_")) return true;
    object_fail(error,
                "AWS_REGION or the S3 region is not the name of a region, such as us-east-1");
    return false;
}

/* Neither this error nor the next quotes the URL, which might contain a password. */
static bool parse_target(struct s3_store *s, const char *target, struct object_error *error)
{
    const char *bucket = target + strlen("s3://");
    int bucket_size = (int)strspn(bucket, ALPHANUMERIC "-_.");
    const char *prefix = bucket + bucket_size + (bucket[bucket_size] == '/');
    size_t prefix_size = strlen(prefix);
    if (prefix_size && prefix[prefix_size - 1] == '/') prefix_size--;
    snprintf(s->prefix, sizeof s->prefix, "%.*s", (int)prefix_size, prefix);
    if (!bucket_size || bucket_size >= BUCKET_SIZE || *bucket == '.' ||
        (*prefix && (prefix[-1] != '/' || !object_name_is_valid(s->prefix)))) {
        object_fail(error,
                    "the backup target must have the form s3://BUCKET or s3://BUCKET/PREFIX, with "
                    "only letters, digits, '-', '_' and '.' between the slashes, and a prefix of "
                    "fewer than %d bytes",
                    OBJECT_NAME_MAX);
        return false;
    }
    snprintf(s->bucket_path, sizeof s->bucket_path, "/%.*s", bucket_size, bucket);
    snprintf(s->location, sizeof s->location, "s3:/%s%s%s", s->bucket_path, *prefix ? "/" : "",
             s->prefix);
    if (*prefix) strcat(s->prefix, "/");
    return true;
}

/* AWS prefers the bucket in the host name, but its certificates do not cover names with dots. */
static void use_aws_endpoint(struct s3_store *s)
{
    const char *region = s->region;
    bool in_host = consists_of(s->bucket_path + 1, "abcdefghijklmnopqrstuvwxyz0123456789-");
    s->scheme = "https://";
    snprintf(s->host, sizeof s->host, "%s%ss3.%s.amazonaws.com%s",
             in_host ? s->bucket_path + 1 : "", in_host ? "." : "", region,
             strncmp(region, "cn-", 3) == 0 ? ".cn" : "");
    if (in_host) *s->bucket_path = 0;
}

/* Returns false unless the URL consists of a scheme, a host and perhaps a port. */
static bool split_url(const char *url, const char **scheme, char host[HOST_SIZE])
{
    *scheme = bytes_starts_with(bytes_str(url), "http://") ? "http://" : "https://";
    if (!bytes_starts_with(bytes_str(url), *scheme)) return false;
    url += strlen(*scheme);
    size_t size = strspn(url, ALPHANUMERIC "-_.:[]");
    snprintf(host, HOST_SIZE, "%.*s", (int)size, url);
    return size && size < HOST_SIZE && consists_of(url + size, "/");
}

static bool parse_endpoint(struct s3_store *s, const struct target_options *o,
                           struct object_error *error)
{
    const char *url = o->s3_endpoint;
    if (!url) url = s3_variable(o->s3_profile, "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL");
    if (!url) {
        use_aws_endpoint(s);
        return true;
    }
    if (split_url(url, &s->scheme, s->host)) return true;
    object_fail(error, "the S3 endpoint must have the form https://HOST[:PORT] or "
                       "http://HOST[:PORT], without a user, a bucket or a path");
    return false;
}

/* As in the AWS tools, an endpoint for S3 alone does not receive the web identity token. */
static bool parse_sts_endpoint(struct s3_store *s, const char *profile, struct object_error *error)
{
    const char *url = s3_variable(profile, "AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"),
               *scheme = "https://";
    char host[HOST_SIZE];
    snprintf(host, sizeof host, "sts.%s.amazonaws.com%s", s->region,
             strncmp(s->region, "cn-", 3) == 0 ? ".cn" : "");
    if (url && s3_variable(profile, "AWS_WEB_IDENTITY_TOKEN_FILE", NULL) &&
        !split_url(url, &scheme, host)) {
        object_fail(error, "AWS_ENDPOINT_URL_STS must have the form https://HOST[:PORT] or "
                           "http://HOST[:PORT], without a user or a path");
        return false;
    }
    snprintf(s->sts_url, sizeof s->sts_url, "%s%s/", scheme, host);
    return true;
}

static void s3_close(struct object_store *store)
{
    struct s3_store *s = (struct s3_store *)store;
    http_client_free(s->http);
    s3_credentials_free(s->credentials);
    mem_free(s->ca_file);
    mem_free(s);
}

struct object_store *object_s3_open(const struct target_options *o, struct object_error *error)
{
    static const struct object_store_ops ops = {s3_put, s3_get, s3_list, s3_remove, s3_close};
    struct s3_store *s = mem_zalloc(sizeof *s);
    s->store.ops = &ops;
    s->store.location = s->location;
    s->retry_ms = o->retry_ms ? o->retry_ms : RETRY_DEFAULT_MS;
    s->report_retry = o->report_retry;
    const char *ca_file = s3_variable(o->s3_profile, "AWS_CA_BUNDLE", NULL);
    s->ca_file = ca_file ? mem_strdup(ca_file) : NULL;
    uint32_t stall_s = o->stall_timeout_s ? o->stall_timeout_s : STALL_TIMEOUT_DEFAULT_S;
    struct s3_credentials_options credentials = {.sts_url = s->sts_url,
                                                 .command_timeout_ms = 2 * stall_s * 1000,
                                                 .cancelled = &s->store.cancelled,
                                                 .profile = o->s3_profile};
    if (parse_target(s, o->target, error) && read_region(s, o, error) &&
        (s->credentials = s3_credentials_new(&credentials, error)) && parse_endpoint(s, o, error) &&
        parse_sts_endpoint(s, o->s3_profile, error)) {
        snprintf(s->signing, sizeof s->signing, "aws:amz:%s:s3", s->region);
        struct http_client_options http = {.ca_file = s->ca_file,
                                           .stall_timeout_s = stall_s,
                                           .cancelled = &s->store.cancelled,
                                           .ca_option = "AWS_CA_BUNDLE"};
        s->http = http_client_new(&http, error);
    }
    if (s->http) return &s->store;
    s3_close(&s->store);
    return NULL;
}
