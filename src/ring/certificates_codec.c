#include "ring/certificates.h"

#define NAME_SIZE (sizeof PARAMETER_KEY_PREFIX + CERTIFICATE_ID_CHARS)

bool certificate_parse(struct parameter p, struct certificate *out)
{
    if (p.name.size != NAME_SIZE - 1 || !bytes_starts_with(p.name, PARAMETER_KEY_PREFIX))
        return false;
    struct reader r = reader_of(p.value);
    *out = (struct certificate){0};
    memcpy(out->key_id, p.name.data + strlen(PARAMETER_KEY_PREFIX), CERTIFICATE_ID_CHARS);
    out->state = reader_bounded(&r, CERTIFICATE_REVOKED);
    out->disk = reader_u64(&r);
    out->expiry_s = (int64_t)reader_bounded(&r, INT64_MAX);
    return !r.bad;
}

bool certificates_next(struct reader *list, struct certificate *out)
{
    for (struct parameter p; parameters_next(list, &p);)
        if (certificate_parse(p, out)) return true;
    return false;
}

bool certificates_find(struct bytes list, const char *key_id, struct certificate *out)
{
    for (struct reader r = reader_of(list); certificates_next(&r, out);)
        if (strcmp(out->key_id, key_id) == 0) return true;
    return false;
}

void certificates_append(struct buf *list, const struct certificate *c)
{
    char name[NAME_SIZE] = PARAMETER_KEY_PREFIX;
    SCOPED_BUF value = {0};
    memcpy(name + strlen(PARAMETER_KEY_PREFIX), c->key_id, CERTIFICATE_ID_CHARS);
    buf_varint(&value, c->state);
    buf_u64(&value, c->disk);
    buf_varint(&value, (uint64_t)c->expiry_s);
    parameters_append(list, bytes_str(name), buf_bytes(&value));
}
