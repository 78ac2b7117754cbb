/* Remedies that the errors of several modules share. */
#ifndef SYNOD_BASE_ADVICE_H
#define SYNOD_BASE_ADVICE_H

/* For a node whose own data cannot be used. */
#define ADVICE_REJOIN                                                                              \
    "move the data directory away, and join the node again or, if it has the only copy, restore "  \
    "a backup"

#endif
