/* The commands that create, change, drop and describe search indexes. They are data commands
 * (redis/command/command.h), so any thread may run them. */
#ifndef SYNOD_EXT_SEARCH_MANAGE_H
#define SYNOD_EXT_SEARCH_MANAGE_H

#include "redis/index/scatter.h"

cmd_fn ft_aliasadd, ft_aliasdel, ft_aliasupdate, ft_alter, ft_create, ft_drop, ft_dropindex,
    ft_info, ft_list;
/* SYNOD FT-PURGE ms: removes the indexes that were dropped at or before that Unix time, unless
 * they still answer the searches of an altered index. */
cmd_fn ft_purge;
scatter_answer_fn ft_answer_info;

#endif
