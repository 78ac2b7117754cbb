/* The SHA-1 digest by which Redis names a script. */
#include "base/assert.h"
#include "redis/command/script.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>

/* Fetched once for the life of the process, because libcrypto would otherwise search its providers
 * for every digest. */
static EVP_MD *sha1;

static void fetch_sha1(void)
{
    sha1 = EVP_MD_fetch(NULL, "SHA1", NULL);
}

void script_sha1_hex(struct bytes s, char out[SHA1_HEX])
{
    static CRYPTO_ONCE fetched = CRYPTO_ONCE_STATIC_INIT;
    uint8_t digest[SHA1_HEX / 2];
    bool ok = CRYPTO_THREAD_run_once(&fetched, fetch_sha1) && sha1 &&
              EVP_Digest(s.data, s.size, digest, NULL, sha1, NULL);
    ASSERT(ok);
    for (size_t i = 0; i < sizeof digest; i++) {
        out[2 * i] = "0123456789abcdef"[digest[i] / 16];
        out[2 * i + 1] = "0123456789abcdef"[digest[i] % 16];
    }
}
