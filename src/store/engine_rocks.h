/* Private to the files of the storage engine on RocksDB (engine_rocks.c): its state, and the
 * functions that they share. Many implement a field of struct engine_ops, which describes them and
 * their threading. */
#ifndef SYNOD_STORE_ENGINE_ROCKS_H
#define SYNOD_STORE_ENGINE_ROCKS_H

#include "store/engine.h"
#include "store/range_set.h"
#include "store/rocks_gate.h"
#include "store/rocks_pieces.h"
#include "store/rocks_reclaim.h"
#include "store/rocks_views.h"
#include "base/fields.h"

#include <pthread.h>
#include <rocksdb/c.h>
#include <stdatomic.h>

#define SHORTAGE_REMEDY      "raise the limit on open files or memory"
#define PLANES_COPY          "planes" /* Begins the names of files in INGEST_DIR. */
#define RESERVE_KEPT_DIVISOR 4        /* This part of the reserve is only for essential files. */
/* Disk space kept free for RocksDB's manifest, which reaches slightly over 4 MiB. */
#define MANIFEST_RESERVE_BYTES (8u << 20)

/* An iterator reads a block of every sorted run, even of a file whose keys lie outside its range.
 * After a salvage, the damaged files matter only in their unreadable ranges. Iterators therefore
 * leave these files out, and fail when they reach such a range. A bypass does not apply to a
 * snapshot that is older than the salvage, and does not change once it is published. */
struct bypass {
    atomic_uint references;
    struct rocks_files *files;
    struct range_set unreadable; /* Stored keys. */
};

struct engine_rocks {
    struct engine engine;
    rocksdb_t *db;
    rocksdb_options_t *options;
    rocksdb_block_based_table_options_t *table_options;
    rocksdb_cache_t *cache;
    size_t cache_max;
    uint64_t file_bytes;      /* The target size of an SST. */
    uint32_t files_max;       /* The number of SSTs that may stay open. */
    uint64_t nowait_after_ms; /* Until then, rocks_get_paged reads only the block cache. */
    uint32_t reserve_bytes;
    uint64_t reserve_owed_bytes; /* The size that rocks_reserve_repay restores. */
    rocksdb_readoptions_t *read_cached, *read_blocking; /* Options for point reads. */
    rocksdb_ingestexternalfileoptions_t *ingest_options;
    rocksdb_envoptions_t *env_options;
    struct rocks_fs *fs;
    bool encrypts, is_read_only;
    engine_class_fn *class_of;
    engine_due_fn *due_of;
    atomic_bool has_pieces; /* If it is false, a batch has no pieces to replace or wipe. */
    uint32_t row_bytes_max;
    pthread_t opener;              /* In a server, this thread runs the event loop. */
    struct rocks_reclaim *reclaim; /* NULL if disabled. */
    struct rocks_erase *erase;
    struct rocks_dead *dead;
    struct rocks_views *views;
    uint32_t drop_bytes_min;
    pthread_mutex_t purge_lock; /* Held while garbage is removed; taken before ingest_lock. */
    char *path;
    void (*fatal)(void *ctx, const char *why);
    void *ctx;
    /* Protects needs_reopen. Ingestions hold it shared. Those that change the map of planes hold it
     * exclusively, and so does a repair. */
    pthread_rwlock_t ingest_lock;
    /* A repair is scheduled, so ingestion fails until the store is reopened (rocks_repair). */
    bool needs_reopen;
    struct salvage {
        struct rocks_salvage *scan; /* NULL unless a salvage is in progress. */
        struct bypass *bypass;      /* Its result so far. */
        struct buf keys;            /* Blobs of the stored keys that are yet to be written. */
        uint64_t file[ROCKS_DAMAGED_MAX];
        uint32_t file_count;
    } salvage;
    _Atomic uint64_t suspect; /* The number of an SST in which a read has failed, or 0. */
    _Atomic uint64_t damage_changes;
    uint64_t scrub_end;   /* The newest SST at the start of the present pass of the scrub, or 0. */
    pthread_mutex_t lock; /* Protects the fields below. */
    uint64_t file_number, ingests, misses, errors, scrubbed;
    uint64_t key_bytes; /* The uncompressed size of all stored keys (rocks_store_measure). */
    uint64_t damaged[ROCKS_DAMAGED_MAX]; /* Numbers of the damaged SST files. */
    uint32_t damaged_count;
    struct bypass *_Atomic bypass; /* The result of the last complete salvage, or NULL. */
    size_t joining_bytes;          /* The divided rows that blocking reads are putting together. */
    pthread_cond_t has_joined;
    char last_error[400];
    struct opening *opening; /* NULL once the store is open. */
};

struct engine_iter {
    struct engine_rocks *engine;
    struct rocks_view *view;
    rocksdb_readoptions_t *options; /* Holds pointers to `stored_lo` and `stored_hi`. */
    rocksdb_iterator_t *iter;
    struct buf lo, hi;               /* A seek replaces `lo`. */
    size_t span, last_span;          /* The span that is being read, and the one to end with. */
    struct buf stored_lo, stored_hi; /* The part of the range that lies in `span`. */
    bool reverse, started, block;
    struct bypass *bypass;         /* May be NULL. */
    bool ignores_damage;           /* See rocks_iter_make_intact. */
    bool ends_at_damage;           /* The stored range was cut short by the bypass. */
    struct buf joined_key, joined; /* The current row, if it is divided. */
    bool from_snapshot; /* Reads an engine snapshot, typically for a background computation. */
    unsigned steps;     /* May wrap around. */
};

struct engine_snapshot {
    struct rocks_view *view;
    const rocksdb_snapshot_t *snapshot; /* Borrowed if it is the view's. */
    struct bypass *bypass;              /* For `snapshot`; may be NULL. */
};

static inline struct engine_rocks *rocks_of(struct engine *e)
{
    return (struct engine_rocks *)e;
}

static inline bool starts_with(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0;
}

struct wipe {
    struct engine_rocks *engine;
    const struct engine_source *source;
    enum region region;
    struct engine_range *range; /* Sorted and disjoint. */
    size_t count, at;
    struct rocks_view *view;  /* The ranges that have been dropped are empty in this view. */
    struct engine_iter *iter; /* Iterates over range[at]; NULL before that range is started. */
    bool found, failed;
    struct bytes key; /* The next key to delete, if `found` is set. */
};

/* Writes the keys of one region, in ascending order. */
struct writer {
    rocksdb_sstfilewriter_t *sst;
    size_t file;       /* The index of the open file. */
    size_t open_bytes; /* 0 if no file is open. */
    uint8_t open_plane;
    struct wipe wipe;
};

struct ingest {
    struct engine_rocks *engine;
    struct rocks_view *view;
    char **file;                 /* Paths of the files. */
    struct rocks_extent *extent; /* The keys of each file. */
    size_t count;
    struct writer writer[REGIONS];
    /* Finds the divided rows that the batch replaces. NULL if the store has none. */
    struct engine_iter *directory;
    enum engine_result directory_result; /* ENGINE_MISS before the first seek. */
    bool lookup_failed;
    struct bytes entry_key, entry; /* The iterator's position. */
    struct buf stored, scratch;    /* For a stored key, and for ingest_pieces. */
    uint64_t keys, bytes;          /* Totals over all files. */
    char *error;
};

/* ---- engine_rocks_read.c ---- */

rocksdb_readoptions_t *rocks_read_options_new(bool block);
void rocks_release_view(struct engine_rocks *r, struct rocks_view *view);
enum engine_result rocks_get_with(struct engine_rocks *r, const rocksdb_readoptions_t *options,
                                  struct bytes stored, struct buf *value);
/* Reads the stored value, which is only the marker if the row is divided. */
enum engine_result rocks_get_in(struct engine_rocks *r, const struct engine_snapshot *at,
                                struct bytes key, bool block, struct buf *value);
/* Takes ownership of the read options. Reads the current state if `at` is NULL. */
struct engine_iter *rocks_iter_make(struct engine_rocks *r, const struct engine_snapshot *at,
                                    struct engine_range range, rocksdb_readoptions_t *take_options);
/* Reads only the other files, even in the unreadable ranges. Its rows there may be out of date. */
struct engine_iter *rocks_iter_make_intact(struct engine_rocks *r, struct engine_range range,
                                           struct bypass *take_bypass);
enum engine_result rocks_iter_new(struct engine *e, const struct engine_snapshot *at,
                                  struct bytes lo, struct bytes hi, bool reverse, bool block,
                                  struct engine_iter **out);
/* Snapshots are also read in small ranges, and each divided row needs two seeks, so RocksDB chooses
 * the readahead for them. */
enum engine_result rocks_scan_new(struct engine *e, const struct engine_snapshot *at,
                                  struct bytes lo, struct bytes hi, struct engine_iter **out);
void rocks_snapshot_free(struct engine *e, struct engine_snapshot *s);
struct engine_snapshot *rocks_snapshot_new(struct engine *e);
/* Yields the next key of any region, with its stored value. */
enum engine_result rocks_iter_step(struct engine_iter *it, struct bytes *key, struct bytes *value);
enum engine_result rocks_iter_step_in(struct engine_iter *it, enum region region, struct bytes *key,
                                      struct bytes *value);
void rocks_iter_seek(struct engine_iter *it, struct bytes key);
void rocks_iter_free(struct engine_iter *it);
void rocks_count_rows(struct engine *e, bool on);
enum engine_result rocks_iter_next(struct engine_iter *it, struct bytes *key, struct bytes *value);
enum engine_result rocks_get_at(struct engine *e, const struct engine_snapshot *at,
                                struct bytes key, struct buf *value);
enum engine_result rocks_get(struct engine *e, struct bytes key, bool block, struct buf *value);
enum engine_result rocks_get_paged(struct engine *e, struct bytes key, struct buf *value);

/* ---- engine_rocks_ingest.c ---- */

void rocks_ingest_finish(struct ingest *g, struct writer *w);
void rocks_ingest_stored(struct ingest *g, struct writer *w, struct bytes key, struct bytes value,
                         bool deleted);
struct engine_iter *rocks_directory_open(struct engine_rocks *r, const struct engine_snapshot *at);
/* Derives a row's directory entry from its pieces. */
enum engine_result rocks_directory_derive(struct ingest *g, struct bytes row, struct buf *entry);
/* Returns `error`, or else the ingestion's own. */
int rocks_ingest_end(struct ingest *g, struct rocks_view *next, int error);
/* Removes as much of the dropped ranges as is possible without a compaction. If the smaller map
 * cannot be stored, the old one remains valid, and the next call tries again. */
void rocks_purge_range(void *ctx);
/* Temporarily replaces the source's wiped ranges by those of all regions. */
int rocks_ingest_source(struct engine_rocks *r, struct engine_source *source, bool stores_map);
int rocks_ingest(struct engine *e, struct engine_source *source);
uint64_t rocks_renew_view(void *ctx);
bool rocks_ingest_deletion(void *ctx, struct bytes key);
struct engine_erasure rocks_erase(struct engine *e, bool restart);

/* ---- engine_rocks_planes.c; no ingestion may run during these calls ---- */

/* Appends the encoded map to `out`. Returns false unless a copy is intact and suits the store. */
[[nodiscard]] bool rocks_planes_read_copy(struct engine_rocks *r, struct buf *out);
/* Call it before the ingestion that stores `next`. Returns 0 or a negative errno. */
[[nodiscard]] int rocks_planes_announce(struct engine_rocks *r, const struct planes *next);
/* Call it after that, whatever has failed, and after opening the store. If it returns a negative
 * errno, a wrong copy may remain, so that nothing more may be ingested. */
[[nodiscard]] int rocks_planes_settle(struct engine_rocks *r);

/* ---- engine_rocks_space.c ---- */

uint64_t rocks_stored_bytes(struct engine_rocks *r, const struct planes *p,
                            struct engine_range range);
uint64_t rocks_bytes_between(struct engine *e, struct bytes lo, struct bytes hi);
bool rocks_class_slots(struct engine *e, struct engine_range range, engine_class_fn *class_of,
                       uint64_t classes, struct engine_slots *slots);
bool rocks_due_times(struct engine *e, uint16_t slot_lo, uint16_t slot_hi, engine_due_fn *due_of,
                     uint64_t *due);
uint64_t rocks_disk_free_bytes(const char *path);
/* Grows the reserve if there is plenty of space, or at least the part for essential files. */
void rocks_reserve_create(const struct engine_rocks *r);
uint32_t rocks_list_damaged(void *ctx, uint64_t file[ROCKS_DAMAGED_MAX]);
bool rocks_has_damage(struct engine_rocks *r);
/* Returns how many bytes a compaction may write. */
uint64_t rocks_compaction_budget(void *ctx);
/* An erasure must rewrite every file, so it waits while one is damaged. */
uint64_t rocks_erasure_budget(void *ctx);
/* A pruned file frees more space than it takes. It may therefore use most of the space that is kept
 * free for the manifest, provided that the manifest can grow into the reserve meanwhile. Called on
 * the background thread, like rocks_reserve_repay. */
bool rocks_reserve_borrow(void *ctx, uint64_t bytes);
void rocks_reserve_repay(void *ctx);
/* Limits the block cache to roughly the size of the stored data. Otherwise the blocks of files that
 * compaction has deleted would stay cached until the cache is full. Also updates `key_bytes`. Both
 * need the properties of all files, so a store with many files keeps its last `key_bytes`. */
void rocks_store_measure(struct engine_rocks *r);
void rocks_reclaim(struct engine *e);
uint64_t rocks_disk_bytes(struct engine *e);
/* If many rows survive between the deleted ones, a wipe writes every key once more (clear.h). It
 * must also leave space for the manifest.
 * Space that the reserve has lent is for deletes too, and not for new data. */
uint64_t rocks_wipe_bytes(struct engine *e);
uint64_t rocks_plain_bytes(struct engine *e);
/* Reports the live data size from the garbage survey. RocksDB's own estimate-live-data-size counts
 * only one of several files whose key ranges overlap. */
uint64_t rocks_debt_bytes(struct engine *e);
void rocks_stats(struct engine *e, struct fields *out);

/* ---- engine_rocks_damage.c ---- */

/* Returns the number of the file in which a read has failed, or 0. RocksDB reports it only in the
 * text of its error. */
uint64_t rocks_file_of_error(const char *text);
void rocks_note_suspect(struct engine_rocks *r, const char *text);
void rocks_note_error(struct engine_rocks *r, const char *operation, const char *text);
/* Classifies a read error and frees its text. RocksDB's C API returns a status only as text, which
 * begins with the name of the status code. */
enum engine_result rocks_read_error(struct engine_rocks *r, const char *operation, char *take_text);
void rocks_compaction_failed(void *ctx, const char *text);
int rocks_write_error(struct engine_rocks *r, char *take_text);
struct bypass *rocks_bypass_share(struct bypass *b);
/* Call it before the state to be read is chosen. Returns NULL if the store has no bypass. */
struct bypass *rocks_bypass_hold(struct engine_rocks *r);
void rocks_bypass_release(struct bypass *b);
struct bypass *rocks_bypass_new(const struct rocks_salvage *scan);
/* Returns the size that the manifest records for a file, or 0 if the store does not have it. Adds
 * the file's stored keys to `keys`, unless that is NULL. */
uint64_t rocks_file_describe(struct engine_rocks *r, uint64_t number, struct range_set *keys);
bool rocks_file_is_live(struct engine_rocks *r, uint64_t number);
/* A file that has become intact or has been compacted away is no longer damaged. */
void rocks_damage_set(struct engine_rocks *r, uint64_t number, bool is_damaged);
/* Counts a file as damaged until the scrub has verified it, unless the store no longer has it. */
void rocks_file_suspect(struct engine_rocks *r, uint64_t number);
/* Treats the files that an earlier process found damaged as if a read had just failed in them. */
void rocks_damage_recall(struct engine_rocks *r);
uint64_t rocks_scrub(struct engine *e, uint64_t *cursor, uint64_t rate,
                     struct engine_damage *damage);
bool rocks_suspects_damage(struct engine *e);
uint64_t rocks_damage_epoch(struct engine *e);
int rocks_salvage(struct engine *e, struct range_set *unreadable);
struct engine_iter *rocks_salvaged_keys_new(struct engine *e, struct engine_range range);
/* Writes the repair plan and blocks further ingestion. The plan contains all system keys, so none
 * may change afterwards. */
int rocks_repair(struct engine *e, struct engine_source *source);

#endif
