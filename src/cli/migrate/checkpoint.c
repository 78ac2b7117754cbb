#include "cli/migrate/checkpoint.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>

static const char *const phase_name[] = {[CHECKPOINT_COPYING] = "copying",
                                         [CHECKPOINT_FOLLOWING] = "following",
                                         [CHECKPOINT_SCANNING] = "scanning"};

bool checkpoint_is_replid(struct bytes text)
{
    for (size_t i = 0; i < text.size; i++)
        if (!isxdigit(text.data[i])) return false;
    return text.size == REPLID_SIZE;
}

struct bytes checkpoint_format(const struct checkpoint *c, char text[CHECKPOINT_TEXT_MAX])
{
    text[0] = 0;
    if (c->phase != CHECKPOINT_NONE)
        (void)snprintf(text, CHECKPOINT_TEXT_MAX,
                       "v1 %.9s owner=%016" PRIx64 " sequence=%" PRIu64 " replid=%s offset=%" PRIu64
                       " database=%" PRIu64,
                       phase_name[c->phase], c->owner, c->sequence, c->replid[0] ? c->replid : "-",
                       c->offset, c->database);
    return bytes_str(text);
}

bool checkpoint_parse(struct bytes text, struct checkpoint *c)
{
    char line[CHECKPOINT_TEXT_MAX], phase[10];
    *c = (struct checkpoint){0};
    if (text.size == 0) return true;
    if (text.size >= sizeof line) return false;
    memcpy(line, text.data, text.size);
    line[text.size] = 0;
    if (sscanf(line,
               "v1 %9s owner=%" SCNx64 " sequence=%" SCNu64 " replid=%40s offset=%" SCNu64
               " database=%" SCNu64,
               phase, &c->owner, &c->sequence, c->replid, &c->offset, &c->database) != 6)
        return false;
    if (!checkpoint_is_replid(bytes_str(c->replid))) c->replid[0] = 0;
    for (int p = CHECKPOINT_COPYING; p <= CHECKPOINT_SCANNING; p++)
        if (strcmp(phase, phase_name[p]) == 0) c->phase = (enum checkpoint_phase)p;
    return bytes_equal(checkpoint_format(c, line), text);
}
