#include "base/date.h"

#include <stdio.h>
#include <time.h>

const char *date_format(int64_t ms, enum date_style style, char out[static DATE_SIZE])
{
    struct tm parts = {0};
    (void)(style == DATE_LOCAL ? localtime_r : gmtime_r)(&(time_t){ms / 1000}, &parts);
    size_t size = strftime(out, DATE_SIZE, style == DATE_EXACT ? "%FT%T" : "%F %T", &parts);
    if (style == DATE_EXACT)
        (void)snprintf(out + size, DATE_SIZE - size, ".%03dZ", (int)(ms % 1000));
    return out;
}
