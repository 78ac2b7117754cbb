#include "cli/server/logger.h"
#include "base/date.h"

#include <time.h>

static const struct {
    const char *text, *json;
} level_names[] = {[LOG_LEVEL_DEBUG] = {"DEBUG", "debug"},
                   [LOG_LEVEL_INFO] = {"INFO", "info"},
                   [LOG_LEVEL_WARN] = {"WARN", "warn"},
                   [LOG_LEVEL_ERROR] = {"ERROR", "error"}};

void logger_escape(struct buf *out, const char *message)
{
    for (const uint8_t *at = (const uint8_t *)message; *at; at++) {
        if (*at == '\\') buf_u8(out, '\\');
        if (*at < 0x20 || *at > 0x7e)
            buf_printf(out, "\\x%02x", *at);
        else
            buf_u8(out, *at);
    }
}

static void put_time(struct buf *out, int64_t wall_ms)
{
    char text[DATE_SIZE];
    buf_append_bytes(out, bytes_str(date_format(wall_ms, DATE_EXACT, text)));
}

static void put_json_string(struct buf *out, const char *message)
{
    SCOPED_BUF printable = {0};
    logger_escape(&printable, message);
    buf_u8(out, '"');
    for (size_t i = 0; i < printable.size; i++) {
        if (printable.data[i] == '"' || printable.data[i] == '\\') buf_u8(out, '\\');
        buf_u8(out, printable.data[i]);
    }
    buf_u8(out, '"');
}

void logger_format(struct buf *out, enum log_format format, int64_t wall_ms, enum log_level level,
                   const char *message)
{
    if (format == LOG_FORMAT_JSON) {
        buf_printf(out, "{\"time\":\"");
        put_time(out, wall_ms);
        buf_printf(out, "\",\"level\":\"%s\",\"message\":", level_names[level].json);
        put_json_string(out, message);
        buf_u8(out, '}');
    } else {
        put_time(out, wall_ms);
        buf_printf(out, " %-5s ", level_names[level].text);
        logger_escape(out, message);
    }
    buf_u8(out, '\n');
}
