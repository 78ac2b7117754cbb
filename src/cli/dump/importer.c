#include "cli/dump/importer.h"

#include "base/assert.h"
#include "base/mem.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "cli/retry_client.h"

#include <poll.h>
#include <stdio.h>
#include <sys/random.h>

#define WINDOW           1024 /* The most steps in flight on one connection. */
#define CONNECTIONS      2    /* Per node address. */
#define CONNECT_MS       500
#define REPLY_TIMEOUT_MS 10000 /* A connection that waits this long for a reply is closed. */
#define STUCK_MS         60000
#define RETRY_MS         20
#define STEP_COMMANDS    512
#define STEP_BYTES       (256u << 10)
/* A command of this size is a step of its own, because a transaction is limited to 32 MiB. */
#define ALONE_BYTES (16u << 20)
#define KEYS_MAX    16384
#define BYTES_MAX   (128u << 20)

struct step {
    struct step *next;
    struct buf request;
    uint32_t replies;      /* The number of replies to expect; the last one has the result. */
    bool checks_existence; /* The step is an EXISTS. */
};

struct key {
    struct key *next; /* The link in the ready queue or the retry list. */
    uint8_t kind;
    uint64_t database;
    bool selects;  /* A SELECT was sent before the step in flight. */
    bool complete; /* All steps of the key have been created. */
    bool busy;     /* A step is in flight or queued. */
    bool exists;   /* The key already existed, so it is not written. */
    bool rejected;
    bool is_split;  /* The key has more than one step. */
    bool discarded; /* The key's last step deletes it. */
    struct step *first, **last;
    struct buf name;
};

struct conn {
    struct client *client; /* NULL while disconnected. */
    unsigned address;
    uint64_t database;        /* The selected database once all sent commands have run. */
    struct key *sent[WINDOW]; /* A ring buffer of the keys that await replies. */
    unsigned first, count;
    uint32_t replies_received; /* The replies received for the oldest step. */
    char error[256];           /* The first error among those replies. */
    uint64_t received_ms, connect_at_ms;
};

struct importer {
    char address[IMPORTER_ADDRESSES_MAX][OPTION_ADDRESS_MAX];
    unsigned addresses, conns, rotation;
    struct conn conn[IMPORTER_ADDRESSES_MAX * CONNECTIONS];
    struct importer_counts counts;
    bool replace;
    bool absent;         /* No key exists, so none needs to be checked or deleted. */
    int64_t follow_run;  /* The migration to which connections attach, or 0. */
    uint64_t run, steps; /* A random id and a counter, which form idempotency tokens. */

    struct key *ready, **ready_last; /* The queue of keys that have a step to send. */
    struct key *retry;               /* Keys whose step is resent after retry_at_ms. */
    uint64_t retry_at_ms, progress_ms;
    uint64_t keys;
    size_t bytes;

    struct key *current_key;
    struct buf commands; /* The commands of the step being built. */
    uint32_t command_count;
    size_t first_body; /* The offset of the first command's arguments, after its array header. */
    uint32_t first_arg_count;
};

/* Returns true if the key's remaining steps must be skipped. */
static bool is_abandoned(const struct key *k)
{
    return k->exists || k->rejected;
}

/* ---- steps ---- */

static void enqueue_ready(struct importer *i, struct key *k)
{
    k->busy = true;
    k->next = NULL;
    *i->ready_last = k;
    i->ready_last = &k->next;
}

static void step_add(struct importer *i, struct key *k, struct step *s)
{
    *k->last = s;
    k->last = &s->next;
    i->bytes += s->request.size;
    if (!k->busy) enqueue_ready(i, k);
}

static void step_drop(struct importer *i, struct key *k)
{
    struct step *s = k->first;
    k->first = s->next;
    if (!k->first) k->last = &k->first;
    i->bytes -= s->request.size;
    buf_deinit(&s->request);
    mem_free(s);
}

static void put_arg(struct buf *out, struct bytes arg)
{
    buf_printf(out, "$%zu\r\n", arg.size);
    buf_append_bytes(out, arg);
    buf_append(out, "\r\n", 2);
}

static void put_token(struct importer *i, struct buf *out)
{
    char token[48];
    int size = snprintf(token, sizeof token, "import-%016llx-%llx", (unsigned long long)i->run,
                        (unsigned long long)i->steps++);
    put_arg(out, BYTES("IDEMPOTENT"));
    put_arg(out, bytes_of(token, (size_t)size));
}

static void put_command(struct importer *i, const struct bytes *args, uint32_t count)
{
    buf_printf(&i->commands, "*%u\r\n", count);
    if (i->command_count++ == 0) i->first_body = i->commands.size, i->first_arg_count = count;
    for (uint32_t w = 0; w < count; w++) put_arg(&i->commands, args[w]);
}

/* Returns true if repeating a step is unsafe: it would duplicate list or stream items, or a late
 * repetition would undo later steps. */
static bool needs_token(const struct importer *i, const struct key *k)
{
    bool may_undo = i->absent ? k->is_split : i->replace;
    return k->kind == RDB_KIND_LIST || k->kind == RDB_KIND_STREAM ||
           (may_undo && k->kind != RDB_KIND_STRING && k->kind != RDB_KIND_FUNCTION);
}

static struct step *make_step(struct importer *i, bool token)
{
    struct step *s = mem_zalloc(sizeof *s);
    struct buf *out = &s->request;
    struct bytes commands = buf_bytes(&i->commands);
    s->replies = 1;
    if (i->command_count > 1) {
        s->replies = i->command_count + 2;
        buf_printf(out, "*1\r\n$5\r\nMULTI\r\n");
        buf_append_bytes(out, commands);
        buf_printf(out, token ? "*3\r\n" : "*1\r\n");
        if (token) put_token(i, out);
        put_arg(out, BYTES("EXEC"));
    } else if (token) {
        buf_printf(out, "*%u\r\n", i->first_arg_count + 2);
        put_token(i, out);
        buf_append(out, commands.data + i->first_body, commands.size - i->first_body);
    } else {
        buf_append_bytes(out, commands);
    }
    return s;
}

static void step_end(struct importer *i)
{
    struct key *k = i->current_key;
    if (i->command_count && !is_abandoned(k)) step_add(i, k, make_step(i, needs_token(i, k)));
    buf_clear(&i->commands);
    i->command_count = 0;
}

/* ---- keys ---- */

static void key_free(struct importer *i, struct key *k)
{
    while (k->first) step_drop(i, k);
    buf_deinit(&k->name);
    mem_free(k);
    i->keys--;
}

static void key_begin(struct importer *i, const struct rdb_command *c)
{
    struct key *k = mem_zalloc(sizeof *k);
    *k = (struct key){.kind = c->kind, .database = c->database, .name = buf_copy(c->key)};
    k->last = &k->first;
    i->current_key = k;
    i->keys++;
    if (c->kind == RDB_KIND_FUNCTION || i->absent) return;
    if (i->replace) {
        if (c->kind != RDB_KIND_STRING) put_command(i, (struct bytes[]){BYTES("DEL"), c->key}, 2);
        return;
    }
    struct step *s = mem_zalloc(sizeof *s);
    s->checks_existence = true;
    s->replies = 1;
    buf_printf(&s->request, "*2\r\n$6\r\nEXISTS\r\n");
    put_arg(&s->request, c->key);
    step_add(i, k, s);
}

/* Counts and frees a key that has no steps left. */
static void key_end(struct importer *i, struct key *k)
{
    if (k->exists)
        i->counts.existing++;
    else if (k->rejected)
        i->counts.rejected++;
    else if (!k->discarded)
        i->counts.written[k->kind]++;
    key_free(i, k);
}

void importer_take(struct importer *i, const struct rdb_command *c)
{
    if (!i->current_key && c->count) key_begin(i, c);
    struct key *k = i->current_key;
    if (!k) return;
    size_t bytes = 0;
    for (uint32_t w = 0; w < c->count; w++) bytes += c->arg[w].size;
    if (bytes >= ALONE_BYTES) k->is_split = true, step_end(i);
    if (c->count && c->kind == RDB_KIND_FUNCTION && i->replace) {
        put_command(i, (struct bytes[]){c->arg[0], c->arg[1], BYTES("REPLACE"), c->arg[2]}, 4);
    } else if (c->count) {
        put_command(i, c->arg, c->count);
    }
    bool is_full = i->command_count >= STEP_COMMANDS || i->commands.size >= STEP_BYTES;
    k->is_split |= is_full;
    if (!c->count || is_full) step_end(i);
    if (c->count) return;
    k->complete = true;
    i->current_key = NULL;
    if (!k->first && !k->busy) key_end(i, k);
}

void importer_discard(struct importer *i)
{
    struct key *k = i->current_key;
    if (!k) return;
    k->discarded = true;
    put_command(i, (struct bytes[]){BYTES("DEL"), buf_bytes(&k->name)}, 2);
    importer_take(i, &(struct rdb_command){0});
}

/* ---- replies ---- */

/* Returns true for an error after which the step should be retried. */
static bool is_transient_error(const char *error)
{
    static const char *const codes[] = {"UNKNOWN", "TRYAGAIN",   "CLUSTERDOWN", "LOADING",
                                        "BUSY ",   "MASTERDOWN", "TIMEOUT"};
    for (size_t w = 0; w < sizeof codes / sizeof *codes; w++)
        if (strncmp(error, codes[w], strlen(codes[w])) == 0) return true;
    return false;
}

static void schedule_retry(struct importer *i, struct key *k, uint64_t now)
{
    k->next = i->retry;
    i->retry = k;
    i->retry_at_ms = now + RETRY_MS;
}

/* Handles the last reply of a step. `error` is the step's first error, or "". */
static void step_finished(struct importer *i, struct key *k, int64_t integer, const char *error)
{
    struct step *s = k->first;
    i->progress_ms = clock_ms();
    if (*error && is_transient_error(error)) {
        i->counts.uncertain += retry_client_is_uncertain(bytes_str(error));
        schedule_retry(i, k, i->progress_ms);
        return;
    }
    if (*error && k->kind == RDB_KIND_FUNCTION && strstr(error, "already exists")) {
        k->exists = true;
    } else if (*error) {
        k->rejected = true;
        (void)snprintf(i->counts.error, sizeof i->counts.error, "key '%.*s': %s",
                       (int)(k->name.size < 60 ? k->name.size : 60), (const char *)k->name.data,
                       error);
    }
    if (s->checks_existence && integer) k->exists = true;
    i->counts.bytes += s->request.size;
    k->busy = false;
    step_drop(i, k);
    while (k->first && is_abandoned(k)) step_drop(i, k);
    if (k->first)
        enqueue_ready(i, k);
    else if (k->complete)
        key_end(i, k);
}

static void note_error(struct conn *c, const struct client_reply *r)
{
    if (r->type == CLIENT_ERROR && !c->error[0])
        (void)snprintf(c->error, sizeof c->error, "%.*s", (int)r->text.size,
                       (const char *)r->text.data);
    for (size_t n = 0; r->type == CLIENT_ARRAY && n < r->count; n++) note_error(c, &r->items[n]);
}

static void reply_take(struct importer *i, struct conn *c, const struct client_reply *r)
{
    struct key *k = c->sent[c->first];
    note_error(c, r);
    if (++c->replies_received < k->first->replies + k->selects) return;
    c->first = (c->first + 1) % WINDOW;
    c->count--;
    c->replies_received = 0;
    step_finished(i, k, r->type == CLIENT_INTEGER ? r->integer : 0, c->error);
    c->error[0] = 0;
}

/* ---- connections ---- */

static void conn_drop(struct importer *i, struct conn *c, uint64_t now)
{
    client_free(c->client);
    c->client = NULL;
    c->database = 0;
    i->counts.uncertain += c->count;
    for (; c->count; c->count--, c->first = (c->first + 1) % WINDOW)
        schedule_retry(i, c->sent[c->first], now);
    c->replies_received = 0;
    c->error[0] = 0;
    c->address = (c->address + 1) % i->addresses; /* Try another node next. */
    c->connect_at_ms = now + RETRY_MS;
}

/* Attaches a new connection to the migration. Frees the client on failure. */
static void conn_attach(struct importer *i, struct conn *c, char *error, size_t error_size)
{
    const struct client_reply *r =
        client_call(c->client, "SYNOD FOLLOW ATTACH %lld", (long long)i->follow_run);
    if (r && r->type == CLIENT_INTEGER) return;
    struct bytes why = r ? r->text : bytes_str(client_error(c->client));
    (void)snprintf(error, error_size, "%.*s", (int)why.size, (const char *)why.data);
    client_free(c->client);
    c->client = NULL;
}

static void conn_connect(struct importer *i, struct conn *c, uint64_t now)
{
    char error[256];
    if (now < c->connect_at_ms) return;
    c->client = client_connect(i->address[c->address], CONNECT_MS, error, sizeof error);
    if (c->client && i->follow_run) conn_attach(i, c, error, sizeof error);
    if (!c->client) {
        (void)snprintf(i->counts.error, sizeof i->counts.error, "%s", error);
        c->address = (c->address + 1) % i->addresses;
        c->connect_at_ms = now + RETRY_MS;
    }
    c->received_ms = now;
}

static struct key *next_ready(struct importer *i, uint64_t now)
{
    struct key *k = i->retry;
    if (k && now >= i->retry_at_ms) {
        i->retry = k->next;
        return k;
    }
    k = i->ready;
    if (!k) return NULL;
    i->ready = k->next;
    if (!i->ready) i->ready_last = &i->ready;
    return k;
}

static void conn_select(struct conn *c, uint64_t database)
{
    char number[24];
    (void)snprintf(number, sizeof number, "%llu", (unsigned long long)database);
    client_append(c->client, 2, (struct bytes[]){BYTES("SELECT"), bytes_str(number)});
    c->database = database;
}

/* Sends a limited number of ready steps, so that the work spreads over all connections. */
static void conn_send(struct importer *i, struct conn *c, uint64_t now)
{
    struct key *k;
    unsigned share = WINDOW / 4;
    size_t bytes = 0;
    if (c->count == 0) c->received_ms = now;
    for (; share && c->count < WINDOW && bytes < STEP_BYTES && (k = next_ready(i, now)); share--) {
        k->selects = k->database != c->database;
        if (k->selects) conn_select(c, k->database);
        client_append_raw(c->client, buf_bytes(&k->first->request));
        bytes += k->first->request.size;
        c->sent[(c->first + c->count++) % WINDOW] = k;
    }
    if (!client_flush(c->client)) conn_drop(i, c, now);
}

static void conn_receive(struct importer *i, struct conn *c, uint64_t now)
{
    const struct client_reply *r;
    int got = client_receive(c->client, 0), parsed = 0;
    if (got > 0) c->received_ms = now;
    while (c->count && (parsed = client_next(c->client, &r)) > 0) reply_take(i, c, r);
    bool timed_out = c->count && now - c->received_ms > REPLY_TIMEOUT_MS;
    if (got < 0 || parsed < 0 || timed_out) conn_drop(i, c, now);
}

bool importer_run(struct importer *i, int fd)
{
    struct pollfd p[IMPORTER_ADDRESSES_MAX * CONNECTIONS + 1];
    uint64_t now = clock_ms();
    if (importer_is_idle(i)) i->progress_ms = now;
    for (unsigned n = 0; n < i->conns; n++) {
        struct conn *c = &i->conn[(n + i->rotation) % i->conns];
        if (!c->client) conn_connect(i, c, now);
        if (c->client) conn_send(i, c, now);
    }
    i->rotation++;
    bool can_send = false;
    for (unsigned n = 0; n < i->conns; n++) {
        const struct conn *c = &i->conn[n];
        p[n] = (struct pollfd){.fd = c->client ? client_fd(c->client) : -1, .events = POLLIN};
        can_send |= i->ready && c->client && c->count < WINDOW;
    }
    p[i->conns] = (struct pollfd){.fd = fd, .events = POLLIN};
    (void)poll(p, i->conns + 1, can_send ? 0 : 5);
    now = clock_ms();
    for (unsigned n = 0; n < i->conns; n++)
        if (i->conn[n].client) conn_receive(i, &i->conn[n], now);
    return clock_ms() - i->progress_ms < STUCK_MS;
}

/* ---- creation and destruction ---- */

/* Returns true if the server has the command. COMMAND INFO returns nil for an unknown one. */
static bool has_command(struct retry_client *l, const char *command)
{
    const struct bytes args[] = {BYTES("COMMAND"), BYTES("INFO"), bytes_str(command)};
    const struct client_reply *r = retry_client_call(l, RETRY_CLIENT_TIMEOUT_MS, 3, args);
    return r && r->type == CLIENT_ARRAY && r->count == 1 && r->items[0].type == CLIENT_ARRAY;
}

static uint64_t count_databases(struct retry_client *l)
{
    const struct bytes args[] = {BYTES("CONFIG"), BYTES("GET"), BYTES("databases")};
    const struct client_reply *r = retry_client_call(l, RETRY_CLIENT_TIMEOUT_MS, 3, args);
    int64_t count;
    bool valid =
        r && r->type == CLIENT_ARRAY && r->count == 2 && bytes_to_i64(r->items[1].text, &count);
    return valid ? (uint64_t)count : 1;
}

static struct importer *importer_new(const char (*address)[OPTION_ADDRESS_MAX], unsigned addresses,
                                     bool replace)
{
    struct importer *i = mem_zalloc(sizeof *i);
    ASSERT(addresses > 0);
    i->addresses = addresses < IMPORTER_ADDRESSES_MAX ? addresses : IMPORTER_ADDRESSES_MAX;
    memcpy(i->address, address, i->addresses * sizeof *address);
    i->conns = i->addresses * CONNECTIONS;
    for (unsigned n = 0; n < i->conns; n++) i->conn[n].address = n % i->addresses;
    i->ready_last = &i->ready;
    i->replace = replace;
    i->progress_ms = clock_ms();
    if (getrandom(&i->run, sizeof i->run, 0) != sizeof i->run) i->run = clock_ns();
    return i;
}

struct importer *importer_open(const char *address, bool replace, struct importer_target *target)
{
    struct retry_client client;
    if (!retry_client_open(&client, address)) return NULL;
    target->has_field_ttls = has_command(&client, "hpexpireat");
    target->databases = count_databases(&client);
    int version = retry_client_cluster_version(&client, RDB_EXACT_CLUSTER_VERSION);
    target->exact_streams = version >= RDB_EXACT_CLUSTER_VERSION;
    retry_client_close(&client);
    return version < 0 ? NULL : importer_new(client.address, client.addresses, replace);
}

void importer_assume_absent(struct importer *i)
{
    i->absent = true;
}

void importer_attach(struct importer *i, int64_t run)
{
    i->follow_run = run;
}

static void free_all(struct importer *i, struct key *k)
{
    while (k) {
        struct key *next = k->next;
        key_free(i, k);
        k = next;
    }
}

void importer_free(struct importer *i)
{
    for (unsigned n = 0; n < i->conns; n++) {
        struct conn *c = &i->conn[n];
        if (c->client) conn_drop(i, c, 0);
    }
    if (i->current_key && !i->current_key->busy) key_free(i, i->current_key);
    free_all(i, i->retry);
    free_all(i, i->ready);
    buf_deinit(&i->commands);
    mem_free(i);
}

bool importer_is_full(const struct importer *i)
{
    return i->keys >= KEYS_MAX || i->bytes >= BYTES_MAX;
}

size_t importer_queued_bytes(const struct importer *i)
{
    return i->bytes;
}

bool importer_is_idle(const struct importer *i)
{
    return i->keys == 0;
}

const struct importer_counts *importer_counts(const struct importer *i)
{
    return &i->counts;
}

uint64_t importer_keys_written(const struct importer_counts *c)
{
    uint64_t sum = 0;
    for (int k = 0; k < RDB_KIND_FUNCTION; k++) sum += c->written[k];
    return sum;
}

void importer_print(const struct importer *i, const char *verb, uint64_t elapsed_ms)
{
    static const char *const kind_name[RDB_KINDS][2] = {
        {"string", "strings"},         {"list", "lists"},  {"set", "sets"},
        {"sorted set", "sorted sets"}, {"hash", "hashes"}, {"stream", "streams"},
        {"library", "libraries"}};
    const struct importer_counts *c = &i->counts;
    const char *before = ": ";
    printf("%s %llu keys in %.1f s", verb, (unsigned long long)importer_keys_written(c),
           (double)elapsed_ms / 1000);
    for (int k = 0; k < RDB_KINDS; k++) {
        if (!c->written[k]) continue;
        printf("%s%llu %s", before, (unsigned long long)c->written[k],
               kind_name[k][c->written[k] != 1]);
        before = ", ";
    }
    putchar('\n');
    if (c->existing)
        printf("%llu keys already existed and were not changed (use --replace to overwrite them)\n",
               (unsigned long long)c->existing);
}
