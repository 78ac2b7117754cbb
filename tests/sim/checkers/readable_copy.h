/* Checks G37: a key that has a readable copy on some disk never loses it. The faults that make rows
 * unreadable always leave one, so only synod itself could destroy the last. After the damage of a
 * loss episode, the final reads check this instead. */
#ifndef SYNOD_TESTS_SIM_READABLE_COPY_H
#define SYNOD_TESTS_SIM_READABLE_COPY_H

struct member;
struct sim;

/* Call after each iteration of a running node's event loop. */
void readable_copy_observe(struct member *m);
/* Reads all disks. Does nothing unless a store is damaged. */
void readable_copy_check(struct sim *s);

#endif
