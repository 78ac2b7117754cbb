/* The credentials of an S3 store, from the first of these sources that the environment names:
 *
 *   SYNOD_S3_CREDENTIAL_COMMAND   prints them as the JSON of AWS's credential_process setting
 *   AWS_ACCESS_KEY_ID             fixed keys
 *   AWS_WEB_IDENTITY_TOKEN_FILE   a token, which STS exchanges (AssumeRoleWithWebIdentity)
 *
 * Credentials are fetched by the first request that needs them, and again after half of their
 * lifetime. If that fails, the old ones are used until they expire. No error quotes a secret.
 *
 * Thread-safe, except for s3_credentials_new and s3_credentials_free. */
#ifndef SYNOD_OBJECT_STORE_S3_CREDENTIALS_H
#define SYNOD_OBJECT_STORE_S3_CREDENTIALS_H

#include "object_store/http_client.h"

struct s3_credentials;

struct s3_keys {
    char access_key[1024], secret_key[1024];
    char session_token[16384]; /* "" if there is none */
    uint64_t serial;           /* changes with each fetch */
};

/* The pointers must outlive the credentials. */
struct s3_credentials_options {
    const char *sts_url;
    uint32_t command_timeout_ms;
    const atomic_bool *cancelled; /* ends a fetch when it becomes true */
    const char *profile;          /* as in struct target_options; read only at first */
};

/* Returns the value of an environment variable, or else that of `fallback_name`, or NULL. An empty
 * value counts as none. `profile` and `fallback_name` may be NULL. */
const char *s3_variable(const char *profile, const char *name, const char *fallback_name);

/* Reads the environment, but fetches nothing. Returns NULL with *error set if it names no source,
 * or has invalid keys. */
struct s3_credentials *s3_credentials_new(const struct s3_credentials_options *options,
                                          struct object_error *error);
void s3_credentials_free(struct s3_credentials *c); /* NULL is allowed */

/* Copies the current keys to *keys, and returns HTTP_REPLIED. May block to fetch them through
 * `http`. Otherwise returns HTTP_CANCELLED, or HTTP_TRANSIENT or HTTP_PERMANENT with *error set. A
 * failed fetch is not repeated for at least a second. */
enum http_outcome s3_credentials_get(struct s3_credentials *c, struct http_client *http,
                                     struct s3_keys *keys, struct object_error *error);

/* Call when the server does not accept `keys`, for example because they were revoked. Returns true
 * if s3_credentials_get may now give other keys. */
bool s3_credentials_reject(struct s3_credentials *c, const struct s3_keys *keys);

/* Returns the remedy for rejected keys, or NULL if they are fixed. */
const char *s3_credentials_remedy(const struct s3_credentials *c);

#endif
