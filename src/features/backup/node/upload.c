/* The steps that uploads of logs and of bases have in common. */
#include "features/backup/node/internal.h"

#include "features/backup/archive/catalog.h"
#include "crypto/keyring.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

void backup_send(struct backup *b, uint16_t to, const struct backup_message *m)
{
    struct node *n = b->node;
    if (to == n->identity.node) {
        SCOPED_BUF payload = {0};
        backup_message_encode(m, &payload);
        buf_blob(&b->inbox, buf_bytes(&payload));
        node_schedule_tick(n, 0);
        return;
    }
    struct buf *out = peer_out_large(n, to);
    if (!out) return;
    size_t begun = wire_begin(out, WIRE_BACKUP);
    backup_message_encode(m, out);
    wire_end(out, begun);
}

void backup_set_error(char text[BACKUP_ERROR_BYTES], const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, BACKUP_ERROR_BYTES, format, arguments);
    va_end(arguments);
}

struct piece log_piece_at(const struct log_cursor *c)
{
    return (struct piece){.kind = PIECE_LOG,
                          .slot_lo = c->slot_lo,
                          .slot_hi = c->slot_hi,
                          .group = c->group,
                          .from_ts = c->ts,
                          .to_ts = c->ts,
                          .from_position = c->entry.position,
                          .to_position = c->entry.position,
                          .to_origin = c->entry.origin};
}

struct archive backup_archive(const struct node *n, uint64_t cluster)
{
    struct keyring *keyring = n->config.keyring;
    return (struct archive){
        .store = n->config.backup_store,
        .cluster = cluster,
        .keys = keyring ? keyring_master_keys(keyring) : NULL,
        .signing_key = n->ring.custody.key,
        .trusted_until_ms = INT64_MAX, /* a node restores nothing */
    };
}

/* A node that has the key may encrypt with a newer one, because a rotation reaches the nodes one
 * at a time. */
bool backup_has_key(const struct node *n, uint64_t key, char *why)
{
    struct master_keys *keys = keyring_master_keys(n->config.keyring);
    if (!key || (keys && master_keys_contain(keys, key))) return true;
    if (why)
        backup_set_error(
            why,
            "it does not upload, because it lacks the backup's master key %016" PRIx64
            "; give it that key with --encryption-key-file or --encryption-key-command",
            key);
    return false;
}

enum archive_result backup_check_store(const struct archive *archive,
                                       const struct backup_claim *claim, struct object_error *error)
{
    uint64_t owner;
    enum archive_result result = archive_index_owner(archive, claim->index, &owner, error);
    if (result != ARCHIVE_OK || owner == claim->owner) return result;
    (void)object_fail(error,
                      "%s lacks the index that node %u has written; check that it is mounted and "
                      "was not emptied, and that every node has the same bucket or a shared "
                      "directory as --backup-target",
                      object_store_location(archive->store), claim->coordinator);
    return ARCHIVE_END;
}

void upload_init(struct upload *u, struct backup *b, const struct backup_message *order)
{
    *u = (struct upload){.backup = b,
                         .archive = backup_archive(b->node, b->claim.cluster),
                         .claim = b->claim,
                         .order = order->number,
                         .ticket = order->order.ticket};
}

void upload_deinit(struct upload *u)
{
    data_writer_free(u->writer);
    data_object_deinit(&u->object);
}

bool upload_is_obsolete(const struct upload *u)
{
    const struct backup *b = u->backup;
    return u->claim.owner != b->claim.owner || b->status.fenced ||
           !backup_has_key(b->node, b->claim.key, NULL);
}

void upload_start(struct upload *u, void (*run)(void *ctx), void (*done)(void *ctx), void *ctx)
{
    struct io *io = u->backup->node->io;
    if (!upload_is_obsolete(u)) u->claim = u->backup->claim; /* an old index may be pruned */
    u->object_id = io_random(io);
    u->work = (struct io_work){.run = run, .done = done, .ctx = ctx, .remote = true};
    io_work(io, &u->work);
}

/* The store is checked after every upload, because a directory can be unmounted at any time. The
 * index would then name an object that only this node sees. */
void upload_store(struct upload *u)
{
    u->result = data_writer_upload(u->writer, &u->object, &u->error);
    if (u->result != ARCHIVE_OK) return;
    if (u->object.size && backup_check_store(&u->archive, &u->claim, &u->error) != ARCHIVE_OK) {
        u->result = ARCHIVE_FAILED;
        data_object_deinit(&u->object);
        return;
    }
    data_writer_free(u->writer);
    u->writer = NULL;
}

void upload_report(struct upload *u, bool ended, bool has_more)
{
    struct backup_message m = {
        .type = BACKUP_RESULT,
        .owner = u->claim.owner,
        .number = u->order,
        .result = {.ended = ended, .has_more = has_more, .object = u->object}};
    if (u->result != ARCHIVE_OK) backup_set_error(m.result.error, "%s", u->error.text);
    if (u->result == ARCHIVE_FAILED) u->backup->can_upload = false;
    backup_send(u->backup, u->claim.coordinator, &m);
    data_object_deinit(&u->object);
}
