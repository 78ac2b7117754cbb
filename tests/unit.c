/* The main function of the unit test programs.
 *
 *   unit [--list [FILE]]   lists the tests, as "FILE CASE LEVEL"
 *   unit FILE              runs the tests of one file, in their order in the file
 *   unit FILE CASE ...     runs some of them
 *
 * FILE is a name such as "txn", "test_txn.c" or "tests/node/test_txn.c". A process never runs two
 * files, so a crash or a leak in one file cannot affect another. */
#include "test.h"

#include <sys/resource.h>

static struct test_case *first, **last = &first;

void test_register(struct test_case *c)
{
    *last = c;
    last = &c->next;
}

uint32_t test_rounds(uint32_t count)
{
    const char *rounds = getenv("TEST_ROUNDS");
    return rounds && strcmp(rounds, "few") == 0 ? (count + 9) / 10 : count;
}

/* Returns the name of a file without its folder, the prefix "test_" and the extension. */
static struct bytes short_name(const char *path)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    if (strncmp(name, "test_", 5) == 0) name += 5;
    return (struct bytes){.data = (const uint8_t *)name, .size = strcspn(name, ".")};
}

static bool is_in(const struct test_case *c, const char *file)
{
    return !file || bytes_equal(short_name(c->file), short_name(file));
}

static int list(const char *only_file)
{
    static const char *const levels[] = {"test", "ci", "verify", "background"};
    for (const struct test_case *c = first; c; c = c->next) {
        struct bytes file = short_name(c->file);
        if (is_in(c, only_file))
            printf("%.*s %s %s\n", (int)file.size, (const char *)file.data, c->test.name,
                   levels[c->level]);
    }
    return 0;
}

/* Includes the processes that the tests have started and waited for. */
static double cpu_seconds(void)
{
    double sum = 0;
    for (int i = 0; i < 2; i++) {
        struct rusage used;
        if (getrusage(i ? RUSAGE_CHILDREN : RUSAGE_SELF, &used) != 0) abort();
        sum += (double)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) +
               (double)(used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
    }
    return sum;
}

/* Returns true if the case has passed. tools/run-tests reads the line with its time. */
static bool run(const struct test_case *c)
{
    double began = cpu_seconds();
    int failed = _cmocka_run_group_tests(c->file, &c->test, 1, NULL, NULL);
    printf("# %.3f s of CPU time: %s\n", cpu_seconds() - began, c->test.name);
    fflush(stdout);
    return !failed;
}

static const struct test_case *find(const char *file, const char *name)
{
    const struct test_case *c = first;
    while (c && !(is_in(c, file) && (!name || strcmp(c->test.name, name) == 0))) c = c->next;
    return c;
}

int main(int argc, char **argv)
{
    if (argc < 2 || strcmp(argv[1], "--list") == 0) return list(argc > 2 ? argv[2] : NULL);
    const char *file = argv[1];
    for (int i = 1; i < argc; i++) {
        if (find(file, i > 1 ? argv[i] : NULL)) continue;
        fprintf(stderr,
                "%s does not exist; usage: %s FILE [CASE ...], or no arguments for a list\n",
                argv[i], argv[0]);
        return 2;
    }
    bool passed = true;
    for (int i = 2; i < argc; i++) passed &= run(find(file, argv[i]));
    for (const struct test_case *c = first; c && argc == 2; c = c->next)
        if (is_in(c, file)) passed &= run(c);
    return !passed;
}
