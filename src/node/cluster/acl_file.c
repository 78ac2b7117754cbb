#include "node/cluster/acl_file.h"
#include "node/core/core.h"
#include "redis/acl/password.h"

static void run(void *ctx) /* on a pool thread */
{
    struct acl_file *f = ctx;
    const struct node_callbacks *callbacks = &f->node->config.callbacks;
    SCOPED_BUF file = {};
    f->result = callbacks->users_file(callbacks->ctx, f->writes, f->writes ? &f->text : &file);
    if (!f->writes) password_hash_file(buf_bytes(&file), &f->text);
}

static void on_done(void *ctx)
{
    struct acl_file *f = ctx, ended = *f;
    node_begin_event(f->node);
    *f = (struct acl_file){};
    ended.done(ended.node, ended.ctx, ended.result, buf_bytes(&ended.text));
    node_schedule_tick(ended.node, 0);
    acl_file_deinit(&ended);
}

void acl_file_try(struct node *n, struct acl_file *f, const struct bytes *text,
                  acl_file_done_fn *done, void *ctx)
{
    if (f->done) return;
    *f = (struct acl_file){{run, on_done, f, .remote = true}, n, done, ctx, .writes = text};
    if (text) f->text = buf_copy(*text);
    io_work(n->io, &f->work);
}

void acl_file_deinit(struct acl_file *f)
{
    buf_deinit(&f->text);
}
