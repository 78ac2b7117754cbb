/* The table of incidents, and its reports (incidents.h). */
#include "ext/incidents/incidents.h"
#include "base/mem.h"

#include <stdarg.h>
#include <stdio.h>

#define CHECK_EVERY (1000 * MS)
#define QUIET_TIME  (15000 * MS) /* without evidence, after which an incident ends */
#define HOUR        (3600000 * MS)
/* An entry is stored this often without a pause, and then once an hour. A week of that is about
 * 50 kB, of the history's 2 MiB for events. A small node has a sixth of both. */
#define STORE_BURST    24
#define CHECKPOINT_MIN (30000 * MS)

_Static_assert(INCIDENTS_MAX == 32, "a uint32_t holds a bit for each entry");

const char *const incident_kind_names[INCIDENT_KINDS] = {[INCIDENT_CONNECTIONS] = "connections",
                                                         [INCIDENT_RECONNECTS] = "reconnects",
                                                         [INCIDENT_LOCK_HOLDER] = "lock-holder",
                                                         [INCIDENT_MAXMEMORY] = "maxmemory",
                                                         [INCIDENT_HOT_KEY] = "hot-key",
                                                         [INCIDENT_SLOW_SCRIPT] = "slow-script",
                                                         [INCIDENT_KEYS_LOOP] = "keys-loop",
                                                         [INCIDENT_SLOW_READER] = "slow-reader",
                                                         [INCIDENT_GROWING_QUEUE] =
                                                             "growing-queue"};

const char *const incident_level_names[INCIDENT_LEVELS] = {
    [INCIDENT_ADVICE] = "advice", [INCIDENT_WARNING] = "warning", [INCIDENT_CRITICAL] = "critical"};

struct entry {
    struct incident incident;
    uint64_t opened_at, raised_at;
    uint64_t store_at; /* from when on a change is due for the history */
    bool is_stored;    /* it has not changed since it was last due */
    enum incident_level logged_level;
    struct rate_limit stores; /* stays with the entry when another incident takes it over */
};

struct incidents {
    struct entry entry[INCIDENTS_MAX];
    uint32_t due; /* the bit set of the entries in TROUBLE_DUE */
    uint64_t check_at;
    uint64_t warnings[INCIDENT_KINDS]; /* episodes that have reached INCIDENT_WARNING */
};

#define ENTRY_FOR_EACH(n, e)                                                                       \
    for (struct entry *e = incidents_of(n)->table->entry, *e##_end = e + INCIDENTS_MAX;            \
         e < e##_end; e++)

void incidents_init(struct node *n)
{
    incidents_of(n)->table = mem_zalloc(sizeof *incidents_of(n)->table);
}

void incidents_free(struct node *n)
{
    mem_free(incidents_of(n)->table);
}

/* ---- clients and keys ---- */

/* Appends `text` to the string `to`, as far as it fits. */
static void append_printable(char *to, size_t size, struct bytes text)
{
    size_t at = strlen(to);
    for (size_t i = 0; i < text.size && at + 1 < size; i++) {
        uint8_t c = text.data[i];
        to[at++] = c < ' ' || c > '~' || strchr("\"\\`", c) ? '?' : (char)c;
    }
    to[at] = 0;
}

void incident_client_set(struct incident_client *to, const struct client *c)
{
    *to = (struct incident_client){c->user->id};
    append_printable(to->address, sizeof to->address, bytes_str(c->conn->peer));
    append_printable(to->name, sizeof to->name, buf_bytes(&c->labels.name));
    append_printable(to->user, sizeof to->user, bytes_str(c->user->name));
    append_printable(to->library, sizeof to->library, buf_bytes(&c->labels.lib_name));
    if (!c->labels.lib_name.size || !c->labels.lib_version.size) return;
    append_printable(to->library, sizeof to->library, BYTES("/"));
    append_printable(to->library, sizeof to->library, buf_bytes(&c->labels.lib_version));
}

/* A key is never shortened, because the permission to read its prefix would prove nothing. */
void incident_key_set(struct incident_key *to, const struct node *n, uint8_t db, struct bytes key)
{
    to->db = db;
    to->slot = node_slot(n, key);
    to->size = key.size <= sizeof to->name ? (uint8_t)key.size : 0;
    if (to->size) memcpy(to->name, key.data, to->size);
}

/* ---- raising ---- */

/* Returns the entry of the same kind and subject, or else a cleared one. Returns NULL if all are
 * open. */
static struct entry *entry_for(struct node *n, const struct incident_evidence *evidence)
{
    struct entry *spare = NULL;
    ENTRY_FOR_EACH (n, e) {
        const struct incident *i = &e->incident;
        if (i->episodes && i->latest.kind == evidence->kind &&
            i->latest.subject == evidence->subject)
            return e;
        if (!i->is_open && (!spare || e->stores.paid_until_ns < spare->stores.paid_until_ns))
            spare = e;
    }
    if (spare) *spare = (struct entry){.is_stored = true, .stores = spare->stores};
    return spare;
}

static void open_entry(struct node *n, struct entry *e, const struct incident_evidence *evidence)
{
    struct incident *i = &e->incident;
    if (e->is_stored) {
        /* The start identifies the incident in the history, so it follows the previous end. */
        int64_t from_ms = n->wall_ms - (int64_t)(evidence->age_ns / MS);
        if (from_ms <= i->to_ms && i->to_ms < n->wall_ms) from_ms = i->to_ms + 1;
        *i = (struct incident){.from_ms = from_ms};
        e->logged_level = 0;
    }
    i->episodes += i->episodes < UINT32_MAX;
    i->is_open = true;
    i->latest = (struct incident_evidence){0};
    e->opened_at = e->store_at = n->now;
}

/* Later evidence may lack a client, for example because nobody can write to a full database. */
static void replace_evidence(struct incident_evidence *old, const struct incident_evidence *new)
{
    struct incident_client known = old->client;
    *old = *new;
    if (!new->client.user_id) old->client = known;
}

static bool is_worse(const struct incident_evidence *a, const struct incident_evidence *b)
{
    return a->level != b->level ? a->level > b->level : a->weight > b->weight;
}

void incident_raise(struct node *n, const struct incident_evidence *given, const char *format, ...)
{
    struct incident_evidence evidence = *given;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(evidence.text, sizeof evidence.text, format, args);
    va_end(args);
    if (!evidence.subject) evidence.subject = evidence.client.user_id;
    struct entry *e = entry_for(n, &evidence);
    if (!e) return;
    struct incident *i = &e->incident;
    if (!i->is_open) open_entry(n, e, &evidence);
    if (evidence.level >= INCIDENT_WARNING && i->latest.level < INCIDENT_WARNING)
        incidents_of(n)->table->warnings[evidence.kind]++;
    if (evidence.level > i->worst.level) e->store_at = n->now;
    if (is_worse(&evidence, &i->worst)) replace_evidence(&i->worst, &evidence);
    /* One check may find several clients of a user. */
    if (n->now - e->raised_at >= CHECK_EVERY / 2 || is_worse(&evidence, &i->latest))
        replace_evidence(&i->latest, &evidence);
    i->to_ms = n->wall_ms > i->from_ms ? n->wall_ms : i->from_ms;
    e->raised_at = n->now;
    e->is_stored = false;
}

/* ---- the log and the history ---- */

static void log_entry(struct node *n, struct entry *e)
{
    const struct incident_evidence *worst = &e->incident.worst;
    const struct incident_client *c = &worst->client;
    const char *kind = incident_kind_names[worst->kind];
    enum log_level level = worst->level == INCIDENT_ADVICE ? LOG_LEVEL_INFO : LOG_LEVEL_WARN;
    if (worst->level <= e->logged_level) return;
    e->logged_level = worst->level;
    if (!c->user_id) return node_log(n, level, "incident %s on this node: %s", kind, worst->text);
    node_log(n, level, "incident %s on this node: %s; client addr=%s name=%s user=%s lib=%s", kind,
             worst->text, c->address, c->name, c->user, c->library);
}

/* An open incident is stored at growing intervals, so that a crash loses little of it. */
static void store_if_due(struct node *n, struct entry *e)
{
    struct incidents *all = incidents_of(n)->table;
    uint64_t interval = node_is_small(n) ? 6 * HOUR : HOUR;
    if (e->is_stored || n->now < e->store_at ||
        !rate_limit_admit(&e->stores, n->now, interval, STORE_BURST))
        return;
    uint64_t pause = CHECKPOINT_MIN + 2 * (n->now - e->opened_at);
    e->store_at = n->now + (pause < interval ? pause : interval);
    e->is_stored = true;
    all->due |= 1u << (e - all->entry);
    log_entry(n, e);
}

bool incidents_check_is_due(struct node *n)
{
    return node_every(n, &incidents_of(n)->table->check_at, CHECK_EVERY);
}

void incidents_end_check(struct node *n)
{
    ENTRY_FOR_EACH (n, e) {
        if (e->incident.is_open && n->now - e->raised_at >= QUIET_TIME) {
            e->incident.is_open = false;
            e->store_at = n->now;
        }
        if (e->incident.episodes) store_if_due(n, e);
    }
}

const struct incident *incident_at(const struct node *n, uint32_t index)
{
    return &incidents_of(n)->table->entry[index].incident;
}

static struct trouble trouble_of(const struct incident *i)
{
    const struct incident_evidence *e = &i->worst;
    return (struct trouble){.from_ms = i->from_ms,
                            .to_ms = i->to_ms,
                            .subject = e->subject,
                            .episodes = i->episodes,
                            .is_open = i->is_open,
                            .is_advice = e->level < INCIDENT_WARNING,
                            .kind = incident_kind_names[e->kind],
                            .level = incident_level_names[e->level],
                            .text = e->text,
                            .address = e->client.address,
                            .name = e->client.name,
                            .user = e->client.user,
                            .library = e->client.library};
}

void incidents_each_trouble(struct node *n, enum trouble_set set, trouble_fn *each, void *ctx)
{
    struct incidents *all = incidents_of(n)->table;
    uint32_t wanted = set == TROUBLE_DUE ? all->due : UINT32_MAX;
    if (set == TROUBLE_DUE) all->due = 0;
    for (; wanted; wanted &= wanted - 1) {
        const struct entry *e = &all->entry[__builtin_ctz(wanted)];
        if (!e->incident.episodes || (set == TROUBLE_UNSTORED && e->is_stored)) continue;
        struct trouble t = trouble_of(&e->incident);
        each(ctx, &t);
    }
}

/* ---- reports ---- */

static void reply_field(struct reply *out, const char *name, const char *value)
{
    reply_bulk_str(out, name);
    reply_bulk_str(out, value);
}

/* `reader` is NULL if no key may be shown. */
static void reply_incident(const struct node *n, const struct entry *e, const struct user *reader,
                           struct reply *out)
{
    const struct incident_evidence *latest = &e->incident.latest;
    struct bytes key = bytes_of(latest->key.name, latest->key.size);
    bool shows_key = key.size && reader && user_may_read(reader, latest->key.db, key);
    reply_map(out, 10 + shows_key);
    reply_field(out, "kind", incident_kind_names[latest->kind]);
    reply_field(out, "level", incident_level_names[latest->level]);
    reply_bulk_str(out, "from-ms"), reply_i64(out, e->incident.from_ms);
    reply_bulk_str(out, "quiet-ms"), reply_i64(out, (int64_t)((n->now - e->raised_at) / MS));
    reply_bulk_str(out, "episodes"), reply_i64(out, e->incident.episodes);
    reply_field(out, "text", latest->text);
    reply_field(out, "address", latest->client.address);
    reply_field(out, "name", latest->client.name);
    reply_field(out, "user", latest->client.user);
    reply_field(out, "library", latest->client.library);
    if (shows_key) reply_bulk_str(out, "key"), reply_bulk(out, key);
}

static void reply_open(struct node *n, const struct user *reader, struct reply *out)
{
    size_t count = 0;
    ENTRY_FOR_EACH (n, e) count += e->incident.is_open;
    reply_array(out, count);
    ENTRY_FOR_EACH (n, e)
        if (e->incident.is_open) reply_incident(n, e, reader, out);
}

void incidents_reply_without_keys(struct node *n, struct reply *out)
{
    reply_open(n, NULL, out);
}

static void local_incidents(struct local_context *l)
{
    reply_open(l->n, l->c->user, l->out);
}

const struct local_handler incident_handlers[] = {{"synod|incidents", local_incidents}, {0}};

struct incident_totals incidents_totals(const struct node *n, enum incident_kind kind)
{
    struct incident_totals totals = {.warnings = incidents_of(n)->table->warnings[kind]};
    ENTRY_FOR_EACH (n, e) {
        const struct incident_evidence *latest = &e->incident.latest;
        if (e->incident.is_open && latest->kind == kind && latest->level > totals.level)
            totals.level = latest->level;
    }
    return totals;
}
