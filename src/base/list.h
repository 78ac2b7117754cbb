/* An intrusive, circular, doubly linked list. The head is a sentinel link between the last and the
 * first element. Does not allocate. Not thread-safe. */
#ifndef SYNOD_BASE_LIST_H
#define SYNOD_BASE_LIST_H

#include <stdbool.h>
#include <stddef.h>

struct list {
    struct list *next, *prev;
};

#define LIST_OF(link, type, member) ((type *)(void *)((char *)(link)-offsetof(type, member)))

/* Returns the element whose member at `offset` is `link`, or NULL if `link` is the head. */
static inline void *list_element(const struct list *head, struct list *link, size_t offset)
{
    return link == head ? NULL : (char *)link - offset;
}
#define LIST_AFTER(link, type, head, member)                                                       \
    list_element(head, (link)->next, offsetof(type, member))

/* Declares `type *item`, and points it at each element in turn. The body may add and remove any
 * element except `item`. */
#define LIST_FOR_EACH(type, item, head, member)                                                    \
    for (type *item = LIST_AFTER(head, type, head, member); item;                                  \
         item = LIST_AFTER(&item->member, type, head, member))
/* Like LIST_FOR_EACH, but the body may remove and free `item`, and must not remove its successor.
 */
#define LIST_FOR_EACH_SAFE(type, item, head, member)                                               \
    for (type *item = LIST_AFTER(head, type, head, member), *item##_next;                          \
         item && (item##_next = LIST_AFTER(&item->member, type, head, member), true);              \
         item = item##_next)

static inline void list_init(struct list *head)
{
    head->next = head->prev = head;
}
static inline bool list_empty(const struct list *head)
{
    return head->next == head;
}
static inline void list_push(struct list *head, struct list *link) /* appends at the back */
{
    link->prev = head->prev;
    link->next = head;
    head->prev->next = link;
    head->prev = link;
}
static inline void list_push_front(struct list *head, struct list *link)
{
    list_push(head->next, link); /* inserts before the first element */
}
/* Unlinks `link` and makes it point to itself, so removing it again is harmless. */
static inline void list_remove(struct list *link)
{
    link->prev->next = link->next;
    link->next->prev = link->prev;
    link->next = link->prev = link;
}
/* Moves all links of `other` to the back of the list, leaving `other` empty. */
static inline void list_join(struct list *head, struct list *other)
{
    if (list_empty(other)) return;
    head->prev->next = other->next;
    other->next->prev = head->prev;
    other->prev->next = head;
    head->prev = other->prev;
    list_init(other);
}
static inline struct list *list_pop(struct list *head) /* removes the first link; NULL if empty */
{
    struct list *link = head->next;
    if (link == head) return NULL;
    list_remove(link);
    return link;
}

#endif
