#include "ext/transfer/import/aof.h"

#include "base/mem.h"
#include "cli/server/directives.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define LINE_BYTES_MAX 1024 /* As in Redis. */
#define HEAD_BYTES     256  /* A dump's first fields, which name its server, are within these. */

#define FAIL(...) ((void)cli_fail(__VA_ARGS__), false)

static bool contains(struct bytes text, const char *word)
{
    return text.size && memmem(text.data, text.size, word, strlen(word));
}

static bool matches(const char *name, const char *pattern)
{
    return bytes_glob(bytes_str(pattern), bytes_str(name), false);
}

/* ---- commands ---- */

enum stream_event aof_next_command(struct stream_parser *parser, struct bytes *rest,
                                   struct bytes *command)
{
    const uint8_t *end;
    while (bytes_starts_with(*rest, "#") && (end = memchr(rest->data, '\n', rest->size)))
        *rest = bytes_of(end + 1, rest->size - (size_t)(end + 1 - rest->data));
    *command = *rest;
    if (!rest->size || rest->data[0] == '#') return STREAM_NEEDS_MORE;
    if (rest->data[0] != '*') return STREAM_MALFORMED;
    enum stream_event event = stream_parser_next(parser, rest);
    if (event == STREAM_COMMAND) command->size -= rest->size;
    return event;
}

/* The transaction that is open at some point of a file. */
struct open_multi {
    bool is_open;
    size_t at;       /* The offset of MULTI. */
    uint64_t writes; /* The commands after it, without SELECT. */
    bool has_select;
};

/* If a crash tears a command inside a transaction, the restarted server removes only that command,
 * and appends a SELECT and new writes to the open MULTI. */
static void track_multi(struct aof *a, const struct aof_file *f, struct open_multi *m,
                        struct bytes name, size_t at)
{
    if (bytes_equal_nocase(name, "multi")) {
        if (m->is_open)
            fprintf(stderr,
                    "warning: %s has an open MULTI at byte %zu with %llu commands, before another "
                    "MULTI; they are replayed, although the first of them may be a part of a "
                    "transaction that a crash interrupted\n",
                    f->path, m->at, (unsigned long long)m->writes);
        a->is_suspect |= m->is_open;
        *m = (struct open_multi){.is_open = true, .at = at};
    } else if (bytes_equal_nocase(name, "exec")) {
        m->is_open = false;
    } else if (bytes_equal_nocase(name, "select")) {
        m->has_select = true;
    } else {
        m->writes++;
    }
}

static void warn_of_dropped_end(struct aof *a, const struct aof_file *f, const struct open_multi *m,
                                struct bytes torn)
{
    bool hides_writes = m->is_open && m->has_select && m->writes;
    bool hides_commands = contains(torn, "\r\n*");
    if (m->is_open)
        fprintf(stderr,
                "warning: %s ends in an open MULTI at byte %zu with %llu commands, which are "
                "dropped, as in Redis%s\n",
                f->path, m->at, (unsigned long long)m->writes,
                hides_writes ? "; if the server ran on after a crash, they include acknowledged "
                               "writes, so add an EXEC to a copy of the file to import them"
                             : "");
    if (torn.size)
        fprintf(stderr,
                "warning: %s ends in an incomplete command of %zu bytes, which is dropped, as in "
                "Redis%s\n",
                f->path, torn.size,
                hides_commands ? "; it seems to contain further commands, so its length may be "
                                 "corrupt"
                               : "");
    a->is_suspect |= hides_writes || hides_commands;
}

static bool check_commands(struct aof *a, struct aof_file *f, bool is_last)
{
    struct stream_parser parser = {0};
    struct open_multi multi = {0};
    struct bytes rest = f->content, command;
    enum stream_event event;
    while ((event = aof_next_command(&parser, &rest, &command)) == STREAM_COMMAND)
        track_multi(a, f, &multi, parser.args.v[0], f->content.size - rest.size - command.size);
    stream_parser_deinit(&parser);
    size_t end = f->content.size - command.size;
    f->valid_size = multi.is_open ? multi.at : end;
    if (event == STREAM_MALFORMED)
        return FAIL("%s is corrupt at byte %zu of %zu; copy it again, or cut it there with "
                    "`redis-check-aof --fix`",
                    f->path, end, f->content.size);
    if (!is_last && f->valid_size < f->content.size)
        return FAIL("%s ends in %s at byte %zu, although another file follows it; Redis does not "
                    "load such files either, so copy them again",
                    f->path, multi.is_open ? "an open MULTI" : "an incomplete command",
                    f->valid_size);
    warn_of_dropped_end(a, f, &multi, command);
    return true;
}

/* ---- files ---- */

static bool add_file(struct aof *a, const char *path)
{
    struct stat s;
    if (a->count == AOF_FILES_MAX)
        return FAIL("the manifest lists more than %d files; run BGREWRITEAOF on the server",
                    AOF_FILES_MAX);
    struct aof_file *f = &a->file[a->count++];
    *f = (struct aof_file){mem_strdup(path), open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)};
    if (f->fd < 0 || fstat(f->fd, &s) < 0)
        return FAIL("cannot read %s: %s; stop the server, and copy its whole AOF directory", path,
                    strerror(errno));
    if (!S_ISREG(s.st_mode)) return FAIL("cannot read %s: it is not a regular file", path);
    void *data = s.st_size ? mmap(NULL, (size_t)s.st_size, PROT_READ, MAP_PRIVATE, f->fd, 0) : NULL;
    if (data == MAP_FAILED) return FAIL("cannot read %s: %s", path, strerror(errno));
    f->content = bytes_of(data, (size_t)s.st_size);
    f->is_dump = a->count == 1 && (bytes_starts_with(f->content, "REDIS") ||
                                   bytes_starts_with(f->content, "VALKEY"));
    /* An empty file would otherwise pass as a base without commands. */
    if (!f->is_dump && matches(path, "*.base.rdb"))
        return FAIL("%s is empty or is not a dump; copy it again", path);
    if (f->is_dump) {
        struct bytes head = bytes_of(data, s.st_size < HEAD_BYTES ? (size_t)s.st_size : HEAD_BYTES);
        a->server = contains(head, "valkey-ver") ? APPLIER_SERVER_VALKEY : APPLIER_SERVER_OTHER;
    }
    return true;
}

struct manifest_line {
    char name[NAME_MAX + 1];
    char type;
    bool has_offset; /* Only Redis 8 writes this field. */
};

static bool parse_line(const char *at, struct manifest_line *out)
{
    struct buf key = {0}, value = {0};
    *out = (struct manifest_line){0};
    while (at && *(at += strspn(at, " \t\r"))) {
        buf_clear(&key), buf_clear(&value);
        at = directives_take_word(at, &key);
        if (at) at = directives_take_word(at + strspn(at, " \t"), &value);
        if (bytes_equal(buf_bytes(&key), BYTES("file")) && value.size && value.size <= NAME_MAX)
            snprintf(out->name, sizeof out->name, "%.*s", (int)value.size, (char *)value.data);
        if (bytes_equal(buf_bytes(&key), BYTES("type")) && value.size == 1)
            out->type = (char)value.data[0];
        out->has_offset |= bytes_equal(buf_bytes(&key), BYTES("startoffset"));
    }
    buf_deinit(&key), buf_deinit(&value);
    return at && *out->name && !strchr(out->name, '/') && out->type && strchr("bih", out->type);
}

/* Returns the size of the directory in `path`, including its last slash. */
static int directory_size(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash ? (int)(slash + 1 - path) : 0;
}

/* Adds the manifest's files of one type. A line without its end means that others may be lost. */
static bool add_files_of_type(struct aof *a, const char *manifest, FILE *in, char type)
{
    char text[LINE_BYTES_MAX + 1], path[PATH_MAX + NAME_MAX];
    struct manifest_line line;
    rewind(in);
    for (int number = 1; fgets(text, sizeof text, in); number++) {
        char *end = strchr(text, '\n');
        if (end) *end = 0;
        if (end && *text == '#') continue;
        if (!end || !parse_line(text, &line) || (line.type == 'b' && type == 'b' && a->count))
            return FAIL("%s:%d is not a valid line of an AOF manifest; copy the file again",
                        manifest, number);
        if (line.type != type) continue;
        snprintf(path, sizeof path, "%.*s%s", directory_size(manifest), manifest, line.name);
        if (line.has_offset && !a->server) a->server = APPLIER_SERVER_OTHER;
        if (!add_file(a, path)) return false;
    }
    return !ferror(in) || FAIL("cannot read %s: %s", manifest, strerror(errno));
}

static bool read_manifest(struct aof *a, const char *path)
{
    struct stat s;
    if (stat(path, &s) == 0 && !S_ISREG(s.st_mode)) /* Opening a pipe would block. */
        return FAIL("cannot read %s: it is not a regular file", path);
    FILE *in = fopen(path, "re");
    if (!in) return FAIL("cannot read %s: %s", path, strerror(errno));
    bool good = add_files_of_type(a, path, in, 'b');
    size_t bases = a->count;
    good = good && add_files_of_type(a, path, in, 'i');
    fclose(in);
    if (good && bases && a->count == bases)
        fprintf(stderr,
                "warning: %s lists no incremental file, so only the base is imported; if the "
                "server had AOF on, copy the manifest again\n",
                path);
    return good && (a->count || FAIL("%s lists no files; copy it again", path));
}

/* Several servers may share a directory. A manifest that starts with "temp-" is being written. */
static bool read_directory(struct aof *a, const char *path)
{
    char manifest[PATH_MAX];
    unsigned count = 0;
    DIR *dir = opendir(path);
    if (!dir) return FAIL("cannot read %s: %s", path, strerror(errno));
    for (const struct dirent *e; (e = readdir(dir));) {
        if (!matches(e->d_name, "*.manifest") || matches(e->d_name, "temp-*")) continue;
        snprintf(manifest, sizeof manifest, "%s%s%s", path, matches(path, "*/") ? "" : "/",
                 e->d_name);
        count++;
    }
    closedir(dir);
    if (count == 1) return read_manifest(a, manifest);
    if (count) return FAIL("%s has several AOF manifests; pass the one to import", path);
    return FAIL("%s has no AOF manifest; pass a dump file, or the directory that has the file "
                "appendonly.aof.manifest, which is usually appendonlydir",
                path);
}

/* ---- the argument ---- */

/* The AOF of Redis 6 keeps its name when Redis 7 makes it the base. */
static bool is_part_of_directory(const char *path)
{
    char manifest[PATH_MAX + 16];
    snprintf(manifest, sizeof manifest, "%s.manifest", path);
    return matches(path, "*.base.rdb") || matches(path, "*.base.aof") ||
           matches(path, "*.incr.aof") || access(manifest, F_OK) == 0;
}

/* Reads nothing from a pipe, whose data the dump reader needs. */
bool aof_is_at(const char *path)
{
    struct stat s;
    char first = 0;
    if (strcmp(path, "-") == 0 || stat(path, &s) < 0) return false;
    if (!S_ISREG(s.st_mode)) return S_ISDIR(s.st_mode);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool has_commands = fd >= 0 && pread(fd, &first, 1, 0) == 1 && (first == '*' || first == '#');
    if (fd >= 0) close(fd);
    return has_commands || matches(path, "*.aof") || matches(path, "*.manifest") ||
           is_part_of_directory(path);
}

bool aof_open(struct aof *a, const char *path)
{
    struct stat s;
    *a = (struct aof){0};
    bool is_directory = stat(path, &s) == 0 && S_ISDIR(s.st_mode);
    if (!is_directory && is_part_of_directory(path))
        return FAIL("%s is only one file of an AOF directory, and lacks the writes in the others; "
                    "pass the directory instead",
                    path);
    bool good = is_directory                  ? read_directory(a, path)
                : matches(path, "*.manifest") ? read_manifest(a, path)
                                              : add_file(a, path);
    for (size_t i = 0; good && i < a->count; i++)
        good = a->file[i].is_dump || check_commands(a, &a->file[i], i + 1 == a->count);
    return good;
}

void aof_close(struct aof *a)
{
    for (struct aof_file *f = a->file; f < a->file + a->count; f++) {
        if (f->content.size) munmap((void *)f->content.data, f->content.size);
        if (f->fd >= 0) close(f->fd);
        mem_free(f->path);
    }
    a->count = 0;
}
