#include "redis/internal/page.h"
#include "base/array.h"

struct page_request page_of(struct bytes key)
{
    static const struct page_type *const types[] = {&scan_page_type, &scatter_page_type};
    for (size_t i = 0; key.size && i < COUNT_OF(types); i++) {
        struct page_request page = {types[i]};
        if (types[i]->decode(key, &page)) return page;
    }
    return (struct page_request){0};
}
