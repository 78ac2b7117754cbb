#include "crypto/master_keys.h"

#include "base/mem.h"

#include <ctype.h>
#include <openssl/evp.h>
#include <pthread.h>
#include <stdio.h>

#define ID_BYTES     8
#define HEAD_BYTES   32 /* of a wrapped key: the id and the salt */
#define HEX_CHARS    64
#define BASE64_CHARS 44
_Static_assert(HEAD_BYTES + CRYPTO_KEY_BYTES + AEAD_TAG_BYTES == sizeof(struct wrapped_key),
               "the on-disk layout must not change");

struct master_key {
    uint64_t id;
    struct crypto_key key;
};

struct key_list {
    uint32_t count;
    struct master_key item[MASTER_KEYS_MAX];
};

struct master_keys {
    pthread_mutex_t mutex; /* protects `list` */
    struct key_list *list;
    struct crypto_random random;
};

/* ---- parsing ---- */

static bool decode_hex(struct bytes text, struct crypto_key *key)
{
    if (text.size != HEX_CHARS) return false;
    for (size_t i = 0; i < CRYPTO_KEY_BYTES; i += 8) {
        uint64_t word;
        if (!bytes_to_hex64(bytes_of(text.data + 2 * i, 16), &word)) return false;
        be64_put(key->bytes + i, word);
    }
    return true;
}

static bool decode_base64(struct bytes text, struct crypto_key *key)
{
    uint8_t padded[CRYPTO_KEY_BYTES + 1];
    if (text.size != BASE64_CHARS || memchr(text.data, '=', text.size) != text.data + text.size - 1)
        return false;
    bool valid = EVP_DecodeBlock(padded, text.data, BASE64_CHARS) == sizeof padded;
    if (valid) memcpy(key->bytes, padded, CRYPTO_KEY_BYTES);
    crypto_erase(padded, sizeof padded);
    return valid;
}

/* Removes the first line from *text, and returns it without surrounding white space. */
static struct bytes take_line(struct bytes *text)
{
    const uint8_t *newline = memchr(text->data, '\n', text->size);
    struct bytes line = {text->data, newline ? (size_t)(newline - text->data) + 1 : text->size};
    *text = bytes_of(text->data + line.size, text->size - line.size);
    while (line.size && isspace(line.data[0])) line.data++, line.size--;
    while (line.size && isspace(line.data[line.size - 1])) line.size--;
    return line;
}

static uint64_t id_of(const struct crypto_key *key)
{
    struct crypto_key digest;
    crypto_derive(key, "master key id", (struct bytes){0}, &digest);
    return be64_get(digest.bytes);
}

static bool parse_list(struct bytes text, struct key_list *list, char *error, size_t error_size)
{
    for (unsigned number = 1; text.size; number++) {
        struct bytes line = take_line(&text);
        if (!line.size || line.data[0] == '#') continue;
        if (list->count == MASTER_KEYS_MAX) {
            snprintf(error, error_size, "there are more than %d keys; remove the oldest ones",
                     MASTER_KEYS_MAX);
            return false;
        }
        struct master_key *k = &list->item[list->count++];
        if (!decode_hex(line, &k->key) && !decode_base64(line, &k->key)) {
            snprintf(error, error_size,
                     "line %u is not a key of 256 bits in hexadecimal or base64; create one with "
                     "`synod key generate`",
                     number);
            return false;
        }
        k->id = id_of(&k->key);
    }
    if (!list->count)
        snprintf(error, error_size, "there is no key; create one with `synod key generate`");
    return list->count > 0;
}

struct master_keys *master_keys_parse(struct bytes text, struct crypto_random random, char *error,
                                      size_t error_size)
{
    struct master_keys *m = mem_zalloc(sizeof *m);
    pthread_mutex_init(&m->mutex, NULL);
    m->list = mem_zalloc(sizeof *m->list);
    m->random = random;
    if (parse_list(text, m->list, error, error_size)) return m;
    master_keys_free(m);
    return NULL;
}

void master_keys_free(struct master_keys *m)
{
    if (!m) return;
    crypto_erase(m->list, sizeof *m->list);
    mem_free(m->list);
    pthread_mutex_destroy(&m->mutex);
    mem_free(m);
}

/* ---- using the keys ---- */

void master_keys_swap(struct master_keys *m, struct master_keys *other)
{
    pthread_mutex_lock(&m->mutex);
    struct key_list *old = m->list;
    m->list = other->list;
    other->list = old;
    pthread_mutex_unlock(&m->mutex);
}

/* Copies the key with the id *id, or the current key if `id` is NULL. */
static bool copy_key(struct master_keys *m, const uint64_t *id, struct master_key *out)
{
    bool found = false;
    pthread_mutex_lock(&m->mutex);
    for (uint32_t i = 0; i < m->list->count && !found; i++) {
        found = !id || m->list->item[i].id == *id;
        if (found) *out = m->list->item[i];
    }
    pthread_mutex_unlock(&m->mutex);
    return found;
}

bool master_keys_id_at(struct master_keys *m, uint32_t index, uint64_t *id)
{
    pthread_mutex_lock(&m->mutex);
    bool found = index < m->list->count;
    if (found) *id = m->list->item[index].id;
    pthread_mutex_unlock(&m->mutex);
    return found;
}

uint64_t master_keys_current_id(struct master_keys *m)
{
    uint64_t id = 0;
    (void)master_keys_id_at(m, 0, &id);
    return id;
}

bool master_keys_contain(struct master_keys *m, uint64_t id)
{
    struct master_key master;
    bool found = copy_key(m, &id, &master);
    crypto_erase(&master, sizeof master);
    return found;
}

void master_keys_random(struct master_keys *m, void *out, size_t size)
{
    m->random.fill(m->random.ctx, out, size);
}

void master_keys_new_key(struct master_keys *m, const char *purpose, struct crypto_key *key,
                         struct wrapped_key *wrapped)
{
    struct master_key master = {0};
    struct crypto_key wrapping;
    (void)copy_key(m, NULL, &master);
    master_keys_random(m, key, sizeof *key);
    be64_put(wrapped->bytes, master.id);
    master_keys_random(m, wrapped->bytes + ID_BYTES, HEAD_BYTES - ID_BYTES);
    crypto_derive(&master.key, "key wrapping", bytes_of(wrapped->bytes, HEAD_BYTES), &wrapping);
    aead_seal_single(&wrapping, bytes_str(purpose), bytes_of(key, sizeof *key),
                     wrapped->bytes + HEAD_BYTES);
    crypto_erase(&master, sizeof master);
    crypto_erase(&wrapping, sizeof wrapping);
}

enum unwrap_result master_keys_unwrap(struct master_keys *m, const char *purpose,
                                      const struct wrapped_key *wrapped, struct crypto_key *key)
{
    struct master_key master;
    struct crypto_key wrapping;
    uint64_t id = wrapped_key_master_id(wrapped);
    if (!m || !copy_key(m, &id, &master)) return UNWRAP_UNKNOWN_MASTER_KEY;
    crypto_derive(&master.key, "key wrapping", bytes_of(wrapped->bytes, HEAD_BYTES), &wrapping);
    struct bytes sealed = {wrapped->bytes + HEAD_BYTES, sizeof wrapped->bytes - HEAD_BYTES};
    bool authentic = aead_open_single(&wrapping, bytes_str(purpose), sealed, key->bytes);
    crypto_erase(&master, sizeof master);
    crypto_erase(&wrapping, sizeof wrapping);
    return authentic ? UNWRAP_OK : UNWRAP_DAMAGED;
}

bool master_keys_mac(struct master_keys *m, uint64_t id, const char *purpose, struct bytes hash,
                     struct crypto_key *mac)
{
    struct master_key master;
    if (!m || !copy_key(m, &id, &master)) return false;
    crypto_derive(&master.key, purpose, hash, mac);
    crypto_erase(&master, sizeof master);
    return true;
}
