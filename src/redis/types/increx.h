#ifndef SYNOD_REDIS_TYPES_INCREX_H
#define SYNOD_REDIS_TYPES_INCREX_H

#include "redis/command/command.h"

/* Implements INCREX, which increments a counter within bounds and sets its expiry. */
cmd_fn increx_command;

#endif
