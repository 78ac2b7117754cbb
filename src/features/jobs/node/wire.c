/* Encodes, decodes and routes the job messages between nodes (jobs.h). `name:n` is n bytes; other
 * integers are LEB128.
 *
 *   header  type:1  job:8  epoch  task  number
 *   START   maps  reduces  snapshot  slot_lo  slot_hi  spec (blob)  inputs (the rest)
 *   REPORT  status:1  records  bytes  input  winner epoch  winner number  [log (blob)]
 *           text (the rest); the status includes REPORT_HAS_LOG if the log is present
 *   FETCH   partition  offset
 *   PIECE   status:1  partition  offset  piece (the rest) */
#include "features/jobs/node/internal.h"
#include "base/codec.h"
#include "features/jobs/task/task_run.h"

#define REPORT_HAS_LOG 0x80

void job_input_put(struct buf *out, const struct job_input *in)
{
    buf_u16(out, in->node);
    buf_u64(out, in->attempt.epoch);
    buf_u32(out, in->attempt.number);
}

struct job_input job_input_get(struct bytes inputs, uint32_t map)
{
    struct reader r =
        reader_of(bytes_of(inputs.data + (size_t)map * JOB_INPUT_BYTES, JOB_INPUT_BYTES));
    struct job_input in = {.node = reader_u16(&r)};
    in.attempt.epoch = reader_u64(&r);
    in.attempt.number = reader_u32(&r);
    return in;
}

/* ---- encoding ---- */

static void start_codec(struct codec *c, struct job_msg *m)
{
    codec_varint(c, &m->maps, JOB_TASKS_MAX);
    codec_varint(c, &m->reduces, JOB_TASKS_MAX);
    codec_varint(c, &m->snapshot, UINT64_MAX);
    codec_varint(c, &m->slot_lo, SLOT_COUNT);
    codec_varint(c, &m->slot_hi, SLOT_COUNT);
    codec_blob(c, &m->spec, JOB_SPEC_MAX);
    codec_bytes(c, &m->inputs, m->task < m->maps ? 0 : (size_t)m->maps * JOB_INPUT_BYTES);
    codec_require(c, m->task < m->maps + m->reduces);
    codec_require(c, !m->slot_hi || m->slot_lo < m->slot_hi);
}

static void report_codec(struct codec *c, struct job_msg *m)
{
    uint8_t status = m->status | (m->log.size ? REPORT_HAS_LOG : 0);
    codec_u8(c, &status, UINT8_MAX);
    if (c->in) m->status = status & (REPORT_HAS_LOG - 1);
    codec_require(c, m->status <= JOB_REPORT_LOST);
    codec_varint(c, &m->records, UINT64_MAX);
    codec_varint(c, &m->bytes, UINT64_MAX);
    codec_varint(c, &m->input, JOB_TASKS_MAX - 1);
    codec_varint(c, &m->winner.epoch, UINT64_MAX);
    codec_varint(c, &m->winner.number, UINT32_MAX);
    if (status & REPORT_HAS_LOG) codec_blob(c, &m->log, TASK_LOG_MAX);
    codec_rest(c, &m->text, JOB_TEXT_MAX);
}

static void fetch_codec(struct codec *c, struct job_msg *m)
{
    if (m->type == JOB_MSG_PIECE) codec_u8(c, &m->status, JOB_PIECE_LOST);
    codec_varint(c, &m->partition, JOB_PARTITIONS_MAX - 1);
    codec_varint(c, &m->offset, UINT64_MAX);
    if (m->type == JOB_MSG_PIECE) codec_rest(c, &m->piece, JOB_PIECE_BYTES);
}

static void message_codec(struct codec *c, struct job_msg *m)
{
    codec_u8(c, &m->type, UINT8_MAX);
    codec_u64(c, &m->job);
    codec_varint(c, &m->epoch, UINT64_MAX);
    codec_varint(c, &m->task, JOB_TASKS_MAX - 1);
    codec_varint(c, &m->number, UINT32_MAX);
    switch (m->type) {
    case JOB_MSG_START: start_codec(c, m); break;
    case JOB_MSG_REPORT: report_codec(c, m); break;
    case JOB_MSG_FETCH:
    case JOB_MSG_PIECE: fetch_codec(c, m); break;
    case JOB_MSG_KILL:
    case JOB_MSG_FENCE:
    case JOB_MSG_DROP:
    case JOB_MSG_ACK: break;
    default: codec_require(c, false);
    }
    codec_end(c);
}

void job_msg_put(struct buf *out, const struct job_msg *m)
{
    struct job_msg cut = *m;
    cut.text.size = u64_min(m->text.size, JOB_TEXT_MAX);
    CODEC_WRITE(message_codec, &cut, out);
}

bool job_msg_get(struct bytes payload, struct job_msg *m)
{
    return CODEC_DECODE(message_codec, m, payload);
}

/* ---- routing ---- */

bool job_send(struct node *n, uint16_t to, const struct job_msg *m)
{
    if (to == n->identity.node) {
        buf_clear(&jobs_of(n)->scratch);
        job_msg_put(&jobs_of(n)->scratch, m);
        buf_blob(&jobs_of(n)->loopback, buf_bytes(&jobs_of(n)->scratch));
        return true;
    }
    struct buf *out = peer_out_large(n, to);
    if (!out) return false;
    size_t begun = wire_begin(out, WIRE_JOB);
    job_msg_put(out, m);
    wire_end(out, begun);
    return true;
}

static void receive(struct node *n, uint16_t from, struct bytes payload)
{
    struct job_msg m;
    if (!job_msg_get(payload, &m))
        n->stats.bad_frames++;
    else if (m.type == JOB_MSG_REPORT)
        jobs_on_report(n, from, &m);
    else
        tasks_on_message(n, from, &m);
}

bool job_on_frame(struct peer *p, struct bytes payload)
{
    receive(p->node, p->id, payload);
    return true;
}

/* Messages that the node sends to itself during this call are handled in the next iteration. */
bool jobs_end_iteration(struct node *n)
{
    struct buf queued = jobs_of(n)->loopback;
    if (jobs_of(n)->poll_needed) jobs_poll(n);
    if (!queued.size) return false;
    struct reader r = reader_of(buf_bytes(&queued));
    jobs_of(n)->loopback = (struct buf){0};
    while (reader_remaining(&r) && !n->lifecycle.dead)
        receive(n, n->identity.node, reader_blob(&r));
    buf_deinit(&queued);
    return jobs_of(n)->loopback.size > 0;
}
