/* Table-driven tests for distinguishing a torn tail (an incomplete last write) from corruption.
 * Each case gives the contents of the disk, the result of opening it, and the last record replayed.
 * See docs/internals/formats.md. */
#include "test.h"

#include "base/hash.h"
#include "rig.h"
#include "store/wal_record.h"

/* A disk is described by a list of tokens. The files are log-000001 to log-000009, of 8 pages each.
 *
 *   H<file>[q<sequence>]:<lsn>              a segment header
 *   B<file>[q<sequence>]@<page>:<lsn>+<n>   a block of n records, starting at lsn
 *   Z<file>                                 a file of zeros
 *
 * The sequence defaults to the file's number. H and B tokens accept these suffixes:
 *
 *   <N   the synced LSN is N; a block thereby proves that the records up to N were durable
 *   eN   the epoch is N (default 1)
 *   oN   the oldest live segment is N (default 1)
 *   mN   a misdirected write: the block claims to belong at page N
 *   wN   the block belongs to the WAL with the id N
 *   s    the block's size is damaged, and exceeds the file
 *   r    a record is malformed, although the block's checksum is right
 *   x    one bit is flipped */
struct row {
    const char *description;
    const char *disk;
    enum wal_open_result result;
    uint64_t last; /* LSN of the last record replayed. */
    int print;     /* Expected result of wal_print. */
};

static const struct row rows[] = {
    {"a new WAL", "H1:1", WAL_OPENED, 0, 0},
    {"a new WAL with a spare segment", "H1:1 Z2", WAL_OPENED, 0, 0},
    {"one block", "H1:1 B1@1:1+10<0", WAL_OPENED, 10, 0},
    {"consecutive blocks", "H1:1 B1@1:1+10<0 B1@2:11+5<10 B1@3:16+1<15", WAL_OPENED, 16, 0},
    {"two segments", "H1:1 B1@1:1+10<0 H2:11<10 B2@1:11+5<10", WAL_OPENED, 15, 0},

    {"the last block is torn", "H1:1 B1@1:1+10<0 B1@2:11+5<10x", WAL_OPENED, 10, 1},
    {"the only block is torn", "H1:1 B1@1:1+10<0x", WAL_OPENED, 0, 1},
    {"two writes in flight, only the second reached the disk", "H1:1 B1@1:1+10<0 B1@3:21+5<10",
     WAL_OPENED, 10, 1},
    {"two writes in flight, the first is torn", "H1:1 B1@1:1+10<0 B1@2:11+10<10x B1@3:21+5<10",
     WAL_OPENED, 10, 1},
    {"the first two writes in flight, the first is torn", "H1:1 B1@1:1+10<0x B1@2:11+5<0",
     WAL_OPENED, 0, 1},

    {"a damaged block that the next block proves durable",
     "H1:1 B1@1:1+10<0 B1@2:11+10<10x B1@3:21+5<20", WAL_E_CORRUPT, 0, 2},
    {"a lost block that the next block proves durable", "H1:1 B1@1:1+10<0 B1@3:21+5<20",
     WAL_E_CORRUPT, 0, 2},
    {"a damaged block whose first records are proven durable",
     "H1:1 B1@1:1+10<0 B1@2:11+10<10x B1@3:21+5<11", WAL_E_CORRUPT, 0, 2},
    {"a damaged block that only the block after next proves durable",
     "H1:1 B1@1:1+10<0x B1@2:11+10<0 B1@3:21+5<10", WAL_E_CORRUPT, 0, 2},
    {"a damaged block and a torn one, followed by proof of durability",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10x B1@3:12+1<10x B1@4:13+1<11", WAL_E_CORRUPT, 0, 2},
    {"a damaged last block that the idle marker proves durable",
     "H1:1 B1@1:1+10<0 B1@2:11+5<10x B1@3:16+1<15", WAL_E_CORRUPT, 0, 2},
    {"a damaged idle marker", "H1:1 B1@1:1+10<0 B1@2:11+5<10 B1@3:16+1<15x", WAL_OPENED, 15, 1},
    {"a misdirected block that is proven durable", "H1:1 B1@1:1+10<0 B1@2:11+10<10m5 B1@3:21+5<20",
     WAL_E_CORRUPT, 0, 2},

    {"the next segment has its first block but no header", "H1:1 B1@1:1+10<0 Z2 B2@1:11+5<10",
     WAL_OPENED, 10, 1},
    {"the next segment's header is torn", "H1:1 B1@1:1+10<0 H2:11<10x B2@1:11+5<10", WAL_OPENED, 10,
     1},
    {"the next segment has only its header", "H1:1 B1@1:1+10<0 H2:11<10", WAL_OPENED, 10, 1},
    {"the next segment has its second write but not its first", "H1:1 B1@1:1+10<0 Z2 B2@2:16+5<10",
     WAL_OPENED, 10, 1},
    {"the next segment's header is damaged and proven durable",
     "H1:1 B1@1:1+10<0 H2:11<10x B2@1:11+5<10 B2@2:16+1<15", WAL_E_CORRUPT, 0, 2},
    {"a segment's damaged last block that the next header proves durable",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10x H2:12<11", WAL_E_CORRUPT, 0, 2},
    {"a segment's last block is torn, the next segment was written",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10x H2:12<10 B2@1:12+1<10", WAL_OPENED, 10, 1},

    {"a segment is missing", "H1:1 B1@1:1+10<0 H3:21<20 B3@1:21+1<20", WAL_E_CORRUPT, 0, 2},
    {"a segment was never written, but the one after it was",
     "H1:1 B1@1:1+10<0 H3:21<10 B3@1:21+1<10", WAL_OPENED, 10, 1},
    {"the oldest segment is missing", "H2:11<10 B2@1:11+1<10", WAL_E_CORRUPT, 0, 2},
    {"retired segments are missing", "H3:21<20o3 B3@1:21+1<20o3", WAL_OPENED, 21, 0},
    {"a retired segment is damaged", "H1:1x B1@1:1+10<0x H2:11<10o2 B2@1:11+1<10o2", WAL_OPENED, 11,
     0},
    {"only a block of the newest segment records which segment is the oldest",
     "H1:1x H2:11<10 B2@1:11+1<10 B2@2:12+1<11o2", WAL_OPENED, 12, 0},
    {"the oldest segment was being overwritten, header torn",
     "H1q3:12x B1@1:1+10<0 H2:11<10 B2@1:11+1<10o2", WAL_OPENED, 11, 0},
    {"the oldest segment was overwritten",
     "H1q3:12<11o2 B1q3@1:12+3<11o2 B1@2:5+5<4 H2:11<10 B2@1:11+1<10o2", WAL_OPENED, 14, 0},

    {"stale blocks in a recycled file", "H2:11<10o2 B2@1:11+1<10o2 B2q1@2:5+1<4 B2q1@3:6+1<5",
     WAL_OPENED, 11, 0},
    {"a block that an earlier open discarded follows the tail",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10e2 B1@3:12+1<10", WAL_OPENED, 11, 0},
    {"a discarded block has a synced LSN beyond the tail",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10e2 B1@3:21+1<20", WAL_OPENED, 11, 0},
    {"a discarded segment's header, after the WAL continued in the previous segment",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10e2 H2:12<10 B2@1:12+1<10", WAL_OPENED, 11, 0},
    {"two files have the same sequence, and one was discarded",
     "H1:1 B1@1:1+10<0e1 H2:11<10 B2@1:11+1<10 H3q2:11<10e2 B3q2@1:11+4<10e2", WAL_OPENED, 14, 0},
    {"the first block of an epoch is damaged and proven durable",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10e2x B1@3:12+1<11e2", WAL_E_CORRUPT, 0, 2},
    {"the first block of an epoch is torn, the next was written",
     "H1:1 B1@1:1+10<0 B1@2:11+1<10e2x B1@3:12+1<10e2", WAL_OPENED, 10, 1},
    {"a damaged block that a later epoch proves durable",
     "H1:1 B1@1:1+10<0 B1@2:11+5<10x B1@3:16+1<15e2", WAL_E_CORRUPT, 0, 2},

    {"a block of another segment in the right place", "H1:1 B1@1:1+10<0 B1q2@2:11+1<10", WAL_OPENED,
     10, 1},
    {"a segment's header and first block come from different writes",
     "H1:1 B1@1:1+10<0 H2:11<10 B2@1:11+1<10e2", WAL_OPENED, 10, 1},
    {"a discarded segment's header appears to continue a later epoch",
     "H1:1 B1@1:1+10<0e2 H2:11<10 B2@1:11+1<10", WAL_OPENED, 10, 0},

    {"a segment's first block does not start at its header's LSN",
     "H1:1 B1@1:1+10<0 H2:11<10 B2@1:12+1<10", WAL_OPENED, 10, 1},
    {"two files have the same sequence, and the second was discarded",
     "H1:1 B1@1:1+10<0 H2:11<10e2 B2@1:11+4<10e2 H3q2:11<10 B3q2@1:11+1<10", WAL_OPENED, 14, 0},
    {"blocks of another WAL neither continue the log nor prove durability",
     "H1:1 B1@1:1+10<0 B1@2:11+5<10w7 B1@3:16+1<15w7", WAL_OPENED, 10, 0},
    {"the size of the last block is torn", "H1:1 B1@1:1+10<0 B1@2:11+5<10s", WAL_OPENED, 10, 1},
    {"the size of a durable block is damaged", "H1:1 B1@1:1+10<0s B1@2:11+5<10", WAL_E_CORRUPT, 0,
     2},
    {"a malformed record in an intact last block", "H1:1 B1@1:1+10<0 B1@2:11+5<10r", WAL_E_CORRUPT,
     0, 2},

    {"an empty block ends a segment", "H1:1 B1@1:1+10<0 B1@2:11+0<10 H2:11<10 B2@1:11+1<10",
     WAL_OPENED, 11, 0},
    {"a damaged empty block is harmless", "H1:1 B1@1:1+10<0 B1@2:11+0<10x H2:11<10 B2@1:11+1<10",
     WAL_OPENED, 11, 0},

    {"the only header is damaged", "H1:1x B1@1:1+10<0", WAL_E_CORRUPT, 0, 2},
    {"a file of zeros is not a WAL", "Z1", WAL_E_CORRUPT, 0, 2},
};

enum { PAGES = 8, WAL_ID = 0x1234567 };

static uint64_t number(const char **p)
{
    char *end;
    uint64_t v = strtoull(*p + 1, &end, 10);
    *p = end;
    return v;
}

static void put_block(struct wal_block_header *h, bool is_malformed, uint8_t *page)
{
    uint8_t *at = page + sizeof *h;
    for (uint32_t i = 0; i < h->count; i++) {
        uint32_t check;
        struct wal_record r = {.type = WAL_CHOSEN, .group = 1, .replica = 1, .chosen = h->lsn + i};
        at += wal_record_encode(&r, WAL_ID, at, &check);
    }
    h->payload = (uint32_t)(at - page - (long)sizeof *h) - is_malformed;
    wal_block_encode(h, page);
}

/* Writes one token of a disk description. */
static void put_word(struct fake_io *f, const char *p, const char *end)
{
    bool block = *p == 'B', zeros = *p == 'Z', flip = false, oversized = false, malformed = false;
    uint64_t file = number(&p), page = 0;
    struct wal_block_header h = {.wal_id = WAL_ID, .sequence = file, .epoch = 1, .oldest = 1};
    h.page_index = UINT32_MAX;
    while (p < end) {
        switch (*p) {
        case 'q': h.sequence = number(&p); break;
        case '@': page = number(&p); break;
        case ':': h.lsn = number(&p); break;
        case '+': h.count = (uint32_t)number(&p); break;
        case '<': h.synced = number(&p); break;
        case 'e': h.epoch = number(&p); break;
        case 'o': h.oldest = number(&p); break;
        case 'm': h.page_index = (uint32_t)number(&p); break;
        case 'w': h.wal_id = number(&p); break;
        case 's': oversized = true, p++; break;
        case 'r': malformed = true, p++; break;
        case 'x': flip = true, p++; break;
        default: fail_msg("invalid disk description at '%s'", p);
        }
    }
    char name[32];
    struct io_file *handle;
    snprintf(name, sizeof name, "log-%06u", (unsigned)file);
    assert_int_equal(io_file_open(&f->io, name, PAGES * IO_BLOCK, &handle), 0);
    io_file_close(&f->io, handle);
    uint8_t *data = fake_find(f, name)->data + page * IO_BLOCK;
    if (h.page_index == UINT32_MAX) h.page_index = (uint32_t)page;
    struct wal_segment_header s = {.wal_id = WAL_ID,
                                   .sequence = h.sequence,
                                   .epoch = h.epoch,
                                   .lsn = h.lsn,
                                   .synced = h.synced,
                                   .oldest = h.oldest};
    if (block)
        put_block(&h, malformed, data);
    else if (!zeros)
        wal_segment_header_encode(&s, data);
    /* Either byte is covered by the header's checksum. */
    if (flip) data[block ? 70 : 18] ^= 4;
    if (oversized) data[offsetof(struct wal_block_header, payload) + 2] = 1;
}

static void put_disk(struct fake_io *f, const char *disk)
{
    while (*disk) {
        size_t size = strcspn(disk, " ");
        char word[64];
        assert_true(size < sizeof word);
        memcpy(word, disk, size);
        word[size] = 0;
        put_word(f, word, word + size);
        disk += size + (disk[size] == ' ');
    }
}

static void ignore_line(void *ctx, const char *text)
{
    (void)ctx;
    (void)text;
}

/* Opening must erase the headers of discarded segments. Otherwise a reused sequence number would
 * appear in two files. */
static void expect_no_header_beyond_the_tail(const struct rig *g)
{
    for (uint32_t i = 0; i < g->f.file_count; i++) {
        const struct fake_file *f = &g->f.file[i];
        struct wal_segment_header h;
        if (!f->data || wal_segment_header_decode(bytes_of(f->data, f->size), &h) != WAL_DECODE_OK)
            continue;
        if (h.sequence >= g->l->segment[0]->sequence)
            assert_string_equal(wal_segment_of(g->l, h.sequence)->name, f->name);
    }
}

TEST(each_kind_of_corruption_is_distinguished_from_a_torn_write)
{
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const struct row *row = &rows[i];
        struct rig g;
        rig_init(&g, i, PAGES * IO_BLOCK);
        put_disk(&g.f, row->disk);
        int print = wal_print(&g.f.io, NULL, false, ignore_line, NULL);
        enum wal_open_result e = rig_open(&g);
        uint64_t last = g.replayed_count ? g.replayed[g.replayed_count - 1].r.chosen : 0;
        if (e != row->result || (!e && (last != row->last || wal_synced(g.l) != last)) ||
            print != row->print)
            fail_msg("%s: result %d (%s), last %d, print %d", row->description, e, g.error,
                     (int)last, print);
        for (uint32_t k = 1; k < g.replayed_count; k++)
            assert_true(g.replayed[k].r.chosen == g.replayed[k - 1].r.chosen + 1);
        /* The operator gets a message for corruption and for a discarded torn tail. */
        assert_int_equal(strlen(g.error) > 0, e != WAL_OPENED || row->print == 1);
        if (!e) expect_no_header_beyond_the_tail(&g);
        rig_deinit(&g);
    }
}

/* A discarded tail must not reappear, whether or not the first write after the open reaches the
 * disk. */
TEST(a_truncated_tail_never_reappears)
{
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const struct row *row = &rows[i];
        if (row->result) continue;
        for (int landed = 0; landed < 2; landed++) {
            struct rig g;
            rig_init(&g, i, PAGES * IO_BLOCK);
            put_disk(&g.f, row->disk);
            rig_start(&g);
            wal_end_iteration(g.l);
            rig_crash(&g, landed ? UINT64_MAX : 0);
            rig_start(&g);
            uint64_t last = g.replayed_count ? g.replayed[g.replayed_count - 1].r.chosen : 0;
            if (last != row->last) fail_msg("%s: last %d", row->description, (int)last);
            rig_append_promise(&g, 9, 5);
            rig_settle(&g);
            rig_crash(&g, 0);
            rig_start(&g);
            assert_true(rig_replayed_promise(&g, 9) == 5);
            rig_deinit(&g);
        }
    }
}

TEST(a_file_of_another_format_version_or_another_wal_is_reported)
{
    struct rig g;
    rig_init(&g, 1, PAGES * IO_BLOCK);
    rig_start(&g);
    rig_settle(&g);
    rig_crash(&g, 0);
    struct fake_file *file = fake_find(&g.f, "log-000001");
    uint8_t saved[IO_BLOCK];
    memcpy(saved, file->data, IO_BLOCK);

    struct wal_segment_header h;
    memcpy(&h, file->data, sizeof h);
    h.version = 3;
    memcpy(file->data, &h, sizeof h);
    h.checksum = hash64(bytes_of(file->data + 16, IO_BLOCK - 16), 0);
    memcpy(file->data, &h, sizeof h);
    assert_int_equal(rig_open(&g), WAL_E_FORMAT);
    assert_non_null(strstr(g.error, "version 3"));

    memcpy(file->data, saved, IO_BLOCK);
    put_disk(&g.f, "H3:1");
    assert_int_equal(rig_open(&g), WAL_E_FORMAT);
    assert_non_null(strstr(g.error, "another log"));
    rig_deinit(&g);
}
