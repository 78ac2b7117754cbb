/* Snapshots for users that may read only some keys. */
#include "snapshot_reader.h"

#include "node/core/core.h"
#include "redis/internal/db_snapshot.h"
#include "ring/ring.h"

static struct client *login(struct cluster *c, const char *name, const char *rules)
{
    char line[128];
    struct client *k = client_open(c, 1);
    (void)snprintf(line, sizeof line, "ACL SETUSER %s on nopass +snapshot %s", name, rules);
    client_check(k, line, "+OK\r\n");
    (void)snprintf(line, sizeof line, "AUTH %s x", name);
    client_check(k, line, "+OK\r\n");
    return k;
}

static void expect_prefix(struct client *k, const char *line, const char *prefix)
{
    SCOPED_BUF storage = {0};
    client_sendf(k, "%s", line);
    struct bytes got = client_reply(k, &storage);
    if (!bytes_starts_with(got, prefix))
        fail_msg("%s: got '%.*s', expected '%s'", line, (int)got.size, got.data, prefix);
}

static void check(struct client *k, const char *verb, struct snapshot s, const char *rest,
                  const char *reply)
{
    char line[128];
    (void)snprintf(line, sizeof line, "SNAPSHOT %s %s %s", verb, s.id, rest);
    expect_prefix(k, line, reply);
}

TEST(a_user_scans_only_patterns_that_its_rules_cover)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    client_check(client_open(&c, 0), "MSET a:{b} 1 secret{b} 2", "+OK\r\n");
    struct client *k = login(&c, "u", "%R~a:* %W~secret* db=0 (~* db=1 +select)");
    struct snapshot s = create(k);
    check(k, "SCAN", s, "3300-3300 0 MATCH a:*", "*2\r\n$1\r\n0\r\n*1\r\n$5\r\na:{b}\r\n");
    check(k, "SCAN", s, "3300-3300 0", "-NOPERM ");
    check(k, "SCAN", s, "3300-3300 0 MATCH a*", "-NOPERM ");
    check(k, "SCAN", s, "3300-3300 0 MATCH secret*", "-NOPERM ");
    check(k, "SCAN", s, "3300-3300 0 MATCH a:* MATCH *", "-NOPERM ");
    check(k, "PART", s, "3300-3300 secret{b} 0", "-NOPERM ");
    check(k, "DATABASES", s, "3300-3300", "-NOPERM ");
    client_check(k, "SELECT 1", "+OK\r\n");
    check(k, "SCAN", s, "3300-3300 0 MATCH a:*", "-NOPERM ");
    cluster_deinit(&c);
}

/* Appends all replies of a scan, including their cursors. */
static void transcribe(struct client *k, struct snapshot s, const char *options, struct buf *out)
{
    SCOPED_BUF reply = {0};
    char cursor[72] = "0";
    do {
        struct bytes item;
        client_sendf(k, "SNAPSHOT SCAN %s 0-1023 %s MATCH a:* COUNT 1 %s", s.id, cursor, options);
        struct bytes r = client_reply(k, &reply);
        assert_int_equal(r.data[0], '*');
        buf_append_bytes(out, r);
        assert_true(item_next(&(struct items){r}, &item));
        (void)snprintf(cursor, sizeof cursor, "%.*s", (int)item.size, (const char *)item.data);
    } while (strcmp(cursor, "0") != 0);
}

/* Writes 600 keys, and returns how many of them are in the slots that transcribe() reads. */
static int fill(struct cluster *c, const char *prefix)
{
    SCOPED_BUF line = {0};
    int count = 0;
    buf_printf(&line, "MSET");
    for (int i = 0; i < 600; i++) {
        char key[32];
        (void)snprintf(key, sizeof key, "%s{%d}", prefix, i);
        count += node_slot(c->member[0].node, bytes_str(key)) < 1024;
        buf_printf(&line, " %s v", key);
    }
    buf_u8(&line, 0);
    client_check(client_open(c, 0), (const char *)line.data, "+OK\r\n");
    return count;
}

TEST(the_replies_and_cursors_of_a_scan_do_not_depend_on_forbidden_keys)
{
    static const char *const options[] = {"", "WITHVALUES", "TYPE string COLUMNS 1 @key"};
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = login(&c, "u", "%R~a:*");
    int count = fill(&c, "a:");
    assert_true(count > 20);
    struct snapshot alone = create(k);
    (void)fill(&c, "b:");
    (void)fill(&c, "a");
    struct snapshot among_others = create(k);
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        SCOPED_BUF first = {0}, second = {0};
        int found = 0;
        transcribe(k, alone, options[i], &first);
        transcribe(k, among_others, options[i], &second);
        assert_true(bytes_equal(buf_bytes(&first), buf_bytes(&second)));
        for (size_t at = 0; at + 3 < first.size; at++) found += !memcmp(first.data + at, "a:{", 3);
        assert_int_equal(found, count);
    }
    cluster_deinit(&c);
}

TEST(a_restricted_user_lists_describes_renews_and_drops_only_its_own_snapshots)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *admin = client_open(&c, 0), *k = login(&c, "u", "~a:*");
    struct snapshot others[] = {create(admin), create(login(&c, "v", "~a:*"))};
    client_check(k, "SNAPSHOT LIST", "*0\r\n");
    for (int i = 0; i < 2; i++) {
        check(k, "RENEW", others[i], "60", "-NOSNAPSHOT ");
        check(k, "INFO", others[i], "", "-NOSNAPSHOT ");
        check(admin, "INFO", others[i], "", "*16\r\n");
        check(k, "DROP", others[i], "", ":0\r\n");
        check(k, "SCAN", others[i], "0-0 0 MATCH a:*", "*2\r\n$1\r\n0\r\n*0\r\n");
        check(admin, "DROP", others[i], "", ":1\r\n");
    }
    struct snapshot own = create(k);
    assert_int_equal(field(k, "SNAPSHOT LIST", "groups"), 1);
    check(k, "INFO", own, "", "*16\r\n");
    check(k, "RENEW", own, "60", "+OK\r\n");
    check(k, "DROP", own, "", ":1\r\n");
    cluster_deinit(&c);
}

TEST(restricted_users_hold_few_snapshots_for_a_limited_time)
{
    struct cluster c;
    struct snapshot s;
    cluster_init(&c, 3, 1, 3);
    struct client *k = login(&c, "u", "~a:*"), *second = login(&c, "v", "~b:*");
    expect_prefix(k, "SNAPSHOT CREATE TTL 14401", "-ERR the snapshot of a user ");
    for (int i = 0; i < DB_SNAPSHOTS_PER_OWNER_MAX; i++) s = create(k);
    expect_prefix(k, "SNAPSHOT CREATE", "-ERR users that may not read all keys ");
    cluster_run(&c, 2000);
    check(k, "RENEW", s, "14390", "+OK\r\n");
    check(k, "RENEW", s, "14399", "-ERR the snapshot of a user ");
    for (int i = DB_SNAPSHOTS_PER_OWNER_MAX; i < DB_SNAPSHOTS_OWNED_MAX; i++) (void)create(second);
    expect_prefix(login(&c, "w", "~c:*"), "SNAPSHOT CREATE",
                  "-ERR users that may not read all keys ");
    check(login(&c, "exporter", "%R~*"), "RENEW", s, "86400", "+OK\r\n");
    (void)create(login(&c, "exporter", ""));
    cluster_deinit(&c);
}
