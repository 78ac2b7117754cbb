/* A fixture that runs commands without a node, network or log. A sorted array of rows holds the
 * state of one group, and the test controls the clock.
 *
 * Every command runs twice from the same state. In the first run, all rows are in memory. In the
 * second, the first read of each key or range is a cache miss, after which the fixture fetches the
 * rows and restarts the command, as a node does. Both runs must produce the same reply and the same
 * effects (writes). The fixture then applies the effects once and checks the state with
 * world_check. */
#ifndef SYNOD_TESTS_REDIS_WORLD_H
#define SYNOD_TESTS_REDIS_WORLD_H

#include "test.h"
#include "base/buf.h"
#include "base/key_table.h"
#include "redis/command/command.h"
#include "redis/protocol/resp.h"
#include "shard/view.h"

struct world_row {
    struct buf key, value;
};

struct world_fetch {
    struct buf lo, hi; /* An empty `hi` means the single key `lo`. */
};

/* The limits that a node sets on a view (shard/view.h). 0 means no limit. */
struct world_limits {
    size_t reply, effects, memory; /* In bytes. */
    uint64_t work_ns;
};

#define WORLD_REFUSED "ERR refused by a limit"

struct world {
    struct world_row *rows; /* Sorted by key. */
    size_t count, capacity;
    int64_t *keys_of_slot;         /* Live keys per slot, as counted by the commands. */
    int64_t keys;                  /* The sum of keys_of_slot. */
    int64_t live_bytes;            /* As counted by the commands. */
    int64_t now_ms;                /* Advanced by the test. */
    uint64_t seed;                 /* Random seed of the next evaluation. */
    uint64_t position;             /* Position of the next log entry. */
    uint8_t version;               /* RESP version: 2 (the default) or 3. */
    struct script_runner *scripts; /* NULL (the default) disables scripts. */
    const struct user *user;       /* The ACL user. NULL (the default) has all permissions. */
    struct world_limits limits;    /* A command that exceeds these returns WORLD_REFUSED. */
    uint32_t events;      /* Keyspace notifications (redis/command/notify.h); off by default. */
    struct buf messages;  /* The notifications of the last command (redis/command/message.h). */
    bool unchecked;       /* Skips the second run and the checks, for speed. */
    bool wrote;           /* True if the last command had effects. */
    enum failure failure; /* Why the last command has failed, if it has. */
    uint32_t misses;      /* Cache misses in the second run of the last command. */

    struct view view;
    struct resp_args args;
    struct buf first, second, effects, text;
    bool injects_misses; /* True during the second run, when only fetched rows are in memory. */
    struct key_table fetched_keys;
    struct world_fetch *fetched; /* ranges */
    uint32_t fetched_count, fetched_capacity;
};

void world_init(struct world *w);
void world_deinit(struct world *w);
#define WORLD(w)                                                                                   \
    struct world w;                                                                                \
    world_init(&w)

/* Applies raw effects (shard/effects.h), for example to create rows in the format of an earlier
 * version. */
void world_apply(struct world *w, struct bytes effects);

/* Returns a view for code that is not a command. world_commit applies its writes. */
struct view *world_begin(struct world *w);
void world_commit(struct world *w);

/* Runs `line`, which has the syntax of an inline command. Returns the reply as text that is valid
 * until the next call, in this notation:
 *
 *   OK   ERR no such key   7   'bulk\r\n'   nil   nil-array   [1, 'two', nil]
 *   and in RESP3 also   {'a': 1}   set[1, 2]   ,1.5   true   txt:'...'
 *
 * Unknown commands, wrong argument counts and oversized keys get the same errors as on a node. */
const char *world_run(struct world *w, const char *line);
/* Runs `line` followed by the arguments `prefix`N for each N in [from, to), 1000 per command,
 * without the fixture's checks. */
void world_add(struct world *w, const char *line, const char *prefix, int from, int to);
/* Like world_run, but takes binary-safe arguments. */
const char *world_run_args(struct world *w, struct bytes *v, uint32_t count);
/* Like world_run_args, but returns the raw RESP reply. */
struct bytes world_run_raw(struct world *w, struct bytes *v, uint32_t count);
/* Evaluates a data command once under the given limits and discards its effects. Returns false if
 * the view rejected the command. Otherwise `reply` holds the raw reply. */
bool world_try(struct world *w, const struct cmd_args *a, struct world_limits limits,
               struct buf *reply);
/* Converts a RESTORE payload as the client's node does (redis/types/dump.h). The result points into
 * `out`. */
struct bytes world_restore_payload(const struct world *w, struct bytes payload, struct buf *out);
/* Appends one raw reply to `out` in the notation of world_run. */
void world_text(struct bytes reply, struct buf *out);

/* Checks the invariants of the rows. Keys with an expiry and expiry index rows correspond one to
 * one, the key counts are correct, each collection has the number of elements that its header
 * records, and every element belongs to a collection. */
void world_check(struct world *w);
/* Returns the number of rows with this kind of key (shard/key_layout.h). */
size_t world_rows(const struct world *w, uint8_t kind);

#define EXPECT_RUN(w, line, expected) assert_string_equal(world_run((w), (line)), (expected))

#endif
