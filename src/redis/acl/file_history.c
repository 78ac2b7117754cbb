#include "redis/acl/file_history.h"
#include "base/hash.h"

constexpr size_t LOSS_BYTES = 12;
constexpr size_t NAMES_BYTES_MAX = 100;
/* In place of the version at which a password was lost: no file may bring it back. */
constexpr uint32_t BY_COMMAND = UINT32_MAX;

enum part : uint8_t { PART_STATE, PART_PASSWORDS, PART_RIGHTS, PART_LINE, PART_ONE_PASSWORD };
enum event : uint8_t { EVENT_FILE_GAVE = 1, EVENT_COMMAND_TOOK };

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

static uint64_t event_of(const struct user *u, enum part part, enum event event)
{
    return hash_mix(digest_of(u, part) + event);
}

/* A user loses this value when it is created. */
static uint64_t absence_of(const struct user *u)
{
    return digest_with(u, PART_LINE, BYTES("absent"));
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

/* Either user may be nullptr. */
static void put_events(const struct user *before, const struct user *after, uint32_t version,
                       bool is_command, struct buf *losses)
{
    const struct user *u = is_command ? before : after;
    for (enum part part = 0; u && part < PART_LINE; part++)
        if (!have_same_part(before, after, part) && !(is_command && part == PART_PASSWORDS))
            put_loss(losses, event_of(u, part, is_command ? EVENT_COMMAND_TOOK : EVENT_FILE_GAVE),
                     version);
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
                         bool is_command, struct buf *out)
{
    struct history h = history_of(row);
    SCOPED_BUF losses = buf_copy(h.losses), kept = {};
    h.version += h.version < BY_COMMAND - 1;
    for (uint32_t i = 0; i < before->count; i++) {
        const struct user *u = before->user[i], *now = users_find(after, bytes_str(u->name));
        if (users_have_same_rules(u, now)) continue;
        put_events(u, now, h.version, is_command, &losses);
        put_losses(u, now, h.version, is_command, &losses);
    }
    for (uint32_t i = 0; i < after->count; i++) {
        if (users_find(before, bytes_str(after->user[i]->name))) continue;
        put_events(nullptr, after->user[i], h.version, is_command, &losses);
        put_loss(&losses, absence_of(after->user[i]), h.version);
    }
    h.losses = buf_bytes(&losses);
    history_index(&h);
    buf_u32(out, 0);
    buf_u32(out, h.version);
    buf_u32(out, keep_newest_losses(&h, &kept));
    buf_append_bytes(out, buf_bytes(&kept));
    map_deinit(&h.by_digest);
}

/* ---- comparing rights; these functions return false if in doubt ---- */

static bool has_pattern(struct bytes list, uint8_t access, struct bytes pattern)
{
    for (struct reader r = reader_of(list); reader_remaining(&r);) {
        uint8_t flags = reader_u8(&r);
        struct bytes wider = reader_blob(&r), own = pattern;
        if (flags & USER_PREFIX && wider.size && own.size >= wider.size) own.size = --wider.size;
        if (!(access & ~flags) && bytes_equal(own, wider)) return true;
    }
    return false;
}

/* `granted` is the access that needs no pattern. */
static bool has_patterns(const struct buf *list, uint8_t granted, const struct buf *wanted)
{
    for (struct reader r = reader_of(buf_bytes(wanted)); reader_remaining(&r);) {
        uint8_t access = reader_u8(&r) & ~USER_PREFIX;
        struct bytes pattern = reader_blob(&r);
        if (!(granted && !(access & ~granted)) && !has_pattern(buf_bytes(list), access, pattern))
            return false;
    }
    return true;
}

static bool selector_covers(const struct selector *a, const struct selector *b)
{
    for (size_t i = 0; i < USER_COMMANDS_MAX / 64; i++)
        if (b->commands[i] & ~a->commands[i]) return false;
    return !(b->databases & ~a->databases) && !(b->all_keys_access & ~a->all_keys_access) &&
           (!b->first_args.size ||
            bytes_equal(buf_bytes(&a->first_args), buf_bytes(&b->first_args))) &&
           has_patterns(&a->keys, a->all_keys_access, &b->keys) &&
           (a->all_channels || (!b->all_channels && has_patterns(&a->channels, 0, &b->channels)));
}

/* Returns true if `a` may do all that `b` may. */
static bool covers(const struct user *a, const struct user *b)
{
    for (uint32_t i = 0; i < b->selectors; i++) {
        bool is_covered = false;
        for (uint32_t k = 0; k < a->selectors; k++)
            is_covered |= selector_covers(&a->selector[k], &b->selector[i]);
        if (!is_covered) return false;
    }
    return a->audit == b->audit && a->clients_max == b->clients_max && a->ops_max == b->ops_max &&
           a->bytes_max == b->bytes_max;
}

/* ---- edits ---- */

struct edit {
    struct history cluster, own;
    uint32_t version, changed_version;
    struct users *former, *present;
    uint32_t first; /* 1 if the present file has no line for `default`, and otherwise 0 */
    /* The user in question: its former line, its present line, and the cluster's user. The first
     * and the last may be nullptr. */
    const struct user *before, *after, *user;
};

/* Call edit_end also after a failure. */
static bool edit_begin(struct edit *e, struct bytes row, const struct file_edit *from,
                       struct buf *error)
{
    struct map named = {};
    *e = (struct edit){
        history_of(row),       history_of(from->own_history), from->version,
        from->changed_version, users_decode(from->before),    users_decode(BYTES(""))};
    history_index(&e->cluster);
    history_index(&e->own);
    bool good = users_load_lines(e->present, from->after, &named, error);
    e->first = !map_get(&named, e->present->user[0]->id);
    map_deinit(&named);
    return good;
}

static void edit_end(struct edit *e)
{
    map_deinit(&e->cluster.by_digest);
    map_deinit(&e->own.by_digest);
    users_release(e->former);
    users_release(e->present);
}

/* Returns true if the line has been edited. */
static bool select_line(struct edit *e, uint32_t index, const struct users *all)
{
    e->after = e->present->user[index];
    e->before = users_find(e->former, bytes_str(e->after->name));
    e->user = users_find(all, bytes_str(e->after->name));
    return !users_have_same_rules(e->before, e->after);
}

static bool lacks_history(const struct edit *e)
{
    return e->version < e->cluster.horizon;
}

static bool is_superseded(const struct edit *e, const struct user *line, enum part part)
{
    return lost_at(&e->cluster, digest_of(line, part)) > e->version;
}

static bool may_follow_edit(const struct edit *e, enum part part, enum event event)
{
    return lost_at(&e->cluster, event_of(e->after, part, event)) > e->changed_version;
}

/* Returns true if the edit may have been made before the node's last look, and overridden since. */
static bool may_be_stale(const struct edit *e, enum part part)
{
    bool may_widen = part == PART_RIGHTS ? !covers(e->user, e->after) : e->after->on;
    bool may_be_forgotten = e->changed_version < e->cluster.horizon && part != PART_PASSWORDS &&
                            !have_same_part(e->before, e->user, part);
    return may_follow_edit(e, part, EVENT_FILE_GAVE) ||
           (may_widen && (may_be_forgotten || may_follow_edit(e, part, EVENT_COMMAND_TOOK)));
}

static bool may_replace(const struct edit *e, enum part part)
{
    return !have_same_part(e->before, e->after, part) && !is_superseded(e, e->after, part) &&
           !may_be_stale(e, part) &&
           (!lacks_history(e) || have_same_part(e->before, e->user, part));
}

static bool may_return(const struct edit *e, size_t password)
{
    uint32_t lost = password_lost_at(&e->cluster, e->after, password);
    if (has_password(e->before, password_at(e->after, password))) return false; /* not edited */
    return !lost || (lost <= e->version && password_lost_at(&e->own, e->after, password));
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

static bool can_log_in(const struct user *u)
{
    return u->nopass || u->hashes.size;
}

/* Sets the user's passwords, except those that have left its line. */
static void keep_passwords(const struct edit *e, struct user *to)
{
    to->nopass = false;
    buf_clear(&to->hashes);
    for (size_t i = 0; i < password_count(e->user); i++) {
        struct bytes password = password_at(e->user, i);
        if (!has_password(e->before, password) || has_password(e->after, password))
            add_password(to, password);
    }
    if (can_log_in(to) || !can_log_in(e->user) || !can_log_in(e->after)) return;
    /* A refused edit must not lock the user out. Its password is safer than `nopass`, unless the
     * cluster has had that edit already. For `default`, `nopass` may stand for `requirepass`. */
    bool is_stale = is_superseded(e, e->after, PART_PASSWORDS) ||
                    may_follow_edit(e, PART_PASSWORDS, EVENT_FILE_GAVE);
    const struct user *kept = e->user->nopass && !is_stale ? e->after : e->user;
    for (size_t i = 0; i < password_count(kept); i++) add_password(to, password_at(kept, i));
}

/* `with` may share its memory with the user that it replaces. */
static bool replace_user(struct users *all, const struct user *with, struct buf *error)
{
    SCOPED_BUF rules = {};
    user_describe(with, &rules);
    return users_set(all, bytes_str(with->name), BYTES("reset"), error) &&
           users_set(all, bytes_str(with->name), buf_bytes(&rules), error);
}

static bool apply_line(const struct edit *e, struct users *all, struct buf *error)
{
    if (!e->user && (e->before || lacks_history(e) || is_superseded(e, e->after, PART_LINE)))
        return true;
    bool disables = !e->after->on && !have_same_part(e->before, e->after, PART_STATE);
    struct user result = *(!e->user || may_replace(e, PART_RIGHTS) ? e->after : e->user);
    result.on = (!e->user || disables || may_replace(e, PART_STATE) ? e->after : e->user)->on;
    result.nopass = false, result.hashes = (struct buf){};
    bool takes = (!e->user || may_replace(e, PART_PASSWORDS)) && take_passwords(e, &result);
    if (!takes && e->user) keep_passwords(e, &result);
    bool good = (!takes && !e->user) || replace_user(all, &result, error);
    buf_deinit(&result.hashes);
    return good;
}

bool file_history_apply_edit(struct bytes row, const struct file_edit *edit, struct users *all,
                             struct buf *error)
{
    struct edit e;
    bool good = edit_begin(&e, row, edit, error);
    for (uint32_t i = 1; good && i < e.former->count; i++) {
        struct bytes name = bytes_str(e.former->user[i]->name);
        struct user *u = users_find(all, name);
        if (u && !users_find(e.present, name)) users_remove(all, u);
    }
    for (uint32_t i = e.first; good && i < e.present->count; i++)
        if (select_line(&e, i, all)) good = apply_line(&e, all, error);
    edit_end(&e);
    return good;
}

/* Returns the line whose value of the part a restart must compare with the present one. For a new
 * line, that is the cluster's user. */
static const struct user *settled_part(const struct edit *e, enum part part)
{
    if (have_same_part(e->user, e->after, part) || is_superseded(e, e->after, part))
        return e->after;
    return e->before ? e->before : e->user;
}

static bool settle_line(const struct edit *e, struct users *settled, struct buf *error)
{
    if (!e->before && !e->user) {
        if (!is_superseded(e, e->after, PART_LINE))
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
    for (uint32_t i = 1; good && i < e.former->count; i++) {
        const struct user *u = e.former->user[i];
        if (!users_find(e.present, bytes_str(u->name)) && users_find(all, bytes_str(u->name)) &&
            lost_at(&e.cluster, absence_of(u)) <= e.version)
            good = replace_user(result, u, &error);
    }
    if (good) users_encode(result, settled);
    edit_end(&e);
    users_release(all);
    users_release(result);
    return good;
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
    for (uint32_t i = e.first; good && i < e.present->count && names->size < NAMES_BYTES_MAX; i++) {
        (void)select_line(&e, i, all);
        if (is_outdated(&e)) buf_printf(names, "%s%s", names->size ? ", " : "", e.after->name);
    }
    edit_end(&e);
    users_release(all);
}
