/* The XINFO subcommands, which describe a stream, its consumer groups and their consumers. */
#ifndef SYNOD_REDIS_TYPES_STREAM_INFO_H
#define SYNOD_REDIS_TYPES_STREAM_INFO_H

#include "redis/command/command.h"

cmd_fn stream_info_stream, stream_info_groups, stream_info_consumers;

#endif
