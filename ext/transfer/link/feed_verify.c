/* Compares the keys of a feed's copy with those of the source. A key also differs while its change
 * is under way, so it counts as damaged only if a later cut has left it as it was. */
#include "base/hash.h"
#include "rdb/format.h"
#include "ext/transfer/link/session.h"
#include "ext/transfer/migrate/key_copy.h"

/* Returns the part of a dump that link_shift_payload leaves unchanged. */
static struct bytes unshifted_part(struct bytes dump)
{
    const size_t head = 1 + 8, checksum = 8;
    if (dump.size < head + checksum || dump.data[0] != RDB_HASH_TTL) return dump;
    return bytes_of(dump.data + head, dump.size - head - checksum);
}

/* Appends a digest of each key's value and expiry time. All keys that the side refuses to dump have
 * the digest 0. While the clocks differ, only the presence of an expiry time counts. */
static bool read_digests(struct link *l, struct link_side *s, struct bytes keys, struct buf *out)
{
    struct key_copy copy = {0};
    char error[SOURCE_ERROR_MAX];
    size_t count = 0;
    bool good = true;
    for (struct reader r = reader_of(keys); reader_remaining(&r); count++)
        key_copy_request(s->client, reader_blob(&r));
    while (good && count--) {
        enum key_copy_result result = key_copy_receive(s->client, &copy, error);
        uint64_t seed = copy.payload.size ? (uint64_t)copy.expire_ms : 0;
        if (l->skew_ms) seed = copy.payload.size && copy.expire_ms >= 0;
        struct bytes dump = buf_bytes(&copy.payload);
        if (l->skew_ms) dump = unshifted_part(dump);
        buf_u64(out, result == KEY_COPY_OK ? hash64(dump, seed) | 1 : 0);
        if (result == KEY_COPY_REFUSED && copy.code == ERROR_NOPERM)
            good = link_fail(l, LINK_STOP, "%s: %s; or give --verify-every 0", s->role, error);
        else if (result != KEY_COPY_OK && result != KEY_COPY_REFUSED)
            good = link_fail(l, LINK_WAIT, "%s: %s", s->role, error);
    }
    key_copy_deinit(&copy);
    return good;
}

bool link_verify_page(struct link *l, struct link_verifier *v, struct bytes page)
{
    SCOPED_BUF originals = {0};
    SCOPED_BUF copies = {0};
    if (!read_digests(l, &l->from, page, &originals) || !read_digests(l, &l->to, page, &copies))
        return false;
    struct reader a = reader_of(buf_bytes(&originals)), b = reader_of(buf_bytes(&copies));
    for (struct reader keys = reader_of(page); reader_remaining(&keys);) {
        struct bytes key = reader_blob(&keys);
        uint64_t original = reader_u64(&a), copy = reader_u64(&b);
        if (original == copy || !original || !copy) continue;
        buf_blob(&v->suspects, key);
        buf_u64(&v->suspects, copy);
    }
    return true;
}

bool link_verify_suspects(struct link *l, struct link_verifier *v, struct buf *damaged)
{
    SCOPED_BUF keys = {0};
    SCOPED_BUF copies = {0};
    for (struct reader r = reader_of(buf_bytes(&v->suspects)); reader_remaining(&r);
         (void)reader_u64(&r))
        buf_blob(&keys, reader_blob(&r));
    if (!read_digests(l, &l->to, buf_bytes(&keys), &copies)) return false;
    struct reader now = reader_of(buf_bytes(&copies));
    for (struct reader r = reader_of(buf_bytes(&v->suspects)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        if (reader_u64(&r) == reader_u64(&now)) buf_blob(damaged, key);
    }
    buf_clear(&v->suspects);
    return true;
}
