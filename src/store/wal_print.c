/* The human-readable output of `synod log dump` and `synod log check`. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "store/wal_scan.h"

struct print {
    bool dump;
    void (*line)(void *ctx, const char *text);
    void *ctx;
    uint64_t segments, blocks, records[WAL_SNAPSHOT + 1], bytes;
};

static void print_line(struct print *p, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

static void print_line(struct print *p, const char *format, ...)
{
    char text[640];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    p->line(p->ctx, text);
}

static void print_segment(void *ctx, const struct scan_file *f)
{
    struct print *p = ctx;
    p->segments++;
    if (p->dump)
        print_line(
            p, "%s segment=%" PRIu64 " epoch=%" PRIu64 " first_lsn=%" PRIu64 " bytes=%" PRIu64 "%s",
            f->name, f->h.sequence, f->h.epoch, f->h.lsn, f->bytes, f->cipher ? " encrypted" : "");
}

static void print_block(void *ctx, const struct scan_file *f, const struct wal_block_header *h)
{
    struct print *p = ctx;
    p->blocks++;
    if (p->dump)
        print_line(p,
                   "%s+%" PRIu64 " block epoch=%" PRIu64 " lsn=%" PRIu64
                   " records=%u payload=%u synced=%" PRIu64 " oldest=%" PRIu64,
                   f->name, (uint64_t)h->page_index * IO_BLOCK, h->epoch, h->lsn, h->count,
                   h->payload, h->synced, h->oldest);
}

static void print_entry(struct print *p, uint64_t lsn, const struct wal_record *r)
{
    static const char *const kind[] = {"noop", "data", "config"};
    const struct paxos_entry *e = &r->entry;
    print_line(p,
               "  %" PRIu64 " entry group=%u replica=%u position=%" PRIu64 " ballot=%" PRIu64
               ".%u origin=%" PRIu64 ".%u"
               " base=%" PRIu64 "@%" PRIu64 ".%u %s size=%u hash=%016" PRIx64 " chosen=%" PRIu64,
               lsn, r->group, r->replica, e->position, paxos_ballot_round(e->ballot),
               paxos_ballot_replica(e->ballot), paxos_ballot_round(e->origin),
               paxos_ballot_replica(e->origin), e->base.position,
               paxos_ballot_round(e->base.origin), paxos_ballot_replica(e->base.origin),
               kind[e->kind], e->size, e->hash, r->chosen);
}

static void print_record(void *ctx, const struct wal_location *location, uint64_t lsn,
                         const struct wal_record *r)
{
    struct print *p = ctx;
    p->records[r->type]++;
    p->bytes += location->size;
    if (!p->dump) return;
    if (r->type == WAL_ENTRY)
        print_entry(p, lsn, r);
    else if (r->type == WAL_PROMISE)
        print_line(
            p, "  %" PRIu64 " promise group=%u replica=%u ballot=%" PRIu64 ".%u chosen=%" PRIu64,
            lsn, r->group, r->replica, paxos_ballot_round(r->promised),
            paxos_ballot_replica(r->promised), r->chosen);
    else if (r->type == WAL_MARKER)
        print_line(p, "  %" PRIu64 " marker", lsn);
    else if (r->type == WAL_SNAPSHOT)
        print_line(p, "  %" PRIu64 " snapshot group=%u replica=%u position=%" PRIu64, lsn, r->group,
                   r->replica, r->entry.position);
    else
        print_line(p, "  %" PRIu64 " %s group=%u replica=%u chosen=%" PRIu64, lsn,
                   wal_record_type_name(r->type), r->group, r->replica, r->chosen);
}

static void print_summary(struct print *p, const struct scan *s)
{
    print_line(p,
               "%" PRIu64 " segments, %" PRIu64 " blocks, last record number (lsn) %" PRIu64
               ", %" PRIu64 " bytes of records:",
               p->segments, p->blocks, s->end.lsn, p->bytes);
    for (uint8_t t = WAL_PROMISE; t <= WAL_SNAPSHOT; t++)
        print_line(p, "  %s %" PRIu64, wal_record_type_name(t), p->records[t]);
    for (uint32_t i = 0; i < s->count; i++)
        if (!s->file[i].live)
            print_line(p, "%s is a spare segment and is not in use", s->file[i].name);
}

int wal_print(struct io *io, struct keyring *keyring, bool dump,
              void (*line)(void *ctx, const char *text), void *ctx)
{
    struct print p = {.dump = dump, .line = line, .ctx = ctx};
    struct scan s;
    struct scan_sink sink = {
        .segment = print_segment, .block = print_block, .record = print_record, .ctx = &p};
    enum wal_open_result e = scan_run(&s, io, keyring, &sink);
    int status = 2;
    if (e) {
        print_line(&p, "%s", s.message);
    } else if (s.count == 0) {
        print_line(&p,
                   "this directory contains no write-ahead log; pass the data directory of a node");
    } else {
        print_summary(&p, &s);
        status = s.torn ? 1 : 0;
        if (s.torn)
            print_line(&p,
                       "torn tail after lsn %" PRIu64
                       ": the last writes never completed and were not acknowledged; the node "
                       "discards them at its next start",
                       s.end.lsn);
        else
            print_line(&p, "no damage found");
    }
    scan_deinit(&s);
    return status;
}
