#include "node/core/traffic.h"

#include <string.h>

static void keep_key(struct traffic_key *to, uint8_t db, struct bytes key, uint16_t slot)
{
    to->slot = slot;
    to->db = db;
    to->size = (uint8_t)(key.size < sizeof to->name ? key.size : sizeof to->name);
    if (to->size) memcpy(to->name, key.data, to->size);
}

static void keep_pair(struct traffic *t, const struct traffic_key *first, uint8_t db,
                      struct bytes key, uint16_t slot)
{
    if (slot == first->slot) return;
    t->pair[0] = *first;
    keep_key(&t->pair[1], db, key, slot);
}

void traffic_note_key(struct traffic *t, uint64_t client, bool continues, uint8_t db,
                      struct bytes key, uint16_t slot)
{
    if (continues && client == t->client) return keep_pair(t, &t->first, db, key, slot);
    t->client = client;
    keep_key(&t->first, db, key, slot);
}

void traffic_note_script_key(struct traffic *t, bool continues, uint8_t db, struct bytes key,
                             uint16_t slot)
{
    if (continues) return keep_pair(t, &t->script_first, db, key, slot);
    keep_key(&t->script_first, db, key, slot);
}
