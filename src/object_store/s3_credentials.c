#include "object_store/s3_credentials.h"

#include "object_store/s3_protocol.h"
#include "base/mem.h"
#include "base/input.h"
#include "crypto/aead.h"
#include "crypto/key_source.h"

#include <jansson.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define COMMAND_VARIABLE "SYNOD_S3_CREDENTIAL_COMMAND"

enum {
    PAUSE_MIN_MS = 1000, /* between two fetches, so that a broken source is not flooded */
    PAUSE_MAX_MS = 60000,
    CANCEL_CHECK_MS = 20,
    STS_REPLY_BYTES_MAX = 64 << 10,
};

struct s3_credentials {
    struct s3_credentials_options options;
    char *command, *token_file; /* at most one is set */
    char *role_arn, *session_name;

    pthread_mutex_t mutex; /* protects the fields below, and is not held during a fetch */
    struct s3_keys keys;
    bool fetching;
    /* All times are on CLOCK_BOOTTIME, so a step of the wall clock does not move them. */
    int64_t expires_ms, renew_ms;
    int64_t reject_after_ms;
    enum http_outcome outcome; /* of the last fetch */
    struct object_error error;
};

/* The result of a fetch. */
struct grant {
    struct s3_keys keys;
    int64_t expires_s; /* Unix time; 0: never */
};

static int64_t clock_ms(clockid_t clock)
{
    struct timespec t;
    clock_gettime(clock, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

/* Copies `text`, which may be NULL. Returns false if it is too long or would break a header. */
static bool copy_key(const char *text, char *out, size_t out_size)
{
    if (!text) text = "";
    for (const char *c = text; *c; c++)
        if ((uint8_t)*c < ' ') return false;
    return (size_t)snprintf(out, out_size, "%s", text) < out_size;
}

/* ---- the command ---- */

static bool parse_command_output(const struct secret_text *text, struct grant *g)
{
    struct s3_keys *k = &g->keys;
    int version = 0;
    const char *access_key = NULL, *secret_key = NULL;
    json_t *token = json_null(), *expiration = json_null();
    json_t *root = json_loadb((const char *)text->data, text->size, 0, NULL);
    bool valid = root &&
                 json_unpack(root, "{s:i,s:s,s:s,s?o,s?o}", "Version", &version, "AccessKeyId",
                             &access_key, "SecretAccessKey", &secret_key, "SessionToken", &token,
                             "Expiration", &expiration) == 0 &&
                 version == 1 && *access_key && *secret_key &&
                 copy_key(access_key, k->access_key, sizeof k->access_key) &&
                 copy_key(secret_key, k->secret_key, sizeof k->secret_key) &&
                 (json_is_null(token) || json_is_string(token)) &&
                 copy_key(json_string_value(token), k->session_token, sizeof k->session_token);
    if (valid && !json_is_null(expiration))
        valid = json_is_string(expiration) &&
                s3_parse_time(json_string_value(expiration), &g->expires_s);
    json_decref(root);
    return valid;
}

/* The command's standard error is discarded, because it would put secrets into the node's log. */
static enum http_outcome run_command(const struct s3_credentials *c, struct secret_text *text,
                                     struct grant *g, struct object_error *error)
{
    struct secret_command command = {.name = COMMAND_VARIABLE,
                                     .line = c->command,
                                     .timeout_ms = c->options.command_timeout_ms,
                                     .discards_stderr = true,
                                     .cancelled = c->options.cancelled};
    if (!secret_command_run(&command, text, error->text, sizeof error->text)) return HTTP_PERMANENT;
    if (parse_command_output(text, g)) return HTTP_REPLIED;
    object_fail(error, COMMAND_VARIABLE
                " printed no valid credentials; it must print a JSON object with \"Version\": 1, "
                "AccessKeyId, SecretAccessKey and, for temporary ones, SessionToken and an "
                "Expiration such as 2030-01-31T12:00:00Z");
    return HTTP_PERMANENT;
}

/* ---- web identity ---- */

static void append_parameter(struct buf *form, const char *name, struct bytes value)
{
    buf_printf(form, "&%s=", name);
    s3_append_encoded(form, value);
}

static bool parse_sts_reply(struct bytes xml, struct grant *g)
{
    struct s3_keys *k = &g->keys;
    struct bytes in;
    char expiration[64];
    return s3_xml_next(&xml, "Credentials", &in) &&
           s3_xml_text(in, "AccessKeyId", k->access_key, sizeof k->access_key) &&
           s3_xml_text(in, "SecretAccessKey", k->secret_key, sizeof k->secret_key) &&
           s3_xml_text(in, "SessionToken", k->session_token, sizeof k->session_token) &&
           s3_xml_text(in, "Expiration", expiration, sizeof expiration) &&
           s3_parse_time(expiration, &g->expires_s) && *k->access_key && *k->secret_key;
}

static enum http_outcome sts_failed(const struct s3_credentials *c, const struct http_call *call,
                                    struct bytes token, struct object_error *error)
{
    char code[64], message[160];
    s3_quote_error(buf_bytes(call->reply), "Code", token, code, sizeof code);
    s3_quote_error(buf_bytes(call->reply), "Message", token, message, sizeof message);
    object_fail(error, "%s gave no credentials for the web identity: HTTP status %ld%s%s%s%s; %s",
                c->options.sts_url, call->status, *code ? " " : "", code, *message ? ": " : "",
                message,
                *code ? "check AWS_ROLE_ARN, and that the role trusts the token's issuer, audience "
                        "and subject"
                      : "set AWS_ENDPOINT_URL_STS to an STS server");
    bool transient = call->status >= 500 || call->status == 429 ||
                     strcmp(code, "IDPCommunicationError") == 0 || strcmp(code, "Throttling") == 0;
    return transient ? HTTP_TRANSIENT : HTTP_PERMANENT;
}

/* The request has no DurationSeconds, so that the role's default applies. */
static enum http_outcome exchange_token(const struct s3_credentials *c, struct http_client *http,
                                        struct bytes token, struct grant *g,
                                        struct object_error *error)
{
    struct buf form = {0}, reply = {0};
    struct object_error cause;
    buf_printf(&form, "Action=AssumeRoleWithWebIdentity&Version=2011-06-15");
    if (c->role_arn) append_parameter(&form, "RoleArn", bytes_str(c->role_arn));
    append_parameter(&form, "RoleSessionName",
                     bytes_str(c->session_name ? c->session_name : "synod"));
    append_parameter(&form, "WebIdentityToken", token);
    struct http_call call = {.method = "POST",
                             .url = c->options.sts_url,
                             .headers = "content-type: application/x-www-form-urlencoded\0",
                             .body = buf_bytes(&form),
                             .reply_size_max = STS_REPLY_BYTES_MAX,
                             .reply = &reply};
    enum http_outcome outcome = http_client_call(http, &call, &cause);
    if (outcome == HTTP_TRANSIENT || outcome == HTTP_PERMANENT)
        object_fail(error, "cannot exchange the web identity at %s (AWS_ENDPOINT_URL_STS): %s",
                    c->options.sts_url, cause.text);
    else if (outcome == HTTP_TOO_LARGE ||
             (outcome == HTTP_REPLIED &&
              (call.status != 200 || !parse_sts_reply(buf_bytes(&reply), g))))
        outcome = sts_failed(c, &call, token, error);
    buf_deinit(&form), buf_deinit(&reply);
    return outcome;
}

/* The file is read each time, because Kubernetes replaces the token before it expires. */
static enum http_outcome assume_role(const struct s3_credentials *c, struct http_client *http,
                                     struct secret_text *text, struct grant *g,
                                     struct object_error *error)
{
    int failed = secret_file_read(c->token_file, text, NULL);
    while (text->size && text->data[text->size - 1] <= ' ') text->size--;
    if (!failed && text->size)
        return exchange_token(c, http, bytes_of(text->data, text->size), g, error);
    object_fail(error, "cannot read the web identity token: %s; check AWS_WEB_IDENTITY_TOKEN_FILE",
                failed ? input_error(failed) : "the file is empty");
    return HTTP_TRANSIENT;
}

/* ---- renewing ---- */

static int64_t clamp_pause(int64_t ms)
{
    return ms < PAUSE_MIN_MS ? PAUSE_MIN_MS : ms > PAUSE_MAX_MS ? PAUSE_MAX_MS : ms;
}

/* Keys that have expired by this machine's clock are still tried, because it may be ahead. */
static void adopt(struct s3_credentials *c, const struct grant *g, int64_t now_ms)
{
    uint64_t serial = c->keys.serial + 1;
    int64_t lifetime_ms = g->expires_s * 1000 - clock_ms(CLOCK_REALTIME);
    if (lifetime_ms < 2 * PAUSE_MIN_MS) lifetime_ms = 2 * PAUSE_MIN_MS;
    c->keys = g->keys;
    c->keys.serial = serial;
    c->expires_ms = g->expires_s ? now_ms + lifetime_ms : INT64_MAX;
    c->renew_ms = g->expires_s ? now_ms + lifetime_ms / 2 : INT64_MAX;
}

/* Called with the mutex held, and releases it meanwhile. */
static void fetch(struct s3_credentials *c, struct http_client *http)
{
    struct object_error error = {0};
    struct secret_text *text = mem_zalloc(sizeof *text);
    struct grant *g = mem_zalloc(sizeof *g);
    c->fetching = true;
    pthread_mutex_unlock(&c->mutex);
    enum http_outcome outcome =
        c->command ? run_command(c, text, g, &error) : assume_role(c, http, text, g, &error);
    pthread_mutex_lock(&c->mutex);
    int64_t now_ms = clock_ms(CLOCK_BOOTTIME);
    c->fetching = false;
    c->outcome = outcome;
    c->error = error;
    if (outcome == HTTP_REPLIED)
        adopt(c, g, now_ms);
    else
        c->renew_ms = now_ms + clamp_pause((c->expires_ms - now_ms) / 4);
    crypto_erase(text, sizeof *text), crypto_erase(g, sizeof *g);
    mem_free(text), mem_free(g);
}

/* One thread fetches. The others use the old keys meanwhile, or wait if those have expired. */
enum http_outcome s3_credentials_get(struct s3_credentials *c, struct http_client *http,
                                     struct s3_keys *keys, struct object_error *error)
{
    pthread_mutex_lock(&c->mutex);
    while (c->fetching && clock_ms(CLOCK_BOOTTIME) >= c->expires_ms &&
           !atomic_load(c->options.cancelled)) {
        pthread_mutex_unlock(&c->mutex);
        nanosleep(&(struct timespec){.tv_nsec = CANCEL_CHECK_MS * 1000000}, NULL);
        pthread_mutex_lock(&c->mutex);
    }
    if (!c->fetching && clock_ms(CLOCK_BOOTTIME) >= c->renew_ms) fetch(c, http);
    enum http_outcome outcome =
        clock_ms(CLOCK_BOOTTIME) < c->expires_ms ? HTTP_REPLIED : c->outcome;
    if (atomic_load(c->options.cancelled)) outcome = HTTP_CANCELLED;
    if (outcome == HTTP_REPLIED)
        *keys = c->keys;
    else
        *error = c->error;
    pthread_mutex_unlock(&c->mutex);
    return outcome;
}

bool s3_credentials_reject(struct s3_credentials *c, const struct s3_keys *keys)
{
    if (!c->command && !c->token_file) return false;
    pthread_mutex_lock(&c->mutex);
    int64_t now_ms = clock_ms(CLOCK_BOOTTIME);
    if (keys->serial == c->keys.serial && c->expires_ms && now_ms >= c->reject_after_ms) {
        c->expires_ms = c->renew_ms = 0;
        c->reject_after_ms = now_ms + PAUSE_MIN_MS;
    }
    bool changed = keys->serial != c->keys.serial || !c->expires_ms;
    pthread_mutex_unlock(&c->mutex);
    return changed;
}

const char *s3_credentials_remedy(const struct s3_credentials *c)
{
    if (c->command) return "check the credentials that " COMMAND_VARIABLE " prints";
    return c->token_file ? "check that the STS server issues credentials for this S3 server" : NULL;
}

/* ---- configuration ---- */

const char *s3_variable(const char *profile, const char *name, const char *fallback_name)
{
    char full[128];
    (void)snprintf(full, sizeof full, "%.64s%s%s", profile ? profile : "", profile ? "_" : "",
                   name);
    const char *value = getenv(full);
    if (value && *value) return value;
    return fallback_name ? s3_variable(profile, fallback_name, NULL) : NULL;
}

static char *copy_variable(const struct s3_credentials *c, const char *name)
{
    const char *value = s3_variable(c->options.profile, name, NULL);
    return value ? mem_strdup(value) : NULL;
}

static bool read_key(const char *profile, const char *name, bool required, char *out,
                     size_t out_size, struct object_error *error)
{
    if (!copy_key(s3_variable(profile, name, NULL), out, out_size))
        object_fail(error, "%s is too long, or contains a line break or another control character",
                    name);
    else if (required && !*out && profile)
        object_fail(error, "the S3 profile %s has no credentials, because %s_%s is not set",
                    profile, profile, name);
    else if (required && !*out)
        object_fail(error,
                    "an S3 target needs credentials, but %s is not set; set AWS_ACCESS_KEY_ID and "
                    "AWS_SECRET_ACCESS_KEY, or AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN, "
                    "or " COMMAND_VARIABLE,
                    name);
    else
        return true;
    return false;
}

static bool read_fixed_keys(struct s3_credentials *c, struct object_error *error)
{
    struct s3_keys *k = &c->keys;
    c->expires_ms = c->renew_ms = INT64_MAX;
    return read_key(c->options.profile, "AWS_ACCESS_KEY_ID", true, k->access_key,
                    sizeof k->access_key, error) &&
           read_key(c->options.profile, "AWS_SECRET_ACCESS_KEY", true, k->secret_key,
                    sizeof k->secret_key, error) &&
           read_key(c->options.profile, "AWS_SESSION_TOKEN", false, k->session_token,
                    sizeof k->session_token, error);
}

struct s3_credentials *s3_credentials_new(const struct s3_credentials_options *options,
                                          struct object_error *error)
{
    struct s3_credentials *c = mem_zalloc(sizeof *c);
    const char *access_key = s3_variable(options->profile, "AWS_ACCESS_KEY_ID", NULL);
    pthread_mutex_init(&c->mutex, NULL);
    c->options = *options;
    c->command = copy_variable(c, COMMAND_VARIABLE);
    if (!c->command && !access_key) c->token_file = copy_variable(c, "AWS_WEB_IDENTITY_TOKEN_FILE");
    c->role_arn = copy_variable(c, "AWS_ROLE_ARN");
    c->session_name = copy_variable(c, "AWS_ROLE_SESSION_NAME");
    if (c->command || c->token_file || read_fixed_keys(c, error)) return c;
    s3_credentials_free(c);
    return NULL;
}

void s3_credentials_free(struct s3_credentials *c)
{
    if (!c) return;
    pthread_mutex_destroy(&c->mutex);
    mem_free(c->command), mem_free(c->token_file);
    mem_free(c->role_arn), mem_free(c->session_name);
    crypto_erase(c, sizeof *c);
    mem_free(c);
}
