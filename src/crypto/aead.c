#include "crypto/aead.h"

#include "base/assert.h"
#include "base/mem.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>

#define UPDATE_BYTES_MAX (1u << 30) /* OpenSSL takes sizes as int. */

struct aead {
    EVP_CIPHER_CTX *cipher;
};

/* With valid arguments, OpenSSL fails only if it runs out of memory or lacks the algorithm. */
static void require(int openssl_result)
{
    ASSERT(openssl_result == 1);
}

void crypto_derive(const struct crypto_key *parent, const char *purpose, struct bytes salt,
                   struct crypto_key *out)
{
    uint8_t info[202];
    size_t size = strlen(purpose) + 1; /* The NUL separates the purpose from the salt. */
    ASSERT(size + salt.size < sizeof info);
    memcpy(info, purpose, size);
    if (salt.size) memcpy(info + size, salt.data, salt.size);
    size += salt.size;
    info[size++] = 1; /* The number of HKDF's first output block. */
    require(HMAC(EVP_sha256(), parent->bytes, CRYPTO_KEY_BYTES, info, size, out->bytes, NULL) !=
            NULL);
}

void crypto_erase(void *secret, size_t size)
{
    if (size) OPENSSL_cleanse(secret, size);
}

struct aead *aead_new(const struct crypto_key *key)
{
    struct aead *a = mem_alloc(sizeof *a);
    a->cipher = EVP_CIPHER_CTX_new();
    require(a->cipher != NULL);
    require(EVP_CipherInit_ex(a->cipher, EVP_aes_256_gcm(), NULL, key->bytes, NULL, 1));
    return a;
}

void aead_free(struct aead *a)
{
    if (!a) return;
    EVP_CIPHER_CTX_free(a->cipher);
    mem_free(a);
}

/* Passes `in` through the cipher. If `out` is NULL, the bytes are only authenticated. */
static void update(struct aead *a, struct bytes in, uint8_t *out)
{
    for (size_t at = 0; at < in.size; at += UPDATE_BYTES_MAX) {
        size_t size = in.size - at < UPDATE_BYTES_MAX ? in.size - at : UPDATE_BYTES_MAX;
        int written;
        require(
            EVP_CipherUpdate(a->cipher, out ? out + at : NULL, &written, in.data + at, (int)size));
    }
}

static void begin(struct aead *a, struct aead_nonce nonce, struct bytes associated, bool encrypt)
{
    uint8_t iv[12];
    be64_put(iv, nonce.high);
    be16_put(iv + 8, (uint16_t)(nonce.low >> 16));
    be16_put(iv + 10, (uint16_t)nonce.low);
    require(EVP_CipherInit_ex(a->cipher, NULL, NULL, NULL, iv, encrypt));
    update(a, associated, NULL);
}

void aead_seal(struct aead *a, struct aead_nonce nonce, struct bytes associated, struct bytes plain,
               uint8_t *out)
{
    uint8_t *tag = out + plain.size;
    int written;
    begin(a, nonce, associated, true);
    update(a, plain, out);
    require(EVP_CipherFinal_ex(a->cipher, tag, &written));
    require(EVP_CIPHER_CTX_ctrl(a->cipher, EVP_CTRL_AEAD_GET_TAG, AEAD_TAG_BYTES, tag));
}

bool aead_open(struct aead *a, struct aead_nonce nonce, struct bytes associated,
               struct bytes sealed, uint8_t *out)
{
    uint8_t tag[AEAD_TAG_BYTES];
    int written;
    if (sealed.size < sizeof tag) return false;
    size_t size = sealed.size - sizeof tag;
    memcpy(tag, sealed.data + size, sizeof tag);
    begin(a, nonce, associated, false);
    update(a, bytes_of(sealed.data, size), out);
    require(EVP_CIPHER_CTX_ctrl(a->cipher, EVP_CTRL_AEAD_SET_TAG, sizeof tag, tag));
    if (EVP_CipherFinal_ex(a->cipher, tag, &written) == 1) return true;
    crypto_erase(out, size);
    return false;
}

void aead_seal_single(const struct crypto_key *key, struct bytes associated, struct bytes plain,
                      uint8_t *out)
{
    struct aead *a = aead_new(key);
    aead_seal(a, (struct aead_nonce){0}, associated, plain, out);
    aead_free(a);
}

bool aead_open_single(const struct crypto_key *key, struct bytes associated, struct bytes sealed,
                      uint8_t *out)
{
    struct aead *a = aead_new(key);
    bool authentic = aead_open(a, (struct aead_nonce){0}, associated, sealed, out);
    aead_free(a);
    return authentic;
}
