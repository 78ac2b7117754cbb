#include "node/cluster/file_edits.h"
#include "node/cluster/acl_file.h"
#include "node/cluster/cluster.h"
#include "node/core/hosts.h"
#include "node/core/settings.h"
#include "node/router/router.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"
#include "redis/acl/file_history.h"
#include "ring/parameters.h"

#include <stdio.h>

constexpr uint64_t RETRY_NS = 1000 * MS;
/* If rereading the ACL file takes longer, its edits may be newer than the last change of users. */
constexpr uint64_t PROMPT_LOOK_NS = 500 * MS;

#define KEEP_COMMENT   "#keep"
#define DELETE_COMMENT "#delete"

struct file_contents {
    struct buf users;    /* a row of redis/acl/users.h; empty without an ACL file */
    struct buf settings; /* a list of ring/parameters.h */
};

struct file_edits {
    struct file_contents recorded, present;
    uint32_t version;      /* for struct file_edit; a part of the record */
    uint32_t position;     /* likewise */
    uint64_t looked_epoch; /* of the map at the last look */
    uint64_t look_due_at;  /* when the next or running look became due; 0: none is */
    uint32_t look_version; /* of the cluster's history when the running look began */
    struct acl_file file;
    struct buf file_text;   /* of the ACL file at the start, or at the last look */
    struct buf users_text;  /* of the pending or last edit, after without_option */
    struct buf start_users; /* the recorded users at the start, or doubtful restored ones */
    struct buf outdated;    /* names, for file_edits_outdated_users */
    struct buf unclear;     /* names, for which restored data needs --restored-users */
    bool has_checked_users;
    bool has_newer_file; /* a look has found an edit that the record lacks */
    bool has_users_file, has_record;
    bool keeps_users; /* the text is KEEP_COMMENT, which counts as no file */
    bool was_kept;    /* so was the text at an earlier start, and no file has followed; recorded */
    bool must_announce; /* the recorded users, as the cluster's latest file */
    bool users_are_pending, settings_are_pending;
    uint64_t users_epoch; /* of the map with the pending edit; 0: not accepted yet */
    uint64_t start_epoch; /* of group 0's map after this node's start; 0: not known yet */
    bool founds;
    bool is_sending, has_warned, has_checked_settings;
    uint64_t retry_at, announce_at;
};

static void replace(struct buf *b, struct bytes with)
{
    buf_clear(b);
    buf_append_bytes(b, with);
}

/* Replaces *out with `row` as it would be after ACL LOAD of `text`, or empties it on failure. */
static void load_onto(struct bytes row, struct bytes text, struct buf *out)
{
    SCOPED_BUF error = {0};
    struct users *all = users_decode(row);
    buf_clear(out);
    if (users_load(all, text, &error)) users_encode(all, out);
    users_release(all);
}

/* Returns the passwords that the file's comment attributes to requirepass, or empty bytes. */
static struct bytes saved_option(struct bytes text)
{
    while (text.size) {
        struct bytes line = bytes_cut(&text, "\n"), word;
        if (user_next_word(&line, &word) && bytes_equal(word, BYTES(FILE_EDITS_OPTION_COMMENT)))
            return line;
    }
    return (struct bytes){};
}

static bool has_word(struct bytes text, struct bytes wanted)
{
    for (struct bytes word; user_next_word(&text, &word);)
        if (bytes_equal(word, wanted)) return true;
    return false;
}

/* ACL SAVE writes the node's requirepass into the file. While the node has that option, such a
 * password is no part of an edit, because in the cluster map it would override a new option. */
static void without_option(const struct node *n, struct bytes text, struct buf *out)
{
    struct users *recorded = users_decode(buf_bytes(&n->access.edits->recorded.users));
    bool follows_option = n->access.password.size && recorded->user[0]->nopass;
    struct bytes saved = follows_option ? saved_option(text) : BYTES("");
    users_release(recorded);
    buf_clear(out);
    while (text.size) {
        struct bytes line = bytes_cut(&text, "\n"), word;
        bool is_default = false;
        for (size_t i = 0; user_next_word(&line, &word); i++) {
            is_default |= i == 1 && bytes_equal(word, BYTES("default"));
            buf_append_bytes(out, is_default && has_word(saved, word) ? BYTES("nopass") : word);
            buf_u8(out, ' ');
        }
        buf_u8(out, '\n');
    }
}

/* A file without a line for `default` leaves that user as it is. If the former line had passwords,
 * however, requirepass replaces them. The line stays in the record for later changes of the option.
 * ACL LOAD does not apply the option. */
static void add_omitted_default(const struct node *n, bool applies_option, struct buf *text)
{
    const struct file_edits *e = n->access.edits;
    for (struct bytes rest = buf_bytes(text); rest.size;)
        if (bytes_starts_with(bytes_cut(&rest, "\n"), "user default ")) return;
    struct users *recorded = users_decode(buf_bytes(&e->recorded.users));
    if (recorded->user[0]->hashes.size) {
        buf_printf(text, "user default");
        user_describe(recorded->user[0], text);
        if (n->access.password.size && applies_option) {
            buf_printf(text, " resetpass");
            buf_append_bytes(text, buf_bytes(&n->access.password));
        }
    }
    users_release(recorded);
}

static void set_present_users(struct node *n, struct bytes text)
{
    struct file_edits *e = n->access.edits;
    without_option(n, text, &e->users_text);
    add_omitted_default(n, true, &e->users_text);
    load_onto(BYTES(""), buf_bytes(&e->users_text), &e->present.users);
}

static bool is_only_word(struct bytes text, const char *wanted)
{
    struct bytes word;
    return user_next_word(&text, &word) && bytes_equal(word, bytes_str(wanted)) &&
           !user_next_word(&text, &word);
}

void file_edits_init(struct node *n, const struct bytes *users)
{
    struct file_edits *e = n->access.edits = mem_zalloc(sizeof *e);
    struct parameter p;
    struct setting_key key;
    for (struct reader r = reader_of(n->config.startup_settings); parameters_next(&r, &p);)
        if (setting_find(p.name, &key) && key.row->cluster_only)
            parameters_append(&e->present.settings, p.name, p.value);
    e->keeps_users = users && is_only_word(*users, KEEP_COMMENT);
    e->has_users_file = users && !e->keeps_users;
    if (e->has_users_file) {
        replace(&e->file_text, *users);
        set_present_users(n, *users);
    }
    replace(&e->recorded.users, buf_bytes(&e->present.users));
    replace(&e->recorded.settings, buf_bytes(&e->present.settings));
}

static bool would_delete_all_users(const struct file_edits *e)
{
    struct bytes text = buf_bytes(&e->file_text), word;
    if (!e->users_are_pending || is_only_word(text, DELETE_COMMENT)) return false;
    while (text.size) {
        struct bytes line = bytes_cut(&text, "\n");
        if (user_next_word(&line, &word) && bytes_equal_nocase(word, "user")) return false;
    }
    struct users *before = users_decode(buf_bytes(&e->recorded.users));
    bool had_users = before->count > 1;
    users_release(before);
    return had_users;
}

/* Makes the node use the map's users again, after an edit has become or ceased to be pending. */
static void refresh_users(struct node *n)
{
    SCOPED_BUF row = buf_copy(buf_bytes(&n->access.row));
    n->hooks.cluster->users_changed(n, buf_bytes(&row));
}

/* Returns true if the cluster may still have a user of the record, other than `default`. */
static bool has_recorded_user(const struct node *n)
{
    struct users *recorded = users_decode(buf_bytes(&n->access.edits->recorded.users));
    bool found = false;
    for (uint32_t i = 1; i < recorded->count; i++)
        found |=
            !n->access.epoch || users_find(n->access.users, bytes_str(recorded->user[i]->name));
    users_release(recorded);
    return found;
}

/* Handles a start without the ACL file or the `user` lines of the last one. Returns false if that
 * is ambiguous: the operator may want to delete the users, or to leave them to the cluster. */
static bool note_missing_file(struct node *n)
{
    struct file_edits *e = n->access.edits;
    if (e->keeps_users || e->was_kept) {
        e->was_kept = true;
        n->cluster.map.dirty = true;
        return true;
    }
    if (has_recorded_user(n)) return false;
    set_present_users(n, BYTES(""));
    e->users_are_pending =
        !bytes_equal(buf_bytes(&e->recorded.users), buf_bytes(&e->present.users));
    if (e->users_are_pending) refresh_users(n);
    return true;
}

bool file_edits_start(struct node *n, bool founds, char *error, size_t error_size)
{
    struct file_edits *e = n->access.edits;
    if (e->unclear.size) {
        snprintf(error, error_size,
                 "the ACL file and the restored data differ for the users %.*s, and %s; or start "
                 "every node with --restored-users backup to keep the restored users",
                 (int)e->unclear.size, (const char *)e->unclear.data,
                 e->users_are_pending
                     ? "the file has passwords that a command had removed; replace them"
                     : "either may be outdated; start every node with --restored-users file to "
                       "apply the file, which deletes the users that it lacks");
        return false;
    }
    if (would_delete_all_users(e)) {
        snprintf(error, error_size,
                 "the ACL file is empty, which would delete its users from the cluster; put its "
                 "lines back, or write only " DELETE_COMMENT " into it to confirm the deletion");
        return false;
    }
    if (!e->has_users_file && e->recorded.users.size && !note_missing_file(n)) {
        snprintf(error, error_size,
                 "this node's options no longer define ACL users, but its former users could still "
                 "log in; put them back, or start once with --acl-users '" DELETE_COMMENT
                 "' to delete them "
                 "from the cluster, or with --acl-users '" KEEP_COMMENT "' to keep them");
        return false;
    }
    if (!e->start_users.size) replace(&e->start_users, buf_bytes(&e->recorded.users));
    e->was_kept &= !e->has_users_file;
    e->must_announce = e->has_users_file && !e->has_record;
    e->has_checked_users = !e->has_users_file && !e->users_are_pending;
    e->founds = founds;
    if (!e->has_record && !n->ring.epoch)
        e->version = e->position = file_history_version(BYTES(""));
    if (!e->has_record && founds) buf_clear(&e->recorded.settings);
    if (!e->has_record || n->access.epoch) n->cluster.map.dirty = true;
    e->has_checked_settings = !e->present.settings.size || n->config.lanes.self.index;
    e->settings_are_pending =
        !bytes_equal(buf_bytes(&e->recorded.settings), buf_bytes(&e->present.settings));
    return true;
}

void file_edits_free(struct node *n)
{
    struct file_edits *e = n->access.edits;
    if (!e) return;
    struct buf *all[] = {&e->recorded.users,   &e->recorded.settings, &e->present.users,
                         &e->present.settings, &e->users_text,        &e->file_text,
                         &e->start_users,      &e->outdated,          &e->unclear};
    for (size_t i = 0; i < COUNT_OF(all); i++) buf_deinit(all[i]);
    acl_file_deinit(&e->file);
    mem_free(e);
    n->access.edits = nullptr;
}

/* ---- the record ---- */

void file_edits_put_record(const struct node *n, struct buf *out)
{
    SCOPED_BUF record = {0};
    buf_blob(&record, buf_bytes(&n->access.edits->recorded.users));
    buf_blob(&record, buf_bytes(&n->access.edits->recorded.settings));
    buf_u32(&record, n->access.edits->version);
    buf_u32(&record, n->access.edits->position);
    buf_u8(&record, n->access.edits->was_kept);
    buf_u64(out, hash64(buf_bytes(&record), n->identity.cluster));
    buf_blob(out, buf_bytes(&record));
}

/* The kept users belong to the cluster. If the file returns, only its unchanged lines are known. */
static void forget_changed_lines(struct file_edits *e)
{
    SCOPED_BUF text = {};
    struct users *former = users_decode(buf_bytes(&e->recorded.users));
    struct users *present = users_decode(buf_bytes(&e->present.users));
    for (uint32_t i = 0; i < former->count; i++) {
        const struct user *u = former->user[i];
        if (!users_have_same_rules(u, users_find(present, bytes_str(u->name)))) continue;
        buf_printf(&text, "\nuser %s", u->name);
        user_describe(u, &text);
    }
    load_onto(BYTES(""), buf_bytes(&text), &e->recorded.users);
    users_release(former);
    users_release(present);
}

void file_edits_load_record(struct node *n, struct reader *in)
{
    struct file_edits *e = n->access.edits;
    uint64_t sum = reader_u64(in);
    struct bytes record = reader_blob(in);
    struct reader r = reader_of(record);
    struct bytes users = reader_blob(&r), settings = reader_blob(&r);
    uint32_t version = reader_u32(&r);
    uint32_t position = reader_u32(&r);
    if (in->bad || r.bad || hash64(record, n->identity.cluster) != sum) return;
    replace(&e->recorded.users, users);
    replace(&e->recorded.settings, settings);
    e->version = version;
    e->position = position;
    e->was_kept = reader_u8(&r);
    e->has_record = true;
    if (!e->has_users_file) return;
    if (e->was_kept) forget_changed_lines(e);
    set_present_users(n, buf_bytes(&e->file_text));
    e->users_are_pending =
        !bytes_equal(buf_bytes(&e->recorded.users), buf_bytes(&e->present.users));
}

static void apply_pending_edit(const struct node *n, struct bytes row, struct users *all);

/* Makes the whole file an edit of the users of `row`. */
static void begin_edit_of_restored(struct node *n, struct bytes row)
{
    struct file_edits *e = n->access.edits;
    struct users *all = users_decode(row);
    buf_clear(&e->recorded.users);
    users_encode(all, &e->recorded.users);
    users_release(all);
    set_present_users(n, buf_bytes(&e->file_text));
}

/* A password that a command has removed would not return, and might leave its user without any. */
static void list_refused_lines(struct node *n, struct bytes row, struct bytes edited)
{
    struct file_edits *e = n->access.edits;
    SCOPED_BUF result = {};
    struct users *all = users_decode(row);
    apply_pending_edit(n, row, all);
    users_encode(all, &result);
    users_release(all);
    file_history_list_different(buf_bytes(&result), edited, &e->unclear);
}

void file_edits_note_restore(struct node *n, struct bytes row, bool is_recovery)
{
    struct file_edits *e = n->access.edits;
    SCOPED_BUF names = {}, edited = {}, file = buf_copy(buf_bytes(&e->present.users));
    enum restored_users choice = n->config.restored_users;
    if (is_recovery) choice = RESTORED_USERS_BACKUP;
    if (choice != RESTORED_USERS_FILE && file_history_is_latest(row, buf_bytes(&file))) return;
    if (!e->has_users_file && (e->keeps_users || choice == RESTORED_USERS_BACKUP)) return;
    /* A node without any option for access is a rehearsal, whose options were never edited. */
    bool has_lost_file = n->access.password.size && file_history_has_latest(row);
    if (!e->has_users_file && choice == RESTORED_USERS_ASK && !has_lost_file) return;
    begin_edit_of_restored(n, row);
    load_onto(row, buf_bytes(&e->users_text), &edited);
    if (choice == RESTORED_USERS_FILE || !e->has_users_file) {
        e->version = e->position = file_history_version(row);
        e->has_record = true;
        e->users_are_pending = e->has_users_file; /* otherwise note_missing_file decides */
        if (e->has_users_file) list_refused_lines(n, row, buf_bytes(&edited));
        return;
    }
    file_history_list_different(row, buf_bytes(&edited), &names);
    if (choice == RESTORED_USERS_ASK) replace(&e->unclear, buf_bytes(&names));
    if (names.size) replace(&e->start_users, buf_bytes(&e->recorded.users));
    replace(&e->recorded.users, buf_bytes(&file));
    set_present_users(n, buf_bytes(&e->file_text));
}

/* ---- users ---- */

static bool has_history(const struct node *n)
{
    return n->ring.cluster_version >= FILE_HISTORY_CLUSTER_VERSION;
}

static struct file_edit edit_to(const struct node *n, const struct buf *text)
{
    const struct file_edits *e = n->access.edits;
    /* A starting node loads its users before the cluster version. */
    bool is_early = n->ring.cluster_version && !has_history(n);
    return (struct file_edit){buf_bytes(&e->recorded.users), buf_bytes(text),
                              is_early ? 0 : e->version, is_early ? 0 : e->position,
                              n->access.password.size};
}

/* Records that the node's file said `file`, a row, when the cluster had the users of `row`. */
static void record_users(struct node *n, struct bytes file, struct bytes row)
{
    struct file_edits *e = n->access.edits;
    uint32_t version = has_history(n) ? file_history_version(row) : 0;
    bool is_changed = !bytes_equal(file, buf_bytes(&e->recorded.users));
    n->cluster.map.dirty |= is_changed || version != e->version;
    e->must_announce |= is_changed || e->users_are_pending || (e->has_users_file && !e->version);
    e->version = version;
    if (!version || !e->position)
        e->position = version;
    else if (is_changed)
        e->position = file_history_advance(row, buf_bytes(&e->recorded.users), file, e->position);
    e->users_are_pending = false;
    if (is_changed) replace(&e->recorded.users, file);
}

/* Returns true if this node's map has the pending edit. */
static bool has_arrived(const struct node *n)
{
    const struct file_edits *e = n->access.edits;
    return e->users_are_pending && e->users_epoch && n->access.epoch >= e->users_epoch;
}

static void list_outdated_users(struct node *n, struct bytes row)
{
    struct file_edits *e = n->access.edits;
    buf_clear(&e->outdated);
    file_history_list_outdated(row,
                               &(struct file_edit){buf_bytes(&e->start_users),
                                                   buf_bytes(&e->users_text),
                                                   .has_requirepass = n->access.password.size},
                               &e->outdated);
}

static void check_users(struct node *n, struct bytes row)
{
    struct file_edits *e = n->access.edits;
    e->has_checked_users = true;
    list_outdated_users(n, row);
    if (e->outdated.size)
        node_log(
            n, LOG_LEVEL_WARN,
            "this node's ACL file is outdated for the users %.*s, or conflicts with a later "
            "change, so their access may differ from it; update the file, or run ACL LOAD on this "
            "node, which applies the whole "
            "file and deletes all other users",
            (int)e->outdated.size, (const char *)e->outdated.data);
    else if (e->users_are_pending)
        node_log(n, LOG_LEVEL_INFO,
                 "applied the edit of this node's ACL file to the cluster's users");
}

struct bytes file_edits_outdated_users(const struct node *n)
{
    return buf_bytes(&n->access.edits->outdated);
}

bool file_edits_keep_users(const struct node *n)
{
    return n->access.edits->keeps_users;
}

struct acl_file *file_edits_acl_file(struct node *n)
{
    return &n->access.edits->file;
}

void file_edits_note_save(struct node *n, struct bytes text)
{
    struct file_edits *e = n->access.edits;
    replace(&e->file_text, text);
    set_present_users(n, text);
    if (e->users_are_pending) return; /* the saved lines include that edit */
    e->has_checked_users = true;
    buf_clear(&e->outdated);
    record_users(n, buf_bytes(&e->present.users), buf_bytes(&n->access.row));
}

/* Returns true if the text that a look has read is new and valid. */
static bool take_text(struct file_edits *e, struct bytes text)
{
    SCOPED_BUF row = {};
    if (bytes_equal(text, buf_bytes(&e->file_text))) return false;
    load_onto(BYTES(""), text, &row);
    if (row.size) replace(&e->file_text, text);
    return row.size;
}

static void settle_file(struct node *n)
{
    struct file_edits *e = n->access.edits;
    SCOPED_BUF text = {}, file = {}, settled = {};
    struct bytes row = buf_bytes(&n->access.row);
    bool was_pending = e->users_are_pending;
    if (!e->has_newer_file && !was_pending) record_users(n, buf_bytes(&e->recorded.users), row);
    if (!e->has_newer_file) return;
    without_option(n, buf_bytes(&e->file_text), &text);
    add_omitted_default(n, false, &text);
    load_onto(BYTES(""), buf_bytes(&text), &file);
    struct file_edit edit = edit_to(n, &text);
    if (!file_history_settle_edit(row, &edit, &settled)) return;
    bool is_settled = bytes_equal(buf_bytes(&settled), buf_bytes(&file));
    uint32_t position = e->position;
    /* ACL LOAD of a corrected file ends an edit that group 0 rejects. */
    if (is_settled || !was_pending) record_users(n, buf_bytes(&settled), row);
    if (!is_settled) {
        e->position = position; /* the rest of the edit is as old as it was */
        return;
    }
    e->has_newer_file = false;
    replace(&e->users_text, buf_bytes(&text));
    if (e->outdated.size) list_outdated_users(n, row);
    if (was_pending) refresh_users(n);
}

static void on_looked(struct node *n, void *, int result, struct bytes text)
{
    struct file_edits *e = n->access.edits;
    bool is_prompt = n->now - e->look_due_at <= PROMPT_LOOK_NS;
    e->look_due_at = 0;
    if (!is_prompt && e->version) e->version = file_history_version(buf_bytes(&n->access.row));
    e->has_newer_file |= !result && take_text(e, text);
    settle_file(n);
    /* The next look judges the changes that have arrived during this one. */
    if (is_prompt && e->version > e->look_version) e->version = e->look_version;
}

static void look_at_file(struct node *n)
{
    struct file_edits *e = n->access.edits;
    bool awaits_edit = e->users_are_pending && !e->has_warned;
    if (e->has_users_file && !awaits_edit) {
        if (!e->look_due_at) e->look_due_at = n->now;
        if (e->file.done) return;
        e->look_version = file_history_version(buf_bytes(&n->access.row));
        acl_file_try(n, &e->file, nullptr, on_looked, nullptr);
    } else if (!awaits_edit) {
        settle_file(n);
    }
    e->looked_epoch = n->ring.epoch;
}

static void apply_pending_edit(const struct node *n, struct bytes row, struct users *all)
{
    SCOPED_BUF error = {}, events = {};
    struct file_edit edit = edit_to(n, &n->access.edits->users_text);
    /* After a failure, group 0 reports the same error. The deletions have been applied. */
    (void)file_history_apply_edit(row, &edit, all, &events, &error);
}

static void end_edit(struct node *n, struct bytes row)
{
    check_users(n, row);
    record_users(n, buf_bytes(&n->access.edits->present.users), row);
    n->access.edits->looked_epoch = 0;
}

struct users *file_edits_decode_users(struct node *n, struct bytes row)
{
    struct file_edits *e = n->access.edits;
    struct users *all = users_decode(row);
    if (e->outdated.size) list_outdated_users(n, row);
    if (has_arrived(n)) end_edit(n, row);
    if (n->lifecycle.active) node_schedule_tick(n, 0); /* to look before the next edit */
    if (e->users_are_pending) apply_pending_edit(n, row, all);
    return all;
}

/* Returns true if group 0 has accepted the command. */
static bool end_sending(struct node *n, struct parsed_reply result)
{
    struct file_edits *e = n->access.edits;
    e->is_sending = false;
    if (result.type != REPLY_TYPE_ERROR) return true;
    if (e->has_warned || failure_is_transient(result.failure)) return false;
    node_log(n, LOG_LEVEL_WARN,
             "cannot apply the edit of this node's files to the cluster: %.*s; retrying",
             (int)result.bytes.size, (const char *)result.bytes.data);
    e->has_warned = true;
    return false;
}

static void on_users_reply(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    struct parsed_reply epoch;
    if (!end_sending(n, result) || !reply_parse_next(&result, &epoch)) return;
    n->access.edits->users_epoch = (uint64_t)epoch.number;
    node_schedule_tick(n, 0);
}

static void on_early_reply(void *ctx, struct parsed_reply result)
{
    (void)end_sending(ctx, result);
    node_schedule_tick(ctx, 0);
}

/* Before the cluster keeps a history, group 0 may not know EDIT. Sends the change of one user as an
 * ordinary command, or ends the edit if none is left. */
static void send_early_change(struct node *n)
{
    SCOPED_BUF rules = buf_copy(BYTES("reset"));
    struct bytes row = buf_bytes(&n->access.row);
    struct users *stored = users_decode(row), *edited = users_decode(row);
    apply_pending_edit(n, row, edited);
    uint32_t i = 0;
    while (i < stored->count &&
           users_have_same_rules(stored->user[i], map_get(&edited->by_id, stored->user[i]->id)))
        i++;
    if (i < stored->count) {
        const struct user *u = map_get(&edited->by_id, stored->user[i]->id);
        if (u) user_describe(u, &rules);
        struct bytes words[] = {BYTES("users"), BYTES(""), bytes_str(u ? "set" : "del"),
                                bytes_str(stored->user[i]->name), buf_bytes(&rules)};
        n->access.edits->is_sending = true;
        router_send_args(n, 0, "synod|map", words, u ? 5 : 4, on_early_reply, n);
    } else {
        end_edit(n, row);
    }
    users_release(stored);
    users_release(edited);
}

static void send_users(struct node *n)
{
    const struct file_edits *e = n->access.edits;
    char version[REPLY_I64_MAX], position[REPLY_I64_MAX];
    if (!has_history(n)) return send_early_change(n);
    struct bytes words[] = {BYTES("users"),
                            n->access.epoch ? BYTES("") : buf_bytes(&n->access.row),
                            BYTES("edit"),
                            buf_bytes(&e->recorded.users),
                            buf_bytes(&e->users_text),
                            bytes_of(version, reply_format_i64(version, e->version)),
                            bytes_of(position, reply_format_i64(position, e->position)),
                            n->access.password.size ? BYTES("requirepass") : BYTES("")};
    n->access.edits->is_sending = true;
    router_send_args(n, 0, "synod|map", words, COUNT_OF(words), on_users_reply, n);
}

static void on_announced(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    if (end_sending(n, result))
        n->access.edits->announce_at = 0;
    else
        n->access.edits->must_announce = true;
    node_schedule_tick(n, 0);
}

/* A restore needs no choice between the backup's users and a file that has not changed since. */
static void announce_file(struct node *n)
{
    struct file_edits *e = n->access.edits;
    struct bytes words[] = {BYTES("users"), BYTES(""), BYTES("latest"),
                            buf_bytes(&e->recorded.users)};
    bool is_needed = !file_history_is_latest(buf_bytes(&n->access.row), words[3]);
    if (is_needed && !node_due(n, e->announce_at)) return;
    e->must_announce = false;
    if (!is_needed) return;
    e->announce_at = n->now + RETRY_NS;
    e->is_sending = true;
    router_send_args(n, 0, "synod|map", words, COUNT_OF(words), on_announced, n);
}

/* ---- settings ---- */

static bool has_entry(struct bytes list, struct parameter p)
{
    struct bytes value;
    return parameters_find(list, p.name, &value) && bytes_equal(value, p.value);
}

static void record_settings(struct node *n)
{
    struct file_edits *e = n->access.edits;
    replace(&e->recorded.settings, buf_bytes(&e->present.settings));
    e->settings_are_pending = false;
    n->cluster.map.dirty = true;
}

static void on_settings_reply(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    struct parsed_reply epoch;
    if (!end_sending(n, result) || !reply_parse_next(&result, &epoch)) return;
    n->access.edits->start_epoch = (uint64_t)epoch.number;
    record_settings(n);
    n->access.edits->has_checked_settings = true; /* this node's map may not have them yet */
}

uint64_t file_edits_settings_epoch(const struct node *n)
{
    const struct file_edits *e = n->access.edits;
    return e->settings_are_pending ? UINT64_MAX : e->start_epoch;
}

bool file_edits_found_cluster(const struct node *n)
{
    return n->access.edits->founds;
}

void file_edits_put_origin(struct buf *list, struct parameter p)
{
    SCOPED_BUF name = {};
    buf_printf(&name, "from-file-%.*s", (int)p.name.size, (const char *)p.name.data);
    parameters_append(list, buf_bytes(&name), p.value);
}

static bool is_from_file(struct bytes cluster, struct parameter p)
{
    SCOPED_BUF origin = {};
    file_edits_put_origin(&origin, p);
    struct reader r = reader_of(buf_bytes(&origin));
    return has_entry(cluster, p) && parameters_next(&r, &p) && has_entry(cluster, p);
}

/* Lists the file's settings that the edit puts into the cluster map. A limit brings the policies
 * that the cluster lacks, because without them it would reject writes instead of evicting. */
static void list_new_settings(struct bytes before, struct bytes after, struct bytes cluster,
                              struct buf *set)
{
    struct parameter p;
    struct bytes value;
    bool sets_limit = false;
    for (struct reader r = reader_of(after); parameters_next(&r, &p);) {
        if (has_entry(before, p) || (parameters_find(cluster, p.name, &value) &&
                                     !has_entry(before, (struct parameter){p.name, value})))
            continue;
        parameters_append(set, p.name, p.value);
        file_edits_put_origin(set, p);
        sets_limit |=
            bytes_equal(p.name, BYTES("maxmemory")) || bytes_starts_with(p.name, "maxmemory-db");
    }
    for (struct reader r = reader_of(after); sets_limit && parameters_next(&r, &p);) {
        if (!bytes_starts_with(p.name, "maxmemory-policy") || !has_entry(before, p) ||
            parameters_find(cluster, p.name, &value))
            continue;
        parameters_append(set, p.name, p.value);
        file_edits_put_origin(set, p);
    }
}

static void on_epoch_reply(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    struct parsed_reply epoch;
    if (!end_sending(n, result) || !reply_parse_next(&result, &epoch)) return;
    n->access.edits->start_epoch = (uint64_t)epoch.number;
    n->access.edits->retry_at = 0;
    node_schedule_tick(n, 0);
}

/* After a crash, the saved map may lack the last CONFIG SET. An empty change returns an epoch that
 * covers it. */
static void send_epoch_request(struct node *n)
{
    n->access.edits->is_sending = true;
    router_send_args(n, 0, "synod|map", (struct bytes[]){BYTES("config"), BYTES(""), BYTES("")}, 3,
                     on_epoch_reply, n);
}

/* A value from CONFIG SET overrides a file, as it does for all other settings. */
static void send_settings(struct node *n)
{
    struct file_edits *e = n->access.edits;
    SCOPED_BUF set = {0};
    SCOPED_BUF removed = {0};
    struct bytes before = buf_bytes(&e->recorded.settings), after = buf_bytes(&e->present.settings),
                 cluster = buf_bytes(&n->cluster.settings->cluster), value;
    struct parameter p;
    if (!e->start_epoch) return send_epoch_request(n);
    list_new_settings(before, after, cluster, &set);
    for (struct reader r = reader_of(before); parameters_next(&r, &p);) {
        if (parameters_find(after, p.name, &value) || !is_from_file(cluster, p)) continue;
        parameters_append(&removed, p.name, BYTES(""));
        file_edits_put_origin(&removed, p);
    }
    if (!set.size && !removed.size) return record_settings(n);
    e->is_sending = true;
    router_send_args(n, 0, "synod|map",
                     (struct bytes[]){BYTES("config"), buf_bytes(&set), buf_bytes(&removed)}, 3,
                     on_settings_reply, n);
}

static void warn_of_other_settings(struct node *n)
{
    struct file_edits *e = n->access.edits;
    struct parameter p;
    struct setting_key key;
    e->has_checked_settings = true;
    for (struct reader r = reader_of(buf_bytes(&e->present.settings)); parameters_next(&r, &p);) {
        if (!setting_find(p.name, &key)) continue;
        struct bytes value = settings_lookup(n, key.row, p.name);
        if (bytes_equal(value, p.value)) continue;
        node_log(n, LOG_LEVEL_WARN,
                 "%s is '%.*s' in this node's options, but the cluster's value '%.*s' stays in "
                 "force; change it with `synod set`, or correct the option",
                 key.name, (int)p.value.size, (const char *)p.value.data, (int)value.size,
                 (const char *)value.data);
    }
}

static bool must_send_users(const struct node *n)
{
    const struct file_edits *e = n->access.edits;
    return e->users_are_pending && !e->users_epoch && (has_history(n) || n->access.epoch);
}

static bool must_check_users(const struct node *n)
{
    const struct file_edits *e = n->access.edits;
    return !e->has_checked_users && !e->users_are_pending && n->access.epoch;
}

static bool may_announce(const struct node *n)
{
    const struct file_edits *e = n->access.edits;
    return e->must_announce && !e->users_are_pending && n->access.epoch && has_history(n);
}

static bool must_look(const struct node *n)
{
    return n->access.edits->looked_epoch != n->ring.epoch;
}

bool file_edits_have_work(const struct node *n)
{
    const struct file_edits *e = n->access.edits;
    return n->lifecycle.active && !e->is_sending &&
           (has_arrived(n) || must_look(n) || must_check_users(n) || must_send_users(n) ||
            e->settings_are_pending || !e->has_checked_settings || may_announce(n));
}

void file_edits_tick(struct node *n)
{
    struct file_edits *e = n->access.edits;
    if (has_arrived(n)) refresh_users(n);
    if (must_check_users(n)) check_users(n, buf_bytes(&n->access.row));
    if (must_look(n)) look_at_file(n);
    if (must_send_users(n) || e->settings_are_pending) {
        if (n->ring.epoch < e->start_epoch || !node_due(n, e->retry_at)) return;
        e->retry_at = n->now + RETRY_NS;
        must_send_users(n) ? send_users(n) : send_settings(n);
    } else if (!e->has_checked_settings) {
        warn_of_other_settings(n);
    } else if (may_announce(n)) {
        announce_file(n);
    }
}
