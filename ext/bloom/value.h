/* A filter as a value in a dump of Redis. After the module's id, these items follow (rdb/format.h):
 *
 *   items, parts, options, expansion (from version 4)
 *   for each part: capacity, error, hashes, bits per item, bits, log2 of the bits, bytes, items */
#ifndef SYNOD_BLOOM_VALUE_H
#define SYNOD_BLOOM_VALUE_H

#define BLOOM_TYPE_NAME    "MBbloom--"
#define BLOOM_TYPE_VERSION 4
#define BLOOM_MODULE_ID    0x3016e5a289bef804u /* the name and the version */

#endif
