/* The source's URL, connections and INFO. Discovery is in source_layout.c. */
#include "ext/transfer/migrate/source.h"

#include "base/hash.h"
#include "base/input.h"
#include "cli/terminal.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define DEFAULT_PORT 6379

bool source_fail(char error[SOURCE_ERROR_MAX], const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(error, SOURCE_ERROR_MAX, format, args);
    va_end(args);
    /* The message may quote the source, which is not trusted with the terminal. */
    terminal_clean_line(error);
    return false;
}

bool source_call_failed(const struct client *c, const struct client_reply *r, const char *action,
                        char error[SOURCE_ERROR_MAX])
{
    if (r && r->type == CLIENT_ERROR)
        return source_fail(error, "cannot %s: %.*s", action, (int)r->text.size,
                           (const char *)r->text.data);
    return source_fail(error, "cannot %s: %s", action,
                       r ? "the reply has an unexpected form" : client_error(c));
}

void source_copy_text(char *out, size_t out_size, struct bytes text)
{
    size_t size = text.size < out_size ? text.size : out_size - 1;
    if (size) memcpy(out, text.data, size);
    out[size] = 0;
}

bool source_join_address(struct bytes host, int64_t port, char out[OPTION_ADDRESS_MAX])
{
    if (!host.size || host.size > 255 || port < 1 || port > UINT16_MAX) return false;
    for (size_t i = 0; i < host.size; i++)
        if (!isgraph(host.data[i])) return false; /* Messages quote addresses as they are. */
    (void)snprintf(out, OPTION_ADDRESS_MAX,
                   memchr(host.data, ':', host.size) ? "[%.*s]:%u" : "%.*s:%u", (int)host.size,
                   (const char *)host.data, (unsigned)port);
    return true;
}

/* ---- the URL ---- */

/* Copies the text from `at` to `end` and decodes its %XX escapes. */
static bool unescape(const char *at, const char *end, char *out, size_t out_size)
{
    size_t size = 0;
    for (; at < end; at++) {
        char c = *at;
        if (c == '%') {
            if (end - at < 3 || !isxdigit((uint8_t)at[1]) || !isxdigit((uint8_t)at[2]))
                return false;
            c = (char)strtol((char[]){at[1], at[2], 0}, NULL, 16);
            at += 2;
        }
        if (!c || size + 1 == out_size) return false;
        out[size++] = c;
    }
    out[size] = 0;
    return true;
}

/* As in redis-cli, credentials without a colon are a password. */
static bool take_credentials(struct source *s, char *at, char *end)
{
    char *colon = memchr(at, ':', (size_t)(end - at)), *password = colon ? colon + 1 : at;
    bool good = unescape(at, colon ? colon : at, s->user, sizeof s->user) &&
                unescape(password, end, s->password, sizeof s->password);
    memset(password, '*', (size_t)(end - password));
    return good;
}

static bool take_host(struct source *s, const char *at, size_t size)
{
    char host[256], *address = s->host[s->hosts];
    uint16_t port;
    if (s->hosts == SOURCE_HOSTS_MAX || !size || size > OPTION_ADDRESS_MAX - 8) return false;
    source_copy_text(address, OPTION_ADDRESS_MAX, bytes_of(at, size));
    if (at[size - 1] == ']' || !memchr(at, ':', size))
        (void)snprintf(address + size, OPTION_ADDRESS_MAX - size, ":%d", DEFAULT_PORT);
    s->hosts++;
    return address_split(address, host, sizeof host, &port);
}

/* The messages do not quote the URL, because a malformed one can have a password anywhere. */
static bool parse_url(struct source *s, char *url, char error[SOURCE_ERROR_MAX])
{
    s->tls = bytes_starts_with(bytes_str(url), "rediss://");
    if (!s->tls && !bytes_starts_with(bytes_str(url), "redis://"))
        return source_fail(error, "the source must be a URL such as redis://HOST:PORT, or "
                                  "rediss://HOST:PORT for TLS");
    char *at = strchr(url, ':') + 3, *sign = strrchr(at, '@');
    if (sign && !take_credentials(s, at, sign))
        return source_fail(error, "the URL's user or password is too long or has an invalid "
                                  "escape; write %% as %%25");
    if (sign) at = sign + 1;
    do {
        size_t size = strcspn(at, ",/?");
        if (!take_host(s, at, size))
            return source_fail(error,
                               "the URL must have 1 to %d addresses of the form "
                               "HOST[:PORT], separated by commas",
                               SOURCE_HOSTS_MAX);
        at += size;
    } while (*at == ',' && at++);
    if (*at == '/') at++;
    if (isdigit((uint8_t)*at))
        return source_fail(error, "the URL names a database, but a migration copies all "
                                  "databases; remove the number");
    if (!*at || (bytes_starts_with(bytes_str(at), "?master=") &&
                 unescape(at + 8, at + strlen(at), s->master_name, sizeof s->master_name)))
        return true;
    return source_fail(error, "only ?master=NAME may follow the addresses in the URL");
}

bool source_read_password(const char *path, char out[SOURCE_SECRET_MAX],
                          char error[SOURCE_ERROR_MAX])
{
    SCOPED_BUF text = {0};
    int result = input_read(path, SOURCE_SECRET_MAX - 1, &text);
    if (result && result != -EFBIG)
        return source_fail(error, "cannot read the password file %s: %s", path,
                           input_error(result));
    struct bytes password = input_trim(buf_bytes(&text));
    if (!password.size)
        return source_fail(error, "the password file %s must contain 1 to %d bytes", path,
                           SOURCE_SECRET_MAX - 1);
    source_copy_text(out, SOURCE_SECRET_MAX, password);
    return true;
}

static void default_from_variable(char *out, size_t out_size, const char *name)
{
    const char *value = client_variable(name);
    if (!*out && value) source_copy_text(out, out_size, bytes_str(value));
}

bool source_open(struct source *s, char *url, const struct source_options *options,
                 char error[SOURCE_ERROR_MAX])
{
    *s = (struct source){.options = *options};
    if (!parse_url(s, url, error)) return false;
    if (!s->tls && (options->cacert || options->cert || options->key))
        return source_fail(error, "certificates were given for a source without TLS; use a "
                                  "rediss:// URL");
    if (options->key && !options->cert)
        return source_fail(error, "--source-key needs --source-cert");
    if (options->password_file && !source_read_password(options->password_file, s->password, error))
        return false;
    default_from_variable(s->user, sizeof s->user, "SYNOD_SOURCE_USER");
    default_from_variable(s->password, sizeof s->password, "SYNOD_SOURCE_PASSWORD");
    strcpy(stpcpy(s->name, s->tls ? "rediss://" : "redis://"), s->host[0]);
    s->url_hash = hash64(bytes_str(s->master_name), 0);
    for (unsigned i = 0; i < s->hosts; i++)
        s->url_hash = hash64(bytes_str(s->host[i]), s->url_hash);
    return true;
}

/* ---- connections ---- */

struct client_login source_login(const struct source *s)
{
    return (struct client_login){
        .user = *s->user ? s->user : NULL,
        .password = *s->password ? s->password : NULL,
        .tls = s->tls,
        .cacert = s->options.cacert,
        .cert = s->options.cert,
        .key = s->options.key,
        .password_advice = "check the URL, --source-password-file, SYNOD_SOURCE_USER and "
                           "SYNOD_SOURCE_PASSWORD (for a Sentinel, SYNOD_SENTINEL_PASSWORD)",
        .tls_advice = s->tls ? "check --source-cacert, --source-cert and --source-key, and that "
                               "the port uses TLS"
                             : "if the port uses TLS, use a rediss:// URL"};
}

struct client *source_connect(const struct source *s, const char *address, uint32_t timeout_ms,
                              char error[SOURCE_ERROR_MAX])
{
    struct client_login login = source_login(s);
    return client_connect_as(address, &login, timeout_ms, error, SOURCE_ERROR_MAX);
}

/* ---- INFO ---- */

/* Removes the first line from *text. Returns false if there is none. */
static bool next_field(struct bytes *text, struct bytes *name, struct bytes *value)
{
    if (!text->size) return false;
    const uint8_t *end = memchr(text->data, '\n', text->size);
    struct bytes line = bytes_of(text->data, end ? (size_t)(end - text->data) + 1 : text->size);
    *text = bytes_of(text->data + line.size, text->size - line.size);
    while (line.size && isspace(line.data[line.size - 1])) line.size--;
    const uint8_t *colon = memchr(line.data, ':', line.size);
    *name = bytes_of(line.data, colon ? (size_t)(colon - line.data) : 0);
    *value = colon ? bytes_of(colon + 1, line.size - name->size - 1) : (struct bytes){0};
    return true;
}

struct bytes source_info_field(struct bytes text, const char *name)
{
    for (struct bytes found, value; next_field(&text, &found, &value);)
        if (bytes_equal(found, bytes_str(name))) return value;
    return (struct bytes){0};
}

static int64_t number_of(struct bytes text)
{
    int64_t value;
    return bytes_to_i64(text, &value) ? value : 0;
}

/* Reads the lines of the form "db0:keys=1,expires=0". */
static void parse_keyspace(struct bytes text, struct source_info *info)
{
    for (struct bytes name, value; next_field(&text, &name, &value);) {
        if (!bytes_starts_with(name, "db") || !bytes_starts_with(value, "keys=")) continue;
        uint64_t db = (uint64_t)number_of(bytes_of(name.data + 2, name.size - 2));
        const uint8_t *comma = memchr(value.data, ',', value.size);
        size_t size = comma ? (size_t)(comma - value.data) : value.size;
        info->keys += (uint64_t)number_of(bytes_of(value.data + 5, size - 5));
        if (db < 64) info->databases |= (uint64_t)1 << db;
        info->has_high_database |= db >= 64;
    }
}

void source_parse_info(struct bytes text, struct source_info *info)
{
    struct bytes valkey = source_info_field(text, "valkey_version"),
                 mode = source_info_field(text, "redis_mode");
    if (!mode.size) mode = source_info_field(text, "server_mode");
    *info = (struct source_info){
        .is_master = bytes_equal(source_info_field(text, "role"), BYTES("master")),
        .is_valkey = valkey.size > 0,
        .is_kvrocks = source_info_field(text, "kvrocks_version").size > 0,
        .is_cluster = bytes_equal(mode, BYTES("cluster")),
        .is_sentinel = bytes_equal(mode, BYTES("sentinel")),
        .is_synod = source_info_field(text, "synod_version").size > 0,
        .offset = number_of(source_info_field(text, "master_repl_offset")),
        .previous_end = number_of(source_info_field(text, "second_repl_offset")),
        .backlog_first = number_of(source_info_field(text, "repl_backlog_first_byte_offset")),
        .backlog_bytes = number_of(source_info_field(text, "repl_backlog_size"))};
    source_copy_text(info->version, sizeof info->version,
                     valkey.size ? valkey : source_info_field(text, "redis_version"));
    source_copy_text(info->run_id, SOURCE_ID_MAX, source_info_field(text, "run_id"));
    source_copy_text(info->replication_id, SOURCE_ID_MAX, source_info_field(text, "master_replid"));
    source_copy_text(info->previous_id, SOURCE_ID_MAX, source_info_field(text, "master_replid2"));
    (void)source_join_address(source_info_field(text, "master_host"),
                              number_of(source_info_field(text, "master_port")), info->master);
    parse_keyspace(text, info);
    /* The offset of Redis stands still without replicas, and grows with each PING to them. */
    struct bytes unsaved = source_info_field(text, "rdb_changes_since_last_save");
    info->changes = unsaved.size ? hash64(unsaved, hash64(source_info_field(text, "rdb_saves"), 0))
                                 : (uint64_t)info->offset;
}

bool source_read_info(struct client *c, struct source_info *info, char error[SOURCE_ERROR_MAX])
{
    const struct client_reply *r = client_call(c, "INFO");
    if (!r || r->type != CLIENT_BULK)
        return source_call_failed(c, r, "read the source's INFO", error);
    source_parse_info(r->text, info);
    return true;
}

bool source_probe(const struct source *s, const char *address, struct source_info *info,
                  char error[SOURCE_ERROR_MAX])
{
    struct client *c = source_connect(s, address, SOURCE_TIMEOUT_MS, error);
    bool good = c && source_read_info(c, info, error);
    client_free(c);
    return good;
}
