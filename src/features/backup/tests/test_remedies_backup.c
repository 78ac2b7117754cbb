/* The remedies for findings about backups and standbys (remedy.h). */
#include "node/remedy.h"
#include "standby_fixture.h"
#include "features/backup/archive/damage.h"
#include "redis/command/command.h"

struct pair {
    struct object_bucket *bucket;
    struct site primary, standby;
};

static void prepare(struct remedy *r, struct pair *t, uint32_t nodes)
{
    *t = (struct pair){object_bucket_new(1)};
    site_prepare(&t->primary, t->bucket, NULL, nodes, 1);
    r->c = &t->primary.c;
    for (uint32_t i = 0; i < nodes; i++)
        r->c->member[i].config.startup_settings = (struct bytes){0};
}

static void start(struct remedy *r, struct pair *t, uint32_t nodes)
{
    prepare(r, t, nodes);
    site_boot(&t->primary);
    site_await_backup(&t->primary);
}

static void start_with_standby(struct remedy *r, struct pair *t)
{
    start(r, t, 1);
    struct archive archive = site_archive(&t->primary);
    site_prepare(&t->standby, t->bucket, &t->primary, 1, 1);
    r->c = &t->standby.c;
    r->c->member[0].config.history_bytes = 256u << 10;
    r->c->standby_source = "memory";
    (void)cluster_restore(r->c, &archive, (struct restored_point){0});
    site_boot(&t->standby);
}

static void finish(struct remedy *r, struct pair *t)
{
    remedy_await_clear(r);
    assert_null(strstr((const char *)r->reply.data, "\"check\":\"backup\""));
    if (t->standby.c.w) site_deinit(&t->standby);
    site_deinit(&t->primary);
    object_bucket_free(t->bucket);
}

static void set_reachable(struct object_store *store, bool reachable)
{
    object_memory_set_faults(store, (struct object_faults){.unreachable = !reachable});
}

static void run_briefly(struct remedy *r)
{
    cluster_run(r->c, 20);
}

/* ---- recovered clusters ---- */

/* Two hosts have been recovered, and each has served while the other was down. */
static void recover_twice(struct remedy *r, struct pair *t)
{
    start(r, t, 1);
    site_command(&t->primary, "SET k v");
    struct restored_point point = {.time_ms = site_await_point(&t->primary), .recovery = 1};
    struct archive archive = site_archive(&t->primary);
    site_prepare(&t->standby, t->bucket, &t->primary, 2, 0);
    r->c = &t->standby.c;
    (void)cluster_restore(r->c, &archive, point);
    for (uint32_t i = 0; i < 2; i++) {
        r->c->member[i].config.replicas = 0;
        r->c->member[i].config.backup_store = nullptr;
        cluster_start(r->c, i);
        cluster_run(r->c, 3000);
        client_check(client_open(r->c, i), "GET k", "$1\r\nv\r\n");
        if (!i) cluster_kill(r->c, i);
    }
}

static void set_first_aside(struct remedy *r, struct pair *t)
{
    remedy_follow(r, "synod recover --set-aside");
    cluster_kill(r->c, 0);
    cluster_wipe(r->c, 0);
    cluster_start(r->c, 0);
    remedy_await_clear(r);
    client_check(client_open(r->c, 0), "GET k", "$1\r\nv\r\n");
    site_deinit(&t->standby);
    site_deinit(&t->primary);
    object_bucket_free(t->bucket);
}

REMEDY(TWO_CLUSTERS, a_recovered_host_that_returns_to_a_second_one_does_not_serve, CI)
{
    struct pair t;
    recover_twice(r, &t);
    cluster_start(r->c, 0);
    remedy_await(r, 10);
    assert_non_null(strstr(r->text, "does not serve"));
    assert_false(node_is_active(r->c->member[0].node));
    r->at = 1;
    remedy_await(r, 10);
    set_first_aside(r, &t);
}

REMEDY(TWO_CLUSTERS, recovered_hosts_that_meet_after_a_partition_report_each_other)
{
    struct pair t;
    recover_twice(r, &t);
    cluster_isolate(r->c, 0, true);
    cluster_start(r->c, 0);
    cluster_run(r->c, 5000);
    assert_true(node_is_active(r->c->member[0].node));
    cluster_isolate(r->c, 0, false);
    for (r->at = 0; r->at < 2; r->at++) remedy_await(r, 10);
    r->at = 1;
    set_first_aside(r, &t);
}

/* ---- the primary ---- */

REMEDY(BACKUP_OFF, the_nodes_are_restarted_with_a_target)
{
    struct pair t;
    prepare(r, &t, 3);
    for (uint32_t i = 0; i < 3; i++) r->c->member[i].config.backup_store = NULL;
    site_boot(&t.primary);
    remedy_await(r, 10);
    remedy_follow(r, "Start every node with `--backup-target`");
    for (uint32_t i = 0; i < 3; i++) {
        cluster_kill(r->c, i);
        r->c->member[i].config.backup_store = t.primary.target;
        cluster_start(r->c, i);
        cluster_run(r->c, 5000);
    }
    finish(r, &t);
}

REMEDY(BACKUP_PENDING, the_first_full_backup_is_waited_for)
{
    struct pair t;
    prepare(r, &t, 1);
    site_boot(&t.primary);
    remedy_await(r, 0);
    remedy_follow(r, "Wait for the full backup");
    finish(r, &t);
}

REMEDY(BACKUP_FAILING, the_target_becomes_writable_again)
{
    struct pair t;
    start(r, &t, 1);
    set_reachable(t.primary.target, false);
    remedy_await(r, 70);
    assert_non_null(strstr(r->text, "the newest restore point is "));
    remedy_follow(r, "every node can write to the backup target");
    set_reachable(t.primary.target, true);
    finish(r, &t);
}

REMEDY(BACKUP_OUTAGE, the_backup_continues_after_an_outage)
{
    struct pair t;
    start(r, &t, 3);
    cluster_kill(r->c, 1), cluster_kill(r->c, 2);
    remedy_await(r, 70);
    remedy_follow(r, "End the outage");
    cluster_start(r->c, 1);
    finish(r, &t);
}

static bool note_name(void *name, const struct object_entry *entry)
{
    strcpy(name, entry->name);
    return true;
}

static void delete_data_object(struct site *s)
{
    char prefix[64], name[OBJECT_NAME_MAX] = "";
    struct object_error error;
    snprintf(prefix, sizeof prefix, "%016llx/data/", (unsigned long long)site_archive(s).cluster);
    struct object_listing all = {.prefix = prefix, .each = note_name, .ctx = name};
    assert_int_equal(object_store_list(s->reader, &all, &error), OBJECT_DONE);
    assert_int_equal(object_store_delete(s->reader, name, &error), OBJECT_DONE);
}

/* Does what `synod backup resolve` does. */
static void accept_losses(struct site *s)
{
    struct archive archive = site_archive(s);
    struct archive_damage damage = {0};
    struct catalog *catalog;
    struct object_error error;
    assert_int_equal(damage_read(&archive, &damage, &error), ARCHIVE_OK);
    assert_int_equal(catalog_load(&archive, &catalog, &error), ARCHIVE_OK);
    damage.is_accepted = true;
    assert_int_equal(damage_write(catalog, &damage, &error), ARCHIVE_OK);
    catalog_free(catalog);
    damage_deinit(&damage);
}

REMEDY(BACKUP_POINTS_LOST, the_loss_of_restore_points_is_reported_until_it_is_accepted, CI)
{
    struct pair t;
    start(r, &t, 1);
    remedy_call(r, "SET k v");
    (void)site_await_point(&t.primary);
    delete_data_object(&t.primary);
    remedy_await(r, 30);
    cluster_kill(r->c, 0), cluster_start(r->c, 0);
    remedy_await(r, 30);
    remedy_follow(r, "`synod backup resolve --from TARGET` accepts the loss");
    accept_losses(&t.primary);
    finish(r, &t);
}

REMEDY(BACKUP_DAMAGED, a_new_full_backup_replaces_a_damaged_one, CI)
{
    struct pair t;
    start(r, &t, 1);
    remedy_call(r, "SET k v");
    (void)site_await_point(&t.primary);
    delete_data_object(&t.primary);
    r->load = run_briefly;
    remedy_await(r, 0);
    remedy_follow(r, "A new full backup starts by itself");
    r->load = NULL;
    remedy_await_clear(r);
    accept_losses(&t.primary);
    cluster_run(r->c, 15000);
    finish(r, &t);
}

REMEDY(BACKUP_UNVERIFIED, the_check_gets_an_automatic_rate)
{
    struct pair t;
    start(r, &t, 1);
    remedy_call(r, "CONFIG SET backup-check-rate 1 backup-full-interval-seconds 60");
    remedy_await(r, 100);
    remedy_run(r, "CONFIG SET backup-check-rate", NULL);
    finish(r, &t);
}

/* ---- standbys ---- */

REMEDY(STANDBY_BEHIND, a_standby_can_read_the_backup_again, CI)
{
    struct pair t;
    start_with_standby(r, &t);
    set_reachable(t.standby.source, false);
    remedy_await(r, 70);
    remedy_follow(r, "every node here can read it");
    set_reachable(t.standby.source, true);
    finish(r, &t);
}

static void fill_standby(struct remedy *r)
{
    struct pair t;
    start_with_standby(r, &t);
    world_disk(r->c->w, 0)->taken = (uint64_t)io_disk_free_bytes(world_io(r->c->w, 0));
    cluster_run(r->c, 3000);
    site_command(&t.primary, "SET k v");
    remedy_await(r, 30);
    assert_null(strstr((const char *)r->reply.data, "delete keys"));
    assert_null(strstr((const char *)r->reply.data, "delete data"));
    remedy_follow(r, "Enlarge the disk");
    world_disk(r->c->w, 0)->capacity *= 2;
    remedy_await_clear(r);
    assert_string_equal(remedy_call(r, "GET k"), "$1\r\nv\r\n");
    finish(r, &t);
}

static void use_disk(struct remedy *r)
{
    world_disk(r->c->w, 0)->taken += 100000;
    cluster_run(r->c, 1000);
}

REMEDY(STANDBY_DISK, a_standby_that_fills_up_gets_a_larger_disk, CI)
{
    if (!command_named("synod|history")) skip();
    struct pair t;
    start_with_standby(r, &t);
    world_disk(r->c->w, 0)->capacity = 200000000;
    r->load = use_disk;
    remedy_await(r, 10);
    remedy_follow(r, "Enlarge the disk");
    world_disk(r->c->w, 0)->capacity *= 1000;
    finish(r, &t);
}

REMEDY(DISK_FULL, a_full_standby_is_not_told_to_delete_keys, CI)
{
    fill_standby(r);
}

REMEDY(STANDBY_BEHIND, a_standby_that_is_behind_because_it_is_full_gets_a_larger_disk, CI)
{
    fill_standby(r);
}
