#include "redis/acl/file_history.h"
#include "base/hash.h"
#include "redis/acl/overlap.h"

constexpr size_t LOSS_BYTES = 12;
constexpr size_t NAMES_BYTES_MAX = 100;
/* In place of the version at which a password was lost: no file may bring it back. */
constexpr uint32_t BY_COMMAND = UINT32_MAX;

enum part : uint8_t { PART_STATE, PART_PASSWORDS, PART_RIGHTS, PART_LINE, PART_ONE_PASSWORD };
/* The history stores these like losses, under digests of their own. */
enum event : uint8_t {
    EVENT_VALUE_GIVEN = 1,
    EVENT_PART_GIVEN,
    EVENT_CONFLICT,
    EVENT_LOAD,
    EVENT_LATEST_FILE
};

/* ---- digests ---- */

/* `nopass` counts as a password, and so does the empty one of a user without any. */
static size_t password_count(const struct user *u)
{
    return u->nopass || !u->hashes.size ? 1 : u->hashes.size / USER_HASH_SIZE;
}

static struct bytes password_at(const struct user *u, size_t i)
{
    if (u->nopass || !u->hashes.size) return u->nopass ? BYTES("nopass") : BYTES("");
    return bytes_of(u->hashes.data + i * USER_HASH_SIZE, USER_HASH_SIZE);
}

/* `u` may be nullptr. */
static bool has_password(const struct user *u, struct bytes password)
{
    for (size_t i = 0; u && i < password_count(u); i++)
        if (bytes_equal(password_at(u, i), password)) return true;
    return false;
}

static uint64_t digest_with(const struct user *u, enum part part, struct bytes value)
{
    return hash64(value, hash64_numbered(bytes_str(u->name), part));
}

static uint64_t digest_of(const struct user *u, enum part part)
{
    SCOPED_BUF value = {};
    if (part == PART_STATE) buf_u8(&value, u->on);
    if (part == PART_PASSWORDS) {
        uint64_t sum = 0; /* does not depend on the order */
        for (size_t i = 0; i < password_count(u); i++) sum += hash64(password_at(u, i), 0);
        buf_u64(&value, sum);
    }
    if (part == PART_RIGHTS) {
        struct user rights = *u;
        rights.on = rights.nopass = false;
        rights.hashes = (struct buf){};
        user_describe(&rights, &value);
    }
    return digest_with(u, part, buf_bytes(&value));
}

/* Returns the digest of a part of `u`, or of its absence if `u` is nullptr. `named` has its name.
 */
static uint64_t value_of(const struct user *named, const struct user *u, enum part part)
{
    return u ? digest_of(u, part) : digest_with(named, part, BYTES("absent"));
}

static uint64_t event_of(uint64_t digest, enum event event)
{
    return hash_mix(digest + event);
}

static uint64_t part_given(const struct user *named, enum part part)
{
    return event_of(value_of(named, nullptr, part), EVENT_PART_GIVEN);
}

/* The mark of a conflict that has left the user as `u`. Any later change hides it. */
static uint64_t conflict_of(const struct user *named, const struct user *u)
{
    uint64_t sum = 0;
    for (enum part part = 0; part < PART_LINE; part++) sum += value_of(named, u, part);
    return event_of(sum, EVENT_CONFLICT);
}

/* Either user may be nullptr. */
static bool have_same_part(const struct user *a, const struct user *b, enum part part)
{
    return a && b && digest_of(a, part) == digest_of(b, part);
}

/* ---- the history ---- */

struct history {
    uint32_t version;
    uint32_t horizon;     /* all losses after this version are known */
    struct bytes losses;  /* in the stored form; the last one of a digest counts */
    struct map by_digest; /* points to the version of each loss in `losses` */
};

static struct history history_of(struct bytes row)
{
    struct reader r = reader_of(row);
    (void)reader_u32(&r);
    while (reader_u32(&r)) (void)reader_blob(&r), (void)reader_blob(&r);
    uint32_t version = reader_u32(&r), horizon = reader_u32(&r);
    if (r.bad) return (struct history){1, 1};
    size_t size = reader_remaining(&r) / LOSS_BYTES * LOSS_BYTES;
    return (struct history){version, horizon, reader_take(&r, size)};
}

static void history_index(struct history *h)
{
    for (struct reader r = reader_of(h->losses); reader_remaining(&r);) {
        uint64_t digest = reader_u64(&r);
        map_put(&h->by_digest, digest, (void *)reader_take(&r, 4).data);
    }
}

/* Returns the version at which the value was last lost, or 0. */
static uint32_t lost_at(const struct history *h, uint64_t digest)
{
    const uint8_t *at = map_get(&h->by_digest, digest);
    struct reader r = reader_of(bytes_of(at, at ? 4 : 0));
    return reader_u32(&r);
}

static uint32_t password_lost_at(const struct history *h, const struct user *u, size_t i)
{
    return lost_at(h, digest_with(u, PART_ONE_PASSWORD, password_at(u, i)));
}

/* Returns the version at which a file last gave the part the value that `line` has, or 0. */
static uint32_t given_at(const struct history *h, const struct user *named, const struct user *line,
                         enum part part)
{
    return lost_at(h, event_of(value_of(named, line, part), EVENT_VALUE_GIVEN));
}

/* Likewise, but returns 0 if a file has given the part another value since. */
static uint32_t last_given_at(const struct history *h, const struct user *named,
                              const struct user *line, enum part part)
{
    uint32_t version = given_at(h, named, line, part);
    return version == lost_at(h, part_given(named, part)) ? version : 0;
}

uint32_t file_history_version(struct bytes row)
{
    return history_of(row).version;
}

static void put_loss(struct buf *losses, uint64_t digest, uint32_t version)
{
    buf_u64(losses, digest);
    buf_u32(losses, version);
}

/* `after` is nullptr for a deleted user. */
static void put_losses(const struct user *before, const struct user *after, uint32_t version,
                       bool is_command, struct buf *losses)
{
    for (enum part part = 0; part <= PART_LINE; part++)
        if (!have_same_part(before, after, part))
            put_loss(losses, digest_of(before, part), version);
    for (size_t i = 0; i < password_count(before); i++) {
        struct bytes password = password_at(before, i);
        if (!has_password(after, password) && (password.size || !after))
            put_loss(losses, digest_with(before, PART_ONE_PASSWORD, password),
                     is_command ? BY_COMMAND : version);
    }
}

static void put_given(const struct user *named, const struct user *line, enum part part,
                      struct buf *events)
{
    buf_u64(events, event_of(value_of(named, line, part), EVENT_VALUE_GIVEN));
    buf_u64(events, part_given(named, part));
}

void file_history_note_load(struct bytes row, const struct users *before, const struct users *after,
                            struct buf *events)
{
    struct history h = history_of(row);
    history_index(&h);
    for (uint32_t i = 0; i < after->count; i++) {
        const struct user *u = after->user[i], *was = users_find(before, bytes_str(u->name));
        /* The file may lack a line for `default`. */
        for (enum part part = 0; part <= PART_LINE; part++)
            if (!have_same_part(was, u, part) || (i && !last_given_at(&h, u, u, part)))
                put_given(u, u, part, events);
    }
    for (uint32_t i = 1; i < before->count; i++) {
        if (users_find(after, bytes_str(before->user[i]->name))) continue;
        for (enum part part = 0; part <= PART_LINE; part++)
            put_given(before->user[i], nullptr, part, events);
    }
    buf_u64(events, event_of(0, EVENT_LOAD));
    map_deinit(&h.by_digest);
}

/* Appends the losses that no later one repeats, and returns the horizon that they have. */
static uint32_t keep_newest_losses(const struct history *h, struct buf *kept)
{
    uint32_t horizon = h->horizon;
    size_t left = h->by_digest.count;
    for (struct reader r = reader_of(h->losses); reader_remaining(&r);) {
        uint64_t digest = reader_u64(&r);
        if (reader_take(&r, 4).data != map_get(&h->by_digest, digest)) continue;
        uint32_t version = lost_at(h, digest);
        if (left-- <= FILE_HISTORY_LOSSES_MAX)
            put_loss(kept, digest, version);
        else if (version != BY_COMMAND) /* a loss with its version precedes such a one */
            horizon = version;
    }
    return horizon;
}

void file_history_append(struct bytes row, const struct users *before, const struct users *after,
                         bool is_command, struct bytes events, struct buf *out)
{
    struct history h = history_of(row);
    SCOPED_BUF losses = buf_copy(h.losses), kept = {};
    h.version += h.version < BY_COMMAND - 1;
    for (uint32_t i = 0; i < before->count; i++) {
        const struct user *u = before->user[i], *now = users_find(after, bytes_str(u->name));
        if (!users_have_same_rules(u, now)) put_losses(u, now, h.version, is_command, &losses);
    }
    for (uint32_t i = 0; i < after->count; i++)
        if (!users_find(before, bytes_str(after->user[i]->name)))
            put_loss(&losses, value_of(after->user[i], nullptr, PART_LINE), h.version);
    for (struct reader r = reader_of(events); reader_remaining(&r);)
        put_loss(&losses, reader_u64(&r), h.version);
    h.losses = buf_bytes(&losses);
    history_index(&h);
    buf_u32(out, 0);
    buf_u32(out, h.version);
    buf_u32(out, keep_newest_losses(&h, &kept));
    buf_append_bytes(out, buf_bytes(&kept));
    map_deinit(&h.by_digest);
}

/* ---- edits ---- */

struct edit {
    struct history cluster;
    uint32_t version, position;
    bool has_requirepass;
    struct users *former, *present;
    uint32_t first; /* 1 if the present file has no line for `default`, and otherwise 0 */
    /* The user in question: its former line, its present line, and the cluster's user. Each may be
     * nullptr, except `named`, which is one of the lines. */
    const struct user *before, *after, *user, *named;
};

/* Call edit_end also after a failure. */
static bool edit_begin(struct edit *e, struct bytes row, const struct file_edit *from,
                       struct buf *error)
{
    struct map named = {};
    *e = (struct edit){history_of(row),
                       from->version,
                       from->position,
                       from->has_requirepass,
                       users_decode(from->before),
                       users_decode(BYTES(""))};
    history_index(&e->cluster);
    bool good = users_load_lines(e->present, from->after, &named, error);
    e->first = !map_get(&named, e->present->user[0]->id);
    map_deinit(&named);
    return good;
}

static void edit_end(struct edit *e)
{
    map_deinit(&e->cluster.by_digest);
    users_release(e->former);
    users_release(e->present);
}

/* Returns true if the line has been edited. */
static bool select_line(struct edit *e, uint32_t index, const struct users *all)
{
    e->named = e->after = e->present->user[index];
    e->before = users_find(e->former, bytes_str(e->after->name));
    e->user = users_find(all, bytes_str(e->after->name));
    return !users_have_same_rules(e->before, e->after);
}

/* Returns true if this line of the former file has been removed. */
static bool select_former_line(struct edit *e, uint32_t index, const struct users *all)
{
    e->named = e->before = e->former->user[index];
    e->after = users_find(e->present, bytes_str(e->before->name));
    e->user = users_find(all, bytes_str(e->before->name));
    return !e->after;
}

static bool lacks_history(const struct edit *e)
{
    return e->version < e->cluster.horizon;
}

static bool was_lost_after(const struct edit *e, enum part part, uint32_t version)
{
    return lost_at(&e->cluster, value_of(e->named, e->after, part)) > version;
}

/* Returns true if the line's value is the last that a file has given, after the node's position. */
static bool was_given_since(const struct edit *e, enum part part)
{
    return last_given_at(&e->cluster, e->named, e->after, part) > e->position;
}

/* Returns true if `u`, which may be nullptr, accepts any password on this node. */
static bool is_open(const struct edit *e, const struct user *u)
{
    return u && u->nopass && !(e->has_requirepass && e->named == e->present->user[0]);
}

enum verdict : uint8_t { VERDICT_KEEP, VERDICT_APPLY, VERDICT_CONFLICT };

/* The rule of file_history.h. */
static enum verdict judge(const struct edit *e, enum part part)
{
    if (have_same_part(e->before, e->after, part)) return VERDICT_KEEP;
    uint64_t value = value_of(e->named, e->user, part);
    bool is_in_force = value == value_of(e->named, e->after, part);
    if (was_given_since(e, part)) return is_in_force ? VERDICT_KEEP : VERDICT_CONFLICT;
    if (is_in_force) return VERDICT_APPLY;
    bool may_be_forgotten =
        part == PART_PASSWORDS ? lacks_history(e) : e->position < e->cluster.horizon;
    if (may_be_forgotten && value != value_of(e->named, e->before, part)) return VERDICT_CONFLICT;
    return was_lost_after(e, part, e->position) ? VERDICT_CONFLICT : VERDICT_APPLY;
}

static bool may_return(const struct edit *e, size_t password)
{
    if (has_password(e->before, password_at(e->after, password))) return false; /* not edited */
    if (lacks_history(e) && !have_same_part(e->before, e->user, PART_PASSWORDS)) return false;
    return password_lost_at(&e->cluster, e->after, password) <= e->position;
}

static void add_password(struct user *to, struct bytes password)
{
    if (password.size == USER_HASH_SIZE)
        buf_append_bytes(&to->hashes, password);
    else
        to->nopass = password.size;
}

/* Adds the line's passwords that are allowed. Returns false if the line is outdated: it has a
 * password that is not, and none that is new. */
static bool take_passwords(const struct edit *e, struct user *to)
{
    bool has_new = false, has_refused = false;
    for (size_t i = 0; i < password_count(e->after); i++) {
        struct bytes password = password_at(e->after, i);
        bool is_new = !has_password(e->user, password);
        bool is_refused = is_new && (password.size || !e->user) && !may_return(e, i);
        has_refused |= is_refused;
        has_new |= is_new && !is_refused;
        if (!is_refused) add_password(to, password);
    }
    return has_new || !has_refused;
}

/* Adds the user's passwords, except those that have left its line. */
static void keep_passwords(const struct edit *e, struct user *to)
{
    for (size_t i = 0; i < password_count(e->user); i++) {
        struct bytes password = password_at(e->user, i);
        if (e->user->nopass || e->after->nopass || !has_password(e->before, password) ||
            has_password(e->after, password))
            add_password(to, password);
    }
}

static void copy_passwords(const struct user *from, struct user *to)
{
    to->nopass = from->nopass;
    buf_append_bytes(&to->hashes, buf_bytes(&from->hashes));
}

static void choose_passwords(const struct edit *e, enum verdict verdict, struct user *to)
{
    if (verdict == VERDICT_KEEP) return copy_passwords(e->user, to);
    /* An open user accepts the line's passwords already. */
    if (is_open(e, e->user) || (e->user->nopass && verdict == VERDICT_APPLY))
        return copy_passwords(e->after, to);
    if (take_passwords(e, to)) return;
    to->nopass = false;
    buf_clear(&to->hashes);
    keep_passwords(e, to);
}

static bool reset_user(struct users *all, const struct user *named, struct bytes rules,
                       struct buf *error)
{
    return users_set(all, bytes_str(named->name), BYTES("reset"), error) &&
           users_set(all, bytes_str(named->name), rules, error);
}

/* `with` may share its memory with the user that it replaces. */
static bool replace_user(struct users *all, const struct user *with, struct buf *error)
{
    SCOPED_BUF rules = {};
    user_describe(with, &rules);
    return reset_user(all, with, buf_bytes(&rules), error);
}

static void describe_login(const struct edit *e, const enum verdict *verdict, struct buf *rules)
{
    struct user login = {};
    bool on = verdict[PART_STATE] == VERDICT_KEEP    ? e->user->on
              : verdict[PART_STATE] == VERDICT_APPLY ? e->after->on
                                                     : e->user->on && e->after->on;
    choose_passwords(e, verdict[PART_PASSWORDS], &login);
    buf_printf(rules, " %s %s", on ? "on" : "off", login.nopass ? "nopass" : "resetpass");
    for (size_t at = 0; at < login.hashes.size; at += USER_HASH_SIZE)
        buf_printf(rules, " #%.*s", USER_HASH_SIZE, login.hashes.data + at);
    buf_deinit(&login.hashes);
}

static bool change_user(const struct edit *e, struct users *all, struct buf *events,
                        struct buf *error)
{
    SCOPED_BUF rules = {};
    enum verdict verdict[PART_LINE + 1];
    uint64_t was[PART_LINE + 1];
    for (enum part part = 0; part <= PART_LINE; part++)
        verdict[part] = judge(e, part), was[part] = digest_of(e->user, part);
    const struct user *source = verdict[PART_RIGHTS] == VERDICT_APPLY ? e->after : e->user;
    overlap_describe(source, verdict[PART_RIGHTS] == VERDICT_CONFLICT ? e->after : source, &rules);
    describe_login(e, verdict, &rules);
    if (!reset_user(all, e->after, buf_bytes(&rules), error)) return false;

    const struct user *result = users_find(all, bytes_str(e->after->name));
    for (enum part part = 0; part <= PART_LINE; part++) {
        bool has_changed = digest_of(result, part) != was[part];
        bool is_applied = verdict[part] == VERDICT_APPLY && have_same_part(result, e->after, part);
        if (has_changed || is_applied) put_given(e->after, e->after, part, events);
        if (verdict[part] != VERDICT_KEEP && !is_applied)
            buf_u64(events, conflict_of(result, result));
    }
    return true;
}

static bool create_user(const struct edit *e, struct users *all, struct buf *events,
                        struct buf *error)
{
    if (e->before || lacks_history(e) || was_given_since(e, PART_LINE)) return true;
    struct user result = *e->after;
    result.nopass = false, result.hashes = (struct buf){};
    bool creates = take_passwords(e, &result), good = !creates || replace_user(all, &result, error);
    for (enum part part = 0; creates && part <= PART_LINE; part++)
        put_given(e->after, e->after, part, events);
    buf_deinit(&result.hashes);
    return good;
}

static void remove_user(const struct edit *e, struct users *all, struct buf *events)
{
    enum verdict verdict = judge(e, PART_LINE);
    if (verdict == VERDICT_KEEP) return;
    for (enum part part = 0; part <= PART_LINE; part++) put_given(e->before, nullptr, part, events);
    if (verdict == VERDICT_CONFLICT) buf_u64(events, conflict_of(e->before, nullptr));
    if (e->user) users_remove(all, users_find(all, bytes_str(e->before->name)));
}

bool file_history_apply_edit(struct bytes row, const struct file_edit *edit, struct users *all,
                             struct buf *events, struct buf *error)
{
    struct edit e;
    bool good = edit_begin(&e, row, edit, error);
    for (uint32_t i = 1; good && i < e.former->count; i++)
        if (select_former_line(&e, i, all)) remove_user(&e, all, events);
    for (uint32_t i = e.first; good && i < e.present->count; i++)
        if (select_line(&e, i, all))
            good = (e.user ? change_user : create_user)(&e, all, events, error);
    edit_end(&e);
    return good;
}

/* Returns the position that the edited parts of one line lead to. */
static uint32_t position_of_line(const struct edit *e)
{
    uint32_t position = 0;
    for (enum part part = 0; part <= PART_LINE; part++) {
        if (have_same_part(e->before, e->after, part)) continue;
        uint32_t given = given_at(&e->cluster, e->named, e->after, part);
        if (given <= e->position) return e->cluster.version;
        if (given > position) position = given;
    }
    return position;
}

uint32_t file_history_advance(struct bytes row, struct bytes before, struct bytes after,
                              uint32_t position)
{
    struct edit e = {history_of(row),    0, position, false, users_decode(before),
                     users_decode(after)};
    history_index(&e.cluster);
    for (uint32_t i = 0; i < e.former->count + e.present->count; i++) {
        bool is_edited = i < e.former->count ? select_former_line(&e, i, e.present)
                                             : select_line(&e, i - e.former->count, e.present);
        uint32_t reached = is_edited ? position_of_line(&e) : 0;
        if (reached > position) position = reached;
    }
    edit_end(&e);
    return position;
}

static void put_name(const struct user *u, struct buf *names)
{
    if (names->size < NAMES_BYTES_MAX) buf_printf(names, "%s%s", names->size ? ", " : "", u->name);
}

/* ---- a restore ---- */

static uint64_t latest_event_of(struct bytes file)
{
    struct users *all = users_decode(file);
    uint64_t sum = 0;
    for (uint32_t i = 0; i < all->count; i++)
        for (enum part part = 0; part < PART_LINE; part++) sum += digest_of(all->user[i], part);
    users_release(all);
    return event_of(sum, EVENT_LATEST_FILE);
}

void file_history_note_latest(struct bytes file, struct buf *events)
{
    buf_u64(events, latest_event_of(file));
    buf_u64(events, event_of(0, EVENT_LATEST_FILE));
}

static uint32_t version_of_event(struct bytes row, uint64_t event)
{
    struct history h = history_of(row);
    history_index(&h);
    uint32_t version = lost_at(&h, event);
    map_deinit(&h.by_digest);
    return version;
}

bool file_history_is_latest(struct bytes row, struct bytes file)
{
    uint32_t version = version_of_event(row, latest_event_of(file));
    return version && version == version_of_event(row, event_of(0, EVENT_LATEST_FILE));
}

bool file_history_has_latest(struct bytes row)
{
    return version_of_event(row, event_of(0, EVENT_LATEST_FILE));
}

void file_history_list_different(struct bytes row, struct bytes file, struct buf *names)
{
    struct users *all = users_decode(row), *lines = users_decode(file);
    for (uint32_t i = 0; i < lines->count; i++)
        if (!users_have_same_rules(lines->user[i],
                                   users_find(all, bytes_str(lines->user[i]->name))))
            put_name(lines->user[i], names);
    for (uint32_t i = 0; i < all->count; i++)
        if (!users_find(lines, bytes_str(all->user[i]->name))) put_name(all->user[i], names);
    users_release(all);
    users_release(lines);
}

/* ---- a running node ---- */

/* Returns the line whose value of the part a restart must compare with the present one. For a new
 * line, that is the cluster's user. */
static const struct user *settled_part(const struct edit *e, enum part part)
{
    if (have_same_part(e->user, e->after, part) || was_lost_after(e, part, e->version))
        return e->after;
    return e->before ? e->before : e->user;
}

static bool settle_line(const struct edit *e, struct users *settled, struct buf *error)
{
    if (!e->before && !e->user) {
        if (!was_lost_after(e, PART_LINE, e->version))
            users_remove(settled, users_find(settled, bytes_str(e->after->name)));
        return true;
    }
    const struct user *passwords = settled_part(e, PART_PASSWORDS);
    struct user result = *settled_part(e, PART_RIGHTS);
    result.on = settled_part(e, PART_STATE)->on;
    /* The passwords of the cluster's user have not left a new line. */
    result.nopass = passwords != e->user && passwords->nopass;
    result.hashes = passwords != e->user ? passwords->hashes : (struct buf){};
    return users_have_same_rules(&result, e->after) || replace_user(settled, &result, error);
}

bool file_history_settle_edit(struct bytes row, const struct file_edit *edit, struct buf *settled)
{
    SCOPED_BUF error = {};
    struct edit e;
    struct users *all = users_decode(row), *result = users_decode(BYTES(""));
    bool good = edit_begin(&e, row, edit, &error) && users_load(result, edit->after, &error);
    for (uint32_t i = e.first; good && i < e.present->count; i++)
        if (select_line(&e, i, all)) good = settle_line(&e, result, &error);
    for (uint32_t i = 1; good && i < e.former->count; i++)
        if (select_former_line(&e, i, all) && e.user && !was_lost_after(&e, PART_LINE, e.version))
            good = replace_user(result, e.before, &error);
    if (good) users_encode(result, settled);
    edit_end(&e);
    users_release(all);
    users_release(result);
    return good;
}

/* ---- reports ---- */

/* Returns true if the user is as a conflict has left it, and that concerns this line. */
static bool is_in_conflict(const struct edit *e)
{
    uint32_t version = lost_at(&e->cluster, conflict_of(e->named, e->user));
    for (enum part part = 0; part <= PART_LINE; part++)
        if (lost_at(&e->cluster, value_of(e->named, e->user, part)) > version) return false;
    return version > lost_at(&e->cluster, event_of(0, EVENT_LOAD)) &&
           !(users_have_same_rules(e->before, e->after) &&
             users_have_same_rules(e->user, e->after));
}

static bool allows_forbidden_login(const struct edit *e)
{
    const struct user *u = e->user;
    if (!u || !u->on || !(u->nopass || u->hashes.size)) return false;
    if (!e->after->on) return true;
    if (e->after->nopass) return false;
    if (u->nopass) return is_open(e, u);
    for (size_t i = 0; i < password_count(u); i++)
        if (!has_password(e->after, password_at(u, i))) return true;
    return false;
}

static bool is_outdated(const struct edit *e)
{
    for (enum part part = 0; part <= PART_LINE; part++)
        if (!have_same_part(e->before, e->after, part) && !have_same_part(e->user, e->after, part))
            return true;
    for (size_t i = 0; i < password_count(e->after); i++) {
        struct bytes password = password_at(e->after, i);
        uint32_t lost = password_lost_at(&e->cluster, e->after, i);
        /* In the line of `default`, nopass may stand for a saved requirepass. */
        bool may_be_option = e->after->nopass && e->after == e->present->user[0];
        if (lost && lost != BY_COMMAND && !has_password(e->user, password) && !may_be_option)
            return true;
    }
    return false;
}

void file_history_list_outdated(struct bytes row, const struct file_edit *edit, struct buf *names)
{
    SCOPED_BUF error = {};
    struct edit e;
    struct users *all = users_decode(row);
    bool good = edit_begin(&e, row, edit, &error);
    for (uint32_t i = e.first; good && i < e.present->count; i++) {
        (void)select_line(&e, i, all);
        if (is_outdated(&e) || is_in_conflict(&e) || allows_forbidden_login(&e))
            put_name(e.named, names);
    }
    for (uint32_t i = 1; good && i < e.former->count; i++)
        if (select_former_line(&e, i, all) && (e.user || is_in_conflict(&e)))
            put_name(e.named, names);
    edit_end(&e);
    users_release(all);
}
