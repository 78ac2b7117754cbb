#include "ext/transfer/migrate/stream_parser.h"

#include "base/assert.h"

enum { AT_COMMAND, AT_LENGTH, AT_DATA, AT_DATA_END, AT_ERROR };

static struct bytes take(struct bytes *in, uint64_t size_max)
{
    struct bytes front = {in->data, in->size < size_max ? in->size : (size_t)size_max};
    in->data += front.size;
    in->size -= front.size;
    return front;
}

/* Returns true once a whole line has arrived. *line then has it, without the line end. */
static bool read_line(struct stream_parser *p, struct bytes *in, struct bytes *line)
{
    while (in->size && p->line_size < sizeof p->line) {
        char c = (char)*take(in, 1).data;
        if (c != '\n') {
            p->line[p->line_size++] = c;
            continue;
        }
        *line = bytes_of(p->line, p->line_size);
        if (line->size && p->line[line->size - 1] == '\r') line->size--;
        p->line_size = 0;
        return true;
    }
    if (p->line_size == sizeof p->line) p->state = AT_ERROR;
    return false;
}

/* Returns the number in a header line such as "$5", or a negative value if the line is invalid. */
static int64_t header_number(struct bytes line, char type)
{
    int64_t number = -1;
    if (line.size && line.data[0] == type)
        (void)bytes_to_i64(bytes_of(line.data + 1, line.size - 1), &number);
    return number;
}

static void begin_command(struct stream_parser *p, struct bytes line)
{
    int64_t count = header_number(line, '*');
    if (!line.size) return;
    p->state = count > 0 ? AT_LENGTH : AT_ERROR;
    p->args_left = (uint64_t)count;
    p->size = STREAM_WHOLE;
    p->args.count = 0;
    buf_truncate(&p->data, 0);
    buf_truncate(&p->slices, 0);
}

static void begin_argument(struct stream_parser *p, struct bytes line)
{
    ASSERT(p->args_left && !p->keep_left && !p->skip_left);
    int64_t length = header_number(line, '$');
    p->state = length >= 0 ? AT_DATA : AT_ERROR;
    if (length < 0) return;
    uint64_t kept = (uint64_t)length;
    if (p->args.count == STREAM_ARGS_MAX || p->data.size >= STREAM_KEPT_BYTES_MAX) {
        p->size = STREAM_PARTIAL;
        kept = 0;
    } else {
        if (p->data.size + kept > STREAM_COMMAND_BYTES_MAX) p->size = STREAM_CUT;
        if (p->size == STREAM_CUT && kept > STREAM_CUT_BYTES) kept = STREAM_CUT_BYTES;
        buf_append(&p->slices, &(struct bytes){.size = (size_t)kept}, sizeof(struct bytes));
        p->args.count++;
    }
    p->keep_left = kept;
    p->skip_left = (uint64_t)length - kept;
}

static void read_data(struct stream_parser *p, struct bytes *in)
{
    struct bytes kept = take(in, p->keep_left);
    buf_append_bytes(&p->data, kept);
    p->keep_left -= kept.size;
    p->skip_left -= take(in, p->skip_left).size;
    if (!p->keep_left && !p->skip_left) p->state = AT_DATA_END;
}

/* Points the arguments into `data`, which can no longer move. */
static void end_command(struct stream_parser *p)
{
    ASSERT(p->args.count && p->slices.size == p->args.count * sizeof(struct bytes));
    (void)buf_reserve(&p->data, 1); /* Empty arguments also get an address. */
    const uint8_t *at = p->data.data;
    p->args.v = (struct bytes *)(void *)p->slices.data;
    for (uint32_t i = 0; i < p->args.count; i++) {
        p->args.v[i].data = at;
        at += p->args.v[i].size;
    }
    ASSERT(at == p->data.data + p->data.size);
    p->state = AT_COMMAND;
}

enum stream_event stream_parser_next(struct stream_parser *p, struct bytes *in)
{
    struct bytes line;
    while (in->size && p->state != AT_ERROR) {
        if (p->state == AT_DATA) {
            read_data(p, in);
        } else if (!read_line(p, in, &line)) {
            break;
        } else if (p->state == AT_COMMAND) {
            begin_command(p, line);
        } else if (p->state == AT_LENGTH) {
            begin_argument(p, line);
        } else if (line.size) {
            p->state = AT_ERROR;
        } else if (--p->args_left) {
            p->state = AT_LENGTH;
        } else {
            end_command(p);
            return STREAM_COMMAND;
        }
    }
    return p->state == AT_ERROR ? STREAM_MALFORMED : STREAM_NEEDS_MORE;
}

void stream_parser_deinit(struct stream_parser *p)
{
    buf_deinit(&p->data);
    buf_deinit(&p->slices);
}
