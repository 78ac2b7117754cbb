/* synod cluster up --secure: generates a certificate authority, a node certificate, a peer secret
 * and two ACL users in DIR/secure. */
#include "cli/local/cluster.h"
#include "base/array.h"

#include <stdio.h>
#include <stdlib.h>

static const char script[] =
    "set -e; umask 077; mkdir -p \"$SECURE\"; cd \"$SECURE\"; exec 2>log\n"
    "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 365'\n"
    "$new -subj /CN=synod-authority -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign\n"
    "$new -subj /CN=synod-node -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key "
    "-addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth "
    "-addext subjectAltName=IP:127.0.0.1,DNS:localhost\n"
    "for name in secret admin app; do openssl rand -hex 24 > $name; done\n"
    "cat > users.acl <<END\n"
    "user default off\n"
    "user admin on >$(cat admin) ~* &* +@all\n"
    "user app on >$(cat app) ~* &* +@all -@dangerous -function -script|flush +info\n"
    "END\n";

int cluster_secure(struct cluster *c)
{
    static const char *const files[][2] = {
        {"tls-cert-file", "node.crt"}, {"tls-key-file", "node.key"}, {"tls-ca-cert-file", "ca.crt"},
        {"secret-file", "secret"},     {"aclfile", "users.acl"},     {"audit-log", "audit.log"}};
    char dir[CLUSTER_DIR_MAX + 16];
    snprintf(dir, sizeof dir, "%s/secure", c->dir);
    if (!cluster_use_credentials(c) &&
        (setenv("SECURE", dir, 1) || system(script) || !cluster_use_credentials(c)))
        return cli_fail(
            "cannot generate certificates; check that openssl is installed, and see %s/log", dir);
    buf_printf(&c->extra, "tls-only yes\ntls-cluster yes\n");
    for (size_t i = 0; i < COUNT_OF(files); i++)
        buf_printf(&c->extra, "%s %s/%s\n", files[i][0], dir, files[i][1]);
    return cluster_save(c);
}

bool cluster_use_credentials(const struct cluster *c)
{
    char path[CLUSTER_DIR_MAX + 32], password[65];
    snprintf(path, sizeof path, "%s/secure/admin", c->dir);
    FILE *f = fopen(path, "re");
    bool secure = f && fscanf(f, "%64s", password) == 1;
    if (f) fclose(f);
    snprintf(path, sizeof path, "%s/secure/ca.crt", c->dir);
    return secure && !setenv("SYNOD_CACERT", path, 1) && !setenv("SYNOD_USER", "admin", 1) &&
           !setenv("SYNOD_PASSWORD", password, 1) && !unsetenv("SYNOD_TOKEN_FILE");
}

void cluster_print_credentials(const struct cluster *c)
{
    printf("The cluster accepts only TLS and has the users admin and app. To connect:\n"
           "  S='%s/secure'\n"
           "  redis-cli --cacert $S/ca.crt -u rediss://app:$(cat $S/app)@127.0.0.1:%u\n"
           "  SYNOD_CACERT=$S/ca.crt SYNOD_USER=admin SYNOD_PASSWORD=$(cat $S/admin) synod status "
           "--at 127.0.0.1:%u\n",
           c->dir, c->port, c->port);
}
