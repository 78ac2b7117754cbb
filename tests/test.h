/* A thin layer over cmocka. TEST(name_is_a_sentence) { ... } defines and registers a test. The test
 * files of a folder are linked into one program, and unit.c runs one file per process. Tests use
 * cmocka's checks (assert_int_equal, assert_true, ...) and the EXPECT_* macros of this header.
 *
 * A case that needs more than about 0.2 s names the first command that runs it, as in
 * TEST(name, CI) or TEST(name, VERIFY). `make test` runs all others. */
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

enum test_level { TEST_LEVEL_, TEST_LEVEL_CI, TEST_LEVEL_VERIFY, TEST_LEVEL_BACKGROUND };

struct test_case {
    enum test_level level;
    const char *file;
    struct CMUnitTest test;
    struct test_case *next;
};

/* Appends `c`, which must be static, to the program's tests. Runs before main(). */
void test_register(struct test_case *c);

/* Returns the number of rounds for a loop over seeds or random inputs: `count`, or a tenth of it in
 * `make test` and `make ci`. It is at least 1. */
uint32_t test_rounds(uint32_t count);

#define TEST_DECLARE(test_name, level, set_up, tear_down)                                          \
    static void test_name(void **state_);                                                          \
    __attribute__((constructor)) static void test_name##_register(void)                            \
    {                                                                                              \
        static struct test_case case_ = {                                                          \
            level, __FILE__, {#test_name, test_name, set_up, tear_down, NULL}};                    \
        test_register(&case_);                                                                     \
    }

#define TEST(test_name, ...)                                                                       \
    TEST_DECLARE(test_name, TEST_LEVEL_##__VA_ARGS__, NULL, NULL)                                  \
    static void test_name(void **state_ __attribute__((unused)))

/* A test with a cmocka fixture. Its body gets the `void **state` that `set_up` has filled. */
#define TEST_WITH(test_name, set_up, tear_down, ...)                                               \
    TEST_DECLARE(test_name, TEST_LEVEL_##__VA_ARGS__, set_up, tear_down)                           \
    static void test_name(void **state __attribute__((unused)))

#define EXPECT_BYTES(actual, text)                                                                 \
    do {                                                                                           \
        struct bytes actual_ = (actual), expected_ = bytes_str(text);                              \
        if (!bytes_equal(actual_, expected_))                                                      \
            fail_msg("%s is '%.*s', expected '%s'", #actual, (int)actual_.size,                    \
                     (const char *)actual_.data, text);                                            \
    } while (0)

#endif
