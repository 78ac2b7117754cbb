/* The envelope of indexes and checkpoints, and the encoding of indexes. */
#include "features/backup/archive/index.h"

#include "base/date.h"
#include "base/mem.h"
#include "crypto/master_keys.h"

#include <inttypes.h>
#include <openssl/crypto.h>

/* A walk back that has missed this many indexes assumes that it needs all earlier ones. */
#define MISSING_INDEXES_MAX 1000

#define ENVELOPE_MAGIC  "SYNODIDX"
#define VERSION_OFFSET  8
#define VERSION_SIGNED  0x80 /* a flag in the version */
#define SIGNATURE_BYTES (16 + sizeof(struct crypto_key))

static void put_identity(struct buf *out, const char *folder, uint64_t cluster, uint64_t number)
{
    buf_u8(out, (uint8_t)folder[0]);
    buf_u64(out, cluster);
    buf_u64(out, number);
}

void envelope_begin(struct buf *out, const char *folder, uint64_t cluster, uint64_t number)
{
    buf_append_bytes(out, BYTES(ENVELOPE_MAGIC));
    buf_u8(out, ARCHIVE_FORMAT_VERSION);
    put_identity(out, folder, cluster, number);
}

void envelope_end(struct buf *out)
{
    uint8_t sha256[ARCHIVE_SHA256_BYTES];
    archive_sha256(buf_bytes(out), sha256);
    buf_append(out, sha256, sizeof sha256);
}

static bool compute_mac(const struct archive *a, uint64_t key, struct bytes covered,
                        struct crypto_key *mac)
{
    uint8_t sha256[ARCHIVE_SHA256_BYTES];
    archive_sha256(covered, sha256);
    return master_keys_mac(a->keys, key, "backup index", bytes_of(sha256, sizeof sha256), mac);
}

enum archive_result envelope_sign(const struct archive *a, struct signature signature,
                                  struct buf *raw, struct object_error *error)
{
    struct crypto_key mac;
    raw->size -= ARCHIVE_SHA256_BYTES;
    raw->data[VERSION_OFFSET] |= VERSION_SIGNED;
    buf_u64(raw, signature.since);
    buf_u64(raw, signature.key);
    if (!compute_mac(a, signature.key, buf_bytes(raw), &mac))
        return archive_error(error, ARCHIVE_NO_KEY,
                             "cannot sign the backup index: master key %016" PRIx64
                             " is no longer among the keys; add it again",
                             signature.key);
    buf_append(raw, &mac, sizeof mac);
    envelope_end(raw);
    return ARCHIVE_OK;
}

/* Removes the signature from the end of the body. Returns false if it is wrong. */
static bool take_signature(const struct archive *a, struct bytes covered, struct reader *body,
                           struct signature *signature)
{
    struct crypto_key mac;
    if (reader_remaining(body) < SIGNATURE_BYTES) return false;
    body->end -= SIGNATURE_BYTES;
    struct reader r = reader_of(bytes_of(body->end, SIGNATURE_BYTES));
    signature->since = reader_u64(&r);
    signature->key = reader_u64(&r);
    covered.size -= sizeof mac;
    signature->checked = compute_mac(a, signature->key, covered, &mac);
    return signature->since && signature->key &&
           (!signature->checked || CRYPTO_memcmp(&mac, r.at, sizeof mac) == 0);
}

enum archive_result envelope_check_trust(const struct archive *a, const char *name,
                                         struct signature signature, bool must_be_signed,
                                         int64_t newest_ms, struct object_error *error)
{
    char time[DATE_SIZE];
    if (!a->keys || signature.checked) return ARCHIVE_OK;
    if (signature.since)
        return archive_error(
            error, ARCHIVE_NO_KEY,
            "backup object %s is signed with master key %016" PRIx64
            "; give that key with --encryption-key-file or --encryption-key-command",
            name, signature.key);
    if (must_be_signed) return archive_damaged(error, name, UNSIGNED_TEXT);
    if (a->trusted_until_ms > 0 && newest_ms <= a->trusted_until_ms) return ARCHIVE_OK;
    return archive_error(
        error, ARCHIVE_REFUSED,
        "backup object %s of %s is not signed with a master key, so it may be forged; if the "
        "cluster turned encryption on only later, give that time with "
        "--trust-unsigned-until",
        name, date_format(newest_ms, DATE_EXACT, time));
}

enum archive_result envelope_read(const struct archive *a, const char *folder, uint64_t number,
                                  struct buf *raw, struct reader *body, struct signature *signature,
                                  struct object_error *error)
{
    *signature = (struct signature){0};
    char name[OBJECT_NAME_MAX];
    archive_name(a->cluster, folder, number, name);
    enum archive_result result = archive_get(a, name, INDEX_BYTES_MAX, raw, error);
    if (result != ARCHIVE_OK) return result;

    uint8_t sha256[ARCHIVE_SHA256_BYTES];
    if (raw->size <= sizeof sha256) return archive_damaged(error, name, "is truncated");
    struct bytes covered = bytes_of(raw->data, raw->size - sizeof sha256);
    archive_sha256(covered, sha256);
    *body = reader_of(covered);
    if (memcmp(sha256, raw->data + covered.size, sizeof sha256) != 0 ||
        !bytes_equal(reader_take(body, 8), BYTES(ENVELOPE_MAGIC)))
        return archive_damaged(error, name, "was truncated or altered: its checksum is wrong");
    uint8_t version = reader_u8(body);
    if ((version & VERSION_SIGNED) && !take_signature(a, covered, body, signature))
        return archive_damaged(error, name, "was forged or altered: its signature is wrong");
    version &= (uint8_t)~VERSION_SIGNED;
    if (version != ARCHIVE_FORMAT_VERSION)
        return archive_error(error, ARCHIVE_REFUSED,
                             "backup object %s has format version %u; use a newer release of synod",
                             name, version);

    SCOPED_BUF identity = {0};
    put_identity(&identity, folder, a->cluster, number);
    bool same = bytes_equal(reader_take(body, identity.size), buf_bytes(&identity));
    return same ? ARCHIVE_OK : archive_damaged(error, name, "was replaced by another object");
}

enum { FLAG_BEGIN_FULL = 1, FLAG_CLOCK_WAS_UNSET = 2 };

void index_encode(struct index *x, uint64_t cluster, struct buf *out)
{
    buf_clear(out);
    envelope_begin(out, FOLDER_INDEX, cluster, x->number);
    buf_append(out, x->previous, sizeof x->previous);
    buf_u64(out, x->owner);
    buf_varint(out, x->checkpoint);
    buf_varint(out, x->log_ts_before);
    buf_varint(out, (uint64_t)x->now_ms);
    buf_u8(out, (uint8_t)((x->begin_full ? FLAG_BEGIN_FULL : 0) |
                          (x->clock_was_unset ? FLAG_CLOCK_WAS_UNSET : 0)));
    buf_varint(out, x->prune.full);
    if (x->prune.full) {
        buf_varint(out, x->prune.floor.index);
        buf_varint(out, x->prune.floor.ticket);
        buf_varint(out, x->prune.log_ts);
    }
    buf_varint(out, x->object_count);
    for (uint32_t i = 0; i < x->object_count; i++) data_object_encode(&x->objects[i], out);
    envelope_end(out);
    memcpy(x->sha256, out->data + out->size - sizeof x->sha256, sizeof x->sha256);
}

bool index_decode(struct reader *body, struct index *x)
{
    struct bytes previous = reader_take(body, sizeof x->previous);
    if (previous.size) memcpy(x->previous, previous.data, previous.size);
    x->owner = reader_u64(body);
    x->checkpoint = reader_bounded(body, x->number);
    x->log_ts_before = reader_varint(body);
    x->now_ms = (int64_t)reader_varint(body);
    uint64_t flags = reader_bounded(body, FLAG_BEGIN_FULL | FLAG_CLOCK_WAS_UNSET);
    x->begin_full = flags & FLAG_BEGIN_FULL;
    x->clock_was_unset = flags & FLAG_CLOCK_WAS_UNSET;
    x->prune.full = reader_bounded(body, x->number);
    if (x->prune.full) {
        x->prune.floor.index = reader_bounded(body, x->prune.full);
        x->prune.floor.ticket = reader_bounded(body, x->prune.floor.index);
        x->prune.log_ts = reader_varint(body);
    }
    x->object_count =
        (uint32_t)reader_bounded(body, u64_min(CATALOG_BATCH_PIECES_MAX, reader_remaining(body)));
    if (x->object_count) x->objects = mem_zalloc(x->object_count * sizeof *x->objects);
    uint64_t pieces = 0;
    for (uint32_t i = 0; i < x->object_count && data_object_decode(body, &x->objects[i]); i++) {
        pieces += x->objects[i].piece_count;
        if (pieces > CATALOG_BATCH_PIECES_MAX) body->bad = true;
    }
    if (!body->bad && reader_remaining(body) == 0) return true;
    index_deinit(x);
    return false;
}

enum archive_result index_read(const struct archive *a, uint64_t number, struct index *x,
                               struct object_error *error)
{
    SCOPED_BUF raw = {0};
    struct reader body;
    *x = (struct index){.number = number};
    enum archive_result result =
        envelope_read(a, FOLDER_INDEX, number, &raw, &body, &x->signature, error);
    if (result == ARCHIVE_OK) {
        memcpy(x->sha256, raw.data + raw.size - sizeof x->sha256, sizeof x->sha256);
        if (!index_decode(&body, x)) {
            char name[OBJECT_NAME_MAX];
            archive_name(a->cluster, FOLDER_INDEX, number, name);
            result = archive_damaged(error, name, "is malformed");
        }
    }
    return result;
}

static int64_t newest_ms_of(const struct index *x)
{
    uint64_t ms = (uint64_t)(x->now_ms > 0 ? x->now_ms : 0);
    for (uint32_t i = 0; i < x->object_count; i++)
        for (uint32_t j = 0; j < x->objects[i].piece_count; j++)
            ms = u64_max(ms, x->objects[i].pieces[j].to_ts >> 16);
    return (int64_t)ms;
}

enum archive_result index_read_trusted(const struct archive *a, uint64_t signed_since,
                                       uint64_t number, struct index *x, struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    enum archive_result result = index_read(a, number, x, error);
    if (result != ARCHIVE_OK) return result;
    archive_name(a->cluster, FOLDER_INDEX, number, name);
    result = envelope_check_trust(a, name, x->signature, signed_since && number >= signed_since,
                                  newest_ms_of(x), error);
    if (result != ARCHIVE_OK) index_deinit(x);
    return result;
}

static bool is_known(const uint8_t sha256[ARCHIVE_SHA256_BYTES])
{
    static const uint8_t unknown[ARCHIVE_SHA256_BYTES];
    return memcmp(sha256, unknown, sizeof unknown) != 0;
}

enum archive_result index_check_order(const struct archive *a, const struct index *x,
                                      const uint8_t previous[ARCHIVE_SHA256_BYTES],
                                      struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    if (!is_known(previous) || !is_known(x->previous) ||
        memcmp(previous, x->previous, sizeof x->previous) == 0)
        return ARCHIVE_OK;
    archive_name(a->cluster, FOLDER_INDEX, x->number - 1, name);
    return archive_damaged(error, name, "differs from the one that the next index follows");
}

void index_deinit(struct index *x)
{
    for (uint32_t i = 0; i < x->object_count; i++) data_object_deinit(&x->objects[i]);
    mem_free(x->objects);
    x->objects = NULL;
    x->object_count = 0;
}

enum archive_result index_find_log_start(const struct archive *a, uint64_t first, uint64_t ts,
                                         struct archive_floor *floor, uint64_t *log_ts,
                                         struct object_error *error)
{
    *log_ts = 0;
    for (uint32_t missing = 0;; floor->index--) {
        struct index x;
        enum archive_result result = index_read(a, floor->index, &x, error);
        if (result == ARCHIVE_FAILED || result == ARCHIVE_REFUSED) return result;
        if (result == ARCHIVE_END && ++missing == MISSING_INDEXES_MAX) {
            *floor = (struct archive_floor){first, 0};
            return ARCHIVE_OK;
        }
        floor->ticket = u64_min(floor->ticket, floor->index);
        for (uint32_t i = 0; i < x.object_count; i++)
            if (x.objects[i].size) floor->ticket = u64_min(floor->ticket, x.objects[i].ticket);
        index_deinit(&x);
        /* A damaged index proves nothing about the earlier ones, so the walk passes it. */
        bool found = result == ARCHIVE_OK && x.log_ts_before <= ts;
        if (found) *log_ts = x.log_ts_before;
        if (found || floor->index <= first) return ARCHIVE_OK;
    }
}
