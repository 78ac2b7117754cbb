/* A thin layer over cmocka. TEST(name_is_a_sentence) { ... } defines and registers a test, and
 * TEST_MAIN at the end of the file runs all tests in file order, or only the test that the
 * program's argument names. Tests use cmocka's checks (assert_int_equal, assert_true, ...) and the
 * EXPECT_* macros that this header adds. */
#ifndef SYNOD_TEST_H
#define SYNOD_TEST_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#include "base/bytes.h"

#define TESTS_MAX 512

extern struct CMUnitTest test_list[TESTS_MAX];
extern size_t test_count;

#define TEST(test_name)                                                                            \
    static void test_name(void **state_);                                                          \
    __attribute__((constructor)) static void test_name##_register(void)                            \
    {                                                                                              \
        if (test_count == TESTS_MAX) abort();                                                      \
        test_list[test_count++] = (struct CMUnitTest){#test_name, test_name, NULL, NULL, NULL};    \
    }                                                                                              \
    static void test_name(void **state_ __attribute__((unused)))

static inline int tests_run(const char *file, const char *only)
{
    if (!only) return _cmocka_run_group_tests(file, test_list, test_count, NULL, NULL);
    for (size_t i = 0; i < test_count; i++)
        if (strcmp(test_list[i].name, only) == 0)
            return _cmocka_run_group_tests(file, &test_list[i], 1, NULL, NULL);
    fprintf(stderr, "%s has no test named '%s'\n", file, only);
    return 2;
}

/* Defines main(). Use it once in each test program. */
#define TEST_MAIN                                                                                  \
    struct CMUnitTest test_list[TESTS_MAX];                                                        \
    size_t test_count;                                                                             \
    int main(int argc, char **argv)                                                                \
    {                                                                                              \
        return tests_run(__FILE__, argc > 1 ? argv[1] : NULL);                                     \
    }

#define EXPECT_BYTES(actual, text)                                                                 \
    do {                                                                                           \
        struct bytes actual_ = (actual), expected_ = bytes_str(text);                              \
        if (!bytes_equal(actual_, expected_))                                                      \
            fail_msg("%s is '%.*s', expected '%s'", #actual, (int)actual_.size,                    \
                     (const char *)actual_.data, text);                                            \
    } while (0)

#endif
