/* The server's options when they come from a redis.conf, or from flags with Redis's names. */
#include "test.h"
#include "cli/server/config.h"
#include "ring/parameters.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

struct parsed {
    int status;
    struct server_options o;
    struct options_text text;
    char error[1024]; /* the output on stderr */
};

static char directory[] = "/tmp/synod-test-XXXXXX";
/* The environment of `parse`. The test's own may have variables that cause a warning. */
static char **environment = (char *[]){NULL};

static void leave_directory(void)
{
    (void)unlink("redis.conf"), (void)unlink("more-1.conf"), (void)unlink("more-2.conf");
    (void)rmdir(directory);
}

static void write_file(const char *name, const char *text)
{
    static bool entered;
    if (!entered) assert_true(mkdtemp(directory) && !chdir(directory) && !atexit(leave_directory));
    entered = true;
    FILE *f = fopen(name, "w");
    fputs(text, f);
    fclose(f);
}

/* Writes `file` to redis.conf, and parses `arguments`, which are separated by spaces. A tab stands
 * for a space within an argument. The result is valid until the next call. */
static const struct parsed *parse(const char *file, const char *arguments)
{
    static struct parsed p;
    char line[256], *argv[32] = {"synod server"}, *rest = line;
    int argc = 1;
    write_file("redis.conf", file);
    snprintf(line, sizeof line, "%s", arguments);
    while (rest) argv[argc++] = strsep(&rest, " ");
    for (int i = 1; i < argc; i++)
        for (char *c = argv[i]; (c = strchr(c, '\t'));) *c = ' ';
    options_text_free(&p.text);
    p.error[0] = 0;
    FILE *saved = stderr;
    stderr = fmemopen(p.error, sizeof p.error, "w");
    char **own = environ;
    environ = environment;
    p.status = server_options_parse(&p.o, &p.text, argc, argv);
    environ = own;
    fclose(stderr);
    stderr = saved;
    return &p;
}

static const struct server_options *accepted(const char *file, const char *arguments)
{
    const struct parsed *p = parse(file, arguments);
    if (p->status != EXIT_DONE) fail_msg("%s: %s", file, p->error);
    return &p->o;
}

static bool has_setting(const struct server_options *o, const char *name, const char *value)
{
    struct bytes found;
    return parameters_find(o->startup_settings, bytes_str(name), &found) &&
           bytes_equal(found, bytes_str(value));
}

TEST(values_are_quoted_as_in_redis)
{
    static const char *const cases[][2] = {
        {"requirepass plain#1\\n", "plain#1\\n"},
        {"  RequirePass\t\"a b\"  \r", "a b"},
        {"requirepass \"\\x41\\t\\\"\\\\\\q\\xZ\"", "A\t\"\\qxZ"},
        {"requirepass 'it\\'s \\n\"'", "it's \\n\""},
        {"requirepass a\"b c\"", "ab c"},
        {"requirepass first\n # requirepass no\nrequirepass last", "last"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_string_equal(accepted(cases[i][0], "redis.conf")->password, cases[i][1]);
    assert_null(accepted("requirepass x\nrequirepass \"\"", "redis.conf")->password);
    /* The syntax of --config has no escapes, so that existing passwords keep their meaning. */
    assert_string_equal(accepted("requirepass a \"b\\n", "--data d --config redis.conf")->password,
                        "a \"b\\n");
}

TEST(io_threads_is_automatic_by_default_and_takes_the_values_of_redis)
{
    assert_true(accepted("io-threads-do-reads yes", "redis.conf")->io_threads_auto);
    assert_true(accepted("io-threads 4", "redis.conf --io-threads auto")->io_threads_auto);
    assert_false(accepted("io-threads 1", "redis.conf")->io_threads_auto);
    assert_int_equal(accepted("io-threads 1", "redis.conf")->io_threads, 0);
    assert_int_equal(accepted("io-threads 4", "redis.conf")->io_threads, 4);
    assert_int_equal(accepted("io-threads 128", "redis.conf")->io_threads, HOST_THREADS_MAX);
}

TEST(harmless_values_that_redis_accepts_cause_only_a_warning)
{
    const struct server_options *o =
        accepted("databases 1025\nlua-time-limit 0\nacllog-max-len 99999", "redis.conf");
    assert_int_equal(o->databases, 64);
    assert_true(has_setting(o, "busy-reply-threshold", "600000"));
    assert_true(has_setting(o, "acllog-max-len", "10000"));
    assert_non_null(strstr(o->redis.warning, "databases 1025 is beyond synod's range"));
    assert_null(accepted("databases 1025", "redis.conf --databases 8")->redis.warning);

    o = accepted("", "--data d --requirepass  --aclfile  --tls-key-file-pass ");
    assert_true(!o->password && !o->users_file && o->protected_mode);
    assert_non_null(strstr(o->redis.warning, "requirepass is empty"));
    assert_null(accepted("requirepass ''", "redis.conf --requirepass x")->redis.warning);

    o = accepted("loadmodule /m/rejson.so\nsearch-timeout 900",
                 "redis.conf --loadmodule redisearch.so MAXSEARCHRESULTS 10000");
    assert_non_null(strstr(o->redis.warning, "built in"));
}

TEST(a_harmless_number_may_be_written_as_config_rewrite_does)
{
    (void)accepted("bf-error-rate 0.010000", "redis.conf");
}

TEST(one_word_may_hold_a_flag_and_its_arguments)
{
    const struct server_options *o = accepted("", "--data d --save\t60\t1 --requirepass\t'a=\tb'");
    assert_string_equal(o->password, "a= b");
    assert_string_equal(accepted("", "--data d --requirepass=a\tb")->password, "a b");
    assert_int_equal(parse("", "--data d --requirepass\t'a")->status, EXIT_USAGE);
}

TEST(unsafe_unknown_and_malformed_directives_are_refused)
{
    static const char *const cases[][2] = {
        {"\nrename-command FLUSHALL \"\"", "redis.conf:2: rename-command is not supported"},
        {"replicaof 10.0.0.1 6379", "synod migrate"},
        {"SLAVEOF 10.0.0.1 6379", "synod migrate"},
        {"min-replicas-to-write 1", "three nodes"},
        {"loadmodule /m.so", "no modules"},
        {"sentinel monitor m 10.0.0.1 6379 2", "Sentinel"},
        {"tls-ca-cert-dir /etc/ssl/certs", "tls-ca-cert-file"},
        {"acl-pubsub-default allchannels", "&*"},
        {"cluster-announce-ip 192.0.2.1", "--announce"},
        {"locale-collate de_DE", "SORT"},
        {"bf-error-rate 0.0001", "BF.RESERVE"},
        {"stream-idmp-duration 3600", "XCFGSET"},
        {"loadmodule redisearch.so MAXSEARCHRESULTS 1 DEFAULT_DIALECT 2", "'DEFAULT_DIALECT'"},
        {"maxmemory much", "maxmemory cannot be 'much'"},
        {"requirepass ${PASSWORD}", "redis.conf:1: requirepass has a variable"},
        {"user app on >$APP_PASSWORD", "has a variable"},
        {"dir \"\"", "needs a value"},
        {"encryption-key-file \"\"", "needs a value"},
        {"seeds \"\"", "needs a value"},
        {"dir ~/redis", "only a shell expands"},
        {"requirepas x", "did you mean 'requirepass'"},
        {"requirepass a b", "takes one value"},
        {"requirepass \"a", "unbalanced quotes"},
        {"requirepass \"a\"b", "unbalanced quotes"},
        {"requirepass \"a\\x00b\"", "NUL"},
        {"user ann on \">a nopass\"", "blank"},
        {"user ann on\naclfile users.acl", "cannot be combined"},
        {"io-threads -1", "auto or a number"},
        {"timeout soon", "timeout cannot be 'soon'"},
        {"port 0\nunixsocket /tmp/s", "only with tls-port"},
        {"unixsocketperm 778", "octal"},
        {"bind -192.0.2.1", "none of the addresses"},
        {"include redis.conf", "include itself"},
        {"include absent.conf", "cannot read"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        const struct parsed *p = parse(cases[i][0], "redis.conf");
        if (p->status == EXIT_DONE || !strstr(p->error, cases[i][1]))
            fail_msg("%s: %s", cases[i][0], p->error);
    }
    assert_int_equal(parse("", "--data d --replicaof h 1")->status, EXIT_USAGE);
    assert_null(accepted("replicaof no one\nmin-slaves-to-write 0", "redis.conf")->redis.warning);
}

TEST(included_files_count_where_they_are_named_and_flags_count_last)
{
    write_file("more-1.conf", "port 7001\ntimeout 1\nmaxclients 11\n");
    write_file("more-2.conf", "timeout 2\nloglevel WARNING\n");
    const struct server_options *o =
        accepted("timeout 9\ninclude more-*.conf\ninclude none/*.conf\nport 7002\nbind 0.0.0.0",
                 "redis.conf --bind 127.0.0.1 -192.0.2.1 --maxclients 12");
    assert_string_equal(o->bind_listen, "127.0.0.1:7002");
    assert_string_equal(o->peer, "127.0.0.1:17002");
    assert_int_equal(o->redis.more_bind_count, 0);
    assert_true(has_setting(o, "timeout", "2") && has_setting(o, "maxclients", "12"));
    assert_int_equal(o->log_level, LOG_LEVEL_WARN);
    o = accepted("port 7002\nbind 0.0.0.0\nloglevel debug",
                 "redis.conf --listen 127.0.0.1:7003 --log-level error");
    assert_string_equal(o->bind_listen, "127.0.0.1:7003");
    assert_true(has_setting(o, "loglevel", "nothing"));
}

TEST(the_advertised_address_is_the_first_that_is_not_loopback)
{
    const struct server_options *o = accepted("bind 127.0.0.1 192.0.2.1 127.0.0.2", "redis.conf");
    assert_string_equal(o->listen, "192.0.2.1:6379");
    assert_int_equal(o->redis.more_bind_count, 2);
    assert_string_equal(o->redis.more_binds[0], "127.0.0.1:6379");
    assert_string_equal(o->redis.more_binds[1], "127.0.0.2:6379");
    assert_string_equal(accepted("", "redis.conf")->bind_listen, "0.0.0.0:6379");
    assert_string_equal(accepted("", "--dir d --port 7")->bind_listen, "127.0.0.1:7");
}

TEST(the_data_gets_a_directory_of_its_own_and_paths_are_relative_to_dir)
{
    const struct server_options *o = accepted("logfile r.log\ndir /d/\npidfile /p", "redis.conf");
    assert_string_equal(o->data_dir, "/d/synod-data");
    assert_string_equal(o->redis.log_file, "/d/r.log");
    assert_string_equal(o->redis.pid_file, "/p");
    assert_string_equal(accepted("", "redis.conf")->data_dir, "./synod-data");
    assert_string_equal(accepted("dir /d", "redis.conf --data /e")->data_dir, "/e");
}

TEST(a_repeated_flag_with_another_value_causes_a_warning)
{
    const struct server_options *o =
        accepted("", "--data a --data b --maxclients 5 --maxclients 6");
    assert_non_null(strstr(o->redis.warning, "--data is given twice; only the last value applies"));
    assert_non_null(strstr(o->redis.warning, "--maxclients is given twice"));
    assert_null(accepted("port 1", "redis.conf --port 2 --port 2")->redis.warning);
}

TEST(one_warning_lists_each_ignored_directive_once)
{
    const struct server_options *o = accepted("save 1 1\nmaxmemory 1gb\nsave 2 2\nappendonly yes\n"
                                              "maxmemory-policy allkeys-lru\ntimeout 5",
                                              "redis.conf --appendfsync no");
    assert_non_null(strstr(o->redis.warning, ": save, appendfsync; "));
    assert_true(has_setting(o, "maxmemory", "1073741824"));
}

TEST(the_defaults_in_the_stock_file_of_a_later_redis_are_accepted)
{
    (void)accepted("backupdirname backupdir\nbackup-sealed-ttl 0\noff-cpu-tracking yes\n"
                   "hash-min-template-entries 0\nhash-rdb-load-template-disassembly-threshold 0\n"
                   "locale-collate \"\"\nacl-pubsub-default resetchannels",
                   "redis.conf");
}

TEST(an_ambiguous_line_is_refused_with_its_number)
{
    static const char *const cases[][2] = {
        {"data /d  # on the SSD", "comment"},
        {"data /d\t#SSD", "comment"},
        {"zone east ; rack 1", "comment"},
        {"zone east // rack 1", "comment"},
        {"requirepass # sesame", "comment"},
        {"data \"/d\" # SSD", "closing quote"},
        {"requirepass 'a' # not 'sesame'", "closing quote"},
        {"requirepass \"sesame", "closing quote"},
        {"requirepass “sesame”", "curly"},
        {"requirepass sesame\u00a0", "invisible"},
        {"requirepass\u00a0sesame", "invisible"},
        {"requirepass=sesame", "'='"},
        {"requirepass = sesame", "'='"},
        {"requirepass $PASSWORD", "variable"},
        {"data /mnt/${DISK}/d", "variable"},
        {"data $HOME/d", "variable"},
        {"data ~/d", "~"},
        {"data /d;", "separator"},
        {"backup-retention-seconds 6M", "months"},
        {"backup-retention-seconds 6m", "months"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char file[128];
        snprintf(file, sizeof file, "# a comment\r\n%s\r\n", cases[i][0]);
        const struct parsed *p = parse(file, "--data d --config redis.conf");
        if (p->status != EXIT_USAGE || !strstr(p->error, "redis.conf:2: ") ||
            !strstr(p->error, cases[i][1]) || strstr(p->error, "sesame"))
            fail_msg("%s: %s", cases[i][0], p->error);
    }
    static const char *const flags[] = {"--data=~/d", "--data /d#SSD", "--data /d\t#\tSSD",
                                        "--data \"/d\"", "--data d --backup-target $NFS/b"};
    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++)
        assert_int_equal(parse("", flags[i])->status, EXIT_USAGE);
}

TEST(unusual_values_that_have_one_meaning_are_accepted)
{
    static const char *const cases[][2] = {
        {"requirepass a#b;c=", "a#b;c="},
        {"requirepass $2y$10$aB", "$2y$10$aB"},
        {"requirepass \"a # ${b}\"", "a # ${b}"},
        {"requirepass \"\"a\"", "\"a"},
        {"\ufeffrequirepass sésame ouvre-toi\r\n", "sésame ouvre-toi"},
        {"# old\rrequirepass a\r", "a"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_string_equal(accepted(cases[i][0], "--data d --config redis.conf")->password,
                            cases[i][1]);
    (void)accepted("user a on #2bd806c97f0e00af1a1fc3328fa763a9269723c8db8fac4f93af71db186d6e90\n"
                   "encryption-key-command \"/my tool\" ${KEY} # production",
                   "--data d --config redis.conf");
    (void)accepted("notify-keyspace-events $KE", "--data d --config redis.conf");
    assert_int_equal(mkdir("~$x #", 0700), 0);
    const struct parsed *p = parse("data \"~$x #/d\"", "--config redis.conf");
    assert_int_equal(rmdir("~$x #"), 0);
    assert_int_equal(p->status, EXIT_DONE);
}

TEST(redis_directives_never_open_the_peer_port_without_a_secret)
{
    const char *open = "bind 0.0.0.0\nprotected-mode no\nrequirepass x";
    assert_false(accepted(open, "redis.conf")->protected_mode);
    assert_false(accepted(open, "redis.conf")->peer_port_unprotected);
    assert_false(accepted(open, "redis.conf --seeds 192.0.2.1:1")->peer_port_unprotected);
    assert_false(accepted("", "--dir d --bind * --protected-mode no")->peer_port_unprotected);
    assert_true(accepted(open, "redis.conf --seeds 192.0.2.1:1 --protected-mode no")
                    ->peer_port_unprotected);
    assert_true(
        accepted("", "--data d --listen 0.0.0.0:1 --protected-mode no")->peer_port_unprotected);
    const char *logins[] = {"requirepass x", "aclfile users", "user ann on >x"};
    for (size_t i = 0; i < sizeof logins / sizeof *logins; i++)
        assert_false(accepted(logins[i],
                              "--data d --config redis.conf --listen 0.0.0.0:1 --protected-mode no")
                         ->peer_port_unprotected);
}

#define TLS_FILES "tls-cert-file c\ntls-key-file k\ntls-ca-cert-file a\n"

TEST(tls_has_the_defaults_of_redis)
{
    const struct server_options *o = accepted(TLS_FILES "port 0\ntls-port 7005", "redis.conf");
    assert_true(o->tls_only && !o->tls_port && o->tls.client_certs == HOST_CERTS_YES);
    assert_string_equal(o->bind_listen, "0.0.0.0:7005");
    o = accepted(TLS_FILES "tls-port 7005\ntls-auth-clients no\ntls-replication yes", "redis.conf");
    assert_true(!o->tls_only && o->tls.cluster && o->tls.client_certs == HOST_CERTS_NO);
    assert_null(accepted(TLS_FILES "tls-port 0", "redis.conf")->tls.cert_file);
}

TEST(user_defines_an_acl_user_unless_it_is_the_flag_for_an_account)
{
    const struct server_options *o =
        accepted("user ann\nuser bob on \"(~a* +get)\"", "redis.conf --user eve on >x --user root");
    assert_string_equal(o->redis.users, "user ann\nuser bob on (~a* +get)\nuser eve on >x\n");
    assert_string_equal(o->user, "root");
}

/* Like parse, with the environment variables of the NULL-terminated list and no others. */
static const struct parsed *parse_in(char **variables, const char *file, const char *arguments)
{
    char **saved = environment;
    environment = variables;
    const struct parsed *p = parse(file, arguments);
    environment = saved;
    return p;
}

TEST(the_environment_overrides_files_and_flags_override_the_environment)
{
    char *variables[] = {"SYNOD_PORT=7005",          "SYNOD_LISTEN=127.0.0.2:1",
                         "SYNOD_ZONE=variable",      "SYNOD_DATA=variable",
                         "SYNOD_CONFIG=redis.conf",  "SYNOD_PROFILE=",
                         "SYNOD_MAXCLIENTS=77",      "SYNOD_NO_CLIENT_HANDOFF=yes",
                         "SYNOD_SERVER_USER=nobody", NULL};
    const struct parsed *p =
        parse_in(variables, "zone file\ndata file\nrequirepass file", "--data flag");
    assert_int_equal(p->status, EXIT_DONE);
    assert_string_equal(p->o.data_dir, "flag");
    assert_string_equal(p->o.zone, "variable");
    assert_string_equal(p->o.password, "file");
    assert_string_equal(p->o.bind_listen, "127.0.0.2:7005");
    assert_string_equal(p->o.user, "nobody");
    assert_true(p->o.no_client_handoff && has_setting(&p->o, "maxclients", "77"));
}

TEST(an_empty_variable_does_not_switch_off_a_protection)
{
    char *entries[] = {
        "SYNOD_ENCRYPTION_KEY_FILE=", "SYNOD_SEEDS=",       "SYNOD_CONFIG=",   "SYNOD_DIR=",
        "SYNOD_SECRET_FILE=",         "SYNOD_REQUIREPASS=", "SYNOD_ACL_USERS="};
    for (size_t i = 0; i < sizeof entries / sizeof *entries; i++) {
        const struct parsed *p = parse_in((char *[]){entries[i], nullptr}, "", "--data d");
        assert_int_equal(p->status, EXIT_USAGE);
        assert_non_null(strstr(p->error, "is empty"));
    }
}

TEST(variables_of_clients_and_of_kubernetes_are_not_options)
{
    char *variables[] = {"SYNOD_USER=ann",
                         "SYNOD_FATAL_ASSERTIONS=1",
                         "SYNOD_PASSWORD=secret",
                         "SYNOD_PORT=tcp://10.0.0.1:6379",
                         "SYNOD_SERVICE_HOST=10.0.0.1",
                         NULL};
    const struct parsed *p = parse_in(variables, "", "--data d");
    assert_int_equal(p->status, EXIT_DONE);
    assert_true(!p->o.user && !p->o.password);
    assert_string_equal(p->o.bind_listen, "127.0.0.1:6379");
    assert_non_null(strstr(p->o.redis.warning, "SYNOD_SERVICE_HOST"));
    assert_null(strstr(p->o.redis.warning, "SYNOD_FATAL_ASSERTIONS"));
}

TEST(a_misspelled_or_invalid_variable_is_an_error_that_names_it)
{
    const struct parsed *p = parse_in((char *[]){"SYNOD_REQUIRE_PASS=x", NULL}, "", "--data d");
    assert_int_equal(p->status, EXIT_USAGE);
    assert_non_null(
        strstr(p->error, "SYNOD_REQUIRE_PASS matches no option (did you mean '--requirepass'"));
    p = parse_in((char *[]){"SYNOD_MEMORY=much", NULL}, "", "--data d");
    assert_non_null(strstr(p->error, "SYNOD_MEMORY cannot be 'much'"));
    p = parse_in((char *[]){"SYNOD_SEEDS=a, b", NULL}, "", "--data d");
    assert_non_null(strstr(p->error, "invalid address ' b:16379'"));
}

TEST(a_variable_that_differs_from_an_option_by_two_letters_is_only_a_warning)
{
    const struct parsed *p = parse_in((char *[]){"SYNOD_TEST_PORT=1", NULL}, "", "--data d");
    assert_int_equal(p->status, EXIT_DONE);
    assert_non_null(strstr(p->o.redis.warning, "SYNOD_TEST_PORT"));
}

TEST(a_variable_that_names_other_nodes_is_not_ignored)
{
    char *variables[] = {"SYNOD_JOIN=a:1", "SYNOD_INITIAL_CLUSTER=a:1,b:1,c:1", NULL};
    for (int i = 0; variables[i]; i++) {
        const struct parsed *p = parse_in((char *[]){variables[i], NULL}, "", "--data d");
        assert_int_equal(p->status, EXIT_USAGE);
        assert_non_null(strstr(p->error, "set SYNOD_SEEDS"));
    }
}

TEST(a_password_file_in_the_style_of_other_images_is_not_ignored)
{
    char *variables[] = {"SYNOD_REQUIREPASS_FILE=secret", "SYNOD_PASSWORD_FILE=secret", NULL};
    for (int i = 0; variables[i]; i++) {
        const struct parsed *p = parse_in((char *[]){variables[i], NULL}, "", "--data d");
        assert_int_equal(p->status, EXIT_USAGE);
        assert_non_null(strstr(p->error, "set SYNOD_CONFIG"));
    }
}

TEST(a_variable_that_plainly_means_an_option_is_not_ignored)
{
    char *cases[][2] = {{"SYNOD_ENCRYPTION_KEY=x", "SYNOD_ENCRYPTION_KEY_FILE"},
                        {"SYNOD_MASTER_KEY=x", "SYNOD_ENCRYPTION_KEY_FILE"},
                        {"SYNOD_BACKUP_DIR=x", "SYNOD_BACKUP_TARGET"},
                        {"SYNOD_SECRET=x", "SYNOD_SECRET_FILE"},
                        {"SYNOD_DATA_DIR=x", "SYNOD_DATA,"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        const struct parsed *p = parse_in((char *[]){cases[i][0], nullptr}, "", "--data d");
        assert_int_equal(p->status, EXIT_USAGE);
        assert_non_null(strstr(p->error, cases[i][1]));
    }
    char *foreign[] = {"SYNOD_HOST=a", "SYNOD_PORT_6379_TCP_ADDR=a", "SYNOD_DATA_SERVICE_HOST=a",
                       "SYNOD_PEER_PORT=tcp://a:1", nullptr};
    assert_int_equal(parse_in(foreign, "", "--data d")->status, EXIT_DONE);
}

TEST(an_option_is_not_taken_for_the_value_of_the_one_before_it)
{
    static const char *const lines[] = {
        "--data d --requirepass --no-client-handoff", "--data d --requirepass --maxmemory=1g",
        "--data d --zone --io-threads\t2", "--data d --acl-users --witness", "--data --zone=a"};
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        const struct parsed *p = parse("", lines[i]);
        if (p->status != EXIT_USAGE || !strstr(p->error, "needs"))
            fail_msg("%s: %s", lines[i], p->error);
    }
    assert_string_equal(accepted("", "--data d --requirepass --x")->password, "--x");
    assert_string_equal(accepted("", "--data d --requirepass=--zone")->password, "--zone");

    const char *text = nullptr;
    bool flag = false;
    const struct option table[] = {{"text", OPTION_TEXT, &text}, {"flag", OPTION_FLAG, &flag}, {}};
    char *argv[] = {"synod", "--text", "--flag"};
    assert_int_equal(options_parse(&(struct options){"", table}, 3, argv, nullptr), EXIT_USAGE);
}
