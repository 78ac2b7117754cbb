/* Records the position of a link or a mirror at the source of its feed (features/feeds/readers.h),
 * and trims the feed. Delivery does not depend on either, because the source may be too old for
 * them or have a full disk, and the user may lack the right.
 *
 * The caller sends each request and passes its reply back. One thread uses a struct at a time. */
#ifndef SYNOD_TRANSFER_LINK_REGISTRATION_H
#define SYNOD_TRANSFER_LINK_REGISTRATION_H

#include "cli/client.h"
#include "features/feeds/readers.h"

#define REGISTRATION_WARNING                                                                       \
    "delivery continues, but the source has rejected FEED ACK or FEED TRIM, so it may neither "    \
    "monitor this reader nor remove delivered events: %.*s"

/* The entries before `id` were delivered by `ms`, a time of the destination. */
struct link_trim {
    struct stream_id id;
    uint64_t ms;
};

/* Set the first two fields and the name, and leave the others 0. */
struct registration {
    const char *feed;
    uint64_t delay_ms; /* The lag that is normal for this reader. */
    char name[FEED_READER_NAME_MAX + 1];

    bool finishes_trim; /* The caller sets it before it exits. */
    bool is_recorded, is_trimming, has_warned;
    struct stream_id position;      /* The id that the last FEED ACK sent. */
    struct stream_id trim_due;      /* The caller sets the id for the next trim. Zero means none. */
    uint64_t recorded_ms, retry_ms; /* By clock_ms(). */
};

/* Shortens the name, and replaces the characters that the source would reject. */
void registration_set_name(struct registration *r, struct bytes name);
/* Appends a request to the pipeline and returns true, if one is due. The destination must have all
 * entries up to `position`. A reader with a backlog reports it only once a second. */
bool registration_send(struct registration *r, struct client *source, struct stream_id position,
                       bool has_backlog);
/* Returns true if the caller should log REGISTRATION_WARNING with the reply's text. */
bool registration_on_reply(struct registration *r, const struct client_reply *reply);

#endif
