#include "redis/command/idempotency.h"
#include "redis/command/notify.h"
#include "base/hash.h"
#include "redis/command/blocking.h"
#include "redis/command/database.h"
#include "redis/command/full_disk.h"
#include "redis/command/multi.h"
#include "redis/command/script.h"
#include "redis/command/token_rows.h"
#include "redis/protocol/reply_parse.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "shard/relative_ends.h"

#define ERR_BAD                                                                                    \
    "ERR malformed internal SYNOD ONCE request from another node; this is a bug in synod"
#define ERR_TOKEN_REUSED                                                                           \
    "ERR this IDEMPOTENT token was already used for a different request; nothing was changed; "    \
    "a retry must repeat the same arguments in the same order, and a new request needs a new "     \
    "token"
#define ERR_RESP                                                                                   \
    "ERR the request with this token was already executed, and its reply is stored in another "    \
    "RESP version; send HELLO %u and repeat the request"

/* ---- the wrapped request ---- */

struct cmd_args idempotency_token_args(const struct cmd_args *a, uint32_t at)
{
    bool has_lifetime = a->count > at + 3 && (bytes_equal_nocase(a->v[at + 1], "pxat") ||
                                              bytes_equal_nocase(a->v[at + 1], "px"));
    return (struct cmd_args){a->v + at, has_lifetime ? 3 : 1};
}

bool idempotency_parse_lifetime(struct cmd_args token, struct token_lifetime *out)
{
    *out = (struct token_lifetime){IDEMPOTENCY_TTL_MS};
    if (token.count < 3) return true;
    if (!bytes_to_i64(token.v[2], &out->ms)) return false;
    out->is_deadline = bytes_equal_nocase(token.v[1], "pxat");
    if (out->is_deadline) return out->ms > 0 && out->ms < INT64_MAX / 2;
    return out->ms >= IDEMPOTENCY_TTL_MS_MIN && out->ms <= IDEMPOTENCY_TTL_MS;
}

const struct command *idempotency_wrap(struct cmd_args token, uint32_t flags, struct bytes *head)
{
    bool adds_data = flags & CMD_DENYOOM;
    head[0] = BYTES("SYNOD");
    head[1] = adds_data ? BYTES("ONCE") : BYTES("ONCE-FREE");
    memcpy(head + 2, token.v, token.count * sizeof *head);
    return command_named(adds_data ? "synod|once" : "synod|once-free");
}

const struct command *idempotency_wrap_blocking(enum blocking_try which, struct bytes *head)
{
    static const char *const names[][2] = {[TRY_FIRST] = {"ONCE-WAIT", "synod|once-wait"},
                                           [TRY_WOKEN] = {"ONCE-WOKEN", "synod|once-woken"},
                                           [TRY_LAST] = {"ONCE-LAST", "synod|once-last"}};
    head[1] = bytes_str(names[which][0]);
    return command_named(names[which][1]);
}

bool idempotency_accepts(const struct command *c)
{
    return c->fn == multi_exec || (multi_accepts(c) && c->flags & CMD_WRITE);
}

static bool arity_fits(const struct command *c, const struct cmd_args *a)
{
    SCOPED_BUF text = {0};
    bool fits = command_check_arity(c, a, &(struct reply){&text, 2});
    return fits;
}

/* Returns the command inside a SYNOD ONCE, or NULL if it is malformed. */
static const struct command *request_of(const struct cmd_args *a, struct cmd_args *request)
{
    if (a->count < 4 || a->v[2].size == 0 || a->v[2].size > IDEMPOTENCY_TOKEN_MAX) return NULL;
    uint32_t head = 2 + idempotency_token_args(a, 2).count;
    *request = (struct cmd_args){a->v + head, a->count - head};
    const struct command *c = command_find(request, NULL);
    return c && idempotency_accepts(c) && arity_fits(c, request) ? c : NULL;
}

const struct command *idempotency_unwrap(const struct command *c, const struct cmd_args *a,
                                         struct cmd_args *request)
{
    *request = *a;
    if (c->fn != idempotency_run) return c;
    const struct command *inner = request_of(a, request);
    if (!inner) *request = *a;
    return inner ? inner : c;
}

struct smallest_key {
    struct bytes key;
    bool found;
};

static void note_key(void *ctx, struct bytes key)
{
    struct smallest_key *s = ctx;
    if (s->found && bytes_compare(key, s->key) >= 0) return;
    *s = (struct smallest_key){key, true};
}

bool idempotency_smallest_key(const struct command *c, const struct cmd_args *a, struct bytes *key)
{
    struct smallest_key smallest = {0};
    if (c->fn == multi_exec)
        multi_keys(a, note_key, &smallest);
    else
        (void)command_keys(c, a, note_key, &smallest);
    *key = smallest.key;
    return smallest.found;
}

/* Writes the key of the token's row. Returns false if the request has no key. */
static bool row_of(const struct colocation *rules, const struct command *c,
                   const struct cmd_args *request, struct bytes token, struct buf *out)
{
    struct bytes key;
    if (!idempotency_smallest_key(c, request, &key)) return false;
    keys_idempotency(out, colocation_slot(rules, key), token);
    return true;
}

bool idempotency_row_key(const struct colocation *rules, const struct command *c,
                         const struct cmd_args *a, struct buf *out)
{
    struct cmd_args request;
    const struct command *inner = c->fn == idempotency_run ? request_of(a, &request) : NULL;
    return inner && row_of(rules, inner, &request, a->v[2], out);
}

/* Returns the length of the function's name, to which the client's node may have added its code. */
static size_t function_name_size(struct bytes argument)
{
    const uint8_t *end = argument.size ? memchr(argument.data, '\n', argument.size) : NULL;
    return end ? (size_t)(end - argument.data) : argument.size;
}

/* The client's node replaces a script's digest by its body, and adds the code to a function's name.
 * It may have other code at a retry, so only the digest or the name counts. */
static uint64_t hash_of_code(const struct command *c, struct bytes code, uint64_t seed)
{
    char sha[SHA1_HEX];
    if (c->kind == CMD_IS_FCALL)
        return hash64(bytes_of(code.data, function_name_size(code)), ~seed);
    if (c->kind == CMD_IS_EVALSHA && code.size == SHA1_HEX)
        for (size_t i = 0; i < SHA1_HEX; i++) sha[i] = (char)(code.data[i] | 0x20); /* lower case */
    else
        script_sha1_hex(code, sha);
    return hash64(bytes_of(sha, SHA1_HEX), seed);
}

static void fold_command(void *ctx, const struct command *c, const struct cmd_args *a)
{
    uint64_t *hash = ctx;
    bool has_code = c->flags & CMD_SCRIPT && a->count > 1;
    *hash = hash_mix(*hash + a->count);
    if (has_code) *hash = hash_of_code(c, a->v[1], *hash);
    for (uint32_t i = has_code ? 2 : 0; i < a->count; i++) *hash = hash64(a->v[i], *hash);
}

/* Returns true if the client's node has found no code for the script or function. */
static bool lacks_code(const struct command *c, const struct cmd_args *a)
{
    return c->kind == CMD_IS_EVALSHA ||
           (c->kind == CMD_IS_FCALL && function_name_size(a->v[1]) == a->v[1].size);
}

static uint64_t fingerprint(const struct command *c, const struct cmd_args *request)
{
    uint64_t hash = c->fn == multi_exec;
    if (c->fn == multi_exec)
        multi_commands(request, fold_command, &hash);
    else
        fold_command(&hash, c, request);
    return hash;
}

/* ---- completion records ---- */

static uint64_t owner_of(const struct view *v)
{
    return (uint64_t)token_user_id(v->user) << 8 | v->db;
}

/* Begins the record of a new token. Returns false, and refuses the view, if its request may not
 * run. */
static bool completion_begin(struct view *v, struct bytes row, struct token_lifetime lifetime,
                             bool adds_data, uint64_t hash, struct completion *k)
{
    int64_t from_ms = view_ttl_base_ms(v), last_ms = from_ms + IDEMPOTENCY_TTL_MS;
    int64_t end_ms =
        lifetime.is_deadline ? view_time_from_unix(v, lifetime.ms) : from_ms + lifetime.ms;
    enum token_room needed = adds_data ? TOKEN_ROOM_ALL : TOKEN_ROOM_DELETES;
    /* If this node's clock has stopped, the group's time seems ahead and `end_ms` is too late. The
     * record of an earlier copy may have expired, so the unconverted deadline counts. */
    if (v->now_ms > end_ms || (lifetime.is_deadline && v->wall_may_lag && v->now_ms > lifetime.ms))
        view_refuse(v, VIEW_TOKEN_EXPIRED);
    else if (v->eviction.token_room > needed)
        view_refuse(v, VIEW_TOKEN_LIMIT);
    /* If the time of the group is ahead, a copy may convert the same deadline to a later time. */
    if (lifetime.is_deadline && view_unix_ms(v) != v->now_ms) end_ms += VIEW_TIME_AHEAD_MS_MAX;
    *k = (struct completion){end_ms < last_ms ? end_ms : last_ms, hash, true, owner_of(v)};
    if (v->relative_ends && (!lifetime.is_deadline || end_ms >= last_ms))
        relative_ends_note(v->relative_ends, relative_ends_key_name(0, row), from_ms, k->expire_ms);
    return !v->refused;
}

/* Stores the record with the reply that starts at the offset `reply_at`. */
static void completion_end(struct view *v, struct bytes row, struct completion *k,
                           const struct reply *out, size_t reply_at)
{
    k->version = out->version;
    k->reply = bytes_of(out->out->data + reply_at, out->out->size - reply_at);
    completion_put(v, row, k);
}

/* Returns true if the row was stored for this request. The fingerprint only detects mistakes: its
 * hash has no key, so a client can construct a request for any fingerprint. */
static bool completion_matches(const struct completion *k, const struct view *v, uint64_t hash)
{
    bool other_owner = k->has_owner && k->owner != owner_of(v);
    return !other_owner && k->fingerprint == hash;
}

static void completion_reply(const struct completion *k, const struct view *v, uint64_t hash,
                             struct reply *out)
{
    if (!completion_matches(k, v, hash))
        reply_error(out, ERR_TOKEN_REUSED);
    else if (k->version == TOKEN_REPLY_DROPPED)
        reply_error(out, k->reply.size ? IDEMPOTENCY_FAILED : IDEMPOTENCY_APPLIED);
    else if (k->version != out->version)
        reply_errorf(out, ERR_RESP, k->version);
    else
        buf_append_bytes(out->out, k->reply);
    /* The row has only the text. A stored error is final, whatever caused it. */
    if (out->failure && reply_is_error(k->reply)) *out->failure = FAILURE_OWN;
}

/* ---- evaluation ---- */

enum run_mode { RUN_PLAIN, RUN_WATCH_FAILED, RUN_FIRST_TRY, RUN_WOKEN, RUN_LAST_TRY };

/* Whether a script adds data is known only after it has run. */
static void check_effects(struct view *v, size_t reply_bytes)
{
    full_disk_count_reply(v, reply_bytes);
    if (v->eviction.token_room != TOKEN_ROOM_ALL && full_disk_rejects_effects(v))
        view_refuse(v, VIEW_TOKEN_LIMIT);
}

static void run_and_store(struct view *v, struct bytes row, const struct command *c,
                          const struct cmd_args *request, struct completion *k, enum run_mode mode,
                          struct reply *out)
{
    size_t before = out->out->size;
    struct view_mark start = view_mark(v);
    if (mode == RUN_WATCH_FAILED)
        reply_nil_array(out);
    else if (mode == RUN_WOKEN || mode == RUN_LAST_TRY)
        blocking_run_after_wait(c, v, request, out);
    else
        command_run(c, v, request, out);
    if (v->missed || v->refused) return;
    /* The client is told to send the request again, so a stored error would keep it from running.
     */
    if (out->failure && failure_outcome(*out->failure) == OUTCOME_DROPPED) return;
    /* Clients answer NOSCRIPT by sending the same request with the code. */
    if (lacks_code(c, request)) return;
    struct bytes reply = bytes_of(out->out->data + before, out->out->size - before);
    if ((mode == RUN_FIRST_TRY || mode == RUN_WOKEN) && reply_parse(reply).type == REPLY_TYPE_NIL) {
        buf_truncate(out->out, before);
        return reply_i64(out, 0);
    }
    if (out->out->size - before > IDEMPOTENCY_REPLY_MAX) {
        /* The error is stored, because a delayed copy of the request may have a smaller reply. */
        view_rewind(v, start);
        buf_truncate(out->out, before);
        reply_relay(out, FAILURE_LIMIT, BYTES(IDEMPOTENCY_TOO_LARGE));
    }
    if (full_disk_checks_effects(c, request)) check_effects(v, out->out->size - before);
    if (!v->refused) completion_end(v, row, k, out, before);
}

static void run_with_token(struct view *v, const struct cmd_args *a, struct reply *out,
                           enum run_mode mode)
{
    struct cmd_args request;
    SCOPED_BUF row = {0};
    struct completion stored;
    struct token_lifetime lifetime;
    bool is_valid = idempotency_parse_lifetime(idempotency_token_args(a, 2), &lifetime);
    const struct command *c = is_valid ? request_of(a, &request) : NULL;
    if (!c || !row_of(v->colocation, c, &request, a->v[2], &row)) {
        reply_error(out, c ? "ERR a request sent with IDEMPOTENT must have at least one key, "
                             "because its reply is stored in that key's slot"
                           : ERR_BAD);
        return;
    }
    uint64_t hash = fingerprint(c, &request) + owner_of(v);
    bool adds_data = c->blocks_on ? c->flags & CMD_DENYOOM : bytes_equal_nocase(a->v[1], "once");
    adds_data = adds_data && !full_disk_checks_effects(c, &request);

    uint64_t work_max = v->work_max;
    v->work_max = UINT64_MAX; /* do not offload before multi_exec has checked the watched keys */
    enum view_result found = completion_get(v, buf_bytes(&row), &stored);
    v->work_max = work_max;
    if (found == VIEW_FOUND)
        completion_reply(&stored, v, hash, out);
    else if (found == VIEW_ABSENT &&
             completion_begin(v, buf_bytes(&row), lifetime, adds_data, hash, &stored))
        run_and_store(v, buf_bytes(&row), c, &request, &stored, mode, out);
}

void idempotency_run(struct view *v, const struct cmd_args *a, struct reply *out)
{
    enum run_mode mode = bytes_equal_nocase(a->v[1], "once-wait")    ? RUN_FIRST_TRY
                         : bytes_equal_nocase(a->v[1], "once-woken") ? RUN_WOKEN
                         : bytes_equal_nocase(a->v[1], "once-last")  ? RUN_LAST_TRY
                                                                     : RUN_PLAIN;
    run_with_token(v, a, out, mode);
}

void idempotency_run_watch_failed(struct view *v, const struct cmd_args *a, struct reply *out)
{
    run_with_token(v, a, out, RUN_WATCH_FAILED);
}

/* All COMMITs of one owner have the same fingerprint, because a client that retries a transaction
 * may have read and written different values. */
#define COMMIT_FINGERPRINT 0x434f4d4d4954ull

enum view_result idempotency_commit(struct view *v, struct bytes row,
                                    struct token_lifetime lifetime, bool adds_data,
                                    struct reply *out)
{
    struct completion stored;
    size_t before = out->out->size;
    uint64_t hash = COMMIT_FINGERPRINT + owner_of(v);
    enum view_result found = completion_get(v, row, &stored);
    if (found == VIEW_ABSENT && !completion_begin(v, row, lifetime, adds_data, hash, &stored))
        return VIEW_MISS;
    if (found == VIEW_FOUND && !completion_matches(&stored, v, hash))
        reply_error(out, ERR_TOKEN_REUSED);
    else if (found == VIEW_FOUND)
        reply_simple(out, IDEMPOTENCY_REPEATED);
    else if (found != VIEW_MISS)
        reply_ok(out);
    if (found == VIEW_ABSENT) completion_end(v, row, &stored, out, before);
    return found;
}
