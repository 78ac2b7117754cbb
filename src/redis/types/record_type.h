/* The forms in which a data type offers its values to code that computes on them, such as jobs
 * (value_type.h). The numbers are stored and sent. */
#ifndef SYNOD_REDIS_TYPES_RECORD_TYPE_H
#define SYNOD_REDIS_TYPES_RECORD_TYPE_H

enum record_type {
    RECORD_STRING,
    RECORD_HASH,
    RECORD_LIST,
    RECORD_SET,
    RECORD_ZSET,
    RECORD_STREAM,
    RECORD_JSON,
    RECORD_MODULE, /* A text that describes a value of an extension's type. */
    RECORD_TYPES
};

#endif
