/* The lifetime of the web console's tokens. */
#include "test.h"

#include "base/mem.h"
#include "ext/console/console.h"

/* The sessions need only a clock and a user. */
static struct node *node_with_user(void)
{
    struct node *n = mem_zalloc(sizeof *n);
    n->access.rescue_user = (struct user){.id = 1, .on = true};
    return n;
}

static const char *log_in(struct node *n)
{
    return console_session_begin(n, &n->access.rescue_user, false);
}

static bool works_after(struct node *n, const char *token, uint64_t minutes)
{
    n->now += minutes * 60000 * MS;
    return console_session_user(n, NULL, bytes_str(token));
}

TEST(a_token_expires_after_an_idle_hour)
{
    struct node *n = node_with_user();
    const char *token = log_in(n);
    assert_true(works_after(n, token, 59));
    assert_true(works_after(n, token, 59));
    assert_false(works_after(n, token, 60));
    console_sessions_free(n), mem_free(n);
}

TEST(a_token_in_use_expires_after_twelve_hours)
{
    struct node *n = node_with_user();
    const char *token = log_in(n);
    for (int i = 1; i < 24; i++) assert_true(works_after(n, token, 30));
    assert_false(works_after(n, token, 30));
    console_sessions_free(n), mem_free(n);
}
