/* The deprecated names in the JSON of SYNOD STATUS. */
#include "node/frontend/report/status_aliases.h"
#include "test.h"

/* Parses JSON that is written with single quotes. */
static json_t *parse(const char *text)
{
    char copy[1024];
    snprintf(copy, sizeof copy, "%s", text);
    for (char *at = copy; (at = strchr(at, '\''));) *at = '"';
    json_t *j = json_loads(copy, 0, NULL);
    assert_non_null(j);
    return j;
}

static void expect_equal_after_fill(const char *a_text, const char *b_text)
{
    json_t *a = parse(a_text), *b = parse(b_text);
    status_aliases_fill(a);
    status_aliases_fill(b);
    assert_true(json_equal(a, b));
    json_decref(a);
    json_decref(b);
}

static void old_and_new_names_yield_the_same_document(void **state)
{
    (void)state;
    expect_equal_after_fill(
        "{'cluster':{'grace_ms':1,'states_kept':2,'certificate_ends':3},"
        "'nodes':[{'state':'cut','log_bytes':4,'room_bytes':5,'pins':6},"
        "{'state':'gone'},{'state':'up'}],'groups':[{},{'takes_over':7}]}",
        "{'cluster':{'dead_node_timeout_ms':1,'snapshot_pins':2,'certificate_expiry_s':3},"
        "'nodes':[{'status':'partitioned','wal_bytes':4,'disk_free_bytes':5,'snapshot_pins':6},"
        "{'status':'dead'},{'status':'up'}],'groups':[{},{'merges_with':7}]}");
}

static void parts_of_the_wrong_type_are_left_alone(void **state)
{
    (void)state;
    const char *text = "{'cluster':1,'nodes':[null,[]]}";
    json_t *filled = parse(text), *original = parse(text);
    status_aliases_fill(filled);
    assert_true(json_equal(filled, original));
    json_decref(filled);
    json_decref(original);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(old_and_new_names_yield_the_same_document),
        cmocka_unit_test(parts_of_the_wrong_type_are_left_alone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
