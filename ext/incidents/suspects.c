#include "ext/incidents/suspects.h"
#include "base/hash.h"

uint64_t suspects_source(const struct client *c)
{
    const char *peer = c->conn->peer, *port = strrchr(peer, ':');
    uint64_t hash = hash64(bytes_of(peer, port ? (size_t)(port - peer) : 0), c->user->id);
    return hash64(buf_bytes(&c->labels.lib_name), hash);
}

uint64_t suspects_application(const struct client *c)
{
    return hash64(buf_bytes(&c->labels.name), suspects_source(c));
}

static uint64_t less(uint64_t value, uint64_t amount)
{
    return value > amount ? value - amount : 0;
}

/* Returns the subject's entry. Making room for it reduces *weight, and returns NULL if none is
 * left. */
static struct suspect *entry_of(struct suspects *t, uint64_t subject, uint64_t *weight)
{
    struct suspect *least = t->suspect;
    SUSPECT_FOR_EACH (t, s) {
        if (s->subject == subject) return s;
        if (s->weight < least->weight || (s->weight == least->weight && s->streak < least->streak))
            least = s;
    }
    uint64_t cost = least->weight < *weight ? least->weight : *weight;
    SUSPECT_FOR_EACH (t, s) s->weight -= cost;
    *weight -= cost;
    if (!*weight) return NULL;
    least->subject = subject;
    least->votes = least->streak = 0;
    return least;
}

void suspects_add(struct suspects *t, uint64_t subject, uint64_t weight, const struct client *c,
                  const struct command *cmd, struct bytes key)
{
    struct suspect *s = entry_of(t, subject, &weight);
    if (!s) return;
    uint64_t voter = suspects_application(c), votes = s->votes;
    s->weight += weight;
    s->votes = voter == s->winner ? votes + weight : less(votes, weight);
    if (s->votes && votes) return;
    s->winner = voter;
    s->votes = less(weight, votes);
    s->command = cmd;
    incident_client_set(&s->client, c);
    incident_key_set(&s->key, c->node, c->db, key);
}

void suspects_decay(struct suspects *t, unsigned halvings)
{
    SUSPECT_FOR_EACH (t, s) s->weight >>= halvings, s->votes >>= halvings;
}

struct incident_evidence suspects_evidence(const struct suspect *s, enum incident_kind kind,
                                           enum incident_level level)
{
    return (struct incident_evidence){kind, level, .weight = s->weight, .client = s->client,
                                      .key = s->key};
}
