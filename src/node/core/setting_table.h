/* The catalog of cluster-wide settings, which CONFIG SET changes on all nodes (settings.h).
 *
 * To add a setting, add an enumerator here and a row in setting_table.c. CONFIG GET, SET and RESET,
 * the config file, the command line and the reference page all read this table. The cluster map
 * stores names and text, so the order of the enumerators does not matter. A feature or an extension
 * has a table of its own (struct setting_rows).
 *
 * The functions are pure. */
#ifndef SYNOD_NODE_CORE_SETTING_TABLE_H
#define SYNOD_NODE_CORE_SETTING_TABLE_H

#include "base/buf.h"
#include "base/extension.h"
#include "base/log_level.h"

enum setting_id {
    SETTING_ACL_LOG_ENTRIES,
    SETTING_AGREED_CHANGE,
    SETTING_BEGIN_TIMEOUT_MS_MAX,
    SETTING_CLIENTS_MAX,
    SETTING_CLUSTER_CLIENTS,
    SETTING_CLUSTER_ENABLED,
    SETTING_EVENTS,
    SETTING_IDLE_TIMEOUT_S,
    SETTING_LARGE_REPLY_BYTES,
    SETTING_LARGE_REPLY_ENTRIES,
    SETTING_LARGE_REQUEST_BYTES,
    SETTING_LARGE_REQUEST_ENTRIES,
    SETTING_LOG_LEVEL, /* see setting_log_level */
    SETTING_MAXMEMORY,
    SETTING_ORDERED_PIPELINES,
    SETTING_READ_INDEX,
    SETTING_READ_MODE, /* enum node_read_mode */
    SETTING_SCRIPT_TIME_MS,
    SETTING_SLOWLOG_ENTRIES,
    SETTING_SLOWLOG_MICROS,
    SETTING_TRACKED_KEYS_MAX,
    SETTING_COUNT /* the ids of the extensions' settings start here */
};

/* Returns the severity for a number of the setting loglevel: debug, verbose, notice, warning or
 * nothing. Errors are logged even with the last. */
static inline enum log_level setting_log_level(int64_t number)
{
    return number ? (enum log_level)(number - 1) : LOG_LEVEL_DEBUG;
}

/* The syntax of a value, and the number that represents it. */
enum setting_kind {
    SETTING_INTEGER, /* from min to max */
    SETTING_SIZE,    /* bytes from min to max, with Redis's units: 1k is 1000, and 1kb is 1024 */
    SETTING_YES_NO,  /* 1 or 0 */
    SETTING_CHOICE,  /* the index in `choices` */
    SETTING_TEXT,    /* from min to max bytes without control characters; the number is 0 */
    SETTING_EVENT_CLASSES, /* the letters and bits of redis/command/notify.h */
};

/* How a node's own value, from its options or else the default, limits the cluster's value. A bound
 * protects what a client must not be able to weaken. */
enum setting_bound {
    SETTING_UNBOUNDED,
    SETTING_AT_LEAST_OWN,
    SETTING_AT_LEAST_OWN_OR_ZERO, /* 0 means no limit, and counts as the highest value */
    SETTING_AT_MOST_OWN,          /* or at most the default, if that is higher */
};

#define SETTING_TEXT_MAX  256 /* the most bytes of any value */
#define SETTING_NAME_SIZE 64  /* fits any name with a database suffix and a NUL */

#define SETTING_AUTO (-1)

/* Values of setting.unit_us. */
#define SETTING_US      1
#define SETTING_MS      1000
#define SETTING_SECONDS 1000000
#define SETTING_MINUTES 60000000

struct setting {
    const char *name;
    enum setting_kind kind;
    const char *initial;        /* the default, as CONFIG GET shows it */
    int64_t min, max;           /* a max of 0 selects the largest value that the kind allows */
    const char *const *choices; /* ends with NULL */
    const char *alias;          /* another name, or NULL */
    uint32_t unit_us;           /* for a duration, which may also be written as 24h; otherwise 0 */
    bool is_long;               /* the duration may be months (QUANTITY_LONG_MILLISECONDS) */
    bool capped;                /* a number above `max` is lowered to it instead of refused */
    bool has_auto;              /* a number may also be `auto`, which is SETTING_AUTO */
    bool has_unlimited;         /* a number may also be -1, which lifts a limit altogether */
    bool zero_is_unlimited;     /* the same for 0 */
    bool per_database;          /* NAME-dbN is a separate value for database N */
    bool cluster_only;          /* a node's own value counts only once it is in the cluster map */
    bool node_only;             /* only they may, because a client must not be able to change it */
    enum setting_bound bound;
    const char *help;   /* for the reference page; NULL: the setting has no effect in synod */
    const char *remedy; /* follows the reason for refusing a value; may be NULL */
};

extern const struct setting setting_table[SETTING_COUNT];
/* Redis's settings that have no effect in synod (setting_inert.c). */
extern const struct setting inert_settings[];
extern const size_t inert_setting_count;

/* The settings of an extension. */
struct setting_rows {
    const struct setting *row;
    size_t count;
    /* Checks a node's own values, which are a list (ring/parameters.h), before it starts. Returns
     * false after appending the reason to `why`. May be NULL. */
    bool (*check)(struct bytes values, struct buf *why);
};
EXTENSION_LIST(setting_rows, struct setting_rows);

/* Returns the number of ids: the settings of the core and of all extensions. */
size_t setting_id_count(void);
/* Returns the row with id `i`. The inert settings follow the last id, and then NULL. */
const struct setting *setting_at(size_t i);
/* Returns the id of a row, or setting_id_count() for an inert one. The id of an extension's row
 * differs between programs, so never store or send it. */
enum setting_id setting_id_of(const struct setting *row);

/* One value of the catalog: a row and, for a name such as maxmemory-db1, a database. */
struct setting_key {
    const struct setting *row;
    int db;                       /* -1: the name has no database suffix */
    char name[SETTING_NAME_SIZE]; /* the spelling under which the value is stored */
};

/* Looks up a name or an alias, ignoring case. Returns false if there is no such setting. */
bool setting_find(struct bytes name, struct setting_key *out);

/* Converts `text` to its number. On failure returns false, and appends the reason to `why` if that
 * is not NULL. */
bool setting_parse(const struct setting *s, struct bytes text, int64_t *number, struct buf *why);
/* Returns true if the row's bound forbids `number` on a node whose own value is `own`. */
bool setting_crosses_bound(const struct setting *s, int64_t number, int64_t own);
/* Validates `text`, and appends it to `list` (ring/parameters.h) in the form that CONFIG GET shows.
 * On failure returns false and appends the reason to `why`. */
bool setting_append(const struct setting_key *key, struct bytes text, struct buf *list,
                    struct buf *why);

/* Removes the first word from the value of a setting that is a list with spaces, and returns it.
 * The result is empty at the end of the list. */
struct bytes setting_next_word(struct bytes *words);

#endif
