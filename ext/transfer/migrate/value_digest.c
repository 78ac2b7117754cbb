/* Each part of a digest is a sum of the hashes of items, so the order of a set or hash does not
 * matter. The items of a list or stream are hashed together with their position. */
#include "ext/transfer/migrate/value_digest.h"

#include "base/hash.h"
#include "worker/worker_sandbox.h"
#include "json/json.h"
#include "rdb/read.h"

#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define MEMORY_BYTES (2ull << 30)
#define CPU_MS       (7 * 24 * 3600 * 1000ull)

#define HLL_HEADER_BYTES 16
#define HLL_REGISTERS    16384
#define HLL_DENSE_BYTES  (HLL_REGISTERS * 6 / 8)

#define DOUBLE_WEIGHT_MAX 1024
#define DOUBLE_ERROR_MAX  4 /* in units of the last place */

struct request {
    uint64_t size; /* The size of the payload, which follows. */
    int64_t expire_ms;
    struct digest_times times;
};

struct digesting {
    struct value_digest digest;
    uint64_t position;
    int64_t exact_from_ms;
};

/* ---- hashing ---- */

static bool hll_read_sparse(struct reader r, uint8_t registers[HLL_REGISTERS])
{
    size_t at = 0;
    while (reader_remaining(&r)) {
        unsigned op = reader_u8(&r), value = op & 0x80 ? (op >> 2 & 31) + 1 : 0;
        size_t run = 1 + (value ? op & 3 : op & 0x40 ? (op & 63) << 8 | reader_u8(&r) : op);
        if (run > HLL_REGISTERS - at) return false;
        memset(registers + at, (int)value, run);
        at += run;
    }
    return !r.bad && at == HLL_REGISTERS;
}

/* Returns false if the string is not a HyperLogLog. */
static bool hll_read(struct bytes s, uint8_t registers[HLL_REGISTERS])
{
    if (s.size <= HLL_HEADER_BYTES || !bytes_starts_with(s, "HYLL")) return false;
    struct bytes body = bytes_of(s.data + HLL_HEADER_BYTES, s.size - HLL_HEADER_BYTES);
    if (s.data[4] == 1) return hll_read_sparse(reader_of(body), registers);
    if (s.data[4] != 0 || body.size != HLL_DENSE_BYTES) return false;
    for (size_t i = 0; i < HLL_REGISTERS; i++) {
        const uint8_t *p = body.data + i / 4 * 3;
        registers[i] = (uint8_t)((p[0] | p[1] << 8 | p[2] << 16) >> i % 4 * 6 & 63);
    }
    return true;
}

static uint64_t hash_string(struct bytes s)
{
    uint8_t registers[HLL_REGISTERS];
    return hll_read(s, registers) ? hash64(bytes_of(registers, sizeof registers), 1) : hash64(s, 0);
}

/* A score can have several spellings, and Redis stores -0 as 0 in some encodings. */
static uint64_t hash_score(struct bytes score)
{
    char text[512] = "";
    if (score.size && score.size < sizeof text) memcpy(text, score.data, score.size);
    double value = strtod(text, NULL);
    if (value == 0) value = 0;
    return hash64(bytes_of(&value, sizeof value), 0);
}

static uint64_t hash_args(const struct bytes *arg, size_t count, uint64_t seed)
{
    for (size_t i = 0; i < count; i++) seed = hash64(arg[i], seed);
    return seed;
}

/* The arguments are those of XRESTORE after the key. */
static void add_stream_state(struct value_digest *d, const struct bytes *arg, size_t count)
{
    if (bytes_equal(arg[0], BYTES("STREAM")))
        d->part[DIGEST_STREAM_IDS] = hash_args(arg, count, 0);
    else if (bytes_equal(arg[0], BYTES("GROUP")))
        d->part[DIGEST_GROUPS] += hash_args(arg, 3, 0);
    else if (bytes_equal(arg[0], BYTES("PENDING"))) /* group, id, time, deliveries, [consumer] */
        d->part[DIGEST_PENDING] += hash_args(arg + 5, count - 5, hash_args(arg, 3, 0));
}

/* `path` is a hash of the value's place in its document. */
static void add_json_value(struct value_digest *d, struct bytes value, uint64_t path)
{
    enum jv_type type = jv_type_of(value);
    double number = type == JV_DOUBLE ? jv_number(value) : 0.5;
    uint64_t *sum = &d->part[DIGEST_CONTENT], bits;
    if (type == JV_INTEGER || (fabs(number) < 0x1p53 && number == floor(number))) {
        __int128 whole = type == JV_INTEGER ? jv_integer(value) : (int64_t)number;
        *sum += hash64(bytes_of(&whole, sizeof whole), path + JV_INTEGER);
        return;
    }
    *sum += hash64(type == JV_STRING ? jv_string(value) : BYTES(""), path + type);
    if (type == JV_DOUBLE) {
        memcpy(&bits, &number, sizeof bits);
        d->doubles++, d->doubles_sum += bits * (path % DOUBLE_WEIGHT_MAX | 1);
        *sum += hash_mix(path) * (number < 0);
    }
    for (uint32_t i = 0; type >= JV_ARRAY && i < jv_count(value); i++)
        add_json_value(d, jv_at(value, i),
                       type == JV_ARRAY ? hash_mix(path + i + 1)
                                        : hash64(jv_name_at(value, i), path));
}

static void add_json(struct value_digest *d, struct bytes text)
{
    struct buf value = {0}, error = {0};
    d->malformed = !jv_parse(text, NULL, &value, &error);
    if (!d->malformed) add_json_value(d, buf_bytes(&value), 0);
    buf_deinit(&value), buf_deinit(&error);
}

static void add_items(struct digesting *t, enum rdb_kind kind, const struct bytes *arg,
                      size_t count)
{
    uint64_t *sum = &t->digest.part[DIGEST_CONTENT];
    switch (kind) {
    case RDB_KIND_STRING: *sum = hash_string(arg[0]); break;
    case RDB_KIND_MODULE:
    case RDB_KIND_STREAM: *sum += hash_args(arg, count, hash_mix(t->position++)); break;
    case RDB_KIND_LIST:
        for (size_t i = 0; i < count; i++) *sum += hash64_numbered(arg[i], t->position++);
        break;
    case RDB_KIND_SET:
        for (size_t i = 0; i < count; i++) *sum += hash64(arg[i], 0);
        break;
    case RDB_KIND_HASH:
        for (size_t i = 1; i < count; i += 2) *sum += hash_args(arg + i - 1, 2, 0);
        break;
    case RDB_KIND_ZSET:
        for (size_t i = 1; i < count; i += 2) *sum += hash64(arg[i], hash_score(arg[i - 1]));
        break;
    case RDB_KIND_JSON: add_json(&t->digest, arg[1]); break;
    case RDB_KIND_FUNCTION:
    case RDB_KIND_INDEX:
    case RDB_KINDS: break;
    }
}

static uint64_t compared_time(const struct digesting *t, int64_t ms)
{
    return (uint64_t)(ms >= 0 && ms < t->exact_from_ms ? t->exact_from_ms : ms);
}

/* The arguments are those of HPEXPIREAT after the key. */
static void add_field_expiry(struct digesting *t, const struct bytes *arg, size_t count)
{
    int64_t ms = -1;
    (void)bytes_to_i64(arg[0], &ms);
    t->digest.part[DIGEST_FIELD_EXPIRY] += hash_args(arg + 1, count - 1, compared_time(t, ms));
}

static bool add_command(void *ctx, const struct rdb_command *c)
{
    struct digesting *t = ctx;
    if (c->count < 3) return true;
    const struct bytes *arg = c->arg + 2;
    size_t count = c->count - 2;
    t->digest.part[DIGEST_TYPE] = 1u + c->kind;
    if (bytes_equal(c->arg[0], BYTES("XRESTORE")))
        add_stream_state(&t->digest, arg, count);
    else if (bytes_equal(c->arg[0], BYTES("HPEXPIREAT")))
        add_field_expiry(t, arg, count);
    else if (bytes_equal(c->arg[0], BYTES("SETRANGE")))
        t->digest.part[DIGEST_CONTENT] += hash_args(arg, count, 0);
    else
        add_items(t, c->kind, arg, count);
    return true;
}

static struct value_digest digest_of(const struct request *q, struct bytes payload)
{
    int64_t horizon_ms = q->times.horizon_ms;
    struct digesting t = {.exact_from_ms = q->times.exact_from_ms};
    struct rdb_reading r = {.options = {horizon_ms, .exact_streams = true, .plain_sets = true},
                            .on_command = add_command,
                            .ctx = &t};
    if (!payload.size || (q->expire_ms >= 0 && q->expire_ms < horizon_ms)) return t.digest;
    if (!rdb_payload_read(payload, BYTES("key"), &r)) t.digest.malformed = true;
    if (t.digest.part[DIGEST_TYPE]) t.digest.part[DIGEST_EXPIRY] = compared_time(&t, q->expire_ms);
    return t.digest;
}

const char *value_digest_difference(const struct value_digest *source,
                                    const struct value_digest *synod)
{
    static const char *const phrases[DIGEST_PARTS] = {
        [DIGEST_TYPE] = "has a different type",
        [DIGEST_CONTENT] = "has a different value",
        [DIGEST_EXPIRY] = "has a different expiry time",
        [DIGEST_FIELD_EXPIRY] = "has different expiry times of fields",
        [DIGEST_STREAM_IDS] = "has a different last id or count of added entries",
        [DIGEST_GROUPS] = "has different consumer groups",
        [DIGEST_PENDING] = "has different pending entries"};
    if (source->malformed || synod->malformed) return "has a DUMP that cannot be parsed";
    if (source->part[DIGEST_TYPE] && !synod->part[DIGEST_TYPE]) return "is missing in synod";
    if (!source->part[DIGEST_TYPE] && synod->part[DIGEST_TYPE]) return "exists only in synod";
    for (int i = 0; i < DIGEST_PARTS; i++)
        if (source->part[i] != synod->part[i]) return phrases[i];
    uint64_t tolerance = source->doubles * DOUBLE_WEIGHT_MAX * DOUBLE_ERROR_MAX;
    bool is_close = source->doubles_sum - synod->doubles_sum + tolerance <= 2 * tolerance;
    return is_close ? NULL : phrases[DIGEST_CONTENT];
}

/* ---- the child process ---- */

static bool read_all(int fd, void *data, size_t size)
{
    for (size_t done = 0; done < size;) {
        ssize_t n = read(fd, (uint8_t *)data + done, size - done);
        if (n == 0 || (n < 0 && errno != EINTR)) return false;
        if (n > 0) done += (size_t)n;
    }
    return true;
}

static bool write_all(int fd, const void *data, size_t size)
{
    for (size_t done = 0; done < size;) {
        ssize_t n = write(fd, (const uint8_t *)data + done, size - done);
        if (n < 0 && errno != EINTR) return false;
        if (n > 0) done += (size_t)n;
    }
    return true;
}

static _Noreturn void child_main(int in, int out)
{
    const char *step;
    struct buf payload = {0};
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (dup2(in, STDIN_FILENO) < 0 || dup2(out, STDOUT_FILENO) < 0 || close_range(3, ~0u, 0) < 0 ||
        !worker_sandbox(&(struct worker_limits){MEMORY_BYTES, CPU_MS}, &step))
        _exit(1);
    for (struct request q; read_all(STDIN_FILENO, &q, sizeof q);) {
        if (!read_all(STDIN_FILENO, buf_reserve(&payload, q.size + 1), q.size)) break;
        struct value_digest d = digest_of(&q, bytes_of(payload.data, q.size));
        if (!write_all(STDOUT_FILENO, &d, sizeof d)) break;
    }
    _exit(0);
}

bool digester_open(struct digester *d, char error[SOURCE_ERROR_MAX])
{
    int down[2] = {-1, -1}, up[2] = {-1, -1};
    (void)signal(SIGPIPE, SIG_IGN);
    int pid = pipe2(down, O_CLOEXEC) == 0 && pipe2(up, O_CLOEXEC) == 0 ? fork() : -1;
    if (pid == 0) child_main(down[0], up[1]);
    if (pid < 0) source_fail(error, "cannot start a process to parse values: %s", strerror(errno));
    (void)close(down[0]);
    (void)close(up[1]);
    *d = (struct digester){pid, down[1], up[0]};
    if (pid < 0) digester_close(d);
    return pid > 0;
}

void digester_close(struct digester *d)
{
    (void)close(d->to);
    (void)close(d->from);
    if (d->pid <= 0) return;
    (void)kill(d->pid, SIGKILL);
    while (waitpid(d->pid, NULL, 0) < 0 && errno == EINTR) continue;
}

static bool child_died(char error[SOURCE_ERROR_MAX])
{
    return source_fail(error, "the process that parses values has exited; a value is corrupt or "
                              "needs more than 2 GiB of memory, or seccomp is unavailable");
}

bool digester_send(struct digester *d, const struct key_copy *copy, struct digest_times times,
                   char error[SOURCE_ERROR_MAX])
{
    struct request q = {copy->payload.size, copy->expire_ms, times};
    return (write_all(d->to, &q, sizeof q) && write_all(d->to, copy->payload.data, q.size)) ||
           child_died(error);
}

bool digester_receive(struct digester *d, struct value_digest *out, char error[SOURCE_ERROR_MAX])
{
    return read_all(d->from, out, sizeof *out) || child_died(error);
}
