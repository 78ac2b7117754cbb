#include "cli/server/ambiguity.h"

#include "base/input.h"

#include <ctype.h>
#include <utf8proc.h>

#define OR_QUOTE ", or put the value in double quotes if it is meant literally"

constexpr size_t HASH_DIGITS = 64; /* of a password in an ACL rule */

static bool matches(const char *pattern, struct bytes text)
{
    return bytes_glob(bytes_str(pattern), text, false);
}

/* Returns the category of the character at the front of *text, and removes it. */
static utf8proc_category_t take_character(struct bytes *text, utf8proc_int32_t *code)
{
    utf8proc_ssize_t size = utf8proc_iterate(text->data, (utf8proc_ssize_t)text->size, code);
    size_t taken = size > 0 ? (size_t)size : 1;
    *text = bytes_of(text->data + taken, text->size - taken);
    return size > 0 ? utf8proc_category(*code) : UTF8PROC_CATEGORY_CN;
}

bool ambiguity_has_invisible(struct bytes text)
{
    for (utf8proc_int32_t code; text.size;) {
        utf8proc_category_t category = take_character(&text, &code);
        if (category == UTF8PROC_CATEGORY_CF || (category == UTF8PROC_CATEGORY_ZS && code != ' '))
            return true;
    }
    return false;
}

static bool starts_with_curly_quote(struct bytes text)
{
    utf8proc_int32_t code = 0;
    return text.size && (take_character(&text, &code) == UTF8PROC_CATEGORY_PI || code == U'„');
}

static bool is_password_hash(struct bytes word)
{
    for (size_t i = 1; i < word.size; i++)
        if (!isxdigit(word.data[i])) return false;
    return word.size == 1 + HASH_DIGITS;
}

static bool has_comment(struct bytes text)
{
    for (bool is_first = true; text.size; is_first = false) {
        struct bytes word = bytes_cut(&text, " \t");
        if (matches("#*", word) && !is_password_hash(word)) return true;
        if (!is_first && (matches(";*", word) || matches("//*", word))) return true;
    }
    return false;
}

static bool has_variable(struct bytes text)
{
    if (matches("*${*}*", text)) return true;
    while (text.size) {
        struct bytes word = bytes_cut(&text, " \t");
        if (matches(">*", word)) word = bytes_of(word.data + 1, word.size - 1);
        if (input_is_variable(word)) return true;
    }
    return false;
}

static const char *check_unquoted(struct bytes value)
{
    if (ambiguity_has_invisible(value))
        return "has an invisible character, such as a no-break space; type the line again" OR_QUOTE;
    if (starts_with_curly_quote(value)) return "has curly quotes; use straight ones";
    if (has_variable(value))
        return "has a variable, which synod does not expand; write its value" OR_QUOTE;
    return nullptr;
}

const char *ambiguity_in_redis_file(struct bytes value)
{
    return matches("*[\"']*", value) ? nullptr : check_unquoted(value);
}

const char *ambiguity_in_synod_file(struct bytes value)
{
    if (matches("\"*\"", value) ? matches("\"*\"[ \t]*#*", value)
        : matches("'*'", value) ? matches("'*'[ \t]*#*", value)
                                : matches("[\"']*", value))
        return "does not end at its closing quote; put a comment on a line of its own" OR_QUOTE;
    if (matches("[\"']*", value)) return nullptr;
    if (has_comment(value))
        return "seems to be followed by a comment; put that on a line of its own" OR_QUOTE;
    if (matches("=*", value) || matches(":[ \t]*", value))
        return "has '=' or ':' before its value; remove that" OR_QUOTE;
    return check_unquoted(value);
}
