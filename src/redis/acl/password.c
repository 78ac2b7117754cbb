#include "redis/acl/password.h"
#include "base/input.h"
#include "redis/acl/user.h"

#include <openssl/sha.h>

void password_hash(struct bytes password, struct buf *out)
{
    uint8_t sum[SHA256_DIGEST_LENGTH];
    (void)SHA256(password.data, password.size, sum);
    for (size_t i = 0; i < sizeof sum; i++) buf_printf(out, "%02x", sum[i]);
}

bool password_is_in_rule(struct bytes rule)
{
    return bytes_starts_with(rule, ">") || bytes_starts_with(rule, "<");
}

bool password_is_placeholder(struct bytes rule)
{
    if (!bytes_starts_with(rule, ">")) return false;
    struct bytes password = bytes_of(rule.data + 1, rule.size - 1);
    return !password.size || bytes_glob(BYTES("[\"'][\"']"), password, false) ||
           input_is_variable(password);
}

void password_hash_rule(struct bytes rule, struct buf *out)
{
    buf_u8(out, ' ');
    if (!password_is_in_rule(rule)) return buf_append_bytes(out, rule);
    buf_u8(out, rule.data[0] == '>' ? '#' : '!');
    password_hash(bytes_of(rule.data + 1, rule.size - 1), out);
}

void password_hash_file(struct bytes file, struct buf *text)
{
    const uint8_t *at = file.data;
    for (struct bytes rest = file, word; user_next_word(&rest, &word); at = rest.data) {
        buf_append(text, at, (size_t)(word.data - at));
        if (password_is_placeholder(word))
            buf_append_bytes(text, word); /* users_load rejects it */
        else
            password_hash_rule(word, text);
    }
}
