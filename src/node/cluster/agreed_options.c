#include "node/cluster/agreed_options.h"
#include "node/cluster/cluster.h"
#include "node/core/settings.h"
#include "base/hash.h"
#include "crypto/keyring.h"
#include "redis/acl/users.h"
#include "ring/parameters.h"

#include <stdio.h>

#define VALUE_BYTES_MAX  200
#define PRIMARY_PASSWORD PARAMETER_AGREED_PREFIX "requirepass-of-primary"

#define SHOWN(b) (int)(b).size, (const char *)(b).data

enum { BACKUP, DATABASES, ENCRYPTION, LEASE, PASSWORD, SCRIPTING, TLS_ONLY, TLS_PORT, OPTIONS };

/* A list and the map omit an option that has its initial value, so that value must never change. */
static const struct agreed_option {
    const char *name, *initial;
    const char *flag;    /* the server option that determines it */
    bool may_be_enabled; /* it may leave its initial value node by node */
} options[OPTIONS] = {
    [BACKUP] = {"backup-target", "none", "--backup-target", true},
    [DATABASES] = {"databases", "16", "--databases"},
    [ENCRYPTION] = {"encryption", "no", "--encryption-key-file", true},
    [LEASE] = {"lease-ms", "400", "--slow-timers"},
    [PASSWORD] = {"requirepass", "no", "--requirepass", true},
    [SCRIPTING] = {"scripting", "yes", "--scripting"},
    [TLS_ONLY] = {"tls-only", "no", "--tls-only", true},
    [TLS_PORT] = {"tls-port-offset", "0", "--tls-port", true},
};

/* ---- values ---- */

static void put_value(struct buf *list, size_t i, const char *text)
{
    SCOPED_BUF value = {0};
    if (strcmp(text, options[i].initial) == 0) return;
    struct bytes all = bytes_str(text);
    while (all.size > 1 && all.data[all.size - 1] == '/') all.size--;
    buf_append(&value, text, all.size < VALUE_BYTES_MAX ? all.size : VALUE_BYTES_MAX);
    if (all.size > VALUE_BYTES_MAX)
        buf_printf(&value, "...%016llx", (unsigned long long)hash64(all, 0));
    parameters_append(list, bytes_str(options[i].name), buf_bytes(&value));
}

static void put_number(struct buf *list, size_t i, int number)
{
    char text[16];
    snprintf(text, sizeof text, "%d", number);
    put_value(list, i, text);
}

void agreed_options_encode(const struct node_config *c, bool encrypts, struct buf *list)
{
    if (c->backup_target) put_value(list, BACKUP, c->backup_target);
    put_number(list, DATABASES, c->databases ? c->databases : DATABASE_COUNT);
    if (encrypts) put_value(list, ENCRYPTION, "yes");
    put_number(list, LEASE, c->timing.lease_ms ? (int)c->timing.lease_ms : NODE_LEASE_MS);
    if (c->password && *c->password) put_value(list, PASSWORD, "yes");
    if (c->scripting_disabled) put_value(list, SCRIPTING, "no");
    if (c->tls_only) put_value(list, TLS_ONLY, "yes");
    put_number(list, TLS_PORT, c->tls_port_offset);
}

static struct bytes value_in(struct bytes list, size_t i)
{
    struct bytes value = bytes_str(options[i].initial);
    (void)parameters_find(list, bytes_str(options[i].name), &value);
    return value;
}

static struct bytes record_name(size_t i, char name[SETTING_NAME_SIZE])
{
    snprintf(name, SETTING_NAME_SIZE, PARAMETER_AGREED_PREFIX "%s", options[i].name);
    return bytes_str(name);
}

const char *agreed_option_name(size_t i)
{
    return i < OPTIONS ? options[i].name : NULL;
}

struct bytes agreed_option_recorded(const struct node *n, size_t i)
{
    char name[SETTING_NAME_SIZE];
    struct bytes value = bytes_str(options[i].initial);
    (void)parameters_find(buf_bytes(&n->cluster.settings->cluster), record_name(i, name), &value);
    return value;
}

struct bytes agreed_options_own(const struct node *n)
{
    return buf_bytes(&n->cluster.options);
}

/* ---- the password of a standby's primary ---- */

static bool requires_password(struct bytes parameters)
{
    return parameters_find(parameters, BYTES(PRIMARY_PASSWORD), &(struct bytes){0});
}

bool agreed_options_lack_password(const struct node *n)
{
    return !n->access.password.size && requires_password(buf_bytes(&n->cluster.settings->cluster));
}

bool agreed_options_had_password(struct bytes parameters)
{
    char name[SETTING_NAME_SIZE];
    return requires_password(parameters) ||
           parameters_find(parameters, record_name(PASSWORD, name), &(struct bytes){0});
}

void agreed_options_note_primary(struct bytes primary, struct buf *standby)
{
    bool is_protected = agreed_options_had_password(primary);
    SCOPED_BUF entry = {0};
    parameters_append(&entry, BYTES(PRIMARY_PASSWORD), BYTES("yes"));
    parameters_update(standby, is_protected ? buf_bytes(&entry) : BYTES(""),
                      is_protected ? BYTES("") : buf_bytes(&entry));
}

bool agreed_options_apply_row(struct node *n, const struct ring_parameters *row)
{
    bool lacked = agreed_options_lack_password(n);
    if (!settings_apply_row(n, row)) return false;
    if (lacked == agreed_options_lack_password(n)) return true;
    SCOPED_BUF users = buf_copy(buf_bytes(&n->access.row));
    n->hooks.cluster->users_changed(n, buf_bytes(&users));
    return true;
}

/* ---- comparing nodes ---- */

bool agreed_options_password_applies(const struct node *n)
{
    struct users *all = users_decode(buf_bytes(&n->access.row));
    bool is_open = all->user[0]->nopass && all->user[0]->on;
    users_release(all);
    return is_open;
}

static bool has_effect(const struct node *n, size_t i, bool on_witness)
{
    return i == PASSWORD ? agreed_options_password_applies(n) : i != BACKUP || !on_witness;
}

/* Returns the peer if it is a member whose value of option `i` counts, and otherwise NULL. */
static const struct peer *peer_for(const struct node *n, uint16_t id, size_t i)
{
    const struct peer *p = node_peer(n, id);
    const struct ring_node *row = node_row(n, id);
    bool is_gone = !p || p->removed || (row->state == RING_NODE_DEAD && !p->out_ready);
    return is_gone || (i == BACKUP && row->witness) ? NULL : p;
}

static bool has_sent_options(const struct peer *p)
{
    return p->cluster_version != 0;
}

static bool has_value(const struct peer *p, size_t i, struct bytes value)
{
    return has_sent_options(p) && bytes_equal(value_in(buf_bytes(&p->options), i), value);
}

bool agreed_options_differ(const struct node *n, struct buf *why)
{
    for (size_t i = 0; i < OPTIONS; i++) {
        struct bytes own = value_in(agreed_options_own(n), i);
        NODE_FOR_EACH (n, id) {
            const struct peer *p = peer_for(n, id, i);
            if (!p || !has_sent_options(p) || has_value(p, i, own)) continue;
            if (!has_effect(n, i, n->identity.witness)) break;
            buf_printf(why,
                       "%s is '%.*s' on node %u, but '%.*s' on node %u; give all nodes the same "
                       "%s, and restart them one at a time",
                       options[i].name, SHOWN(own), n->identity.node,
                       SHOWN(value_in(buf_bytes(&p->options), i)), id, options[i].flag);
            return true;
        }
    }
    return false;
}

bool agreed_options_permit_upgrade(const struct node *n, uint8_t version, struct buf *why)
{
    uint16_t older = node_cluster_version_max(n) < version ? n->identity.node : 0;
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (!p || p->removed || node_replacement(n, id)) continue;
        if (!p->out_ready) {
            buf_printf(why, "node %u is unreachable; start it, or run `synod node remove %u`", id,
                       id);
            return false;
        }
        if (p->out_ready && p->cluster_version < version) older = id;
    }
    if (older)
        buf_printf(why,
                   "node %u does not offer cluster version %u; restart it with the new release, "
                   "and without --hold-cluster-version",
                   older, version);
    else if (n->identity.witness)
        buf_printf(why, "a witness cannot compare the backup targets; use a data node");
    else
        return !agreed_options_differ(n, why);
    return false;
}

/* ---- refusing a node ---- */

static bool is_changing(const struct node *n, size_t i)
{
    struct bytes words = setting_text(n, SETTING_AGREED_CHANGE), word;
    while ((word = setting_next_word(&words)).size)
        if (bytes_equal(word, bytes_str(options[i].name))) return true;
    return false;
}

static bool some_peer_has(const struct node *n, size_t i, struct bytes value)
{
    NODE_FOR_EACH (n, id) {
        const struct peer *p = peer_for(n, id, i);
        if (p && p->out_ready && has_value(p, i, value) &&
            !ring_same_host(node_row(n, id), node_row(n, n->identity.node)))
            return true;
    }
    return false;
}

static bool contradicts_record(const struct node *n, size_t i, struct bytes value)
{
    struct bytes recorded = agreed_option_recorded(n, i);
    bool is_enabled =
        options[i].may_be_enabled && bytes_equal(recorded, bytes_str(options[i].initial));
    return n->ring.cluster_version && !bytes_equal(value, recorded) && !is_enabled &&
           !is_changing(n, i) && has_effect(n, i, n->identity.witness);
}

static bool complies(const struct node *n, struct bytes list, bool joins, struct buf *why)
{
    for (size_t i = 0; i < OPTIONS; i++) {
        const struct agreed_option *o = &options[i];
        struct bytes value = value_in(list, i), recorded = agreed_option_recorded(n, i);
        if (!contradicts_record(n, i, value) || !(joins || some_peer_has(n, i, recorded))) continue;
        buf_printf(why,
                   "%s is '%.*s' on this node, but '%.*s' in the cluster; correct %s, or run "
                   "`synod set agreed-change %s` to change it on all nodes",
                   o->name, SHOWN(value), SHOWN(recorded), o->flag, o->name);
        return false;
    }
    return true;
}

bool agreed_options_permit_start(const struct node *n, struct bytes list, struct buf *why)
{
    return complies(n, list, false, why);
}

bool agreed_options_permit_join(const struct node *n, struct buf *why)
{
    struct master_keys *keys = keyring_master_keys(n->config.keyring);
    uint64_t needed = n->ring.custody.key;
    if (!complies(n, agreed_options_own(n), true, why)) return false;
    if (!keys || !needed || !n->config.backup_store || n->identity.witness ||
        is_changing(n, ENCRYPTION) || master_keys_contain(keys, needed))
        return true;
    buf_printf(why,
               "it lacks the master key %016llx, which encrypts the backup; give it the "
               "--encryption-key-file of the other nodes",
               (unsigned long long)needed);
    return false;
}

/* ---- the record ---- */

/* A node that is down and has sent no options does not count. Its next start checks them. */
static bool all_nodes_have(const struct node *n, size_t i, struct bytes value)
{
    NODE_FOR_EACH (n, id) {
        const struct peer *p = peer_for(n, id, i);
        bool counts = p && (has_sent_options(p) || ring_node_is_live(node_row(n, id)));
        if (counts && !has_value(p, i, value)) return false;
    }
    return true;
}

bool agreed_options_list_changes(const struct node *n, struct buf *set, struct buf *removed)
{
    SCOPED_BUF changing = {0};
    char name[SETTING_NAME_SIZE];
    bool ends_change = false;
    if (!n->ring.cluster_version) return false;
    for (size_t i = 0; i < OPTIONS; i++) {
        struct bytes own = value_in(agreed_options_own(n), i);
        if (bytes_equal(own, agreed_option_recorded(n, i)) || !all_nodes_have(n, i, own)) {
            if (is_changing(n, i))
                buf_printf(&changing, "%s%s", changing.size ? " " : "", options[i].name);
            continue;
        }
        bool is_initial = bytes_equal(own, bytes_str(options[i].initial));
        parameters_append(is_initial ? removed : set, record_name(i, name), own);
        ends_change |= is_changing(n, i);
        if (i == PASSWORD && is_initial && is_changing(n, i))
            parameters_append(removed, BYTES(PRIMARY_PASSWORD), own);
    }
    if (ends_change)
        parameters_append(changing.size ? set : removed,
                          bytes_str(setting_table[SETTING_AGREED_CHANGE].name),
                          buf_bytes(&changing));
    return set->size || removed->size;
}

/* A node that was cut off while the record changed runs on with its old value. If a peer has the
 * recorded one, this node is outdated rather than the record. */
bool agreed_options_are_recorded(const struct node *n)
{
    SCOPED_BUF unused = {0};
    for (size_t i = 0; i < OPTIONS; i++)
        if (contradicts_record(n, i, value_in(agreed_options_own(n), i)) &&
            !some_peer_has(n, i, agreed_option_recorded(n, i)))
            return false;
    return n->ring.epoch && !agreed_options_list_changes(n, &unused, &unused);
}
