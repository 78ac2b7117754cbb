/* Text files and variables as people save them. */
#include "test.h"
#include "base/input.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define MARK INPUT_BYTE_ORDER_MARK

static int read_back(struct bytes contents, size_t bytes_max, struct buf *out)
{
    char path[] = "/tmp/synod-test-XXXXXX";
    int file = mkstemp(path);
    assert_int_equal(write(file, contents.data, contents.size), contents.size);
    close(file);
    int result = input_read(path, bytes_max, out);
    unlink(path);
    return result;
}

TEST(marks_and_line_ends_give_the_text_of_a_clean_file)
{
    static const char *const files[] = {"# x\n\nz 1\n", MARK "# x\r\n\r\nz 1\r\n", "# x\r\rz 1\r",
                                        MARK "# x\n\r\n" MARK "z 1\n"};
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        SCOPED_BUF text = buf_copy(BYTES("earlier "));
        assert_int_equal(read_back(bytes_str(files[i]), 100, &text), 0);
        assert_string_equal(text.data, "earlier # x\n\nz 1\n");
        assert_int_equal(text.size, strlen((const char *)text.data));
    }
}

TEST(a_file_that_is_not_text_or_too_large_is_refused)
{
    SCOPED_BUF text = {0};
    assert_int_equal(read_back(BYTES("\xff\xfez\0"), 100, &text), -EILSEQ);
    assert_int_equal(read_back(BYTES("\xfe\xff\x4e\x2d"), 100, &text), -EILSEQ);
    assert_int_equal(read_back(BYTES("z\0 \0"), 100, &text), -EILSEQ);
    assert_int_equal(read_back(BYTES("12345"), 4, &text), -EFBIG);
    assert_int_equal(input_read("/", 4, &text), -EISDIR);
    assert_int_equal(text.size, 0);
    assert_int_equal(read_back(BYTES("1234"), 4, &text), 0);
}

TEST(a_value_loses_only_its_mark_and_its_final_line_breaks)
{
    assert_true(bytes_equal(input_trim(BYTES(MARK " a\r\0b \r\n\n")), BYTES(" a\r\0b ")));
    assert_int_equal(input_trim(BYTES(MARK "\n")).size, 0);
    const char *const names[] = {"TRIM_A", "TRIM_KEPT", "OTHER_TRIM_A"};
    for (int i = 0; i < 3; i++) setenv(names[i], MARK "x=1\r\n", 1);
    input_trim_variables("TRIM_*", "TRIM_KEPT");
    for (int i = 0; i < 3; i++) assert_string_equal(getenv(names[i]), i ? MARK "x=1\r\n" : "x=1");
    for (int i = 0; i < 3; i++) unsetenv(names[i]);
}
