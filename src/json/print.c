/* Prints values as JSON text. Only quotes, backslashes and control characters are escaped. */
#include "json/form.h"

#define NODE_NS         25
#define CHARGE_EVERY_NS 20000

struct printer {
    struct buf *out; /* NULL if the text is only measured */
    size_t size;
    struct jv_layout layout;
    const struct jv_meter *meter;
    uint64_t ns; /* the time that has not been charged yet */
};

static bool spend(struct printer *p, uint64_t ns)
{
    if ((p->ns += ns) <= CHARGE_EVERY_NS) return true;
    ns = p->ns;
    p->ns = 0;
    return jv_charge(p->meter, ns, 0);
}

static bool put(struct printer *p, struct bytes text)
{
    if (!spend(p, 5 + text.size)) return false;
    p->size += text.size;
    if (!p->out) return true;
    if (!jv_reserve(p->out, text.size, p->meter)) return false;
    buf_append_bytes(p->out, text);
    return true;
}

static bool put_escape(struct printer *p, uint8_t c)
{
    static const char meanings[] = "\"\\\b\f\n\r\t", letters[] = "\"\\bfnrt";
    const char *meaning = c ? strchr(meanings, c) : NULL;
    char text[] = {'\\',
                   meaning ? letters[meaning - meanings] : 'u',
                   '0',
                   '0',
                   (char)('0' + (c >> 4)),
                   "0123456789abcdef"[c & 15]};
    return put(p, bytes_of(text, meaning ? 2 : sizeof text));
}

static bool print_string(struct printer *p, struct bytes text)
{
    size_t from = 0;
    if (!spend(p, text.size) || !put(p, BYTES("\""))) return false;
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i];
        if (c >= ' ' && c != '"' && c != '\\') continue;
        if (!put(p, bytes_of(text.data + from, i - from)) || !put_escape(p, c)) return false;
        from = i + 1;
    }
    return put(p, bytes_of(text.data + from, text.size - from)) && put(p, BYTES("\""));
}

static bool print_integer(struct printer *p, __int128 number)
{
    char text[NUMBER_TEXT_MAX], *end = text + sizeof text, *at = end;
    uint64_t magnitude = (uint64_t)(number < 0 ? -number : number);
    do *--at = (char)('0' + magnitude % 10);
    while (magnitude /= 10);
    if (number < 0) *--at = '-';
    return put(p, bytes_of(at, (size_t)(end - at)));
}

static bool new_line(struct printer *p, uint32_t depth)
{
    bool ok = !p->layout.newline.size || put(p, p->layout.newline);
    while (ok && p->layout.indent.size && depth--) ok = put(p, p->layout.indent);
    return ok;
}

static bool print_value(struct printer *p, struct bytes value, uint32_t depth);

static bool print_container(struct printer *p, struct bytes value, uint32_t depth)
{
    bool object = jv_type_of(value) == JV_OBJECT, ok = put(p, object ? BYTES("{") : BYTES("["));
    uint32_t count = jv_count(value);
    for (uint32_t i = 0; ok && i < count; i++) {
        ok = (i == 0 || put(p, BYTES(","))) && new_line(p, depth + 1);
        if (ok && object)
            ok = print_string(p, jv_name_at(value, i)) && put(p, BYTES(":")) &&
                 put(p, p->layout.space);
        ok = ok && print_value(p, jv_at(value, i), depth + 1);
    }
    return ok && (!count || new_line(p, depth)) && put(p, object ? BYTES("}") : BYTES("]"));
}

static bool print_value(struct printer *p, struct bytes value, uint32_t depth)
{
    char text[NUMBER_TEXT_MAX];
    p->ns += NODE_NS;
    switch (jv_type_of(value)) {
    case JV_NULL: return put(p, BYTES("null"));
    case JV_FALSE: return put(p, BYTES("false"));
    case JV_TRUE: return put(p, BYTES("true"));
    case JV_INTEGER: return print_integer(p, jv_integer(value));
    case JV_DOUBLE: return put(p, bytes_of(text, number_format(text, jv_number(value), &p->ns)));
    case JV_STRING: return print_string(p, jv_string(value));
    default: return print_container(p, value, depth);
    }
}

bool jv_print_metered(struct bytes value, const struct jv_layout *layout,
                      const struct jv_meter *meter, struct buf *out)
{
    struct printer p = {.out = out, .meter = meter};
    if (layout) p.layout = *layout;
    return print_value(&p, value, 0) && jv_charge(meter, p.ns, 0);
}

bool jv_text_size(struct bytes value, const struct jv_meter *meter, size_t *size)
{
    struct printer p = {.meter = meter};
    bool measured = print_value(&p, value, 0) && jv_charge(meter, p.ns, 0);
    *size = p.size;
    return measured;
}

void jv_print(struct bytes value, struct buf *out)
{
    (void)jv_print_metered(value, NULL, NULL, out);
}
