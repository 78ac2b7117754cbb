/* Writes a shard's dump from the spool to synod, with the sandboxed reader and the importer of
 * `synod import`. Expired keys and fields are kept, because the stream may still change them. */
#include "ext/transfer/migrate/migration.h"

#include "cli/clock.h"
#include "ext/transfer/import/dump_reader.h"
#include "cli/importer.h"
#include "ext/transfer/migrate/indexes.h"
#include "ext/transfer/migrate/key_copy.h"
#include "ring/slot.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>

#define REPORTED_MAX      100 /* Further refused keys are only counted. */
#define DELETE_KEYS_MAX   1000
#define DELETE_BYTES_MAX  (1u << 20)
#define QUEUED_BYTES_MAX  (128u << 20) /* For all shards together. */
#define READER_POLL_MS    100
#define IMPORTER_RETRY_MS 500

struct copy {
    struct migrate_shard *shard;
    uint64_t generation;
    struct stale_keys *stale;
    struct importer *importer;
    uint64_t databases; /* of the cluster that receives the keys */
    struct dump_reader dump;
    bool lacks_indexes; /* The reader could not convert an index in full. */
    bool done;          /* The reader has reached the end. */
};

static bool is_current(const struct copy *c)
{
    return c->shard->round->end == ROUND_RUNNING &&
           spool_state(c->shard->spool).generation == c->generation;
}

/* ---- deleting the previous copy ---- */

/* Deletes those of the keys that are in the shard's slots. */
static bool delete_own_keys(struct migrate_shard *s, struct reader keys)
{
    struct bytes argv[1 + DELETE_KEYS_MAX] = {BYTES("DEL")};
    while (reader_remaining(&keys)) {
        size_t argc = 1, bytes = 0;
        while (reader_remaining(&keys) && argc <= DELETE_KEYS_MAX && bytes < DELETE_BYTES_MAX) {
            struct bytes key = reader_blob(&keys);
            if (s->slots[slot_of(key)]) {
                argv[argc++] = key;
                bytes += key.size;
            }
        }
        if (argc > 1 && !shard_write(s, argc, argv)) return false;
    }
    return true;
}

static bool clear_selected_database(struct migrate_shard *s)
{
    struct buf cursor = buf_copy(BYTES("0")), keys = {0};
    bool good;
    do {
        const struct bytes scan[] = {BYTES("SCAN"), buf_bytes(&cursor), BYTES("COUNT"),
                                     BYTES("1000")};
        const struct client_reply *r = shard_write(s, 4, scan);
        good = r && (r->count == 2 || shard_fail(s, "synod's reply to SCAN is malformed"));
        if (!good) break;
        buf_clear(&cursor);
        buf_clear(&keys);
        buf_append_bytes(&cursor, r->items[0].text);
        for (size_t i = 0; i < r->items[1].count; i++) buf_blob(&keys, r->items[1].items[i].text);
        good = keys.size == 0 || delete_own_keys(s, reader_of(buf_bytes(&keys)));
    } while (good && !bytes_equal(buf_bytes(&cursor), BYTES("0")));
    buf_deinit(&cursor);
    buf_deinit(&keys);
    return good;
}

/* Function libraries stay, because they belong to all shards of a cluster. */
static bool clear_slots(struct migrate_shard *s, uint64_t databases)
{
    char number[24];
    /* The order leaves database 0 selected. */
    while (databases--) {
        (void)snprintf(number, sizeof number, "%llu", (unsigned long long)databases);
        if (!shard_write(s, 2, (struct bytes[]){BYTES("SELECT"), bytes_str(number)}) ||
            !clear_selected_database(s))
            return false;
    }
    return true;
}

/* Returns false if a resent deletion may still be in flight, because it could hit the new copy. */
static bool clear(struct migrate_shard *s, uint64_t databases)
{
    shard_log(s, "deleting the previous copy");
    uint64_t resends = s->control.client.resends;
    bool cleared = s->round->is_cluster
                       ? clear_slots(s, databases)
                       : shard_write(s, 1, (struct bytes[]){BYTES("FLUSHALL")}) &&
                             shard_write(s, 2, (struct bytes[]){BYTES("FUNCTION"), BYTES("FLUSH")});
    return cleared && s->control.client.resends == resends;
}

/* ---- reading the dump ---- */

static bool dump_failed(struct copy *c)
{
    (void)shard_fail(c->shard, "cannot read the source's dump: %s", c->dump.error);
    c->shard->needs_dump = true; /* The next attempt must not use the same file. */
    return false;
}

/* Starts the reader, and waits until it has verified the checksum. */
static bool open_dump(struct copy *c)
{
    int fd = spool_open_dump(c->shard->spool, c->generation);
    if (fd < 0) return errno != ESTALE && shard_spool_failed(c->shard);
    struct rdb_options options = {.now_ms = 0, .exact_streams = true};
    if (!dump_reader_start(&c->dump, fd, "the source's dump", options)) {
        round_end(c->shard->round, ROUND_FAILED);
        return false;
    }
    c->shard->dump_bytes = c->dump.size;
    enum dump_event event;
    while ((event = dump_reader_next(&c->dump)) == DUMP_NOTHING && is_current(c))
        (void)poll(&(struct pollfd){.fd = c->dump.fd, .events = POLLIN}, 1, READER_POLL_MS);
    return event == DUMP_CHECKED || (event != DUMP_NOTHING && dump_failed(c));
}

static bool check_place(struct copy *c, const struct rdb_command *command)
{
    struct migrate_shard *s = c->shard;
    char name[KEY_COPY_NAME_MAX];
    if (command->kind >= RDB_KIND_FUNCTION) return true;
    if (command->database >= c->databases)
        return shard_fail(s,
                          "the source uses database %llu, but synod has only %llu; restart the "
                          "nodes with a higher --databases",
                          (unsigned long long)command->database, (unsigned long long)c->databases);
    if (!s->round->is_cluster || s->slots[slot_of(command->key)]) return true;
    shard_log(s, "the master has the key %s, whose slot belongs to another shard",
              key_copy_name(command->key, name));
    round_end(s->round, ROUND_SLOTS_MOVED);
    return false;
}

static void refuse(struct copy *c, const struct rdb_command *command)
{
    char name[KEY_COPY_NAME_MAX];
    if (command->kind == RDB_KIND_INDEX) {
        c->lacks_indexes = true;
        return importer_report_index(command->key, c->dump.error);
    }
    importer_discard(c->importer);
    stale_keys_add(c->stale, (struct stale_key){command->database, true, command->key});
    (void)snprintf(c->stale->cause, sizeof c->stale->cause, "cannot copy the key %.100s: %.120s",
                   key_copy_name(command->key, name), c->dump.error);
    if (stale_keys_total(c->stale) <= REPORTED_MAX)
        shard_log(c->shard, "warning: cannot copy the key %s of database %llu: %s", name,
                  (unsigned long long)command->database, c->dump.error);
}

static bool wants_input(const struct copy *c)
{
    return !c->done && !importer_is_full(c->importer) &&
           importer_queued_bytes(c->importer) < QUEUED_BYTES_MAX / c->shard->round->shards;
}

/* Passes the available commands to the importer until it is full. */
static bool read_some(struct copy *c)
{
    const struct rdb_command *command = &c->dump.command;
    while (wants_input(c)) {
        switch (dump_reader_next(&c->dump)) {
        case DUMP_NOTHING: return true;
        case DUMP_CHECKED: break;
        case DUMP_COMMAND:
            if (command->count && !check_place(c, command)) return false;
            importer_take(c->importer, command);
            break;
        case DUMP_REFUSED: refuse(c, command); break;
        case DUMP_DONE: c->done = true; break;
        case DUMP_FAILED: return dump_failed(c);
        }
    }
    return true;
}

/* ---- writing ---- */

static bool open_importer(struct copy *c)
{
    do {
        const char *address = control_live_address(&c->shard->control);
        /* Another shard may have loaded the same function libraries, so they are replaced. */
        c->importer = address ? importer_open(address, true, &c->databases) : NULL;
    } while (!c->importer && round_sleep(c->shard->round, IMPORTER_RETRY_MS));
    if (!c->importer) return false;
    importer_attach(c->importer, c->shard->control.run);
    importer_assume_absent(c->importer);
    return true;
}

static bool load(struct copy *c)
{
    struct migrate_shard *s = c->shard;
    const struct importer_counts *counts = importer_counts(c->importer);
    bool stuck = false;
    while (!c->done || !importer_is_idle(c->importer)) {
        if (!is_current(c) || !read_some(c)) return false;
        bool was_stuck = stuck;
        stuck = !importer_run(c->importer, wants_input(c) ? c->dump.fd : -1);
        if (stuck && !was_stuck)
            shard_log(s,
                      "warning: the copy has made no progress for 60 s; check `synod status` "
                      "(last error: %s)",
                      counts->error);
        if (counts->rejected && counts->code == ERROR_NOTFOLLOWING) {
            round_end(s->round, ROUND_RESTART);
            return false;
        }
        if (counts->rejected) {
            (void)shard_fail(s,
                             "synod rejected a write of the copy; remove the cause and run the "
                             "command again: %s",
                             counts->error);
            s->needs_dump = true; /* The cause may be a key in this dump. */
            return false;
        }
        s->dump_bytes_copied = c->dump.command.at;
        s->keys_copied = importer_keys_written(counts);
    }
    return true;
}

static const struct client_reply *write_index(void *shard, size_t argc, const struct bytes *argv)
{
    return control_write(&((struct migrate_shard *)shard)->control, argc, argv);
}

/* Takes the indexes that the dump did not provide from the master. These definitions are newer than
 * the dump, so the stream may repeat a change, but it ends with the same ones. */
static bool copy_indexes(struct copy *c)
{
    struct migrate_shard *s = c->shard;
    char master[OPTION_ADDRESS_MAX], error[SOURCE_ERROR_MAX];
    SCOPED_BUF definitions = {0};
    if (!c->lacks_indexes) return true;
    shard_master(s, master);
    shard_log(s, "reading the definitions of the missing indexes with FT.INFO");
    struct client *source = source_connect(s->round->source, master, SOURCE_TIMEOUT_MS, error);
    if (!source || !indexes_read(source, &definitions, error))
        shard_log(s, "warning: %s; restart with --recopy to copy the indexes", error);
    client_free(source);
    return indexes_apply(BYTES(""), buf_bytes(&definitions), write_index, s);
}

enum copy_result copy_run(struct migrate_shard *s, uint64_t generation, bool needs_clear,
                          struct stale_keys *stale)
{
    struct copy c = {.shard = s, .generation = generation, .stale = stale, .dump = {.fd = -1}};
    enum copy_result result = COPY_INTERRUPTED;
    uint64_t began_ms = clock_ms(), resends = s->control.client.resends;
    s->dump_bytes_copied = s->keys_copied = 0;
    if (open_importer(&c) && open_dump(&c) && (!needs_clear || clear(s, c.databases)) && load(&c) &&
        copy_indexes(&c)) {
        bool was_resent =
            importer_counts(c.importer)->uncertain || s->control.client.resends != resends;
        result = was_resent ? COPY_DONE_AFTER_RETRIES : COPY_DONE;
        shard_log(s, "copied %llu keys in %.1f s", (unsigned long long)s->keys_copied,
                  (double)(clock_ms() - began_ms) / 1000);
    }
    dump_reader_close(&c.dump);
    if (c.importer) importer_free(c.importer);
    return result;
}
