/* The ACL command. Passwords are hashed here, so a plain-text password never leaves the client's
 * node. */
#include "node/frontend/server_commands.h"
#include "redis/acl/password.h"
#include "node/core/settings.h"
#include "redis/command/unsupported.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/cluster/file_edits.h"

#include <openssl/rand.h>

#define LOG_MERGE_WINDOW_MS 60000

static int shown_size(struct bytes word)
{
    return (int)(word.size < 128 ? word.size : 128);
}

/* ---- changing users ---- */

struct bytes acl_first_row(const struct node *n)
{
    return n->access.epoch ? BYTES("") : buf_bytes(&n->access.row);
}

static void change_users(struct local_context *l, const char *operation, const struct bytes *args,
                         uint32_t count)
{
    struct bytes *v = mem_alloc((3 + count) * sizeof *v);
    v[0] = BYTES("users");
    v[1] = acl_first_row(l->n);
    v[2] = bytes_str(operation);
    memcpy(v + 3, args, count * sizeof *v);
    cluster_config_change(l, v, 3 + count);
    mem_free(v);
}

/* Returns true if the argument is exactly one rule or one selector. Rules are joined with spaces,
 * so a pattern that contains a space would otherwise become two rules. */
static bool is_single_rule(struct bytes rule)
{
    for (size_t i = 0; i < rule.size && !password_is_in_rule(rule); i++)
        if (rule.data[i] <= ' ' && (rule.data[0] != '(' || rule.data[i - 1] == ')')) return false;
    return true;
}

static void setuser(struct local_context *l)
{
    SCOPED_BUF rules = {0};
    uint32_t i = 3;
    if (password_is_in_rule(l->a->v[2]))
        return reply_error(
            l->out,
            "ERR ACL SETUSER needs the user name as its first argument, before any password rule");
    while (i < l->a->count && rules.size <= USER_TEXT_MAX && is_single_rule(l->a->v[i]))
        password_hash_rule(l->a->v[i++], &rules);
    if (i < l->a->count && rules.size <= USER_TEXT_MAX)
        reply_errorf(l->out,
                     "ERR Error in ACL SETUSER modifier number %u: Syntax error: a rule must not "
                     "contain spaces",
                     i - 2);
    else
        change_users(l, "set", (struct bytes[]){l->a->v[2], buf_bytes(&rules)}, 2);
}

void acl_put_password_rules(struct bytes password, struct buf *rules)
{
    buf_append_bytes(rules, password.size ? BYTES("resetpass #") : BYTES("nopass"));
    if (password.size) password_hash(password, rules);
}

static void deluser(struct local_context *l)
{
    if (l->a->count - 2 > USERS_MAX)
        return reply_failf(l->out, FAILURE_LIMIT,
                           "ACL DELUSER was given more names than the maximum number "
                           "of users; name fewer users");
    change_users(l, "del", l->a->v + 2, l->a->count - 2);
}

/* ---- the ACL file ---- */

void acl_warn_of_unknown_rules(struct node *n, struct bytes text)
{
    for (size_t from = 0, at = 0, number = 1; from < text.size; at++) {
        if (at < text.size && text.data[at] != '\n') continue;
        struct bytes line = bytes_of(text.data + from, at - from), word;
        bool is_user = user_next_word(&line, &word) && bytes_equal(word, BYTES("user")) &&
                       user_next_word(&line, &word);
        while (is_user && user_next_unknown_rule(&line, &word))
            node_log(
                n, LOG_LEVEL_WARN,
                "line %zu of the ACL file: the rule '%.*s' has no effect, because synod does not "
                "know that name; if it is misspelled, correct it and run ACL LOAD",
                number, (int)word.size, word.data);
        from = at + 1;
        number++;
    }
}

int acl_read_file(struct node *n, struct buf *text)
{
    SCOPED_BUF file = {0};
    int result = n->config.callbacks.users_file(n->config.callbacks.ctx, false, &file);
    password_hash_file(buf_bytes(&file), text);
    acl_warn_of_unknown_rules(n, buf_bytes(text));
    return result;
}

static void put_line(const struct user *u, struct buf *out)
{
    buf_printf(out, "user %s", u->name);
    user_describe(u, out);
}

void acl_put_file(const struct node *n, struct buf *text)
{
    const struct users *all = n->access.users;
    for (uint32_t i = 0; i < all->count; i++) {
        put_line(all->user[i], text);
        buf_u8(text, '\n');
    }
    struct users *stored = users_decode(buf_bytes(&n->access.row));
    if (stored->user[0]->nopass && n->access.password.size) {
        buf_printf(text, FILE_EDITS_OPTION_COMMENT);
        for (size_t at = 0; at < all->user[0]->hashes.size; at += USER_HASH_SIZE)
            buf_printf(text, " #%.*s", USER_HASH_SIZE, all->user[0]->hashes.data + at);
        buf_u8(text, '\n');
    }
    users_release(stored);
}

/* ACL LOAD, or ACL SAVE if the handler's variant is set. */
static void load_or_save(struct local_context *l)
{
    if (!l->n->config.callbacks.users_file || file_edits_keep_users(l->n))
        return reply_error(l->out,
                           "ERR this node was started without --aclfile, so there is no file to "
                           "load or save; users are stored durably in the cluster without one");
    if (l->handler->variant) return cluster_config_save_file(l);
    cluster_config_load_file(
        l, (struct bytes[]){BYTES("users"), acl_first_row(l->n), BYTES("load")}, 3);
}

/* ---- queries ---- */

/* ACL USERS, or ACL LIST if the handler's variant is set. */
static void list(struct local_context *l)
{
    const struct users *all = l->n->access.users;
    reply_array(l->out, all->count);
    for (uint32_t i = 0; i < all->count; i++) {
        SCOPED_BUF line = {0};
        if (l->handler->variant) put_line(all->user[i], &line);
        reply_bulk(l->out, line.size ? buf_bytes(&line) : bytes_str(all->user[i]->name));
    }
}

static void getuser(struct local_context *l)
{
    const struct user *u = users_find(l->n->access.users, l->a->v[2]);
    u ? user_reply(u, l->out) : reply_nil(l->out);
}

static void whoami(struct local_context *l)
{
    reply_bulk_str(l->out, l->c->user->name);
}

static void cat(struct local_context *l)
{
    struct bytes name = l->a->v[l->a->count - 1];
    struct bytes v[] = {BYTES("command"), BYTES("list"), BYTES("filterby"), BYTES("aclcat"), name};
    if (l->a->count > 3) return reply_error(l->out, ERR_SYNTAX);
    if (l->a->count == 3 && acl_category_find(name) < 0 && !unsupported_category(name))
        return reply_errorf(l->out, "ERR Unknown category '%.*s'", shown_size(name), name.data);
    if (l->a->count == 3) return command_command(&(struct cmd_args){v, 5}, l->out);
    reply_array(l->out, acl_category_count());
    for (unsigned i = 0; i < acl_category_count(); i++)
        reply_bulk_str(l->out, acl_category_name(i) + 1);
}

static void genpass(struct local_context *l)
{
    uint8_t digits[1024];
    int64_t bits = 256;
    if (l->a->count > 3 || (l->a->count == 3 && !bytes_to_i64(l->a->v[2], &bits)) || bits < 1 ||
        bits > 4096)
        return reply_error(
            l->out, "ERR ACL GENPASS takes one optional argument: a number of bits from 1 to 4096");
    if (RAND_bytes(digits, sizeof digits) != 1)
        return reply_error(l->out, "ERR ACL GENPASS failed, because the system's random number "
                                   "generator returned an error");
    for (size_t i = 0; i < sizeof digits; i++)
        digits[i] = (uint8_t) "0123456789abcdef"[digits[i] % 16];
    reply_bulk(l->out, bytes_of(digits, (size_t)(bits + 3) / 4));
}

static void dryrun(struct local_context *l)
{
    struct cmd_args a = {l->a->v + 3, l->a->count - 3}, rest;
    const struct user *u = users_find(l->n->access.users, l->a->v[2]);
    const struct command *c = command_find(&a, NULL), *inner = command_unwrap(c, &a, &rest);
    SCOPED_BUF text = {0};
    if (!u)
        return reply_errorf(l->out, "ERR User '%.*s' not found", shown_size(l->a->v[2]),
                            l->a->v[2].data);
    if (!inner)
        return reply_errorf(l->out, "ERR Command '%.*s' not found", shown_size(rest.v[0]),
                            rest.v[0].data);
    if (!command_check_arity(inner, &rest, l->out)) return;
    struct denial d = user_check_command(u, c, &a, l->c->db);
    if (!d.kind) d = user_check_command(u, inner, &rest, l->c->db);
    if (!d.kind) return reply_ok(l->out);
    denial_explain(u, &d, &text);
    reply_bulk(l->out, buf_bytes(&text));
}

/* ---- ACL LOG ---- */

struct acl_log_entry {
    struct acl_log_entry *older;
    struct acl_log_key {
        const char *reason, *context;
        char object[136], user[136];
    } key;
    struct buf client;
    int64_t id, count, first_ms, last_ms;
};

static void log_truncate(struct acl_log_entry **at)
{
    for (struct acl_log_entry *r; (r = *at); mem_free(r)) {
        *at = r->older;
        buf_deinit(&r->client);
    }
}

void acl_log_clear(struct node *n)
{
    log_truncate(&n->access.denials);
}

void acl_log_erase(struct node *n)
{
    for (struct acl_log_entry *r = n->access.denials; r; r = r->older)
        if (strcmp(r->key.reason, "key") == 0)
            strncpy(r->key.object, "(erased)", sizeof r->key.object);
}

/* Unlinks and returns a recent log entry with the same key. If there is none, returns a new entry,
 * and drops the oldest entries to stay within the limit. */
static struct acl_log_entry *log_take_or_create(struct node *n, const struct acl_log_key *key)
{
    struct acl_log_entry **at = &n->access.denials, *r;
    for (int64_t i = 1; i < setting_number(n, SETTING_ACL_LOG_ENTRIES) && (r = *at);
         i++, at = &r->older)
        if (memcmp(&r->key, key, sizeof *key) == 0 &&
            n->wall_ms - r->last_ms < LOG_MERGE_WINDOW_MS) {
            *at = r->older;
            return r;
        }
    log_truncate(at);
    r = mem_alloc(sizeof *r);
    *r = (struct acl_log_entry){
        .key = *key, .id = (int64_t)n->access.denial_id++, .first_ms = n->wall_ms};
    return r;
}

void acl_log_add(struct node *n, struct client *c, struct bytes user, const struct denial *d,
                 const char *context)
{
    static const char *const reasons[] = {"", "command", "database", "key", "channel", "auth"};
    struct acl_log_key key = {reasons[d->kind], context};
    if (d->kind < DENIED_KEY)
        command_full_name(d->command, key.object);
    else
        copy_to_string(key.object, sizeof key.object,
                       bytes_of(d->name.data, (size_t)shown_size(d->name)));
    copy_to_string(key.user, sizeof key.user, user);
    struct acl_log_entry *r = log_take_or_create(n, &key);
    r->older = n->access.denials;
    n->access.denials = r;
    r->count++;
    r->last_ms = n->wall_ms;
    buf_clear(&r->client);
    if (c) {
        client_put_info(c, &r->client);
        r->client.size--;
    }
    if (!setting_number(n, SETTING_ACL_LOG_ENTRIES)) acl_log_clear(n);
    n->stats.denied[d->kind]++;
    audit_event(n, c, "denied",
                (struct bytes[]){user, bytes_str(key.reason), bytes_str(key.object)}, 3);
}

static void reply_log_entry(const struct acl_log_entry *r, int64_t now_ms, struct reply *out)
{
    reply_map(out, 10);
    reply_bulk_str(out, "count");
    reply_i64(out, r->count);
    reply_bulk_str(out, "reason");
    reply_bulk_str(out, r->key.reason);
    reply_bulk_str(out, "context");
    reply_bulk_str(out, r->key.context);
    reply_bulk_str(out, "object");
    reply_bulk_str(out, r->key.object);
    reply_bulk_str(out, "username");
    reply_bulk_str(out, r->key.user);
    reply_bulk_str(out, "age-seconds");
    reply_double(out, (double)(now_ms - r->last_ms) / 1000);
    reply_bulk_str(out, "client-info");
    reply_bulk(out, buf_bytes(&r->client));
    reply_bulk_str(out, "entry-id");
    reply_i64(out, r->id);
    reply_bulk_str(out, "timestamp-created");
    reply_i64(out, r->first_ms);
    reply_bulk_str(out, "timestamp-last-updated");
    reply_i64(out, r->last_ms);
}

static void acl_log_command(struct local_context *l)
{
    int64_t limit = 10, count = 0;
    if (l->a->count > 3) return reply_error(l->out, ERR_SYNTAX);
    if (arg_is(l, 2, "reset")) {
        acl_log_clear(l->n);
        return reply_ok(l->out);
    }
    if (l->a->count == 3 && !bytes_to_i64(l->a->v[2], &limit))
        return reply_error(l->out, ERR_NOT_INTEGER);
    for (struct acl_log_entry *r = l->n->access.denials; r && count < limit; r = r->older) count++;
    reply_array(l->out, (size_t)count);
    for (struct acl_log_entry *r = l->n->access.denials; count--; r = r->older)
        reply_log_entry(r, l->n->wall_ms, l->out);
}

const struct local_handler acl_handlers[] = {
    {"acl|cat", cat},
    {"acl|deluser", deluser},
    {"acl|dryrun", dryrun},
    {"acl|genpass", genpass},
    {"acl|getuser", getuser},
    {"acl|list", list, true},
    {"acl|load", load_or_save},
    {"acl|log", acl_log_command},
    {"acl|save", load_or_save, true},
    {"acl|setuser", setuser},
    {"acl|users", list},
    {"acl|whoami", whoami},
    {0},
};
