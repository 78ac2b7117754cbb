/* The sessions of the web console (console.h). They exist only in the memory of one node. */
#include "ext/console/console.h"
#include "base/mem.h"
#include "base/rate_limit.h"

#include <openssl/crypto.h>
#include <openssl/rand.h>
#include <openssl/sha.h>
#include <stdio.h>

#define SESSIONS_MAX      128
#define USER_SESSIONS_MAX 32 /* so that one user cannot end the sessions of all others */
#define SESSION_IDLE_NS   (3600 * 1000 * MS)
#define SESSION_LIFE_NS   (12 * SESSION_IDLE_NS) /* because an open console is never idle */
#define POLLS_PER_S       50                     /* an open page sends up to eight */

struct session {
    char token[CONSOLE_TOKEN_SIZE + 1];
    uint32_t user_id;
    bool implicit;
    uint8_t passwords[SHA256_DIGEST_LENGTH]; /* a digest of the user's passwords at the login */
    struct login login;
    uint64_t began_at;
    uint64_t expires_at; /* 0 if the entry is free */
};

struct console_sessions {
    struct session item[SESSIONS_MAX];
    struct rate_limit polls;
};

/* Returns NULL before the first login. */
static struct console_sessions *sessions_of(const struct node *n)
{
    return n->feature[FEATURE_CONSOLE];
}

static void digest_passwords(const struct user *u, uint8_t out[SHA256_DIGEST_LENGTH])
{
    (void)SHA256(u->hashes.data, u->hashes.size, out);
    out[0] ^= u->nopass;
}

/* Returns the entry for a new session: the least recently used one, of this user if the user has
 * too many. */
static struct session *entry_for(struct node *n, uint32_t user_id)
{
    struct session *all = sessions_of(n)->item, *oldest = all, *own = NULL;
    int count = 0;
    for (struct session *s = all; s < all + SESSIONS_MAX; s++) {
        if (s->expires_at < oldest->expires_at) oldest = s;
        if (s->user_id != user_id || s->expires_at <= n->now) continue;
        count++;
        if (!own || s->expires_at < own->expires_at) own = s;
    }
    return count >= USER_SESSIONS_MAX ? own : oldest;
}

const char *console_session_begin(struct node *n, const struct user *u, bool implicit)
{
    uint8_t secret[CONSOLE_TOKEN_SIZE / 2];
    if (RAND_bytes(secret, sizeof secret) != 1) return NULL;
    if (!sessions_of(n)) n->feature[FEATURE_CONSOLE] = mem_zalloc(sizeof(struct console_sessions));
    struct session *s = entry_for(n, u->id);
    *s = (struct session){.user_id = u->id,
                          .implicit = implicit,
                          .began_at = n->now,
                          .expires_at = n->now + SESSION_IDLE_NS};
    for (size_t i = 0; i < sizeof secret; i++) snprintf(s->token + 2 * i, 3, "%02x", secret[i]);
    digest_passwords(u, s->passwords);
    return s->token;
}

static struct session *find(struct node *n, struct bytes token)
{
    for (int i = 0; sessions_of(n) && token.size == CONSOLE_TOKEN_SIZE && i < SESSIONS_MAX; i++) {
        struct session *s = &sessions_of(n)->item[i];
        if (s->expires_at > n->now && !CRYPTO_memcmp(s->token, token.data, token.size)) return s;
    }
    return NULL;
}

struct login *console_session_login(struct node *n, struct bytes token)
{
    return &find(n, token)->login;
}

struct user *console_session_user(struct node *n, const struct io_conn *conn, struct bytes token)
{
    uint8_t passwords[SHA256_DIGEST_LENGTH];
    struct session *s = find(n, token);
    if (!s) return NULL;
    struct user *rescue = &n->access.rescue_user;
    struct user *u =
        s->user_id == rescue->id ? rescue : map_get(&n->access.users->by_id, s->user_id);
    if (u) digest_passwords(u, passwords);
    if (!u || !u->on || n->now >= s->began_at + SESSION_LIFE_NS ||
        (s->login.ends_ms && n->wall_ms >= s->login.ends_ms) ||
        memcmp(passwords, s->passwords, sizeof passwords) != 0) {
        *s = (struct session){0};
        return NULL;
    }
    if (s->implicit && u != auth_implicit_user(n, conn)) return NULL;
    s->expires_at = n->now + SESSION_IDLE_NS;
    return u;
}

void console_session_end(struct node *n, struct bytes token)
{
    struct session *s = find(n, token);
    if (s) *s = (struct session){0};
}

void console_sessions_free(struct node *n)
{
    mem_free(sessions_of(n));
}

bool console_sessions_admit_poll(struct node *n)
{
    return rate_limit_admit(&sessions_of(n)->polls, n->now, 1000 * MS / POLLS_PER_S, POLLS_PER_S);
}
