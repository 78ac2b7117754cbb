/* Runs the calls of one object store for tests/real/object_stores.py.
 *
 * Usage: object_drive TARGET RETRY_MS STALL_TIMEOUT_S
 *
 * Each line of standard input is "put NAME TEXT", "create NAME TEXT", "get NAME", "delete NAME",
 * "list PREFIX" or "sweep PREFIX", which also reports hidden versions. Each line of output is the
 * status, followed by the data or the error. SIGUSR1 cancels the store. */
#include "object_store/target.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

static struct object_store *store;

static void on_signal(int number)
{
    (void)number;
    object_store_cancel(store);
}

static bool note_entry(void *ctx, const struct object_entry *entry)
{
    buf_printf(ctx, "%s ", entry->name);
    return true;
}

static enum object_status call(const char *line, struct buf *out, struct object_error *error)
{
    char verb[8] = "", name[OBJECT_NAME_MAX] = "", text[100] = "";
    (void)sscanf(line, "%7s %199s %99s", verb, name, text);
    if (strcmp(verb, "put") == 0) return object_store_put(store, name, bytes_str(text), error);
    if (strcmp(verb, "create") == 0)
        return object_store_put_if_absent(store, name, bytes_str(text), error);
    if (strcmp(verb, "get") == 0) return object_store_get(store, name, 1 << 20, out, error);
    if (strcmp(verb, "delete") == 0) return object_store_delete(store, name, error);
    struct object_listing listing = {name, NULL, note_entry, out,
                                     .checks_versions = strcmp(verb, "sweep") == 0};
    enum object_status status = object_store_list(store, &listing, error);
    if (listing.checks_versions && object_store_versions(store) == OBJECT_VERSIONS_KEPT)
        buf_printf(out, "kept");
    return status;
}

int main(int argc, char **argv)
{
    static const char *const statuses[] = {"done",      "not-found", "exists",
                                           "too-large", "failed",    "cancelled"};
    struct object_error error;
    if (argc != 4) return 2;
    store = target_open(&(struct target_options){.target = argv[1],
                                                 .create_directory = true,
                                                 .retry_ms = (uint32_t)atoi(argv[2]),
                                                 .stall_timeout_s = (uint32_t)atoi(argv[3])},
                        &error);
    if (!store) return printf("failed %s\n", error.text), 1;
    signal(SIGUSR1, on_signal);
    signal(SIGPIPE, SIG_IGN);
    for (char line[512]; fgets(line, sizeof line, stdin); fflush(stdout)) {
        struct buf out = {0};
        enum object_status status = call(line, &out, &error);
        struct bytes text = status == OBJECT_DONE ? buf_bytes(&out) : bytes_str(error.text);
        printf("%s %.*s\n", statuses[status], (int)text.size,
               text.size ? (const char *)text.data : "");
        buf_deinit(&out);
    }
    object_store_close(store);
    return 0;
}
