#include "object_store/http_client.h"
#include "base/mem.h"

#define CURL_DISABLE_TYPECHECK /* Its macros do not work with function pointers. */
#include <curl/curl.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <strings.h>

enum {
    IDLE_SESSIONS_MAX = 64, /* as many as a restore uses */
    ERROR_BODY_BYTES_MAX = 8192,
    CANCEL_CHECK_MS = 50,
    CONNECT_TIMEOUT_S = 5,
    STALL_BYTES_PER_S = 1024,
    LIBCURL_VERSION_MIN = 0x075800, /* 7.88; older versions do not sign all that S3 requires */
};

/* clang-format off */
#define LIBCURL_FUNCTIONS(F)                                                                       \
    F(global_init) F(easy_init) F(easy_setopt) F(easy_getinfo) F(easy_reset) F(easy_cleanup)       \
    F(easy_strerror) F(multi_init) F(multi_add_handle) F(multi_perform) F(multi_poll)              \
    F(multi_info_read) F(multi_remove_handle) F(multi_cleanup) F(slist_append) F(slist_free_all) \
    F(version_info)
/* clang-format on */

struct libcurl {
#define DECLARE(name) __typeof__(&curl_##name) name;
    LIBCURL_FUNCTIONS(DECLARE)
#undef DECLARE
};

/* The handles that one request uses. The multi handle keeps the connection open afterwards. */
struct session {
    CURL *easy;
    CURLM *multi;
};

struct http_client {
    struct libcurl curl;
    struct http_client_options options;
    pthread_mutex_t mutex; /* protects the idle sessions */
    struct session idle[IDLE_SESSIONS_MAX];
    size_t idle_count;
};

struct transfer {
    const struct libcurl *curl;
    CURL *easy;
    struct http_call *call;
    bool too_large;
    char detail[CURL_ERROR_SIZE];
};

/* The library is never unloaded, because a resolver thread may outlive its request. */
static bool libcurl_load(struct libcurl *curl, struct object_error *error)
{
    void *library = dlopen("libcurl.so.4", RTLD_NOW | RTLD_LOCAL);
    bool found = library != NULL;
#define LOAD(name) found = found && (curl->name = dlsym(library, "curl_" #name));
    LIBCURL_FUNCTIONS(LOAD)
#undef LOAD
    const char *cause = found ? "its initialization failed" : dlerror();
    if (found && curl->version_info(CURLVERSION_NOW)->version_num < LIBCURL_VERSION_MIN)
        cause = "the installed version is older";
    else if (found && curl->global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK)
        return true;
    object_fail(
        error,
        "an HTTP request needs libcurl 7.88 or later, which cannot be loaded (%s); on Debian, "
        "install the packages libcurl4 and ca-certificates",
        cause);
    return false;
}

struct http_client *http_client_new(const struct http_client_options *options,
                                    struct object_error *error)
{
    struct libcurl curl;
    if (!libcurl_load(&curl, error)) return NULL;
    struct http_client *c = mem_zalloc(sizeof *c);
    c->curl = curl;
    c->options = *options;
    pthread_mutex_init(&c->mutex, NULL);
    return c;
}

static void session_free(struct http_client *c, struct session s)
{
    if (s.easy) c->curl.easy_cleanup(s.easy);
    if (s.multi) c->curl.multi_cleanup(s.multi);
}

void http_client_free(struct http_client *c)
{
    if (!c) return;
    for (size_t i = 0; i < c->idle_count; i++) session_free(c, c->idle[i]);
    pthread_mutex_destroy(&c->mutex);
    mem_free(c);
}

static struct session session_take(struct http_client *c)
{
    pthread_mutex_lock(&c->mutex);
    struct session s = c->idle_count ? c->idle[--c->idle_count] : (struct session){0};
    pthread_mutex_unlock(&c->mutex);
    return s.easy ? s : (struct session){c->curl.easy_init(), c->curl.multi_init()};
}

/* A session that failed is not reused, so that the retry resolves the name again. */
static void session_return(struct http_client *c, struct session s, bool reusable)
{
    if (reusable) c->curl.easy_reset(s.easy);
    pthread_mutex_lock(&c->mutex);
    reusable = reusable && c->idle_count < IDLE_SESSIONS_MAX;
    if (reusable) c->idle[c->idle_count++] = s;
    pthread_mutex_unlock(&c->mutex);
    if (!reusable) session_free(c, s);
}

static size_t on_body(char *data, size_t one, size_t size, void *ctx)
{
    struct transfer *t = ctx;
    struct http_call *call = t->call;
    (void)one;
    t->curl->easy_getinfo(t->easy, CURLINFO_RESPONSE_CODE, &call->status);
    size_t room =
        (call->status == 200 ? call->reply_size_max : ERROR_BODY_BYTES_MAX) - call->reply->size;
    t->too_large = size > room;
    if (call->status == 200 && !call->reply->size) {
        curl_off_t total = -1;
        t->curl->easy_getinfo(t->easy, CURLINFO_CONTENT_LENGTH_DOWNLOAD_T, &total);
        if (total > 0 && (uint64_t)total <= room) (void)buf_reserve(call->reply, (size_t)total);
    }
    buf_append(call->reply, data, t->too_large ? room : size);
    return t->too_large ? 0 : size;
}

static size_t on_header(char *data, size_t one, size_t size, void *ctx)
{
    struct http_call *call = ctx;
    char line[sizeof call->version_id + 32];
    (void)one;
    snprintf(line, sizeof line, "%.*s", (int)size, data);
    if (strncasecmp(line, "etag:", 5) == 0) call->has_etag = true;
    if (strncasecmp(line, "x-amz-bucket-region:", 20) == 0)
        (void)sscanf(line + 20, " %63[a-z0-9-]", call->bucket_region);
    if (strncasecmp(line, "x-amz-version-id:", 17) == 0)
        (void)sscanf(line + 17, " %1024[!-~]", call->version_id);
    return size;
}

static int on_socket(void *ctx, curl_socket_t socket, curlsocktype purpose)
{
    (void)ctx, (void)purpose;
    (void)fcntl(socket, F_SETFD, FD_CLOEXEC);
    return CURL_SOCKOPT_OK;
}

static void configure(struct http_client *c, struct transfer *t, struct curl_slist *headers)
{
    const struct http_call *call = t->call;
    long stall_s = c->options.stall_timeout_s;
#define SET(option, value) c->curl.easy_setopt(t->easy, option, value)
    SET(CURLOPT_URL, call->url);
    SET(CURLOPT_CUSTOMREQUEST, call->method);
    SET(CURLOPT_HTTPHEADER, headers);
    if (call->signing) {
        SET(CURLOPT_AWS_SIGV4, call->signing);
        SET(CURLOPT_USERNAME, call->access_key);
        SET(CURLOPT_PASSWORD, call->secret_key);
    }
    SET(CURLOPT_USERAGENT, "synod/" SYNOD_VERSION);
    SET(CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    SET(CURLOPT_NOSIGNAL, 1L);
    /* Without this, abandoning a request waits until its DNS lookup has ended. */
    SET(CURLOPT_QUICK_EXIT, 1L);
    SET(CURLOPT_CONNECTTIMEOUT, stall_s < CONNECT_TIMEOUT_S ? stall_s : (long)CONNECT_TIMEOUT_S);
    SET(CURLOPT_LOW_SPEED_LIMIT, (long)STALL_BYTES_PER_S);
    SET(CURLOPT_LOW_SPEED_TIME, stall_s);
    SET(CURLOPT_ERRORBUFFER, t->detail);
    SET(CURLOPT_WRITEFUNCTION, on_body);
    SET(CURLOPT_WRITEDATA, t);
    SET(CURLOPT_HEADERFUNCTION, on_header);
    SET(CURLOPT_HEADERDATA, call);
    SET(CURLOPT_SOCKOPTFUNCTION, on_socket);
    if (c->options.ca_file) {
        SET(CURLOPT_CAINFO, c->options.ca_file);
        SET(CURLOPT_CAPATH, (char *)NULL); /* The bundle replaces the system's certificates. */
    }
    if (strcmp(call->method, "PUT") == 0 || strcmp(call->method, "POST") == 0) {
        SET(CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)call->body.size);
        SET(CURLOPT_POSTFIELDS, call->body.size ? (const char *)call->body.data : "");
    }
#undef SET
}

/* Runs the transfer until it ends or is cancelled. curl_easy_perform would notice a cancellation
 * only once per second. */
static CURLcode perform(struct http_client *c, struct session s)
{
    int running = 1, queued;
    CURLMcode code = c->curl.multi_add_handle(s.multi, s.easy);
    while (code == CURLM_OK && running && !atomic_load(c->options.cancelled)) {
        code = c->curl.multi_perform(s.multi, &running);
        if (code == CURLM_OK && running)
            code = c->curl.multi_poll(s.multi, NULL, 0, CANCEL_CHECK_MS, NULL);
    }
    const CURLMsg *message = c->curl.multi_info_read(s.multi, &queued);
    CURLcode result = message ? message->data.result : CURLE_FAILED_INIT;
    c->curl.multi_remove_handle(s.multi, s.easy);
    return result;
}

static enum http_outcome outcome_of(struct http_client *c, const struct transfer *t, CURLcode code,
                                    struct object_error *error)
{
    if (code == CURLE_OK) return HTTP_REPLIED;
    if (t->too_large) return t->call->status == 200 ? HTTP_TOO_LARGE : HTTP_REPLIED;
    if (atomic_load(c->options.cancelled)) return HTTP_CANCELLED;
    bool certificate = code == CURLE_PEER_FAILED_VERIFICATION || code == CURLE_SSL_CACERT_BADFILE;
    const char *cause = *t->detail ? t->detail : c->curl.easy_strerror(code);
    if (certificate)
        object_fail(error, "%s; check the endpoint's name, and set %s to the certificate of its CA",
                    cause, c->options.ca_option);
    else
        object_fail(error, "%s; check the %sendpoint and the network", cause,
                    t->call->signing ? "S3 " : "");
    return certificate || code == CURLE_URL_MALFORMAT ? HTTP_PERMANENT : HTTP_TRANSIENT;
}

enum http_outcome http_client_call(struct http_client *c, struct http_call *call,
                                   struct object_error *error)
{
    struct session s = session_take(c);
    struct transfer t = {&c->curl, s.easy, call};
    struct curl_slist *headers = NULL;
    CURLcode code = s.easy && s.multi ? CURLE_OK : CURLE_OUT_OF_MEMORY;
    buf_clear(call->reply);
    call->status = 0;
    call->has_etag = false;
    call->bucket_region[0] = call->version_id[0] = 0;
    for (const char *line = call->headers; *line && code == CURLE_OK; line += strlen(line) + 1) {
        struct curl_slist *longer = c->curl.slist_append(headers, line);
        if (longer)
            headers = longer;
        else
            code = CURLE_OUT_OF_MEMORY;
    }
    if (code == CURLE_OK) {
        configure(c, &t, headers);
        code = perform(c, s);
        c->curl.easy_getinfo(s.easy, CURLINFO_RESPONSE_CODE, &call->status);
    }
    enum http_outcome outcome = outcome_of(c, &t, code, error);
    session_return(c, s, code == CURLE_OK);
    c->curl.slist_free_all(headers);
    return outcome;
}
