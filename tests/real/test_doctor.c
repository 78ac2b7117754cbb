/* The checks of `synod doctor` on made-up surveys, for faults that take hours to develop. */
#include "test.h"

#include "cli/doctor/report.h"

#define GB 1000000000ll

struct patient {
    struct survey_node node;
    struct survey survey;
    struct report report;
};

static void patient_init(struct patient *p, int64_t free_bytes)
{
    *p = (struct patient){.node.id = 1, .survey = {{&p->node}, 1}, .report = {&p->survey}};
    p->survey.view.node_count = 1;
    p->node.part[PART_INFO] = json_pack("{s:I}", "disk_free_bytes", (json_int_t)free_bytes);
    p->node.part[PART_RECENT] = json_pack("{s:i, s:{}}", "step_ms", 10000, "series");
    p->node.part[PART_HOURS] = json_pack("{s:i, s:{}}", "step_ms", 120000, "series");
}

static void set_series(struct patient *p, enum survey_part part, const char *name, int steps,
                       int64_t (*value)(int step))
{
    json_t *series = json_array();
    for (int i = 0; i < steps; i++)
        json_array_append_new(series, value(i) < 0 ? json_null() : json_integer(value(i)));
    json_object_set_new(json_object_get(p->node.part[part], "series"), name, series);
}

/* Runs one check, expects a single entry, and frees the patient. */
static void expect_entry(struct patient *p, enum doctor_check check, enum severity severity,
                         const char *text)
{
    p->report.skipped = ~(1u << check);
    report_run_checks(&p->report);
    assert_int_equal(p->report.count, 1);
    if (!strstr(p->report.entry[0].text, text)) fail_msg("%s", p->report.entry[0].text);
    assert_int_equal(p->report.entry[0].severity, severity);
    report_free(&p->report);
    for (int i = 0; i < SURVEY_PARTS; i++) json_decref(p->node.part[i]);
}

static int64_t steady_fall(int step)
{
    return 30 * GB - step * (GB / 30);
}

static int64_t fall_with_a_gap(int step)
{
    return step > 40 && step < 130 ? -1 : steady_fall(step);
}

static int64_t one_import(int step)
{
    return step < 170 ? 90 * GB : 24 * GB;
}

static int64_t sawtooth(int step)
{
    return 30 * GB - step % 50 * (GB / 5);
}

static void expect_disk(enum survey_part part, int steps, int64_t (*value)(int step),
                        int64_t free_bytes, enum severity severity, const char *text)
{
    struct patient p;
    patient_init(&p, free_bytes);
    set_series(&p, part, "disk_free_bytes", steps, value);
    expect_entry(&p, CHECK_DISK, severity, text);
}

TEST(only_lasting_growth_is_extrapolated)
{
    expect_disk(PART_HOURS, 180, steady_fall, 24 * GB + GB / 100, SEVERITY_WARNING,
                "full in about 24h");
    expect_disk(PART_HOURS, 180, fall_with_a_gap, 24 * GB + GB / 100, SEVERITY_WARNING,
                "about 24h");
    expect_disk(PART_RECENT, 60, steady_fall, 4 * GB + GB / 100, SEVERITY_CRITICAL,
                "full in about 20m");
    expect_disk(PART_HOURS, 180, steady_fall, 900 * GB, SEVERITY_OK, "no disk fills up");
    expect_disk(PART_HOURS, 180, one_import, 24 * GB, SEVERITY_OK, "no disk fills up");
    expect_disk(PART_HOURS, 180, sawtooth, 24 * GB, SEVERITY_OK, "no disk fills up");
    expect_disk(PART_HOURS, 10, steady_fall, 24 * GB, SEVERITY_OK, "needs an hour of history");
}

static void expect_incident(const char *kind, bool continues, enum severity severity,
                            const char *text)
{
    struct patient p;
    patient_init(&p, GB);
    json_object_set_new(p.node.part[PART_HOURS], "periods",
                        json_pack("[{s:s, s:b}]", "kind", kind, "continues", continues));
    expect_entry(&p, CHECK_ERRORS, severity, text);
}

TEST(crashes_and_outages_that_have_ended_are_mentioned)
{
    expect_incident("crashed", false, SEVERITY_ADVICE, "a crash occurred");
    expect_incident("outage", false, SEVERITY_ADVICE, "an outage occurred");
    expect_incident("outage", true, SEVERITY_OK, "no node reports");
    expect_incident("stopped", false, SEVERITY_OK, "no node reports");
}

static int64_t ten_syncs(int step)
{
    (void)step;
    return 10;
}

static int64_t slow_now(int step)
{
    return step < 25 ? 10 * 1000 : 10 * 80000;
}

static int64_t slow_earlier(int step)
{
    return step < 25 ? 10 * 80000 : 10 * 1000;
}

TEST(sync_latency_is_that_of_the_last_minutes)
{
    for (int slow = 0; slow < 2; slow++) {
        struct patient p;
        patient_init(&p, GB);
        set_series(&p, PART_RECENT, "syncs", 60, ten_syncs);
        set_series(&p, PART_RECENT, "sync_us", 60, slow ? slow_now : slow_earlier);
        expect_entry(&p, CHECK_SYNC, slow ? SEVERITY_WARNING : SEVERITY_OK,
                     slow ? "80 ms" : "1.0 ms");
    }
}

static void expect_backup(int age_s, int interval_ms, enum severity severity, const char *text)
{
    struct patient p;
    patient_init(&p, GB);
    json_object_update_new(p.node.part[PART_INFO],
                           json_pack("{s:i, s:i, s:i}", "backup_enabled", 1, "backup_last_point_ms",
                                     1, "backup_last_point_age_seconds", age_s));
    p.node.part[PART_CONFIG] = json_pack("{s:i}", "backup-point-interval-ms", interval_ms);
    expect_entry(&p, CHECK_BACKUP, severity, text);
}

TEST(the_age_of_a_backup_is_compared_with_its_interval)
{
    expect_backup(5, 1000, SEVERITY_OK, "5s old");
    expect_backup(900, 1000, SEVERITY_WARNING, "15m old");
    expect_backup(900, 600000, SEVERITY_OK, "15m old");
    expect_backup(7200, 1000, SEVERITY_CRITICAL, "120m old");
}

TEST(a_check_of_the_backup_that_cannot_keep_up_is_a_warning)
{
    struct patient p;
    patient_init(&p, GB);
    json_object_update_new(p.node.part[PART_INFO],
                           json_pack("{s:i, s:i, s:i}", "backup_enabled", 1, "backup_last_point_ms",
                                     1, "backup_check_behind", 1));
    expect_entry(&p, CHECK_BACKUP, SEVERITY_WARNING, "cannot keep up");
}

static void expect_hot(int keys, int commands_each, int ops_per_s, enum severity severity)
{
    struct patient p;
    patient_init(&p, GB);
    p.node.part[PART_STATUS] =
        json_pack("{s:[{s:i, s:i}]}", "groups", "leader", 1, "ops_per_s", ops_per_s);
    p.node.part[PART_ALL_KEYS] = json_integer(0);
    p.node.part[PART_HOT] = json_array();
    for (int i = 0; i < keys; i++)
        json_array_append_new(p.node.part[PART_HOT],
                              json_pack("[s, i, i]", "key", 0, commands_each));
    expect_entry(&p, CHECK_HOT_KEYS, severity, "key");
}

TEST(a_key_is_hot_only_with_a_large_share_of_a_real_load)
{
    expect_hot(1, 750000, 100000, SEVERITY_ADVICE);
    expect_hot(1, 40000, 20000, SEVERITY_ADVICE); /* the load began two seconds ago */
    expect_hot(10, 150000, 100000, SEVERITY_OK);
    expect_hot(1, 30000, 100000, SEVERITY_OK);
    expect_hot(1, 1500, 100, SEVERITY_OK);
}

static void expect_example(const char *a, const char *b, const char *ending)
{
    struct patient p;
    patient_init(&p, GB);
    p.survey.view.layout =
        (struct status_layout){.multi_slot_percent = 80, .split_obstacle = "scripts"};
    p.node.part[PART_PAIR] = json_pack("[[s], [s]]", a, b);
    p.report.check = CHECK_SHARDING;
    check_sharding(&p.report);
    const char *found = strstr(p.report.entry[0].detail, ending);
    assert_non_null(found);
    assert_string_equal(found, ending);
    p.report.count = 0;
    expect_entry(&p, CHECK_SHARDING, SEVERITY_ADVICE,
                 "80% of the commands involve several slots, mostly in scripts");
}

TEST(keys_that_prevent_a_split_get_a_tag_and_a_rule_for_their_common_prefix)
{
    expect_example("user:17:cart", "user:17:card",
                   "{user:17} would join them, as would `--colocate 'user:*:'` in a new cluster");
    expect_example("queue:a", "queue:b",
                   "'queue:'` in a new cluster, but all such keys would then have one leader");
    expect_example("job:{1}", "job:{2}", "and \"job:{2}\"");
    expect_example("a", "b", "and \"b\"");
}

TEST(a_node_without_history_does_not_pass_the_disk_check)
{
    struct patient p;
    patient_init(&p, GB);
    json_decref(p.node.part[PART_HOURS]);
    p.node.part[PART_HOURS] = NULL;
    expect_entry(&p, CHECK_DISK, SEVERITY_UNCHECKED, "");
}

/* Checks the first finding about a group on three nodes that has no leader. The first two nodes
 * have the problem, which may be "memory" or "secret" here. */
static void expect_outage(const char *problem, const char *text, const char *fix)
{
    struct survey_node node[3] = {{1}, {2}, {3}};
    struct status_group group = {.replica_count = 3};
    struct survey s = {{node, node + 1, node + 2}, 3};
    struct report r = {&s, ~(1u << CHECK_TOLERANCE)};
    bool secret = strcmp(problem, "secret") == 0, memory = strcmp(problem, "memory") == 0;
    s.view.node_count = 3, s.view.group = &group, s.view.group_count = 1;
    for (int i = 0; i < 3; i++) {
        struct status_node *m = &s.view.node[i];
        group.replica[i] = (struct status_replica){i + 1, .votes = true};
        *m = (struct status_node){i + 1, .up = i == 2 || (!secret && strcmp(problem, "down") != 0)};
        if (i == 2) continue;
        strcpy(m->problem, secret ? "down" : memory ? "" : problem);
        strcpy(m->rejection, secret ? "different secrets" : "");
        node[i].part[PART_INFO] =
            json_pack("{s:i, s:i}", "node_memory_budget", 100, "used_memory_rss", memory ? 80 : 70);
    }
    report_run_checks(&r);
    assert_int_equal(r.entry[0].severity, SEVERITY_CRITICAL);
    if (!bytes_starts_with(bytes_str(r.entry[0].text), text) || !strstr(r.entry[0].fix, fix))
        fail_msg("%s; %s", r.entry[0].text, r.entry[0].fix);
    report_free(&r);
    for (int i = 0; i < 3; i++) json_decref(node[i].part[PART_INFO]);
}

TEST(an_outage_is_reported_with_its_cause_and_the_remedy_for_that_cause)
{
    expect_outage("full", "nodes 1, 2 have full disks, so 1 of 1 groups have no leader", "Free");
    expect_outage("stalled", "nodes 1, 2 have stalled disks, so 1 of 1 groups have lost", "frozen");
    expect_outage("slow", "nodes 1, 2 have slow disks", "iostat");
    expect_outage("lagging", "nodes 1, 2 lose or delay packets", "retransmissions");
    expect_outage("starved", "nodes 1, 2 lack CPU time", "vmstat");
    expect_outage("down", "nodes 1, 2 are unreachable", "Bring back");
    expect_outage("partitioned", "nodes 1, 2 reach only some nodes", "network");
    expect_outage("secret", "nodes 1, 2 fail the peer handshake", "secret");
    expect_outage("memory", "nodes 1, 2 have used up their memory", "node-memory");
    expect_outage("", "1 of 1 groups have no leader", "An election");
}

TEST_MAIN
