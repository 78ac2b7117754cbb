#ifndef SYNOD_REDIS_TYPES_INCREX_H
#define SYNOD_REDIS_TYPES_INCREX_H

#include "redis/command/command.h"

/* INCREX: adds within bounds, and sets the time to live. */
cmd_fn increx_command;

#endif
