#include "crypto/keyring.h"
#include "node/report/encryption_status.h"
#include "sim/standby.h"
#include "store/wal.h"

enum plan { PLAN_ALWAYS, PLAN_AT_RESTART, PLANS_AND_OFF = 4 };

/* The choices do not use the shared generator, so that they do not change the other runs. */
static enum plan plan_of(const struct sim *s)
{
    if (s->standby) return s->standby->encrypted ? PLAN_ALWAYS : PLANS_AND_OFF;
    return (enum plan)(hash_mix(s->options.seed ^ 0x6372797074) % PLANS_AND_OFF);
}

static void fill_random(void *ctx, void *out, size_t size)
{
    for (size_t i = 0; i < size; i++) ((uint8_t *)out)[i] = (uint8_t)prng_u64(ctx);
}

void member_encryption_init(struct member *m)
{
    prng_init(&m->encryption.random, hash_mix(m->s->options.seed) + m->host);
    m->encryption.master_key_count = plan_of(m->s) == PLAN_ALWAYS;
}

/* Adding the first master key turns encryption on, and adding a further one rotates it. */
static void maybe_add_master_key(struct member *m)
{
    struct member_encryption *e = &m->encryption;
    if (plan_of(m->s) > PLAN_AT_RESTART || m->start_count == 1 || m->s->standby) return;
    /* A seed restarts to take its id. Catching up with its key would be a fault for the others. */
    if (m->s->fault_free && !m->has_participated) return;
    if (m->s->backup && m->s->faults_ended) return; /* see member_encryption_catch_up */
    if (e->master_key_count == SIM_MASTER_KEYS_MAX || prng_below(&e->random, 2)) return;
    if (e->master_key_count++)
        SIM_COUNT(m->s, key_rotations);
    else
        SIM_COUNT(m->s, encryption_turned_on);
}

struct master_keys *sim_master_keys(uint32_t count, struct prng *random)
{
    char error[200];
    SCOPED_BUF text = {0};
    for (uint32_t i = count; i > 0; i--) buf_printf(&text, "%064x\n", i);
    struct master_keys *masters = master_keys_parse(
        buf_bytes(&text), (struct crypto_random){fill_random, random}, error, sizeof error);
    ASSERT(masters);
    return masters;
}

bool member_encryption_catch_up(struct member *m)
{
    uint32_t before = m->encryption.master_key_count;
    for (uint32_t i = 0; i < m->s->nodes; i++)
        if (m->s->member[i].encryption.master_key_count > m->encryption.master_key_count)
            m->encryption.master_key_count = m->s->member[i].encryption.master_key_count;
    return m->encryption.master_key_count > before;
}

bool member_encryption_open(struct member *m, char *error, size_t error_size)
{
    struct member_encryption *e = &m->encryption;
    maybe_add_master_key(m);
    if (!e->master_key_count) return true;
    SIM_COUNT(m->s, encrypted_starts);
    struct master_keys *masters = sim_master_keys(e->master_key_count, &e->random);
    return wal_load_keyring(world_io(m->s->w, m->host), masters, &m->config.keyring, error,
                            error_size) &&
           keyring_save(m->config.keyring, error, error_size);
}

void member_encryption_close(struct member *m)
{
    keyring_free(m->config.keyring);
    m->config.keyring = NULL;
}

bool member_encryption_is_complete(const struct member *m)
{
    return !m->config.keyring || encryption_status(m->node).encrypted_ppm == 1000000;
}
