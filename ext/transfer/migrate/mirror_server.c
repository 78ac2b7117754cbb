/* The side of a mirror that is a Redis server. A batch is one script. Its transaction removes the
 * fence before the script and restores it afterwards, so no other client can write in between. */
#include "ext/transfer/migrate/mirror.h"

#include "redis/encoding/redo_log.h"
#include "ext/transfer/link/plan.h"
#include "ext/transfer/migrate/key_copy.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#define LISTED_KEYS         10
#define STEP_ARGS           5
#define CHECKPOINT_NUMBERS  (sizeof(struct mirror_checkpoint) / sizeof(uint64_t))
#define NUMBERS_BEFORE_TRIM (offsetof(struct mirror_checkpoint, trim) / sizeof(uint64_t))
#define TEXT(number)        #number
#define TEXT_OF(macro)      TEXT(macro)

#define SCRIPT_KEYS                                                                                \
    "local C, S, R = '" MIRROR_KEY "', '" MIRROR_KEY ":stale', '" MIRROR_KEY ":refused'\n"

/* ARGV has the next checkpoint, and for each step its letter, database, key, text and length. Redis
 * does not undo a script that fails. Its first write is the only one that a full server rejects,
 * and the commands from the feed cannot end the script. */
static const char apply_script[] = SCRIPT_KEYS
    "local a, call, try, selected = ARGV, redis.call, redis.pcall, '0'\n"
    "local lengths = {string = 'STRLEN', list = 'LLEN', set = 'SCARD', zset = 'ZCARD',\n"
    " hash = 'HLEN', stream = 'XLEN'}\n"
    "call('SET', C, a[1])\n"
    "local has_marks = call('EXISTS', S, R) > 0\n"
    "local function use(db)\n"
    " if db ~= selected and try('SELECT', db).err then return false end\n"
    " selected = db\n"
    " return true\n"
    "end\n"
    "local function run(text)\n"
    " local at, _, count, size, from = 0\n"
    " while at < #text do\n"
    "  local args = {}\n"
    "  _, at, count = text:find('^%*(%d+)\\r\\n', at + 1)\n"
    "  if count + 0 > 7900 then return 'an entry may have at most 3,900 fields' end\n"
    "  for i = 1, count + 0 do\n"
    "   _, from, size = text:find('^%$(%d+)\\r\\n', at + 1)\n"
    "   at = from + size + 2\n"
    "   args[i] = text:sub(from + 1, at - 2)\n"
    "  end\n"
    "  local reply = try(unpack(args))\n"
    "  if type(reply) == 'table' and reply.err then return args[1] .. ': ' .. reply.err end\n"
    " end\n"
    "end\n"
    "local function replace(db, key, text)\n"
    " if use(db) then return run(text) end\n"
    " local deletion = '*2\\r\\n$3\\r\\nDEL\\r\\n$' .. #key .. '\\r\\n' .. key .. '\\r\\n'\n"
    " return text ~= deletion and 'the server has no such database'\n"
    "end\n"
    "local function edit(db, key, text, length)\n"
    " if not use(db) or call('EXISTS', key) == 0 or run(text) then return true end\n"
    " return length ~= '' and call(lengths[call('TYPE', key).ok], key) ~= length + 0\n"
    "end\n"
    "local function mark(name, is_stale, cause)\n"
    " if not (has_marks or is_stale or cause) then return end\n"
    " has_marks = use('0')\n"
    " call(is_stale and 'SADD' or 'SREM', S, name)\n"
    " if cause then call('HSET', R, name, tostring(cause)) else call('HDEL', R, name) end\n"
    "end\n"
    "for i = 2, #a, 5 do\n"
    " local step, db, key, text = a[i], a[i + 1], a[i + 2], a[i + 3]\n"
    " local name = db .. ' ' .. key\n"
    " if step == 'r' or step == 'x' then\n"
    "  local cause = step == 'x' and text or select(2, pcall(replace, db, key, text))\n"
    "  if cause and use(db) then call('DEL', key) end\n"
    "  mark(name, false, cause)\n"
    " elseif step == 'e' then\n"
    "  local skips = has_marks and use('0') and\n"
    "   call('SISMEMBER', S, name) + call('HEXISTS', R, name) > 0\n"
    "  if not skips and select(2, pcall(edit, db, key, text, a[i + 4])) then mark(name, true) end\n"
    " elseif step == 's' then\n"
    "  mark(name, true)\n"
    " elseif step == 'a' then\n"
    "  call('FLUSHALL', 'ASYNC')\n"
    " elseif step == 'y' or step == 'f' then\n"
    "  use('0')\n"
    "  for _, refused in ipairs(call('HKEYS', R)) do mark(refused, true) end\n"
    "  local stale = step == 'f' and db == '0' and call('DUMP', S)\n"
    "  if step == 'f' and use(db) then call('FLUSHDB', 'ASYNC') end\n"
    "  if stale then call('RESTORE', S, 0, stale) end\n"
    " end\n"
    "end\n"
    "use('0')\n"
    "call('SET', C, a[1])\n"
    "return {call('SCARD', S), call('HLEN', R), call('HRANDFIELD', R, 10, 'WITHVALUES'),\n"
    " call('SRANDMEMBER', S, " TEXT_OF(MIRROR_KEYS_MAX) ")}";

static const char open_script[] = SCRIPT_KEYS "return redis.call('DEL', C, S, R)";

static const char rights_script[] =
    "return redis.acl_check_cmd('FLUSHALL') and redis.acl_check_cmd('XADD', 'k', '*', 'f', 'v')";

bool mirror_fail(struct mirror *m, enum mirror_failure failure, const char *format, ...)
{
    char text[SOURCE_ERROR_MAX]; /* An argument may be the previous error. */
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    strcpy(m->sides->error, text);
    m->failure = failure;
    return false;
}

/* Fails after the error or unexpected reply `r`, or after a broken connection if it is NULL. */
static bool reject(struct mirror *m, const struct client_reply *r, const char *action)
{
    (void)source_call_failed(m->server, r, action, m->sides->error);
    bool lacks_right = client_reply_code(r) == ERROR_NOPERM;
    return mirror_fail(m, lacks_right ? MIRROR_STOP : MIRROR_WAIT, "%s: %s%s",
                       m->sides->master[0].address, m->sides->error,
                       lacks_right ? "; a mirror needs a user with +@all and ~*" : "");
}

const struct client_reply *mirror_call(struct mirror *m, const char *line)
{
    const struct client_reply *r = client_call(m->server, "%s", line);
    char action[64];
    (void)snprintf(action, sizeof action, "run %s", line);
    return r && r->type != CLIENT_ERROR ? r : (reject(m, r, action), NULL);
}

bool mirror_read_number(struct mirror *m, const char *info_command, const char *field, uint64_t *n)
{
    const struct client_reply *r = mirror_call(m, info_command);
    if (r && !link_number_parse(source_info_field(r->text, field), n)) *n = 0;
    return r != NULL;
}

/* ---- the checkpoint ---- */

static void checkpoint_format(const struct mirror_checkpoint *c, struct buf *out)
{
    uint64_t n[CHECKPOINT_NUMBERS];
    memcpy(n, c, sizeof n);
    size_t count = c->trim.ms ? CHECKPOINT_NUMBERS : NUMBERS_BEFORE_TRIM;
    for (size_t i = 0; i < count; i++) buf_printf(out, "%" PRIu64 " ", n[i]);
}

static bool checkpoint_parse(struct bytes text, struct mirror_checkpoint *c)
{
    uint64_t n[CHECKPOINT_NUMBERS] = {0};
    for (size_t i = 0; i < CHECKPOINT_NUMBERS && (text.size || i != NUMBERS_BEFORE_TRIM); i++) {
        const uint8_t *end = text.size ? memchr(text.data, ' ', text.size) : NULL;
        size_t size = end ? (size_t)(end - text.data) : 0;
        if (!link_number_parse(bytes_of(text.data, size), &n[i])) return false;
        text = bytes_of(end + 1, text.size - size - 1);
    }
    memcpy(c, n, sizeof n);
    return !text.size && c->scan_db < SIDES_DATABASES;
}

static bool read_checkpoint(struct mirror *m, bool *exists, struct mirror_checkpoint *c)
{
    const struct client_reply *r = client_call(m->server, "GET " MIRROR_KEY);
    if (!r || (r->type == CLIENT_ERROR && client_reply_code(r) != ERROR_WRONGTYPE))
        return reject(m, r, "read the checkpoint");
    *c = (struct mirror_checkpoint){0};
    *exists = r->type != CLIENT_NIL;
    return !*exists || checkpoint_parse(r->text, c) ||
           mirror_fail(m, MIRROR_STOP,
                       "the key " MIRROR_KEY " of %s is not a checkpoint; delete it",
                       m->sides->master[0].address);
}

static bool check_rights(struct mirror *m)
{
    struct fence_settings settings;
    client_append(m->server, 3,
                  (struct bytes[]){BYTES("EVAL"), bytes_str(rights_script), BYTES("0")});
    const struct client_reply *r = client_wait(m->server);
    if (!r || key_copy_is_redirect(r)) return reject(m, r, "run a script");
    if (r->integer == 1 && fence_read(m->server, &settings)) return true;
    if (*client_error(m->server)) return reject(m, NULL, "read the settings");
    return mirror_fail(m, MIRROR_STOP,
                       "%s refuses CONFIG, scripts or writes; a mirror needs Redis 7.0 or later, "
                       "or Valkey, and a user with +@all and ~*",
                       m->sides->master[0].address);
}

bool mirror_connect(struct mirror *m)
{
    struct sides *s = m->sides;
    m->failure = MIRROR_WAIT;
    m->server = NULL;
    if (!sides_connect_source(s)) return false;
    if (s->layout.kind == SOURCE_CLUSTER || s->master[0].info.is_synod)
        return mirror_fail(m, MIRROR_STOP,
                           "%s is %s, but a mirror must be one Redis or Valkey master; start an "
                           "empty one, and give its URL to --mirror",
                           s->source->name, s->master[0].info.is_synod ? "synod" : "a cluster");
    m->server = s->master[0].client;
    return check_rights(m) && read_checkpoint(m, &m->has_checkpoint, &m->checkpoint);
}

/* ---- the fence ---- */

/* Redis 7.0 would hand the next element to a blocked client
 * (tests/assumptions/redis-blocked-pop-after-writes-stop.sh). */
static bool unblock_clients(struct mirror *m)
{
    const struct client_reply *r = mirror_call(m, "CLIENT LIST TYPE normal");
    size_t count = 0;
    if (!r) return false;
    SCOPED_BUF list = buf_copy(r->text);
    buf_u8(&list, 0);
    char *rest = NULL;
    for (char *line = strtok_r((char *)list.data, "\n", &rest); line;
         line = strtok_r(NULL, "\n", &rest)) {
        const char *flags = strstr(line, " flags=");
        if (!flags || !memchr(flags + 7, 'b', strcspn(flags + 7, " "))) continue;
        client_appendf(m->server, "CLIENT UNBLOCK %.*s ERROR", (int)strspn(line + 3, "0123456789"),
                       line + 3);
        count++;
    }
    while (count--)
        if (!client_wait(m->server)) return reject(m, NULL, "unblock its clients");
    return true;
}

bool mirror_fence(struct mirror *m, struct fence_settings *before)
{
    if (!fence_read(m->server, before) || !fence_write(m->server, FENCE_UP))
        return mirror_fail(m, *client_error(m->server) ? MIRROR_WAIT : MIRROR_STOP,
                           "cannot stop the writes of %s with CONFIG SET %s",
                           m->sides->master[0].address, client_error(m->server));
    if (before->replicas == FENCE_REPLICAS) before->replicas = 0;
    return unblock_clients(m);
}

/* Fails unless the server has run no command that writes since it started. */
static bool check_unwritten(struct mirror *m)
{
    const struct client_reply *r = mirror_call(m, "INFO commandstats");
    if (!r) return false;
    SCOPED_BUF stats = buf_copy(r->text);
    if (!(r = mirror_call(m, "COMMAND LIST FILTERBY ACLCAT write"))) return false;
    for (size_t i = 0; i < r->count; i++) {
        char field[80];
        (void)snprintf(field, sizeof field, "cmdstat_%.*s", (int)r->items[i].text.size,
                       (const char *)r->items[i].text.data);
        struct bytes calls = source_info_field(buf_bytes(&stats), field);
        if (calls.size && !bytes_starts_with(calls, "calls=0,"))
            return mirror_fail(m, MIRROR_STOP,
                               "%s has been open for writes, so it may differ from synod; to "
                               "replace all its keys, run --mirror with --recopy",
                               m->sides->master[0].address);
    }
    return true;
}

/* A restart removes the fence. So does an operator who has moved the application by hand. */
bool mirror_check_fence(struct mirror *m)
{
    struct fence_settings now, ignored;
    if (!fence_read(m->server, &now)) return reject(m, NULL, "read the settings");
    if (fence_is_up(now)) return mirror_fence(m, &ignored);
    if (!check_unwritten(m) || !mirror_fence(m, &ignored)) return false;
    return check_unwritten(m) || (fence_write(m->server, now), false);
}

/* ---- batches ---- */

void mirror_batch_add(struct mirror_batch *b, enum mirror_step step, uint64_t db, struct bytes key,
                      struct bytes text, struct bytes length)
{
    const struct bytes args[STEP_ARGS] = {bytes_of(&(char){(char)step}, 1), REDO_NUMBER(db), key,
                                          text, length};
    for (int i = 0; i < STEP_ARGS; i++) reply_bulk(&(struct reply){&b->steps, 2}, args[i]);
    b->count++;
}

/* Begins a transaction without the fence, which runs only if the checkpoint is the known one. */
static bool begin(struct mirror *m)
{
    struct mirror_checkpoint c;
    struct fence_settings fence;
    bool exists;
    if (!mirror_call(m, "WATCH " MIRROR_KEY) || !read_checkpoint(m, &exists, &c)) return false;
    if (exists != m->has_checkpoint || memcmp(&c, &m->checkpoint, sizeof c) != 0)
        return mirror_fail(m, MIRROR_RIVAL, "another --mirror or a --switch-back has taken over");
    if (!fence_read(m->server, &fence)) return reject(m, NULL, "read the settings");
    if (!fence_is_up(fence))
        return mirror_fail(m, MIRROR_WAIT, "%s is open for writes", m->sides->master[0].address);
    client_appendf(m->server, "MULTI");
    fence_append_write(m->server, (struct fence_settings){0, FENCE_LAG_S});
    return true;
}

/* Returns the reply of the transaction's script. Sets *has_run unless the server shows that the
 * transaction had no effect. */
static const struct client_reply *finish(struct mirror *m, struct fence_settings fence,
                                         bool *has_run)
{
    const struct client_reply *r = NULL;
    fence_append_write(m->server, fence);
    client_appendf(m->server, "EXEC");
    for (int i = 0; i < 5; i++) {
        r = client_wait(m->server);
        *has_run = !r || r->type == CLIENT_ARRAY;
        if (!r || r->type == CLIENT_ERROR) return reject(m, r, "write a batch"), NULL;
    }
    if (r->type == CLIENT_NIL)
        return mirror_fail(m, MIRROR_RIVAL, "another --mirror or a --switch-back has taken over"),
               NULL;
    r = client_item(r, 1);
    return r->type == CLIENT_ERROR ? (reject(m, r, "write a batch"), NULL) : r;
}

static void put_key_line(struct buf *out, struct bytes key, struct bytes cause)
{
    char name[KEY_COPY_NAME_MAX], text[KEY_COPY_NAME_MAX];
    uint64_t db = mirror_take_database(&key);
    buf_printf(out, "not mirrored: database %" PRIu64 ", key %s: %s\n", db,
               key_copy_name(key, name), key_copy_name(cause, text));
}

static void adopt_marks(struct mirror *m, const struct client_reply *r)
{
    const struct client_reply *refused = client_item(r, 2), *stale = client_item(r, 3);
    m->stale = (uint64_t)client_item(r, 0)->integer;
    m->refused = (uint64_t)client_item(r, 1)->integer;
    buf_clear(&m->stale_sample);
    buf_clear(&m->refusals);
    buf_clear(&m->stale_lines);
    for (size_t i = 0; i < stale->count; i++) buf_blob(&m->stale_sample, stale->items[i].text);
    for (size_t i = 0; i < stale->count && i < LISTED_KEYS && m->is_switching; i++)
        put_key_line(&m->stale_lines, stale->items[i].text, BYTES("it waits for a new copy"));
    for (size_t i = 0; i + 1 < refused->count; i += 2)
        put_key_line(&m->refusals, refused->items[i].text, refused->items[i + 1].text);
}

uint64_t mirror_take_database(struct bytes *name)
{
    uint64_t db = 0;
    while (name->size) {
        uint8_t c = name->data[0];
        *name = bytes_of(name->data + 1, name->size - 1);
        if (c == ' ') break;
        db = db * 10 + (uint8_t)(c - '0');
    }
    return db;
}

bool mirror_commit(struct mirror *m, const struct mirror_batch *b, struct mirror_checkpoint next)
{
    SCOPED_BUF head = {0}, text = {0};
    struct reply out = {&head, 2};
    bool has_run;
    uint64_t evicted;
    if (!mirror_read_number(m, "INFO stats", "evicted_keys", &evicted) || !begin(m)) return false;
    next.has_evicted |= evicted && evicted != next.evicted_keys; /* A restart resets the counter. */
    next.evicted_keys = evicted;
    next.batches = m->checkpoint.batches + 1;
    checkpoint_format(&next, &text);
    reply_array(&out, 4 + STEP_ARGS * b->count);
    reply_bulk_str(&out, "EVAL");
    reply_bulk_str(&out, apply_script);
    reply_bulk_str(&out, "0");
    reply_bulk(&out, buf_bytes(&text));
    client_append_raw(m->server, buf_bytes(&head));
    client_append_raw(m->server, buf_bytes(&b->steps));
    const struct client_reply *r = finish(m, FENCE_UP, &has_run);
    if (!r) return false;
    adopt_marks(m, r);
    m->checkpoint = next;
    return m->has_checkpoint = m->has_committed = true;
}

bool mirror_open_server(struct mirror *m, bool *may_be_open)
{
    if (!begin(m)) return false;
    client_append(m->server, 3,
                  (struct bytes[]){BYTES("EVAL"), bytes_str(open_script), BYTES("0")});
    return finish(m, m->checkpoint.open, may_be_open) != NULL;
}
