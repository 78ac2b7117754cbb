/* Collects what `synod doctor` needs from the nodes of a running cluster.
 *
 * The survey sends only commands that a node answers by itself, so it needs no majority. Each node
 * is queried on a thread of its own, with a deadline. A survey therefore takes one timeout for
 * the given addresses and one for the other nodes, however many hang. It then returns to the nodes
 * that have answered. Whatever could not be fetched is recorded with the reason.
 *
 * Threading: a finished survey is plain data. */
#ifndef SYNOD_CLI_DOCTOR_SURVEY_H
#define SYNOD_CLI_DOCTOR_SURVEY_H

#include "base/node_id.h"
#include "cli/admin/status_parse.h"
#include "cli/options.h"

#include <jansson.h>

#define SURVEY_NODES_MAX NODE_POSITIONS

enum survey_part {
    PART_STATUS,   /* SYNOD STATUS */
    PART_FINDINGS, /* SYNOD STATUS FINDINGS */
    PART_INFO,     /* an object of strings */
    /* Only for a bundle: */
    PART_CONFIG, /* an object of strings */
    PART_RECENT, /* SYNOD HISTORY of the last ten minutes */
    PART_HOURS,  /* SYNOD HISTORY of the last six hours */
    PART_WEEK,   /* SYNOD HISTORY of the last week */
    PART_SLOW,   /* SYNOD GATHER SLOW, from one node and for all */
    SURVEY_PARTS
};

enum survey_contact {
    CONTACT_ANSWERED,
    CONTACT_ABSENT,   /* nothing listens at the address, or its name does not resolve */
    CONTACT_SILENT,   /* the connection or the first reply timed out */
    CONTACT_REJECTED, /* TLS or the login failed, or the address belongs to another server */
};

struct survey_node {
    int64_t id; /* 0 if unknown */
    char address[OPTION_ADDRESS_MAX];
    enum survey_contact contact;
    /* Arrays of replies become JSON arrays. Strings are valid UTF-8 without control characters. */
    json_t *part[SURVEY_PARTS];
    /* Why a part is NULL, with the remedy. It may quote the server, and so is not for a bundle. */
    char missing[SURVEY_PARTS][256];
    /* The Unix time on this machine at which the node read its clock for INFO, and the error bound.
     */
    int64_t info_at_ms, info_error_ms;
};

struct survey {
    /* The members of the cluster, or the given addresses if no node has listed the members. */
    struct survey_node *node[SURVEY_NODES_MAX];
    size_t count;
    /* The node that sees the most groups with a leader, and its view. Both are NULL if no node has
     * sent its status. */
    const struct survey_node *viewer;
    json_t *view;
};

struct survey_options {
    /* Client addresses of nodes. If empty, the same defaults apply as in admin_connect. */
    struct option_list at;
    uint32_t timeout_ms; /* for each node */
    bool for_bundle;
};

/* Fills *s, which the caller frees with survey_free. Blocks, and does not fail. */
void survey_run(struct survey *s, const struct survey_options *o);
void survey_free(struct survey *s);

/* Returns the "cluster" object of the node's status, or NULL. */
static inline json_t *survey_cluster(const struct survey_node *n)
{
    return json_object_get(n->part[PART_STATUS], "cluster");
}

#endif
