/* Reads small documents from outside the cluster for a node (node_callbacks.fetch). Any thread. */
#ifndef SYNOD_CLI_SERVER_FETCH_H
#define SYNOD_CLI_SERVER_FETCH_H

#include "node/node.h"

bool fetch_document(void *ctx, struct node_fetch *f);

#endif
