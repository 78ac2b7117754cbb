/* Logins that end (login.h). client.c closes their connections. */
#include "node/frontend/login.h"
#include "base/mem.h"
#include "node/frontend/frontend.h"

#define LIFETIME_MS_MAX (100ll * 365 * 86400 * 1000) /* so that the end fits in nanoseconds */
/* A connection winds down for a tenth of its login, and at most this long. */
constexpr uint64_t WIND_DOWN_NS_MAX = 2000 * MS;
/* The limits of one search for a waiting AUTH. */
#define SEARCH_BYTES_MAX    WINDOW_BYTES_MAX
#define SEARCH_ATTEMPTS_MAX 16

bool login_offer(struct node *n, struct login_attempt *a)
{
    FEATURE_FOR_EACH (n, f)
        if (f->log_in && f->log_in(n, a)) return true;
    return false;
}

void login_resume_waiting(struct node *n)
{
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (c->wait == CLIENT_WAIT_LOGIN) client_resume(c, CLIENT_WAIT_LOGIN);
}

static void mark_winding_down(struct client_login *l)
{
    struct node *n = l->client->node;
    if (list_empty(&l->link)) list_push(&n->access.ended_logins, &l->link);
    /* At once, because a command that an idle client sends before the close gets no reply. */
    timer_set(&n->timers, &n->loop.tick_timer, 0);
}

static void mark_ended(struct client_login *l, uint64_t input_end)
{
    timer_cancel(&l->client->node->timers, &l->timer);
    l->input_end = input_end;
    l->is_marked = true;
    mark_winding_down(l);
}

static void on_timer(struct timer *t)
{
    struct client_login *l = LIST_OF(t, struct client_login, timer);
    if (!login_has_ended(l->client)) {
        timer_set(&l->client->node->timers, t, l->ends_at);
        return mark_winding_down(l);
    }
    mark_ended(l, l->client->in_bytes + l->client->conn->input_bytes);
}

void login_set(struct client *c, const struct login *login)
{
    struct node *n = c->node;
    if (c->login) {
        timer_cancel(&n->timers, &c->login->timer);
        list_remove(&c->login->link);
        mem_free(c->login);
        c->login = NULL;
    }
    if (!login || !login->ends_ms) return;
    int64_t left_ms = login->ends_ms > n->wall_ms ? login->ends_ms - n->wall_ms : 0;
    if (left_ms > LIFETIME_MS_MAX) left_ms = LIFETIME_MS_MAX;
    struct client_login *l = c->login = mem_alloc(sizeof *l);
    *l = (struct client_login){
        c, {on_timer}, .ends_at = n->now + (uint64_t)left_ms * MS, .login = *login};
    l->winds_down_at = l->ends_at - u64_min((l->ends_at - n->now) / 10, WIND_DOWN_NS_MAX);
    list_init(&l->link);
    timer_set(&n->timers, &l->timer, l->winds_down_at);
}

/* Returns true if the waiting command, which ends at `end`, is an AUTH that renews the login. */
static bool renew(struct client *c, const struct cmd_args *args, uint64_t end)
{
    if (!bytes_equal_nocase(args->v[0], "auth") || args->count < 2 || args->count > 3) return false;
    struct login_attempt a = {c->conn, args->count == 3 ? args->v[1] : BYTES("default"),
                              args->v[args->count - 1], .is_logged_in = true};
    if (!login_offer(c->node, &a) || a.user != c->user) {
        c->login->was_searched &= !a.must_wait;
        return false;
    }
    login_set(c, &a.login);
    if (c->login) c->login->renewed_end = end;
    audit_event(c->node, c, "auth", NULL, 0);
    return c->login;
}

/* The search stops at any other command that may change the connection's user. */
void login_search_input(struct client *c, struct bytes in)
{
    struct client_login *l = c->login;
    /* If the timer is late, the time at which the input has arrived is unknown. */
    if (!l->is_marked) mark_ended(l, c->in_bytes);
    if (l->was_searched) return;
    l->was_searched = true;
    struct resp_args parser = {0};
    size_t at = l->renewed_end > c->in_bytes ? (size_t)(l->renewed_end - c->in_bytes) : 0;
    size_t end = in.size < at + SEARCH_BYTES_MAX ? in.size : at + SEARCH_BYTES_MAX;
    for (int attempts = 0; at < end && attempts < SEARCH_ATTEMPTS_MAX; resp_reset(&parser)) {
        int64_t size = resp_parse(&parser, bytes_of(in.data + at, end - at));
        if (size <= 0) break;
        at += (size_t)size;
        struct cmd_args args = {parser.v, parser.count};
        const struct command *cmd = args.count ? command_find(&args, NULL) : NULL;
        if (!cmd || !(cmd->flags & CMD_NOAUTH)) continue;
        if (!renew(c, &args, c->in_bytes + at)) break;
        attempts++;
    }
    slice_measure(c->node);
    resp_args_deinit(&parser);
}
