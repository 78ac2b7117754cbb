#include "cli/table.h"

#include "base/assert.h"
#include "base/buf.h"
#include "base/quantity.h"
#include "cli/terminal.h"

static constexpr size_t COLUMNS_MAX = 32;

/* Returns the cell's text, which is in `storage`. Without a row, that is the column's title. */
static const char *cell(const struct column *c, const json_t *row, struct buf *storage)
{
    char text[24];
    const json_t *value = json_object_get(row, c->field);
    int64_t number = json_integer_value(value);
    buf_clear(storage);
    if (!row || json_is_string(value))
        buf_printf(storage, "%s", row ? json_string_value(value) : c->title);
    else if (!json_is_integer(value) || number < 0)
        buf_printf(storage, "-");
    else if (c->kind == COLUMN_SIZE)
        buf_printf(storage, "%s", quantity_size_text(number, text));
    else if (c->kind == COLUMN_DURATION)
        buf_printf(storage, "%s", quantity_time_text(number, text));
    else
        buf_printf(storage, "%lld", (long long)number);
    buf_u8(storage, 0);
    terminal_clean_line((char *)storage->data);
    return (const char *)storage->data;
}

/* Line 0 has the titles. */
static const json_t *row_of_line(const json_t *rows, size_t line)
{
    return line ? json_array_get(rows, line - 1) : nullptr;
}

void table_print(FILE *out, const struct column *columns, const json_t *rows)
{
    SCOPED_BUF storage = {0};
    SCOPED_BUF text = {0};
    int width[COLUMNS_MAX];
    size_t count = 0;
    for (; columns[count].title; count++) {
        ASSERT(count < COLUMNS_MAX);
        width[count] = columns[count].width_min;
        for (size_t line = 0; line <= json_array_size(rows); line++) {
            int size = (int)strlen(cell(&columns[count], row_of_line(rows, line), &storage));
            if (size > width[count]) width[count] = size;
        }
    }
    for (size_t line = 0; line <= json_array_size(rows); line++) {
        buf_clear(&text);
        for (size_t i = 0; i < count; i++)
            buf_printf(&text, "%*s  ", columns[i].kind == COLUMN_TEXT ? -width[i] : width[i],
                       cell(&columns[i], row_of_line(rows, line), &storage));
        while (text.size && text.data[text.size - 1] == ' ') text.size--;
        (void)fprintf(out, "%.*s\n", (int)text.size, (const char *)text.data);
    }
}
