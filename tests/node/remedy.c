/* Implements the test harness of remedy.h. */
#include "remedy.h"

#include <jansson.h>

#define WAIT_S_MAX 420
#define CLEAR_S    10

void remedy_prepare(struct remedy *r, uint32_t nodes)
{
    cluster_prepare(r->c, nodes, 1, 0);
    for (uint32_t i = 0; i < nodes; i++) r->c->member[i].config.history_bytes = 256u << 10;
}

void remedy_boot(struct remedy *r)
{
    for (uint32_t i = 0; i < r->c->nodes; i++) cluster_start(r->c, i);
    cluster_settle(r->c);
    cluster_run(r->c, 5000);
}

void remedy_start(struct remedy *r, uint32_t nodes)
{
    remedy_prepare(r, nodes);
    remedy_boot(r);
}

/* Uses a connection of its own, because nodes restart. */
static const char *ask(struct remedy *r, const char *line)
{
    struct client *k = client_open(r->c, r->at);
    if (r->password) client_sendf(k, "AUTH %s", r->password), client_expect(k, "+OK\r\n");
    client_sendf(k, "%s", line);
    r->reply.size = client_reply(k, &r->reply).size;
    buf_u8(&r->reply, 0);
    client_close(k);
    buf_deinit(&k->got);
    r->c->clients--;
    return (const char *)r->reply.data;
}

const char *remedy_call(struct remedy *r, const char *line)
{
    const char *reply = ask(r, line);
    if (*reply == '-') fail_msg("%s: %s", line, reply);
    return reply;
}

static const char *text_of(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

static bool is_present(struct remedy *r)
{
    json_t *all = json_loads(strchr(remedy_call(r, "SYNOD STATUS FINDINGS"), '{'), 0, NULL);
    const json_t *list = json_object_get(all, "findings");
    bool found = false;
    assert_non_null(list);
    for (size_t i = 0; i < json_array_size(list) && !found; i++) {
        const json_t *f = json_array_get(list, i);
        found = !strcmp(text_of(f, "id"), finding_id(r->kind).text);
        if (!found) continue;
        snprintf(r->text, sizeof r->text, "%s: %s", text_of(f, "text"), text_of(f, "detail"));
        snprintf(r->fix, sizeof r->fix, "%s", text_of(f, "fix"));
    }
    json_decref(all);
    return found;
}

static void wait_a_second(struct remedy *r, uint32_t waited_s, const char *problem)
{
    if (waited_s > WAIT_S_MAX)
        fail_msg("%s %s: %s", finding_id(r->kind).text, problem, (const char *)r->reply.data);
    r->load ? r->load(r) : cluster_run(r->c, 1000);
}

void remedy_await(struct remedy *r, uint32_t lasts_s)
{
    for (uint32_t s = 0; !is_present(r); s++) wait_a_second(r, s, "does not appear");
    for (uint32_t s = 0; s < lasts_s; s++) wait_a_second(r, 0, "");
    if (lasts_s && !is_present(r)) fail_msg("this has cleared without the remedy: %s", r->text);
    r->is_followed = r->is_cleared = false;
}

void remedy_follow(struct remedy *r, const char *words)
{
    if (!*words || !strstr(r->fix, words))
        fail_msg("'%s' is not in the advice '%s'", words, r->fix);
    r->is_followed = true;
}

void remedy_run(struct remedy *r, const char *start, const char *value)
{
    char line[256];
    remedy_follow(r, start);
    const char *printed = strstr(r->fix, start);
    snprintf(line, sizeof line / 2, "%.*s", (int)strcspn(printed, "`"), printed);
    if (value) snprintf(strrchr(line, ' ') + 1, sizeof line / 2, "%s", value);
    char *wait = strstr(line, " --wait");
    if (!wait) return (void)remedy_call(r, line);
    *wait = 0;
    for (uint32_t s = 0; *ask(r, line) == '-'; s++) wait_a_second(r, s, "has a failing remedy");
}

void remedy_await_clear(struct remedy *r)
{
    if (!r->is_followed) fail_msg("the test has not followed the advice");
    for (uint32_t s = 0, absent_s = 0; absent_s < CLEAR_S; s++) {
        wait_a_second(r, s, "does not clear");
        absent_s = is_present(r) ? 0 : absent_s + 1;
    }
    r->is_cleared = true;
}

void remedy_test(const char *finding, void (*steps)(struct remedy *r))
{
    enum finding_kind kind = 0;
    while (finding_info(kind) && strcmp(finding_info(kind)->name, finding) != 0) kind++;
    assert_non_null(finding_info(kind));
    struct remedy r = {kind, &r.own};
    steps(&r);
    if (!r.is_cleared) remedy_await_clear(&r);
    if (r.own.w) cluster_deinit(&r.own);
    buf_deinit(&r.reply);
}
