/* Remedies that the errors of several modules share. */
#ifndef SYNOD_BASE_ADVICE_H
#define SYNOD_BASE_ADVICE_H

/* For a node whose own data cannot be used. */
#define ADVICE_REJOIN                                                                              \
    "run `synod recover` if no other node has the data, or else `synod recover --set-aside` to "   \
    "join the node again through its seeds"

#endif
