/* The main function of the unit test programs.
 *
 *   unit               lists the tests, as "FILE CASE"
 *   unit FILE          runs the tests of one file, in their order in the file
 *   unit FILE CASE     runs one test
 *
 * FILE is a name such as "txn", "test_txn.c" or "tests/node/test_txn.c". A process never runs two
 * files, so a crash or a leak in one file cannot affect another. */
#include "test.h"

static struct test_case *first, **last = &first;
static size_t registered;

void test_register(struct test_case *c)
{
    *last = c;
    last = &c->next;
    registered++;
}

/* Returns the name of a file without its folder, the prefix "test_" and the extension. */
static struct bytes short_name(const char *path)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    if (strncmp(name, "test_", 5) == 0) name += 5;
    return (struct bytes){.data = (const uint8_t *)name, .size = strcspn(name, ".")};
}

static int list(void)
{
    for (const struct test_case *c = first; c; c = c->next) {
        struct bytes file = short_name(c->file);
        printf("%.*s %s\n", (int)file.size, (const char *)file.data, c->test.name);
    }
    return 0;
}

int main(int argc, char **argv)
{
    if (argc < 2) return list();
    const char *file = argv[1], *only = argc > 2 ? argv[2] : NULL;
    /* Static, so that a test's forked child does not report it as a leak. */
    static struct CMUnitTest *selected;
    selected = calloc(registered + 1, sizeof *selected);
    if (!selected) abort();
    size_t count = 0;
    for (const struct test_case *c = first; c; c = c->next)
        if (bytes_equal(short_name(c->file), short_name(file)) &&
            (!only || strcmp(c->test.name, only) == 0))
            selected[count++] = c->test;
    if (count == 0 || argc > 3) {
        fprintf(stderr, "no such test; usage: %s FILE [CASE], or no arguments for a list\n",
                argv[0]);
        return 2;
    }
    return _cmocka_run_group_tests(file, selected, count, NULL, NULL) != 0;
}
