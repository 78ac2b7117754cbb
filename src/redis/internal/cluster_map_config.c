/* The command that stores the results of CONFIG SET and CONFIG RESET in the cluster map. The
 * client's node has validated the names and values (node/frontend/config.c). */
#include "redis/acl/users.h"
#include "redis/internal/cluster_map_rows.h"
#include "ring/parameters.h"
#include "redis/command/follow.h"

/* Changes the password of the default user, if the command has the arguments for that. Returns
 * false, having written nothing, after an error reply or if a row must first be loaded. */
static bool change_password(struct map_change *c, const struct cmd_args *a)
{
    if (a->count == 5) return true;
    struct bytes words[] = {a->v[0],      a->v[1],          BYTES("users"), a->v[5],
                            BYTES("set"), BYTES("default"), a->v[6]};
    return map_change_users(c, &(struct cmd_args){words, 7}, &(uint32_t){0});
}

/* A standby accepts such a change, because it takes only the other entries from its primary. */
static bool is_about_nodes(const struct cmd_args *a)
{
    struct parameter p;
    for (uint32_t i = 3; i < 5; i++)
        for (struct reader list = reader_of(a->v[i]); parameters_next(&list, &p);)
            if (!parameter_is_about_nodes(p.name)) return false;
    return a->count == 5;
}

void map_config(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_row row;
    if (!map_change_begin(&c, v, out)) return;
    if ((a->count != 5 && a->count != 7) || a->v[3].size + a->v[4].size > PARAMETERS_BYTES_MAX)
        return reply_error(out, ERR_SYNTAX);
    if (!is_about_nodes(a) && !follow_admits_map_change(v, out)) return;
    enum row_found found = map_get_row(v, RING_ROW_PARAMETERS, 0, &row);
    if (found == ROW_MISS) return;
    struct buf list = buf_copy(found == ROW_FOUND ? row.parameters.list : BYTES(""));
    parameters_update(&list, a->v[3], a->v[4]);
    if (list.size > PARAMETERS_BYTES_MAX) {
        reply_failf(out, FAILURE_LIMIT,
                    "CONFIG SET failed - the cluster's settings would exceed 64 KiB; "
                    "remove some with CONFIG RESET");
    } else if (change_password(&c, a)) {
        row = (struct ring_row){RING_ROW_PARAMETERS, .parameters.list = buf_bytes(&list)};
        map_put_row(&c, &row);
        map_change_end_with_epoch(&c);
        reply_ok(out);
    }
    buf_deinit(&list);
}
