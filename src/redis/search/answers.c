/* The function that computes a group's answer to each kind of request (scatter.h). */
#include "redis/search/manage.h"
#include "redis/search/search.h"

scatter_answer_fn *const scatter_answers[SCATTER_KINDS] = {
    [SCATTER_SLOTS] = NULL,
    [SCATTER_INFO] = ft_answer_info,
    [SCATTER_COUNTS] = search_answer_counts,
    [SCATTER_WORDS] = search_answer_words,
    [SCATTER_SEARCH] = search_answer_search,
};
