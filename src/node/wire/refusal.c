#include "node/wire/refusal.h"
#include "node/wire/wire.h"

static const char *const prefixes[REFUSAL_CODES] = {
    [REFUSAL_OTHER] = "",
    [REFUSAL_REMOVED] = "REMOVED ",
    [REFUSAL_REPLACED] = "REMOVED ",
    [REFUSAL_ROLLED_BACK] = "PAST ",
    [REFUSAL_DISPENSABLE] = "SPARED ",
    [REFUSAL_INVALID] = "ERR ",
    [REFUSAL_CLUSTER_FULL] = "FULL ",
    [REFUSAL_ADDRESS_IN_USE] = "INUSE ",
    [REFUSAL_UNREACHED] = "UNREACHED ",
};

const char *refusal_prefix(enum refusal_code code)
{
    return prefixes[code];
}

void refusal_put(struct buf *out, enum refusal_code code, const char *text)
{
    size_t begun = wire_begin(out, WIRE_REFUSE);
    buf_printf(out, "%s%s", prefixes[code], text);
    buf_u8(out, 0);
    buf_u8(out, (uint8_t)code);
    wire_end(out, begun);
}

static struct refusal with_text(enum refusal_code code, struct bytes text)
{
    struct refusal r = {code};
    size_t skip = bytes_starts_with(text, prefixes[code]) ? strlen(prefixes[code]) : 0;
    size_t size = text.size - skip < sizeof r.text ? text.size - skip : sizeof r.text - 1;
    if (size) memcpy(r.text, text.data + skip, size);
    return r;
}

struct refusal refusal_of_error(struct bytes error)
{
    for (enum refusal_code code = REFUSAL_OTHER + 1; code < REFUSAL_CODES; code++)
        if (bytes_starts_with(error, prefixes[code])) return with_text(code, error);
    return with_text(REFUSAL_OTHER, error);
}

struct refusal refusal_get(struct bytes payload)
{
    const uint8_t *nul = payload.size ? memchr(payload.data, 0, payload.size) : NULL;
    if (!nul || nul + 1 == payload.data + payload.size) return with_text(REFUSAL_OTHER, payload);
    return with_text(nul[1] < REFUSAL_CODES ? nul[1] : REFUSAL_OTHER, payload);
}
