/* Formats a job's result rows as a table or as JSON. */
#include "features/jobs/cli/job_result.h"
#include "cli/terminal.h"

#include <jansson.h>

#define COLUMNS_MAX   16 /* The table omits further columns. */
#define GAP           2
#define JSON_CELL_MAX 400 /* A table that a job emitted is JSON text, and may be this wide. */

bool job_result_read(const struct client_reply *r, struct job_result *out)
{
    *out = (struct job_result){0};
    if (r->type != CLIENT_ARRAY) return false;
    for (size_t i = 0; i + 1 < r->count; i += 2) {
        const struct client_reply *value = &r->items[i + 1];
        if (bytes_equal(r->items[i].text, BYTES("cursor")) && !bytes_equal(value->text, BYTES("0")))
            out->cursor = value->text;
        if (value->type != CLIENT_ARRAY) continue;
        if (bytes_equal(r->items[i].text, BYTES("rows"))) out->rows = value;
        if (bytes_equal(r->items[i].text, BYTES("notes"))) out->notes = value;
    }
    return out->rows && out->notes;
}

static struct bytes cell_of(const struct client_reply *row, size_t column)
{
    if (row->type != CLIENT_ARRAY || column >= row->count) return (struct bytes){0};
    return row->items[column].text;
}

/* ---- text ---- */

/* Appends at most columns_max columns of escaped text, and sets *truncated if more remains. Returns
 * the number of columns appended. */
static size_t put_text(struct bytes in, size_t columns_max, struct buf *out, bool *truncated)
{
    size_t columns = 0;
    *truncated = false;
    while (in.size) {
        size_t size = terminal_printable_size(in);
        bool plain = size;
        size_t wide = plain ? 1 : 4, taken = plain ? size : 1;
        if (columns + wide > columns_max) {
            *truncated = true;
            return columns;
        }
        if (plain)
            buf_append(out, in.data, size);
        else
            buf_printf(out, "\\x%02x", in.data[0]);
        columns += wide;
        in = bytes_of(in.data + taken, in.size - taken);
    }
    return columns;
}

/* Appends the cell and returns its width in columns. */
static size_t put_cell(struct bytes text, struct buf *out)
{
    size_t before = out->size;
    bool truncated;
    bool is_json = bytes_starts_with(text, "{\"") || bytes_starts_with(text, "[");
    size_t columns_max = is_json ? JSON_CELL_MAX : JOB_RESULT_CELL_MAX;
    size_t columns = put_text(text, columns_max, out, &truncated);
    if (!truncated) return columns;
    out->size = before;
    columns = put_text(text, columns_max - 3, out, &truncated);
    buf_append_bytes(out, BYTES("..."));
    return columns + 3;
}

void job_result_cell(struct bytes text, struct buf *out)
{
    (void)put_cell(text, out);
}

void job_result_text(struct bytes text, struct buf *out)
{
    bool truncated;
    (void)put_text(text, SIZE_MAX, out, &truncated);
}

/* ---- the table ---- */

struct columns {
    size_t count;
    size_t wide[COLUMNS_MAX];
    bool text[COLUMNS_MAX]; /* The column has a cell that is not a number. */
};

static void columns_measure(struct columns *c, const struct client_reply *row)
{
    SCOPED_BUF ignored = {0};
    long double number;
    for (size_t i = 0; i < COLUMNS_MAX && i < row->count; i++) {
        struct bytes text = cell_of(row, i);
        buf_clear(&ignored);
        size_t wide = put_cell(text, &ignored);
        if (wide > c->wide[i]) c->wide[i] = wide;
        if (!bytes_to_double(text, &number)) c->text[i] = true;
        if (i + 1 > c->count) c->count = i + 1;
    }
}

static void put_blanks(struct buf *out, size_t count)
{
    while (count--) buf_u8(out, ' ');
}

static void put_row(const struct columns *c, const struct client_reply *row, struct buf *out)
{
    for (size_t i = 0; i < c->count; i++) {
        SCOPED_BUF cell = {0};
        size_t wide = put_cell(cell_of(row, i), &cell);
        if (!c->text[i]) put_blanks(out, c->wide[i] - wide);
        buf_append_bytes(out, buf_bytes(&cell));
        if (i + 1 < c->count) put_blanks(out, (c->text[i] ? c->wide[i] - wide : 0) + GAP);
    }
    while (out->size && out->data[out->size - 1] == ' ') out->size--;
    buf_u8(out, '\n');
}

/* Appends the notes to a list that holds nothing else. */
static void put_notes(const struct client_reply *notes, struct buf *list)
{
    for (size_t i = 0; i + 1 < notes->count; i += 2) {
        if (list->size) buf_append_bytes(list, BYTES(", "));
        job_result_cell(notes->items[i].text, list);
        buf_append_bytes(list, BYTES(": "));
        job_result_cell(notes->items[i + 1].text, list);
    }
}

static void put_rows(const struct client_reply *rows, size_t rows_max, struct buf *out)
{
    struct columns c = {0};
    size_t shown = rows->count < rows_max ? rows->count : rows_max;
    for (size_t i = 0; i < shown; i++) columns_measure(&c, &rows->items[i]);
    for (size_t i = 0; i < shown; i++) put_row(&c, &rows->items[i], out);
}

static void put_table_end(size_t rows, size_t rows_max, bool more, struct bytes notes,
                          struct buf *out)
{
    size_t omitted = rows > rows_max ? rows - rows_max : 0;
    if (rows == 0) buf_append_bytes(out, BYTES("(no rows)\n"));
    if (more)
        buf_printf(out, "... and over %zu more rows; --json prints all of them\n", omitted);
    else if (omitted)
        buf_printf(out, "... and %zu more row%s\n", omitted, omitted == 1 ? "" : "s");
    if (notes.size) buf_printf(out, "(%.*s)\n", (int)notes.size, (const char *)notes.data);
}

/* ---- JSON ---- */

json_t *job_result_json_text(struct bytes text)
{
    static const char digits[] = "0123456789abcdef";
    json_t *valid = json_stringn(text.size ? (const char *)text.data : "", text.size);
    if (valid) return valid;
    SCOPED_BUF hex = {0};
    for (size_t i = 0; i < text.size; i++) {
        buf_u8(&hex, (uint8_t)digits[text.data[i] >> 4]);
        buf_u8(&hex, (uint8_t)digits[text.data[i] & 15]);
    }
    json_t *j = json_pack("{s:s#}", "hex", (const char *)hex.data, (int)hex.size);
    return j;
}

static void print_json_row(const struct client_reply *row, FILE *out)
{
    json_t *cells = json_array();
    for (size_t c = 0; c < row->count; c++)
        json_array_append_new(cells, job_result_json_text(cell_of(row, c)));
    json_dumpf(cells, out, 0);
    json_decref(cells);
}

static void put_json_notes(const struct client_reply *notes, json_t *all)
{
    for (size_t i = 0; i + 1 < notes->count; i += 2) {
        SCOPED_BUF name = {0};
        job_result_cell(notes->items[i].text, &name);
        buf_u8(&name, 0);
        json_object_set_new(all, (const char *)name.data,
                            job_result_json_text(notes->items[i + 1].text));
    }
}

/* ---- printing pages ---- */

static void print_and_free(struct buf *text, FILE *out)
{
    if (text->size) fwrite(text->data, 1, text->size, out);
    buf_deinit(text);
}

void job_result_print_page(struct job_result_printer *p, const struct job_result *page)
{
    struct buf text = {0};
    if (p->json) {
        if (!p->json_notes) {
            fputs("{\"rows\": [", p->out);
            p->json_notes = json_object();
        }
        for (size_t i = 0; i < page->rows->count; i++) {
            if (p->rows + i) fputs(", ", p->out);
            print_json_row(&page->rows->items[i], p->out);
        }
        put_json_notes(page->notes, p->json_notes);
    } else {
        put_rows(page->rows, p->rows < p->rows_max ? p->rows_max - p->rows : 0, &text);
        put_notes(page->notes, &p->notes);
        print_and_free(&text, p->out);
    }
    p->rows += page->rows->count;
}

void job_result_print_end(struct job_result_printer *p, bool more)
{
    struct buf text = {0};
    if (p->json) {
        fputs("], \"notes\": ", p->out);
        json_dumpf(p->json_notes, p->out, 0);
        fputs("}\n", p->out);
    } else {
        put_table_end(p->rows, p->rows_max, more, buf_bytes(&p->notes), &text);
        print_and_free(&text, p->out);
    }
    job_result_printer_free(p);
}

void job_result_printer_free(struct job_result_printer *p)
{
    buf_deinit(&p->notes);
    json_decref(p->json_notes);
}
