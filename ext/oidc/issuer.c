#include "ext/oidc/issuer.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/frontend/login.h"

#include <stdio.h>
#include <stdlib.h>

#define DOCUMENT_BYTES_MAX (256u << 10)
#define FILE_BYTES_MAX     (2 * DOCUMENT_BYTES_MAX)
#define RETRY_NS_MAX       (60000 * MS)

/* The pool thread may read the issuer's options, its file's name and `saved`. */
struct key_fetch {
    struct io_work work;
    const struct issuer *issuer;
    struct key_set *keys;
    struct buf saved; /* the new content of the file, if that has changed */
    int save_error;
    char error[sizeof((struct issuer *)0)->error];
};

#define FAIL(f, ...) (snprintf((f)->error, sizeof((f)->error), __VA_ARGS__), NULL)

static const char *option(const struct issuer *i, enum oidc_option which)
{
    return i->options.value[which];
}

static const char *option_name(const struct issuer *i, enum oidc_option which)
{
    return i->options.row[which].name;
}

/* ---- the file: a JSON object with "issuer", "source" and "keys", followed by zeros ---- */

/* A damaged file, or one for other options, is ignored. */
static void load(struct issuer *i)
{
    struct io *io = i->node->io;
    struct io_file *file;
    if (io_file_open(io, i->file, 0, &file) != 0) return;
    char *text = mem_alloc(FILE_BYTES_MAX);
    int64_t size = io_file_read_blocking(io, file, text, FILE_BYTES_MAX, 0);
    io_file_close(io, file);
    buf_append(&i->saved, text, size > 0 ? strnlen(text, (size_t)size) : 0);
    json_t *json = json_loadb(text, i->saved.size, 0, NULL);
    if (strcmp(token_string(json, "issuer"), option(i, OIDC_ISSUER)) == 0 &&
        strcmp(token_string(json, "source"), option(i, OIDC_KEYS)) == 0)
        i->keys = key_set_new(json);
    json_decref(json);
    mem_free(text);
}

static int replace_file(struct io *io, const char *name, struct bytes text)
{
    char fresh[32];
    struct io_file *file;
    snprintf(fresh, sizeof fresh, "%s.new", name);
    (void)io_file_remove(io, fresh);
    int error = io_file_open(io, fresh, (text.size / IO_BLOCK + 1) * IO_BLOCK, &file);
    if (error) return error;
    error = io_file_write_blocking(io, file, text.data, text.size, 0);
    io_file_close(io, file);
    return error ? error : io_file_rename(io, fresh, name);
}

/* If the new keys cannot be saved, the file is removed, because it may hold a withdrawn key. */
static void save(struct key_fetch *f)
{
    const struct issuer *i = f->issuer;
    json_t *json = json_pack("{s:s,s:s,s:O}", "issuer", option(i, OIDC_ISSUER), "source",
                             option(i, OIDC_KEYS), "keys", key_set_json(f->keys));
    char *text = json_dumps(json, JSON_COMPACT);
    if (text && !bytes_equal(bytes_str(text), buf_bytes(&i->saved))) {
        f->save_error = replace_file(i->node->io, i->file, bytes_str(text));
        if (f->save_error)
            (void)io_file_remove(i->node->io, i->file);
        else
            buf_append_bytes(&f->saved, bytes_str(text));
    }
    free(text);
    json_decref(json);
}

/* ---- fetching, on a pool thread ---- */

static json_t *get_json(struct key_fetch *f, const char *url)
{
    const struct issuer *i = f->issuer;
    const struct node_callbacks *c = &i->node->config.callbacks;
    const char *ca = option(i, OIDC_CA_FILE), *bearer = option(i, OIDC_BEARER_FILE);
    struct node_fetch get = {url,
                             *ca ? ca : NULL,
                             option_name(i, OIDC_CA_FILE),
                             *bearer ? bearer : NULL,
                             DOCUMENT_BYTES_MAX,
                             .error = "this program cannot fetch documents"};
    bool got = c->fetch && c->fetch(c->ctx, &get);
    json_t *json = got ? json_loadb((const char *)get.body.data, get.body.size, 0, NULL) : NULL;
    buf_deinit(&get.body);
    if (get.status == 401 || get.status == 403)
        return FAIL(f, "%s; check %s", get.error, option_name(i, OIDC_BEARER_FILE));
    if (!got) return FAIL(f, "%s", get.error);
    return json ? json : FAIL(f, "%.500s is not JSON", url);
}

/* OpenID Connect Discovery 1.0, section 4. */
static json_t *discover_keys(struct key_fetch *f)
{
    const char *name = option(f->issuer, OIDC_ISSUER);
    char url[SETTING_TEXT_MAX + 40];
    int size = (int)strlen(name);
    snprintf(url, sizeof url, "%.*s/.well-known/openid-configuration",
             size - (name[size - 1] == '/'), name);
    json_t *document = get_json(f, url), *keys;
    if (!document) return NULL;
    const char *claimed = token_string(document, "issuer");
    const char *keys_url = token_string(document, "jwks_uri");
    if (strcmp(claimed, name) != 0)
        keys = FAIL(f, "%s names the issuer '%.256s'; set %s to exactly that", url, claimed,
                    option_name(f->issuer, OIDC_ISSUER));
    else if (!issuer_url_is_safe(keys_url, !issuer_url_is_safe(name, false)))
        keys = FAIL(f, "%s has no jwks_uri with HTTPS; set %s", url,
                    option_name(f->issuer, OIDC_KEYS));
    else
        keys = get_json(f, keys_url);
    json_decref(document);
    return keys;
}

static void run_fetch(void *ctx)
{
    struct key_fetch *f = ctx;
    const char *source = option(f->issuer, OIDC_KEYS);
    json_t *document = *source ? get_json(f, source) : discover_keys(f);
    f->keys = key_set_new(document);
    if (f->keys)
        save(f);
    else if (document)
        (void)FAIL(f, "the key set has no signature key for ECDSA, or RSA with 2048 to 4096 bits");
    json_decref(document);
}

/* ---- the schedule ---- */

static void fetch_free(struct key_fetch *f)
{
    if (!f) return;
    key_set_free(f->keys);
    buf_deinit(&f->saved);
    mem_free(f);
}

static void end_wait(struct issuer *i)
{
    i->wait_until = 0;
    login_resume_waiting(i->node);
}

static void take_keys(struct issuer *i, struct key_fetch *f)
{
    struct node *n = i->node;
    if (*i->error || !i->keys || !json_equal(key_set_json(i->keys), key_set_json(f->keys)))
        node_log(n, LOG_LEVEL_INFO, "fetched the keys of the token issuer %s, which has %zu",
                 option(i, OIDC_ISSUER), key_set_count(f->keys));
    if (f->save_error)
        node_log(n, LOG_LEVEL_WARN,
                 "cannot write the file '%s' in the data directory: %s; after a restart, tokens "
                 "work only once their issuer has replied",
                 i->file, strerror(-f->save_error));
    key_set_free(i->keys);
    i->keys = f->keys;
    f->keys = NULL;
    if (f->saved.size || f->save_error) {
        buf_clear(&i->saved);
        buf_append_bytes(&i->saved, buf_bytes(&f->saved));
    }
    *i->error = 0;
    i->due_at = n->now + ISSUER_REFRESH_NS;
}

static void note_failure(struct issuer *i, const char *error)
{
    struct node *n = i->node;
    if (!*i->error) {
        i->failing_since = n->now;
        node_log(n, LOG_LEVEL_WARN, "cannot refresh the keys of the token issuer %s, so %s: %s",
                 option(i, OIDC_ISSUER),
                 i->keys ? "the known keys stay in use" : "its tokens are rejected", error);
    }
    strcpy(i->error, error);
    i->failures++;
    uint64_t delay_ns = ISSUER_PAUSE_NS + (n->now - i->failing_since) / 2;
    i->due_at = n->now + (delay_ns < RETRY_NS_MAX ? delay_ns : RETRY_NS_MAX);
}

static void on_fetched(void *ctx)
{
    struct key_fetch *f = ctx;
    struct issuer *i = (struct issuer *)f->issuer;
    node_begin_event(i->node);
    f->keys ? take_keys(i, f) : note_failure(i, f->error);
    i->fetches++;
    i->fetch = NULL;
    i->pause_until = i->node->now + ISSUER_PAUSE_NS;
    node_schedule_tick(i->node, i->due_at);
    fetch_free(f);
    end_wait(i);
}

static void start_fetch(struct issuer *i)
{
    struct key_fetch *f = i->fetch = mem_zalloc(sizeof *f);
    f->work = (struct io_work){run_fetch, on_fetched, f, .remote = true};
    f->issuer = i;
    i->wait_until = i->node->now + ISSUER_WAIT_NS;
    node_schedule_tick(i->node, i->wait_until);
    io_work(i->node->io, &f->work);
}

void issuer_tick(struct issuer *i)
{
    if (!i->fetch && node_due(i->node, i->due_at)) start_fetch(i);
    if (i->wait_until && node_due(i->node, i->wait_until)) end_wait(i);
}

bool issuer_request_keys(struct issuer *i)
{
    if (!i->fetch && i->node->now >= i->pause_until) start_fetch(i);
    return i->wait_until;
}

struct issuer *issuer_new(struct node *n, int index)
{
    struct issuer_options options;
    if (!issuer_options_read(buf_bytes(&n->cluster.settings->startup), index, &options))
        return NULL;
    struct issuer *i = mem_zalloc(sizeof *i);
    i->node = n;
    i->options = options;
    snprintf(i->file, sizeof i->file, "oidc%s-keys", index ? "2" : "");
    load(i);
    return i;
}

void issuer_free(struct issuer *i)
{
    if (!i) return;
    fetch_free(i->fetch);
    key_set_free(i->keys);
    buf_deinit(&i->saved);
    mem_free(i);
}
