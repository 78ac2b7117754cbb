/* Formats the result of a map-reduce job as a table or as JSON. JOB RESULT and JOB RUN return the
 * result as a map with "rows" (arrays of cells) and "notes" (a map of strings). */
#ifndef SYNOD_FEATURES_JOBS_CLI_JOB_RESULT_H
#define SYNOD_FEATURES_JOBS_CLI_JOB_RESULT_H

#include "base/buf.h"
#include "cli/client.h"

#include <stdio.h>

struct json_t;

#define JOB_RESULT_CELL_MAX 60 /* The widest table cell, in columns. Longer text ends in "...". */

/* The rows of a job's result table, and the named text notes that accompany it. Both are arrays
 * that point into the server's reply. */
struct job_result {
    const struct client_reply *rows, *notes;
    struct bytes cursor; /* The start of the next page; empty if there is none. */
};

/* Extracts a map-reduce job's result, which consists of table rows and named text notes, from the
 * server's reply. Returns false if the reply is not a job result. */
bool job_result_read(const struct client_reply *r, struct job_result *out);

/* Prints a result page by page, in constant memory. Set the first three fields and zero the others.
 *
 * The text format is a table of at most rows_max rows, the number of omitted rows, and any notes
 * that accompany the result. Numeric columns are right-aligned. Control characters and invalid
 * UTF-8 are escaped like \x1b.
 *
 * The JSON format is one line with all rows: {"rows": [["a", "1"], ...], "notes": {...}}. A cell
 * that is not valid UTF-8 is written as {"hex": "00ff"}. */
struct job_result_printer {
    FILE *out;
    bool json;
    size_t rows_max; /* of the table */
    size_t rows;     /* received so far */
    struct buf notes;
    struct json_t *json_notes;
};
void job_result_print_page(struct job_result_printer *p, const struct job_result *page);
/* Ends the output, and frees the printer. `more` is true if a table's last pages were not read. */
void job_result_print_end(struct job_result_printer *p, bool more);
/* Frees the printer after an error. JSON stays incomplete, so that no parser accepts it. */
void job_result_printer_free(struct job_result_printer *p);

/* Appends `text` as a table cell: escaped, and truncated to JOB_RESULT_CELL_MAX columns. */
void job_result_cell(struct bytes text, struct buf *out);
/* Appends `text` with control characters and invalid UTF-8 escaped, without truncating it. */
void job_result_text(struct bytes text, struct buf *out);
/* Returns `text` as a JSON string, or as {"hex": ...} if it is not valid UTF-8. The caller owns the
 * reference. */
struct json_t *job_result_json_text(struct bytes text);

#endif
