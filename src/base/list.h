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
