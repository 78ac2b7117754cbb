/* The table of the jobs feature (jobs.h). */
#include "features/jobs/node/internal.h"
#include "base/mem.h"

static void init(struct node *n)
{
    n->feature[FEATURE_JOBS] = mem_zalloc(sizeof(struct jobs_state));
    jobs_state_of(n)->into_keys_max = (uint32_t)node_size_limit(n, JOB_PUBLISH_KEYS);
    jobs_state_of(n)->stage_bytes_max = JOB_STAGE_BYTES;
    jobs_init(n);
    tasks_init(n);
}

static void free_state(struct node *n)
{
    job_commands_free(n);
    jobs_free(n);
    mem_free(jobs_state_of(n));
}

static void tick(struct node *n)
{
    job_commands_tick(n);
    jobs_tick(n);
    tasks_tick(n);
}

/* The leader of group 0 is the owner. It reloads the list of jobs once one is added or cancelled.
 */
static void internal_command_ran(struct group *g, const struct command *cmd,
                                 const struct cmd_args *a)
{
    if (job_wakes_owner(cmd, a)) jobs_of(g->node)->poll_needed = true;
}

static void fill_report(struct node *n, struct wire_report *r)
{
    r->workers = tasks_slots(n);
    struct tasks_load load = tasks_load(n);
    r->tasks = load.running + load.waiting;
}

/* Reports the job tasks on this node, and the size of their map output. */
static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    struct tasks_load load = tasks_load(n);
    (void)db;
    fields_u64(out, "job_tasks_max", tasks_slots(n));
    fields_u64(out, "job_tasks_running", load.running);
    fields_u64(out, "job_tasks_waiting", load.waiting);
    fields_u64(out, "job_output_bytes", load.output_bytes);
}

static const struct feature_info info[] = {{"Jobs", put_info}, {0}};

static const struct feature jobs_feature = {
    .init = init,
    .stop = tasks_free,
    .free = free_state,
    .tick = tick,
    .end_iteration = jobs_end_iteration,
    .frame = WIRE_JOB,
    .on_frame = job_on_frame,
    .commands = job_handlers,
    .info = info,
    .internal_command_ran = internal_command_ran,
    .needs_disk_space = job_needs_disk_space,
    .fill_report = fill_report,
};
EXTENSION_ADD(features, jobs_feature);
