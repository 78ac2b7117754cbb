/* A request for SCATTER_KEYS has these fields. name:N has N bytes, and a blob has a length.
 *
 *   lists:1, pattern (blob), is_restricted:1, the user's key rules (blob), database:1
 *
 * Its answer has the number of keys:8 and, if `lists` is set, those keys in RESP. */
#include "redis/command/scan_moment.h"

#include "redis/acl/user.h"
#include "redis/command/scan.h"
#include "redis/index/scatter.h"
#include "shard/key_layout.h"

/* ---- at a group's leader ---- */

static void answer_count(struct view *v, struct bytes, struct buf *answer)
{
    buf_u64(answer, (uint64_t)view_keys(v));
}

static void answer_keys(struct view *v, struct bytes request, struct buf *answer)
{
    struct reader r = reader_of(request);
    bool lists = reader_u8(&r);
    struct bytes pattern = reader_blob(&r);
    bool is_restricted = reader_u8(&r);
    struct selector rules = {.keys = buf_copy(reader_blob(&r)), .databases = 1ULL << v->db};
    const struct user reader = {.selector = &rules, .selectors = 1}, *caller = v->user;
    SCOPED_BUF keys = {};
    v->user = is_restricted ? &reader : nullptr;
    buf_u64(answer,
            lists ? scan_list_keys(v, pattern, &(struct reply){&keys, 2, v}) : scan_count_keys(v));
    buf_append_bytes(answer, buf_bytes(&keys));
    v->user = caller;
    buf_deinit(&rules.keys);
}

static const struct scatter_answer count_answer = {SCATTER_KEY_COUNT, answer_count},
                                   keys_answer = {SCATTER_KEYS, answer_keys};
EXTENSION_ADD(scatter_answers, count_answer);
EXTENSION_ADD(scatter_answers, keys_answer);

/* ---- at the coordinator ---- */

static void put_request(const struct view *v, const struct bytes *pattern, struct buf *out)
{
    SCOPED_BUF rules = {};
    bool is_restricted = !scan_reads_all(v);
    for (uint32_t i = 0; is_restricted && i < v->user->selectors; i++)
        if (v->user->selector[i].databases >> v->db & 1)
            buf_append_bytes(&rules, buf_bytes(&v->user->selector[i].keys));
    buf_u8(out, pattern != nullptr);
    buf_blob(out, pattern ? *pattern : BYTES(""));
    buf_u8(out, is_restricted);
    buf_blob(out, buf_bytes(&rules));
    buf_u8(out, v->db);
}

static void reply_parts(struct view *v, const struct scatter_parts *parts, bool lists,
                        struct reply *out)
{
    uint64_t count = 0;
    size_t size = 0;
    for (uint32_t i = 0; i < parts->count; i++) {
        struct reader r = reader_of(parts->part[i].answer);
        count += reader_u64(&r);
        size += reader_remaining(&r);
    }
    if (!lists) return reply_i64(out, (int64_t)count);
    if (!view_reply_reserve(v, out->out, size)) return;
    reply_array(out, count);
    for (uint32_t i = 0; i < parts->count; i++)
        buf_append_bytes(out->out, keys_suffix(parts->part[i].answer, sizeof count));
}

void scan_moment_run(struct view *v, const struct bytes *pattern, struct reply *out)
{
    SCOPED_BUF request = {};
    struct scatter_parts parts = {};
    bool lists = pattern != nullptr;
    const struct scatter lock = {SCATTER_KEY_COUNT, bytes_of(&v->db, 1), BYTES("\0")};
    put_request(v, pattern, &request);
    const struct scatter scan = {SCATTER_KEYS, buf_bytes(&request), .last = true};
    bool needs_scan = lists || !scan_reads_all(v);
    if (scatter_read(v, &lock, &parts) && (!needs_scan || scatter_read(v, &scan, &parts)))
        reply_parts(v, &parts, lists, out);
    scatter_parts_deinit(&parts);
}
