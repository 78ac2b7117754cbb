#include "redis/acl/users.h"
#include "base/hash.h"
#include "base/mem.h"
#include "redis/acl/file_history.h"
#include "redis/acl/password.h"
#include "base/array.h"
#include "redis/internal/cluster_map_rows.h"
#include "redis/command/follow.h"

#define FAIL(...) (buf_printf(error, __VA_ARGS__), false)

const uint32_t *users_categories(struct users *all)
{
    if (all->categories) return all->categories;
    uint32_t *in = all->categories = mem_alloc(command_rows() * sizeof *in);
    for (size_t i = 0; i < command_rows(); i++) in[i] = acl_command_categories(command_at(i));
    return all->categories;
}

struct user *users_find(const struct users *all, struct bytes name)
{
    struct user *u = map_get(&all->by_name, hash64(name, 0));
    if (u && bytes_equal(name, bytes_str(u->name))) return u;
    if (all->by_name.count == all->count) return NULL;
    for (uint32_t i = 0; i < all->count; i++)
        if (bytes_equal(name, bytes_str(all->user[i]->name))) return all->user[i];
    return NULL;
}

static struct user *add_user(struct users *all, uint32_t id, struct bytes name)
{
    struct user *u = mem_alloc(sizeof *u);
    user_init(u, all, id, name);
    all->user = mem_realloc(all->user, (all->count + 1) * sizeof(struct user *));
    map_put(&all->by_id, id, u);
    map_put(&all->by_name, hash64(name, 0), u);
    all->cache[id % USERS_CACHE_SIZE] = u;
    return all->user[all->count++] = u;
}

void users_remove(struct users *all, struct user *u)
{
    uint32_t at = --all->count;
    while (all->user[at] != u) at--;
    all->user[at] = all->user[all->count];
    (void)map_remove(&all->by_id, u->id);
    (void)map_remove(&all->by_name, hash64(bytes_str(u->name), 0));
    all->cache[u->id % USERS_CACHE_SIZE] = NULL;
    user_deinit(u);
    mem_free(u);
}

struct users *users_decode(struct bytes row)
{
    struct users *all = mem_zalloc(sizeof *all);
    struct reader r = reader_of(row);
    SCOPED_BUF error = {0};
    all->refcount = 1;
    all->last_id = row.size ? reader_u32(&r) : 1;
    user_init(&all->unknown_user, all, UINT32_MAX, BYTES("(unknown)"));
    while (reader_remaining(&r) && all->count < USERS_MAX) {
        uint32_t id = reader_u32(&r);
        struct bytes name = reader_blob(&r), rules = reader_blob(&r);
        if (r.bad || !id || !name.size || name.size > USER_NAME_MAX ||
            memchr(name.data, 0, name.size))
            break;
        struct user *u = add_user(all, id, name);
        if (!user_apply(u, rules, &error)) (void)user_apply(u, BYTES("reset"), &error);
    }
    if (!all->count) (void)add_user(all, 1, BYTES("default"));
    if (!row.size) (void)user_apply(all->user[0], BYTES("on nopass ~* &* +@all"), &error);
    return all;
}

void users_encode(const struct users *all, struct buf *out)
{
    SCOPED_BUF rules = {0};
    buf_u32(out, all->last_id);
    for (uint32_t i = 0; i < all->count; i++) {
        buf_clear(&rules);
        user_describe(all->user[i], &rules);
        buf_u32(out, all->user[i]->id);
        buf_blob(out, bytes_str(all->user[i]->name));
        buf_blob(out, buf_bytes(&rules));
    }
}

void users_release(struct users *all)
{
    if (!all || --all->refcount) return;
    while (all->count) users_remove(all, all->user[all->count - 1]);
    user_deinit(&all->unknown_user);
    map_deinit(&all->by_id);
    map_deinit(&all->by_name);
    mem_free(all->user);
    mem_free(all->categories);
    mem_free(all);
}

/* ---- modifying the table ---- */

bool users_set(struct users *all, struct bytes name, struct bytes rules, struct buf *error)
{
    struct user *u = users_find(all, name);
    struct bytes rest = name, word;
    SCOPED_BUF text = {0};
    if (!user_next_word(&rest, &word) || word.size != name.size || name.size > USER_NAME_MAX ||
        bytes_equal(name, BYTES(USERS_RESCUE)))
        return FAIL("Usernames can't contain spaces or null characters, must have 1 to %d bytes, "
                    "and must not be " USERS_RESCUE,
                    USER_NAME_MAX);
    if (!u && all->count == USERS_MAX)
        return FAIL("Cannot create the user: a cluster can have at most %d users; delete unused "
                    "users first",
                    USERS_MAX);
    if (!u && all->last_id >= USERS_ID_MAX)
        return FAIL("All user ids are used, so no user can be created; change an existing user");
    if (!u) u = add_user(all, ++all->last_id, name);
    if (!user_apply(u, rules, error)) return false;
    user_describe(u, &text);
    size_t size = text.size;
    return size <= USER_TEXT_MAX || FAIL("The user's ACL rules exceed the limit of 32 KiB");
}

/* Returns true if `text` has a space that is not ASCII, followed by `then`. */
static bool has_odd_space(struct bytes text, const char *then)
{
    static const char *const spaces[] = {
        "\xc2\x85", "\u00a0", "\u1680", "\u180e", "\u2000", "\u2001", "\u2002", "\u2003", "\u2004",
        "\u2005",   "\u2006", "\u2007", "\u2008", "\u2009", "\u200a", "\u200b", "\u200c", "\u200d",
        "\u2028",   "\u2029", "\u202f", "\u205f", "\u2060", "\u3000", "\ufeff"};
    for (size_t at = 0; at < text.size; at++) {
        struct bytes rest = bytes_of(text.data + at, text.size - at);
        for (size_t i = 0; rest.data[0] >= 0xc2 && i < COUNT_OF(spaces); i++) {
            size_t size = strlen(spaces[i]);
            if (bytes_starts_with(rest, spaces[i]) &&
                bytes_starts_with(bytes_of(rest.data + size, rest.size - size), then))
                return true;
        }
    }
    return false;
}

static bool check_passwords(struct bytes rules, struct buf *error)
{
    for (struct bytes word; user_next_word(&rules, &word);)
        if (password_is_placeholder(word))
            return FAIL("A password is empty, or an unexpanded variable; set one, or write nopass");
    return true;
}

/* A misspelled denial would leave the command allowed. */
static bool check_denials(struct bytes rules, struct buf *error)
{
    static const char *const denials[] = {"-", "off", "reset", "nocommands", "clearselectors"};
    for (size_t i = 0; i < COUNT_OF(denials); i++)
        if (has_odd_space(rules, denials[i]))
            return FAIL("A denial has become part of the rule before it; type the line again");
    for (struct bytes word; user_next_unknown_rule(&rules, &word);)
        if (word.data[word.data[0] == '('] == '-')
            return FAIL("The rule '%.*s' denies an unknown command; correct it, or remove it if "
                        "synod has no such command",
                        (int)word.size, word.data);
    return true;
}

static bool load_line(struct users *all, struct bytes line, struct map *named, struct buf *error)
{
    struct bytes word, name;
    if (!user_next_word(&line, &word) || word.data[0] == '#') return true;
    if (!bytes_equal(word, BYTES("user")) || !user_next_word(&line, &name))
        return FAIL("Invalid line in the ACL file; expected: user NAME RULE ...");
    if (has_odd_space(name, "")) return FAIL("A user's name has a space; type the line again");
    if (!check_passwords(line, error) || !users_set(all, name, BYTES("reset"), error) ||
        !users_set(all, name, line, error) || !check_denials(line, error))
        return false;
    struct user *u = users_find(all, name);
    if (map_get(named, u->id)) return FAIL("Duplicate user '%s'", u->name);
    map_put(named, u->id, u);
    return true;
}

bool users_load_lines(struct users *all, struct bytes text, struct map *named, struct buf *error)
{
    for (size_t number = 1; text.size; number++) {
        struct bytes line = bytes_cut(&text, "\n");
        if (load_line(all, line, named, error)) continue;
        return FAIL(" (line %zu%s; no user was changed)", number,
                    has_odd_space(line, "") ? ", which has a no-break space or a similar character"
                                            : "");
    }
    return true;
}

/* If the file does not mention `default`, that user stays unchanged. Redis would reset it to full
 * access without a password. */
bool users_load(struct users *all, struct bytes text, struct buf *error)
{
    struct map named = {0};
    bool good = users_load_lines(all, text, &named, error);
    for (uint32_t i = all->count; i-- > 1;)
        if (!map_get(&named, all->user[i]->id)) users_remove(all, all->user[i]);
    map_deinit(&named);
    return good;
}

bool users_have_same_rules(const struct user *a, const struct user *b)
{
    SCOPED_BUF first = {0};
    SCOPED_BUF second = {0};
    if (!a || !b) return false;
    user_describe(a, &first);
    user_describe(b, &second);
    return bytes_equal(buf_bytes(&first), buf_bytes(&second));
}

/* ---- SYNOD MAP USERS ---- */

static bool apply_change(struct users *all, struct bytes row, const struct cmd_args *a,
                         struct buf *events, struct buf *error)
{
    if (arg_is(a, 4, "set") && a->count == 7)
        return users_set(all, a->v[5], a->v[6], error) && user_check_names(a->v[6], error);
    if (arg_is(a, 4, "load") && a->count == 6) return users_load(all, a->v[5], error);
    if (arg_is(a, 4, "latest") && a->count == 6) file_history_note_latest(a->v[5], events);
    int64_t version, position;
    if (arg_is(a, 4, "edit") && a->count == 10 && bytes_to_i64(a->v[7], &version) &&
        bytes_to_i64(a->v[8], &position))
        return file_history_apply_edit(row,
                                       &(struct file_edit){a->v[5], a->v[6], (uint32_t)version,
                                                           (uint32_t)position,
                                                           arg_is(a, 9, "requirepass")},
                                       all, events, error);
    for (uint32_t i = 5; i < a->count && arg_is(a, 4, "del"); i++) {
        struct user *u = users_find(all, a->v[i]);
        if (u == all->user[0]) return FAIL("The 'default' user cannot be removed");
        if (u) users_remove(all, u);
    }
    return true;
}

constexpr unsigned WAIVER_CLUSTER_VERSION = 28;

/* Returns the lowest cluster version at which all nodes can parse the rules of all users. */
static unsigned required_cluster_version(const struct users *all)
{
    unsigned version = 0;
    for (uint32_t i = 0; i < all->count; i++) {
        const struct user *u = all->user[i];
        if (u->waives_order && version < WAIVER_CLUSTER_VERSION) version = WAIVER_CLUSTER_VERSION;
        for (const struct selector *s = u->selector; s < u->selector + u->selectors; s++)
            if (s->cluster_version > version) version = s->cluster_version;
    }
    return version;
}

bool map_change_users(struct map_change *c, const struct cmd_args *a, uint32_t *removed)
{
    struct ring_row row;
    struct buf error = {0}, list = {0};
    SCOPED_BUF events = {};
    enum row_found found = map_get_row(c->v, RING_ROW_USERS, 0, &row);
    if (found == ROW_MISS) return false;
    struct bytes stored = found == ROW_FOUND ? row.users.list : a->v[3];
    struct users *before = users_decode(stored), *all = users_decode(stored);
    if (apply_change(all, stored, a, &events, &error)) users_encode(all, &list);
    if (!error.size && required_cluster_version(all) > c->settings.cluster_version)
        buf_printf(&error,
                   "a rule, or a command that it names, needs cluster version %u; retry after "
                   "`synod upgrade finish`",
                   required_cluster_version(all));
    if (list.size > USERS_BYTES_MAX)
        buf_printf(&error, "The ACL rules of all users together exceed the limit of 256 KiB; "
                           "remove users or rules");
    bool good = !error.size;
    if (good && arg_is(a, 4, "load")) file_history_note_load(stored, before, all, &events);
    if (good && c->settings.cluster_version >= FILE_HISTORY_CLUSTER_VERSION)
        file_history_append(stored, before, all, arg_is(a, 4, "set") || arg_is(a, 4, "del"),
                            buf_bytes(&events), &list);
    if (good)
        map_put_row(c, &(struct ring_row){RING_ROW_USERS, .users.list = buf_bytes(&list)});
    else
        reply_failf(c->out, FAILURE_UNAVAILABLE, "%.*s", (int)error.size, error.data);
    *removed = before->count - all->count;
    users_release(before);
    users_release(all);
    buf_deinit(&error);
    buf_deinit(&list);
    return good;
}

void map_users(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    uint32_t removed;
    if (!map_change_begin(&c, v, out)) return;
    if (a->count < 5) return reply_error(out, ERR_SYNTAX);
    if (!arg_is(a, 4, "keep") && !follow_admits_map_change(v, out)) return;
    if (!map_change_users(&c, a, &removed)) return;
    map_change_end_with_epoch(&c);
    arg_is(a, 4, "del") ? reply_i64(out, removed) : reply_ok(out);
}
