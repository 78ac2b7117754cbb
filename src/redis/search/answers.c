/* The function that computes a group's answer to each kind of request (scatter.h). */
#include "redis/search/scatter.h"

scatter_answer_fn *const scatter_answers[SCATTER_KINDS] = {
    [SCATTER_SLOTS] = NULL,
};
