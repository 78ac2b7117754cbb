#include "cli/server/encryption.h"
#include "cli/server/quarantine.h"
#include "cli/server/quarantine_keys.h"
#include "store/wal.h"

#include <inttypes.h>
#include <stdio.h>

#define COUNT_INTERVAL_NS 1000000000u

bool encryption_open(struct encryption *e, struct io *io, char *error, size_t error_size)
{
    struct master_keys *masters;
    char line[80];
    e->io = io;
    if (!key_source_load(&e->options->keys, &masters, error, error_size) ||
        !wal_load_keyring(io, masters, &e->keyring, error, error_size))
        return false;
    if (!e->keyring) return true;
    if (!keyring_save(e->keyring, error, error_size)) return false;
    snprintf(line, sizeof line, "encryption at rest is on, with master key %016" PRIx64,
             master_keys_current_id(masters));
    e->log(NULL, LOG_LEVEL_INFO, line);
    return true;
}

/* A file without the key in use is probably the wrong one. If the node rotated to it, putting the
 * right file back would destroy the only key of its disk. Frees `fresh` if it returns false. */
static bool keeps_key(struct master_keys *fresh, uint64_t in_use, char *why, size_t why_size)
{
    if (master_keys_contain(fresh, in_use)) return true;
    master_keys_free(fresh);
    snprintf(why, why_size, "the key in use, %016" PRIx64 ", is missing; list it after the new key",
             in_use);
    return false;
}

static bool rotate_quarantines(const struct encryption *e, char *why, size_t why_size)
{
    return quarantine_keys_rotate(e->options->data_dir, keyring_master_keys(e->keyring), why,
                                  why_size);
}

/* The node comes before its quarantines, so that keeps_key protects every key that they get. */
static void reload_run(void *ctx) /* on a pool thread */
{
    struct encryption *e = ctx;
    struct master_keys *masters = keyring_master_keys(e->keyring), *fresh;
    uint64_t previous = master_keys_current_id(masters);
    char why[1024];
    if (!key_source_load(&e->options->keys, &fresh, why, sizeof why) ||
        !keeps_key(fresh, previous, why, sizeof why) ||
        !keyring_rotate(e->keyring, fresh, why, sizeof why)) {
        e->outcome = RELOAD_FAILED;
        snprintf(e->result, sizeof e->result,
                 "SIGHUP: cannot reload the encryption keys, so the previous keys stay in use: %s",
                 why);
        return;
    }
    uint64_t current = master_keys_current_id(masters);
    e->outcome = rotate_quarantines(e, why, sizeof why) ? RELOAD_COMPLETE : RELOAD_PARTIAL;
    if (e->outcome == RELOAD_PARTIAL)
        snprintf(e->result, sizeof e->result,
                 "SIGHUP: the master key is %016" PRIx64 ", but a previous key is still needed: %s",
                 current, why);
    else if (current == previous)
        snprintf(e->result, sizeof e->result,
                 "SIGHUP: reloaded the encryption keys; the master key is still %016" PRIx64,
                 current);
    else
        snprintf(e->result, sizeof e->result,
                 "SIGHUP: rotated the master key from %016" PRIx64 " to %016" PRIx64, previous,
                 current);
}

static void reload_done(void *ctx)
{
    struct encryption *e = ctx;
    e->reloading = false;
    e->reload_failed = e->outcome == RELOAD_FAILED;
    if (!e->reload_failed) e->has_stale_quarantine = e->outcome == RELOAD_PARTIAL;
    e->log(NULL, e->outcome == RELOAD_COMPLETE ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR, e->result);
    if (!e->reload_failed && !security_save_rescue_password(e->security))
        e->log(NULL, LOG_LEVEL_WARN,
               "SIGHUP: cannot write the file 'rescue', so reading it needs the previous master "
               "key; check the free space and send SIGHUP again");
    if (e->reload_again) encryption_reload(e);
}

void encryption_reload(struct encryption *e)
{
    /* A reload in progress may have read the keys before the operator changed them. */
    e->reload_again = e->reloading;
    if (!e->keyring || e->reloading) return;
    e->reloading = true;
    e->work = (struct io_work){.run = reload_run, .done = reload_done, .ctx = e};
    io_work(e->io, &e->work);
}

void encryption_check_quarantines(struct encryption *e)
{
    char why[1024];
    if (!e->keyring) return;
    e->has_stale_quarantine = !rotate_quarantines(e, why, sizeof why);
    if (e->has_stale_quarantine) e->log(NULL, LOG_LEVEL_ERROR, why);
    e->plaintext_quarantines = quarantine_count(e->options->data_dir, true);
    if (e->plaintext_quarantines)
        e->log(
            NULL, LOG_LEVEL_WARN,
            "an aside-* directory in this node's data directory holds unencrypted data; delete it "
            "once `synod status` reports state ok");
}

void encryption_report(struct encryption *e, struct node *n, uint64_t now)
{
    /* Quarantines appear only at startup, but the operator may delete them at any time. */
    if (e->plaintext_quarantines && now >= e->recount_at) {
        e->plaintext_quarantines = quarantine_count(e->options->data_dir, true);
        e->recount_at = now + COUNT_INTERVAL_NS;
    }
    node_host_info(n)->plaintext_quarantines = e->plaintext_quarantines;
    /* During a reload, the node reports its new key before the quarantines have it. */
    node_host_info(n)->key_reload_failed = e->reload_failed || e->has_stale_quarantine ||
                                           (e->reloading && node_host_info(n)->set_aside[0]);
}
