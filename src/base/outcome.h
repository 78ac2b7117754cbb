/* The outcome of a command: whether it has had an effect, and why not. The code that writes an
 * error states the outcome (redis/protocol/failure.h), which then travels beside the reply's bytes.
 * No decision reads the text of an error, because a script can return any text. */
#ifndef SYNOD_BASE_OUTCOME_H
#define SYNOD_BASE_OUTCOME_H

/* The numbers appear in REPLY frames. */
enum outcome {
    OUTCOME_DONE,
    /* The error follows from the arguments and the data, or is a script's own. As in Redis, a
     * script that returns an error keeps its writes. */
    OUTCOME_OWN_ERROR,
    OUTCOME_REFUSED, /* no effect, because of a limit, a permission or the server's state */
    OUTCOME_DROPPED, /* no effect, because of a fault or a change in the cluster; resend it */
    OUTCOME_UNKNOWN, /* the command may have had an effect, or a part of it */
};

#endif
