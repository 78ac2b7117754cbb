#include "redis/command/token_rows.h"
#include "base/assert.h"
#include "redis/acl/user.h"
#include "redis/command/idempotency.h"
#include "redis/protocol/reply_parse.h"
#include "shard/lock_table.h"
#include "shard/relative_ends.h"

/* Flags in a record's version byte. */
#define WITH_OWNER       0x80 /* an owner follows */
#define WITH_SIZED_INDEX 0x40 /* the index row has the kind KEYS_TOKEN_EXPIRY */

uint32_t token_user_id(const struct user *u)
{
    return u && !u->unrestricted ? u->id : 0;
}

/* ---- records ---- */

static void index_key(struct bytes row, const struct completion *k, struct buf *out)
{
    uint8_t time[8];
    be64_put(time, (uint64_t)k->expire_ms);
    keys_kind(out, be16_get(row.data),
              k->has_old_index ? KEYS_OLD_TOKEN_EXPIRY : KEYS_TOKEN_EXPIRY);
    buf_append(out, time, sizeof time);
    if (!k->has_old_index) {
        buf_varint(out, k->owner >> 8);
        buf_varint(out, k->reply.size);
    }
    buf_append_bytes(out, keys_suffix(row, KEYS_IDEMPOTENCY_HEAD));
}

enum view_result completion_get(struct view *v, struct bytes row, struct completion *k)
{
    struct bytes value;
    SCOPED_BUF index = {0};
    enum view_result found = view_get(v, row, &value);
    if (found != VIEW_FOUND) return found;
    struct reader r = reader_of(value);
    k->expire_ms = (int64_t)reader_u64(&r);
    k->fingerprint = reader_u64(&r);
    uint8_t version = reader_u8(&r);
    k->version = version & (WITH_SIZED_INDEX - 1);
    k->has_old_index = !(version & WITH_SIZED_INDEX);
    k->has_owner = version & WITH_OWNER;
    k->owner = k->has_owner ? reader_varint(&r) : 0;
    k->reply = reader_take(&r, reader_remaining(&r));
    ASSERT(!r.bad);
    if (v->now_ms <= k->expire_ms) return VIEW_FOUND;
    index_key(row, k, &index);
    view_del(v, row);
    view_del(v, buf_bytes(&index));
    return VIEW_ABSENT;
}

/* A nil must stay in any case, because it means that an EXEC was not applied. */
static bool has_data(const struct completion *k)
{
    return k->version != TOKEN_REPLY_DROPPED && !bytes_equal(k->reply, BYTES("+OK\r\n")) &&
           !bytes_equal(k->reply, BYTES("$-1\r\n")) && !bytes_equal(k->reply, BYTES("*-1\r\n")) &&
           !bytes_equal(k->reply, BYTES("_\r\n"));
}

static void put_rows(struct view *v, struct bytes row, const struct completion *k,
                     int64_t stored_ms)
{
    SCOPED_BUF value = {0}, index = {0};
    ASSERT(!k->has_old_index);
    buf_u64(&value, (uint64_t)k->expire_ms);
    buf_u64(&value, k->fingerprint);
    buf_u8(&value, k->version | WITH_SIZED_INDEX | (k->has_owner ? WITH_OWNER : 0));
    if (k->has_owner) buf_varint(&value, k->owner);
    buf_append_bytes(&value, k->reply);
    view_put(v, row, buf_bytes(&value));
    buf_clear(&value);
    if (has_data(k)) buf_u64(&value, (uint64_t)stored_ms);
    index_key(row, k, &index);
    view_put(v, buf_bytes(&index), buf_bytes(&value));
}

void completion_put(struct view *v, struct bytes row, const struct completion *k)
{
    put_rows(v, row, k, view_ttl_base_ms(v));
}

void token_move_expiry(struct view *v, struct bytes row)
{
    SCOPED_BUF index = {};
    struct completion k;
    struct bytes value;
    uint64_t name = relative_ends_key_name(0, row);
    if (completion_get(v, row, &k) != VIEW_FOUND || k.has_old_index ||
        !relative_ends_must_move(v->relative_ends, name, k.expire_ms))
        return;
    SCOPED_BUF reply = buf_copy(k.reply);
    k.reply = buf_bytes(&reply);
    index_key(row, &k, &index);
    if (view_get(v, buf_bytes(&index), &value) != VIEW_FOUND) return;
    int64_t stored_ms = token_index_parse(buf_bytes(&index), value).stored_ms;
    view_del(v, buf_bytes(&index));
    k.expire_ms = relative_ends_move(v->relative_ends, name, k.expire_ms);
    put_rows(v, row, &k, stored_ms + relative_ends_step_ms(v->relative_ends));
}

/* ---- index rows ---- */

/* Fills in the fields of *t that the key has, and returns the token. */
static struct bytes index_key_parse(struct bytes index, struct token_index *t)
{
    struct reader r = reader_of(keys_suffix(index, KEYS_EXPIRY_HEAD));
    *t = (struct token_index){(int64_t)be64_get(index.data + 3)};
    if (index.data[2] == KEYS_TOKEN_EXPIRY) {
        t->user_id = (uint32_t)reader_varint(&r);
        t->reply_bytes = (uint32_t)reader_varint(&r);
    }
    return reader_take(&r, reader_remaining(&r));
}

struct token_index token_index_parse(struct bytes index, struct bytes value)
{
    struct token_index t;
    struct reader r = reader_of(value);
    bool is_old = index.data[2] == KEYS_OLD_TOKEN_EXPIRY;
    (void)index_key_parse(index, &t);
    t.has_data = is_old || value.size;
    t.stored_ms = is_old ? t.expire_ms - IDEMPOTENCY_TTL_MS : (int64_t)reader_u64(&r);
    return t;
}

int64_t token_reply_kept_until_ms(const struct token_index *t, uint32_t kept_ms)
{
    bool is_short = t->expire_ms - t->stored_ms <= TOKEN_SHORT_TTL_MS;
    return is_short ? t->expire_ms : t->stored_ms + kept_ms;
}

void token_record_key(struct bytes index, struct buf *out)
{
    struct token_index t;
    keys_idempotency(out, be16_get(index.data), index_key_parse(index, &t));
}

bool token_is_locked(const struct lock_table *locks, struct bytes index)
{
    SCOPED_BUF row = {0};
    if (!locks->held) return false;
    token_record_key(index, &row);
    return locks_conflict(locks, 0, buf_bytes(&row), LOCK_RECORD);
}

void token_expire(struct view *v, struct bytes index)
{
    SCOPED_BUF row = {0};
    struct completion k;
    token_record_key(index, &row);
    (void)completion_get(v, buf_bytes(&row), &k);
}

void token_drop_reply(struct view *v, struct bytes index)
{
    SCOPED_BUF row = {0}, current = {0}, reply = {0};
    struct completion k;
    token_record_key(index, &row);
    if (completion_get(v, buf_bytes(&row), &k) != VIEW_FOUND) return;
    index_key(buf_bytes(&row), &k, &current);
    if (!bytes_equal(buf_bytes(&current), index)) return;
    if (has_data(&k)) {
        k.version = TOKEN_REPLY_DROPPED;
        if (reply_is_error(k.reply)) buf_u8(&reply, '-');
    } else { /* an old index row does not show that the reply may stay */
        buf_append_bytes(&reply, k.reply);
    }
    k.reply = buf_bytes(&reply);
    k.has_old_index = false;
    view_del(v, index);
    completion_put(v, buf_bytes(&row), &k);
}
