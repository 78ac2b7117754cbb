/* Checks the reply of FT.HYBRID. Its rows with a score `text` must be the matches of the query, and
 * those with a score `vector` its neighbours, both by a scan (search_scan.h). The combined scores
 * must follow from these two, and descend. */
#ifndef SYNOD_EXT_SEARCH_TESTS_SIM_HYBRID_CHECK_H
#define SYNOD_EXT_SEARCH_TESTS_SIM_HYBRID_CHECK_H

#include "ext/search/tests/sim/search_scan.h"

/* Like search_scan_check. */
const char *hybrid_check(struct scan *s, struct bytes reply);

#endif
