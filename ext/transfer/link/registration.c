#include "ext/transfer/link/registration.h"

#include "cli/clock.h"
#include "cli/retry_client.h"
#include "ext/transfer/link/plan.h"

#include <inttypes.h>

#define INTERVAL_MS 1000
#define RETRY_MS    10000

void registration_set_name(struct registration *r, struct bytes name)
{
    memset(r->name, 0, sizeof r->name);
    for (size_t i = 0; i < name.size && i < FEED_READER_NAME_MAX; i++)
        r->name[i] = feed_reader_name_allows(name.data[i]) ? (char)name.data[i] : '_';
    r->is_recorded = false;
}

bool registration_send(struct registration *r, struct client *source, struct stream_id position,
                       bool has_backlog)
{
    char id[LINK_ID_MAX];
    uint64_t now_ms = clock_ms();
    bool has_moved = stream_id_compare(position, r->position) != 0,
         is_recent = now_ms - r->recorded_ms < INTERVAL_MS;
    if (now_ms < r->retry_ms) return false;
    r->is_trimming = r->is_recorded && (!has_moved || (has_backlog && is_recent));
    if (r->is_trimming) {
        /* A long trim takes turns with the delivery. */
        bool yields = !r->finishes_trim && now_ms - r->recorded_ms > INTERVAL_MS / 4;
        if (stream_id_is_zero(r->trim_due) || yields) return false;
        client_appendf(source, "FEED TRIM %s %s", r->feed, link_id_text(r->trim_due, id));
        return true;
    }
    r->position = position;
    r->is_recorded = false;
    client_appendf(source, "FEED ACK %s %s %s DELAY %" PRIu64, r->feed, r->name,
                   link_id_text(position, id), r->delay_ms);
    return true;
}

bool registration_on_reply(struct registration *r, const struct client_reply *reply)
{
    bool has_failed = reply->type == CLIENT_ERROR,
         may_pass = retry_client_is_transient(reply) || client_reply_code(reply) == ERROR_NOFEED;
    if (r->is_trimming) {
        if (has_failed || reply->integer < FEED_TRIM_COUNT) r->trim_due = (struct stream_id){0};
    } else if (has_failed) {
        r->retry_ms = clock_ms() + (may_pass ? INTERVAL_MS : RETRY_MS);
    } else {
        r->is_recorded = true;
        r->recorded_ms = clock_ms();
    }
    bool warns = has_failed && !may_pass && !r->has_warned;
    r->has_warned |= warns;
    return warns;
}
