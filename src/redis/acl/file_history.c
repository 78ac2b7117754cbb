#include "redis/acl/file_history.h"
#include "base/hash.h"
#include "base/mem.h"

constexpr size_t HISTORY_BYTES_MAX = 128 << 10;
constexpr size_t DIGESTS_MAX = 32;
constexpr size_t NAMES_BYTES_MAX = 100;
constexpr uint64_t UNKNOWN = 0;
/* The digest of a set of passwords is this plus the hash of each. */
constexpr uint64_t NO_PASSWORDS = 1;

enum part : uint8_t { PART_LINE, PART_STATE, PART_PASSWORDS, PART_RIGHTS, PARTS };

struct digests {
    uint8_t count;
    uint64_t at[DIGESTS_MAX]; /* the oldest first */
};

struct entry {
    uint64_t name;
    uint64_t current[PARTS];
    uint32_t since[PARTS];
    struct digests former; /* also has each single password that a file has removed */
    struct digests retired;
};

struct file_history {
    uint32_t version, next_version;
    size_t count;
    struct entry **entry; /* the least recently changed first */
};

/* ---- digests ---- */

static bool digests_have(const struct digests *d, uint64_t digest)
{
    for (size_t i = 0; i < d->count; i++)
        if (d->at[i] == digest) return true;
    return false;
}

static void digests_remove(struct digests *d, uint64_t digest)
{
    uint8_t kept = 0;
    for (size_t i = 0; i < d->count; i++)
        if (d->at[i] != digest) d->at[kept++] = d->at[i];
    d->count = kept;
}

static void digests_add(struct digests *d, uint64_t digest)
{
    digests_remove(d, digest);
    if (d->count == DIGESTS_MAX) digests_remove(d, d->at[0]);
    d->at[d->count++] = digest;
}

/* `nopass` counts as a password. In all of these functions, a user may be nullptr. */
static size_t password_count(const struct user *u)
{
    return !u ? 0 : u->nopass ? 1 : u->hashes.size / USER_HASH_SIZE;
}

static struct bytes password_at(const struct user *u, size_t i)
{
    return u->nopass ? BYTES("nopass")
                     : bytes_of(u->hashes.data + i * USER_HASH_SIZE, USER_HASH_SIZE);
}

static bool has_password(const struct user *u, struct bytes password)
{
    for (size_t i = 0; i < password_count(u); i++)
        if (bytes_equal(password_at(u, i), password)) return true;
    return false;
}

static uint64_t password_digest(struct bytes password)
{
    return NO_PASSWORDS + hash64_numbered(password, PART_PASSWORDS);
}

static uint64_t digest_of(const struct user *u, enum part part)
{
    SCOPED_BUF text = {};
    if (u && part == PART_PASSWORDS) {
        uint64_t sum = NO_PASSWORDS;
        for (size_t i = 0; i < password_count(u); i++)
            sum += password_digest(password_at(u, i)) - NO_PASSWORDS;
        return sum;
    }
    if (u && part == PART_RIGHTS) {
        struct user rights = *u;
        rights.on = rights.nopass = false;
        rights.hashes = (struct buf){};
        user_describe(&rights, &text);
    } else {
        buf_u8(&text, !u ? 0 : part == PART_STATE && u->on ? 2 : 1);
    }
    return hash64_numbered(buf_bytes(&text), part);
}

/* ---- entries ---- */

static struct entry *append_entry(struct file_history *h, uint64_t name)
{
    h->entry = mem_realloc(h->entry, (h->count + 1) * sizeof(struct entry *));
    struct entry *e = h->entry[h->count++] = mem_zalloc(sizeof *e);
    e->name = name;
    return e;
}

static struct entry *unlink_entry(struct file_history *h, size_t i)
{
    struct entry *e = h->entry[i];
    memmove(h->entry + i, h->entry + i + 1, (--h->count - i) * sizeof(struct entry *));
    return e;
}

static uint64_t name_digest(const struct user *u)
{
    return hash64(bytes_str(u->name), 0);
}

static struct entry *find_entry(const struct file_history *h, const struct user *u)
{
    uint64_t name = name_digest(u);
    for (size_t i = 0; i < h->count; i++)
        if (h->entry[i]->name == name) return h->entry[i];
    return nullptr;
}

/* Finds or creates the user's entry, and makes it the most recently changed. */
static struct entry *change_entry(struct file_history *h, const struct user *u)
{
    uint64_t name = name_digest(u);
    for (size_t i = 0; i < h->count; i++) {
        if (h->entry[i]->name != name) continue;
        struct entry *e = unlink_entry(h, i);
        return h->entry[h->count++] = e;
    }
    return append_entry(h, name);
}

static bool has_line(const struct entry *e)
{
    return e->current[PART_LINE] != UNKNOWN &&
           e->current[PART_LINE] != digest_of(nullptr, PART_LINE);
}

static void set_current(struct file_history *h, struct entry *e, const struct user *line,
                        enum part part)
{
    uint64_t digest = digest_of(line, part);
    if (e->current[part] == digest) return;
    if (e->current[part] != UNKNOWN) digests_add(&e->former, e->current[part]);
    e->current[part] = digest;
    e->since[part] = h->version = h->next_version;
}

static void set_line(struct file_history *h, struct entry *e, const struct user *line)
{
    for (enum part part = 0; part < PARTS; part++) set_current(h, e, line, part);
}

/* ---- the stored form ---- */

static void read_digests(struct reader *r, struct digests *d)
{
    for (uint8_t left = reader_u8(r); left; left--) digests_add(d, reader_u64(r));
}

static void put_digests(const struct digests *d, struct buf *out)
{
    buf_u8(out, d->count);
    for (size_t i = 0; i < d->count; i++) buf_u64(out, d->at[i]);
}

struct file_history *file_history_decode(struct bytes row)
{
    struct file_history *h = mem_zalloc(sizeof *h);
    struct reader r = reader_of(row);
    (void)reader_u32(&r);
    while (reader_u32(&r)) (void)reader_blob(&r), (void)reader_blob(&r);
    h->version = reader_u32(&r);
    h->next_version = h->version + 1;
    while (!r.bad && reader_remaining(&r)) {
        struct entry *e = append_entry(h, reader_u64(&r));
        for (enum part part = 0; part < PARTS; part++)
            e->current[part] = reader_u64(&r), e->since[part] = reader_u32(&r);
        read_digests(&r, &e->former);
        read_digests(&r, &e->retired);
    }
    return h;
}

static size_t entry_bytes(const struct entry *e)
{
    return 8 + PARTS * 12 + 2 + 8 * ((size_t)e->former.count + e->retired.count);
}

static void drop_excess(struct file_history *h)
{
    size_t size = 8;
    for (size_t i = 0; i < h->count; i++) size += entry_bytes(h->entry[i]);
    for (int pass = 0; pass < 2; pass++)
        for (size_t i = 0; i < h->count && size > HISTORY_BYTES_MAX; i++) {
            if (!pass && has_line(h->entry[i])) continue;
            size -= entry_bytes(h->entry[i]);
            mem_free(unlink_entry(h, i--));
        }
}

void file_history_encode(struct file_history *h, struct buf *row)
{
    drop_excess(h);
    buf_u32(row, 0);
    buf_u32(row, h->version);
    for (size_t i = 0; i < h->count; i++) {
        const struct entry *e = h->entry[i];
        buf_u64(row, e->name);
        for (enum part part = 0; part < PARTS; part++)
            buf_u64(row, e->current[part]), buf_u32(row, e->since[part]);
        put_digests(&e->former, row);
        put_digests(&e->retired, row);
    }
}

struct file_history *file_history_begin(const struct users *first)
{
    struct file_history *h = mem_zalloc(sizeof *h);
    for (uint32_t i = 0; i < first->count; i++)
        set_line(h, change_entry(h, first->user[i]), first->user[i]);
    h->next_version = 1;
    return h;
}

void file_history_free(struct file_history *h)
{
    for (size_t i = 0; i < h->count; i++) mem_free(h->entry[i]);
    mem_free(h->entry);
    mem_free(h);
}

uint32_t file_history_version(const struct file_history *h)
{
    return h->version;
}

/* ---- commands and whole files ---- */

/* Returns the users of an ACL file. *first is 1 if it has no line for `default`, and otherwise 0.
 */
static struct users *parse_file(struct bytes text, uint32_t *first, struct buf *error)
{
    struct users *file = users_decode(BYTES(""));
    struct map named = {};
    bool good = users_load_lines(file, text, &named, error);
    *first = !map_get(&named, file->user[0]->id);
    map_deinit(&named);
    if (!good) users_release(file);
    return good ? file : nullptr;
}

bool file_history_note_file(struct file_history *h, struct bytes text, struct buf *error)
{
    uint32_t first;
    struct users *file = parse_file(text, &first, error);
    if (!file) return false;
    const struct entry *omitted_default = first ? find_entry(h, file->user[0]) : nullptr;
    for (uint32_t i = first; i < file->count; i++)
        set_line(h, change_entry(h, file->user[i]), file->user[i]);
    /* The entries of the file's lines are now the last ones. */
    for (size_t i = 0; i < h->count - (file->count - first); i++)
        if (h->entry[i] != omitted_default && has_line(h->entry[i]))
            set_line(h, h->entry[i], nullptr);
    users_release(file);
    return true;
}

static void add_lost_passwords(struct digests *d, const struct user *before,
                               const struct user *after)
{
    for (size_t i = 0; i < password_count(before); i++)
        if (!has_password(after, password_at(before, i)))
            digests_add(d, password_digest(password_at(before, i)));
}

static void note_command(struct file_history *h, const struct user *before,
                         const struct user *after)
{
    uint64_t passwords = digest_of(before, PART_PASSWORDS);
    if (passwords == digest_of(after, PART_PASSWORDS)) return;
    struct entry *e = change_entry(h, before);
    /* A deletion spares the current line, so that removing and restoring it creates the user. */
    uint64_t spared = after ? UNKNOWN : e->current[PART_PASSWORDS];
    if (passwords == spared) return;
    bool was_retired = digests_have(&e->retired, spared);
    add_lost_passwords(&e->retired, before, after);
    if (!was_retired) digests_remove(&e->retired, spared);
    if (!after && !password_count(before)) digests_add(&e->retired, NO_PASSWORDS);
}

/* Another node's file may have the values that commands had given. */
static void note_replacement(struct file_history *h, const struct user *before,
                             const struct user *after)
{
    if (users_have_same_rules(before, after)) return;
    struct entry *e = change_entry(h, before);
    for (enum part part = 0; part < PARTS; part++)
        if (digest_of(before, part) != digest_of(after, part))
            digests_add(&e->former, digest_of(before, part));
    add_lost_passwords(&e->former, before, after);
    if (!after) set_line(h, e, nullptr);
}

void file_history_note_change(struct file_history *h, const struct users *before,
                              const struct users *after, bool is_command)
{
    for (uint32_t i = 0; i < before->count; i++) {
        const struct user *u = before->user[i];
        (is_command ? note_command : note_replacement)(h, u, map_get(&after->by_id, u->id));
    }
    for (uint32_t i = 0; i < after->count; i++) {
        const struct user *u = after->user[i];
        struct entry *e = find_entry(h, u);
        for (size_t k = 0; e && k < password_count(u); k++)
            digests_remove(&e->retired, password_digest(password_at(u, k)));
    }
}

/* ---- edits ---- */

/* The edit of one line. Each of the users may be nullptr. */
struct line_edit {
    struct file_history *history;
    struct entry *entry;
    const struct user *before, *after, *user;
    uint32_t version;
    bool lacks_history;
};

static bool was_current(const struct line_edit *l, enum part part)
{
    return l->entry->current[part] == digest_of(l->before, part);
}

static bool is_former(const struct line_edit *l, enum part part)
{
    for (size_t i = 0; part == PART_PASSWORDS && i < password_count(l->after); i++) {
        struct bytes password = password_at(l->after, i);
        if (!has_password(l->user, password) &&
            digests_have(&l->entry->former, password_digest(password)))
            return true;
    }
    return digests_have(&l->entry->former, digest_of(l->after, part));
}

static bool ends_logins(const struct line_edit *l, enum part part)
{
    if (part == PART_LINE) return !l->after;
    return part == PART_STATE && l->before && l->after && !l->after->on;
}

static bool is_new(const struct line_edit *l, enum part part)
{
    const struct entry *e = l->entry;
    uint64_t digest = digest_of(l->after, part);
    if (digest_of(l->before, part) == digest) return false;
    if (e->current[part] == digest) return ends_logins(l, part);
    if (l->lacks_history)
        return l->before && digest_of(l->user, part) == digest_of(l->before, part);
    return !is_former(l, part) || (was_current(l, part) && l->version >= e->since[part]);
}

static size_t count_retired(const struct entry *e, const struct user *line)
{
    size_t count = 0;
    for (size_t i = 0; i < password_count(line); i++)
        count += digests_have(&e->retired, password_digest(password_at(line, i)));
    return count;
}

/* Returns true if the line may be that of a user that a command has deleted. */
static bool is_retired(const struct entry *e, const struct user *line)
{
    return password_count(line) ? count_retired(e, line) == password_count(line)
                                : digests_have(&e->retired, NO_PASSWORDS);
}

/* Gives `to` the line's passwords that are not retired. Returns false if all of them are. */
static bool take_passwords(const struct line_edit *l, struct user *to, struct buf *hashes)
{
    const struct digests *retired = &l->entry->retired;
    for (size_t i = 0; i < password_count(l->after); i++)
        if (!digests_have(retired, password_digest(password_at(l->after, i))))
            buf_append_bytes(hashes, password_at(l->after, i));
    if (!hashes->size && password_count(l->after)) return false;
    to->nopass = l->after->nopass;
    to->hashes = to->nopass ? (struct buf){} : *hashes;
    return true;
}

/* Returns true if commands have made the same change of passwords, as in docs/how-to/rotate.md.
 * The user's further passwords may then belong to the next rotation. */
static bool follows_commands(const struct line_edit *l, const struct user *wanted)
{
    for (size_t i = 0; i < password_count(wanted); i++)
        if (!has_password(l->user, password_at(wanted, i))) return false;
    for (size_t i = 0; i < password_count(l->before); i++) {
        struct bytes password = password_at(l->before, i);
        if (has_password(l->user, password) && !has_password(wanted, password)) return false;
    }
    return password_count(wanted) && password_count(wanted) < password_count(l->user);
}

static void edit_passwords(const struct line_edit *l, struct user *result, struct buf *hashes)
{
    struct user wanted = *result;
    if (was_current(l, PART_PASSWORDS)) add_lost_passwords(&l->entry->retired, l->before, l->user);
    if (take_passwords(l, &wanted, hashes) && !follows_commands(l, &wanted))
        *result = wanted;
    else if (!was_current(l, PART_PASSWORDS))
        return; /* only a node that had the current passwords knows which the edit removes */
    set_current(l->history, l->entry, l->after, PART_PASSWORDS);
}

static bool replace_user(struct users *all, const struct user *with, struct buf *error)
{
    SCOPED_BUF rules = {};
    user_describe(with, &rules);
    return users_set(all, bytes_str(with->name), BYTES("reset"), error) &&
           users_set(all, bytes_str(with->name), buf_bytes(&rules), error);
}

/* In these two functions, `result` shares the memory of the users whose parts it takes. */
static bool add_line(const struct line_edit *l, struct users *all, struct buf *error)
{
    SCOPED_BUF hashes = {};
    struct user result = *l->after;
    if (!l->user && is_retired(l->entry, l->after)) return true;
    if (!take_passwords(l, &result, &hashes) && l->user)
        result.nopass = l->user->nopass, result.hashes = l->user->hashes;
    set_line(l->history, l->entry, l->after);
    return replace_user(all, &result, error);
}

static bool change_line(const struct line_edit *l, struct users *all, struct buf *error)
{
    SCOPED_BUF hashes = {};
    if (!l->user) { /* a command has deleted it */
        for (enum part part = 0; part < PARTS; part++)
            if (is_new(l, part)) set_current(l->history, l->entry, l->after, part);
        return true;
    }
    bool state = is_new(l, PART_STATE), rights = is_new(l, PART_RIGHTS);
    struct user result = *(rights ? l->after : l->user);
    result.on = (state ? l->after : l->user)->on;
    result.nopass = l->user->nopass, result.hashes = l->user->hashes;
    if (is_new(l, PART_PASSWORDS)) edit_passwords(l, &result, &hashes);
    if (state) set_current(l->history, l->entry, l->after, PART_STATE);
    if (rights) set_current(l->history, l->entry, l->after, PART_RIGHTS);
    return replace_user(all, &result, error);
}

static bool edit_line(struct line_edit l, struct users *all, struct buf *error)
{
    const struct user *named = l.after ? l.after : l.before;
    if (users_have_same_rules(l.before, l.after)) return true;
    struct user *u = users_find(all, bytes_str(named->name));
    l.user = u;
    l.entry = change_entry(l.history, named);
    for (enum part part = 0; part < PARTS; part++)
        if (l.entry->current[part] == UNKNOWN &&
            digest_of(l.before, part) != digest_of(l.after, part))
            l.entry->current[part] = digest_of(l.before, part);
    bool lacks_line = l.entry->current[PART_LINE] == digest_of(nullptr, PART_LINE);
    /* A line that could not create its user counts as new after each edit. */
    if (lacks_line && !u && l.before && is_retired(l.entry, l.before)) l.before = nullptr;
    if (!is_new(&l, PART_LINE)) return !l.after || lacks_line || change_line(&l, all, error);
    if (l.after) return add_line(&l, all, error);
    set_line(l.history, l.entry, nullptr);
    if (u) users_remove(all, u);
    return true;
}

bool file_history_apply_edit(struct file_history *h, struct users *all,
                             const struct file_edit *edit, struct buf *error)
{
    uint32_t first;
    struct users *new = parse_file(edit->after, &first, error);
    if (!new) return false;
    struct users *old = users_decode(edit->before);
    struct line_edit l = {h, .version = edit->version,
                          .lacks_history = edit->is_early && !h->count};
    bool good = true;
    for (uint32_t i = 1; good && i < old->count; i++) {
        l.before = old->user[i];
        if (!users_find(new, bytes_str(l.before->name))) good = edit_line(l, all, error);
    }
    for (uint32_t i = first; good && i < new->count; i++) {
        l.after = new->user[i];
        l.before = users_find(old, bytes_str(l.after->name));
        good = edit_line(l, all, error);
    }
    users_release(old);
    users_release(new);
    return good;
}

static bool is_outdated(const struct entry *e, const struct user *before, const struct user *after,
                        enum part part)
{
    uint64_t digest = digest_of(after, part);
    bool is_edited = digest != digest_of(before, part);
    if (part == PART_PASSWORDS && is_edited && count_retired(e, after)) return true;
    if (e->current[part] == UNKNOWN || e->current[part] == digest) return false;
    /* In the line of `default`, nopass may stand for a saved requirepass. */
    bool may_be_option =
        part == PART_PASSWORDS && after && after->nopass && after == after->owner->user[0];
    return is_edited || (digests_have(&e->former, digest) && !may_be_option);
}

static void list_if_outdated(const struct file_history *h, const struct user *before,
                             const struct user *after, struct buf *names)
{
    const struct user *named = after ? after : before;
    const struct entry *e = find_entry(h, named);
    bool is_listed = !e && !before;
    for (enum part part = 0; e && part < PARTS; part++)
        is_listed |= is_outdated(e, before, after, part);
    if (is_listed && names->size < NAMES_BYTES_MAX)
        buf_printf(names, "%s%s", names->size ? ", " : "", named->name);
}

void file_history_list_outdated(const struct file_history *h, const struct file_edit *edit,
                                struct buf *names)
{
    SCOPED_BUF error = {};
    uint32_t first;
    struct users *new = parse_file(edit->after, &first, &error);
    if (!new) return;
    struct users *old = users_decode(edit->before);
    for (uint32_t i = first; i < new->count; i++)
        list_if_outdated(h, users_find(old, bytes_str(new->user[i]->name)), new->user[i], names);
    for (uint32_t i = 1; i < old->count; i++)
        if (!users_find(new, bytes_str(old->user[i]->name)))
            list_if_outdated(h, old->user[i], nullptr, names);
    users_release(old);
    users_release(new);
}
