/* libFuzzer target for the ACL file parser. The cluster map stores users as text, so every accepted
 * user must have the same permissions after being encoded and decoded again. */
#include "redis/acl/users.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf why = {0}, row = {0};
    struct users *all = users_decode((struct bytes){0});
    if (users_load(all, bytes_of(data, size), &why)) {
        users_encode(all, &row);
        struct users *again = users_decode(buf_bytes(&row));
        for (uint32_t i = 0; i < all->count; i++) {
            const struct user *a = all->user[i], *b = users_by_request_id(again, a->id);
            if (!user_same_permissions(a, b) || a->on != b->on || a->nopass != b->nopass ||
                a->unrestricted != b->unrestricted ||
                !bytes_equal(buf_bytes(&a->hashes), buf_bytes(&b->hashes)))
                abort();
        }
        users_release(again);
    }
    users_release(all);
    users_release(users_decode(bytes_of(data, size)));
    buf_deinit(&why), buf_deinit(&row);
    return 0;
}
