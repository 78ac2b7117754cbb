#include "cli/init/authority.h"
#include "base/mem.h"
#include "cli/options.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>

struct signer {
    X509 *certificate;
    EVP_PKEY *key;
};

struct extension {
    int id; /* 0 ends a list */
    const char *value;
};

void credential_deinit(struct credential *c)
{
    buf_deinit(&c->certificate);
    buf_deinit(&c->key);
}

bool authority_is_ip(const char *name)
{
    struct in6_addr address;
    return inet_pton(AF_INET, name, &address) == 1 || inet_pton(AF_INET6, name, &address) == 1;
}

static bool add_extensions(X509 *c, X509 *issuer, const struct extension *list)
{
    X509V3_CTX context = {0};
    bool good = true;
    X509V3_set_ctx(&context, issuer, c, NULL, NULL, 0);
    for (; list->id && good; list++) {
        X509_EXTENSION *e = X509V3_EXT_conf_nid(NULL, &context, list->id, list->value);
        good = e && X509_add_ext(c, e, -1);
        X509_EXTENSION_free(e);
    }
    return good;
}

/* The certificate is valid from yesterday, because a new machine's clock may be behind. */
static bool describe(X509 *c, const char *role, int days)
{
    char name[64];
    uint64_t serial;
    if (RAND_bytes((uint8_t *)&serial, sizeof serial) != 1) return false;
    snprintf(name, sizeof name, "synod %s %016llx", role, (unsigned long long)serial);
    return X509_set_version(c, X509_VERSION_3) &&
           ASN1_INTEGER_set_uint64(X509_get_serialNumber(c), serial) &&
           X509_time_adj_ex(X509_getm_notBefore(c), -1, 0, NULL) &&
           X509_time_adj_ex(X509_getm_notAfter(c), days, 0, NULL) &&
           X509_NAME_add_entry_by_NID(X509_get_subject_name(c), NID_commonName, MBSTRING_ASC,
                                      (const uint8_t *)name, -1, -1, 0);
}

static bool drain(BIO *memory, struct buf *out)
{
    char *text;
    long size = BIO_get_mem_data(memory, &text);
    buf_append(out, text, (size_t)size);
    return BIO_reset(memory) == 1;
}

static const struct extension identifiers[] = {
    {NID_subject_key_identifier, "hash"}, {NID_authority_key_identifier, "keyid:always"}, {0}};
static const struct extension of_authority[] = {{NID_basic_constraints, "critical,CA:TRUE"},
                                                {NID_key_usage, "critical,keyCertSign,cRLSign"},
                                                {0}};

static bool sign(X509 *c, EVP_PKEY *key, const struct signer *by,
                 const struct extension *extensions)
{
    return X509_set_issuer_name(c, X509_get_subject_name(by->certificate)) &&
           X509_set_pubkey(c, key) && add_extensions(c, by->certificate, identifiers) &&
           add_extensions(c, by->certificate, extensions) && X509_sign(c, by->key, EVP_sha256());
}

/* Without a signer, the certificate signs itself. */
static bool issue(const struct signer *signer, const struct extension *extensions,
                  struct credential *out)
{
    struct signer own = {X509_new(), EVP_EC_gen("P-256")};
    const struct signer *by = signer ? signer : &own;
    X509 *c = own.certificate;
    BIO *memory = BIO_new(BIO_s_mem());
    bool good =
        c && own.key && memory &&
        describe(c, signer ? "node" : "authority", signer ? AUTHORITY_NODE_DAYS : AUTHORITY_DAYS) &&
        sign(c, own.key, by, extensions) && PEM_write_bio_X509(memory, c) &&
        drain(memory, &out->certificate) &&
        PEM_write_bio_PrivateKey(memory, own.key, NULL, NULL, 0, NULL, NULL) &&
        drain(memory, &out->key);
    if (!good) cli_fail("cannot create a certificate: %s", ERR_error_string(ERR_get_error(), NULL));
    BIO_free(memory);
    X509_free(c);
    EVP_PKEY_free(own.key);
    return good;
}

bool authority_create(struct credential *out)
{
    return issue(NULL, of_authority, out);
}

static bool signer_load(const struct credential *ca, struct signer *s)
{
    BIO *certificate = BIO_new_mem_buf(ca->certificate.data, (int)ca->certificate.size);
    BIO *key = BIO_new_mem_buf(ca->key.data, (int)ca->key.size);
    s->certificate = certificate ? PEM_read_bio_X509(certificate, NULL, NULL, NULL) : NULL;
    s->key = key ? PEM_read_bio_PrivateKey(key, NULL, NULL, NULL) : NULL;
    BIO_free(certificate);
    BIO_free(key);
    if (!s->certificate || !s->key || X509_check_private_key(s->certificate, s->key) != 1)
        cli_fail("ca.key is not the key of the first certificate in ca.crt; restore both files "
                 "from your copy");
    else if (X509_cmp_current_time(X509_get0_notAfter(s->certificate)) < 0)
        cli_fail("ca.crt has expired; replace the CA as docs/how-to/rotate.md describes");
    else
        return true;
    return false;
}

static void signer_deinit(struct signer *s)
{
    X509_free(s->certificate);
    EVP_PKEY_free(s->key);
}

bool authority_issue(const struct credential *ca, const char *names, struct credential *out)
{
    SCOPED_BUF list = {0};
    struct signer signer;
    char *copy = mem_strdup(names);
    for (char *rest = copy, *name; (name = strsep(&rest, "\n"));)
        if (*name)
            buf_printf(&list, "%s%s:%s", list.size ? "," : "", authority_is_ip(name) ? "IP" : "DNS",
                       name);
    mem_free(copy);
    buf_u8(&list, 0);
    const struct extension extensions[] = {{NID_basic_constraints, "critical,CA:FALSE"},
                                           {NID_key_usage, "critical,digitalSignature"},
                                           {NID_ext_key_usage, "serverAuth"},
                                           {NID_subject_alt_name, (const char *)list.data},
                                           {0}};
    bool good = signer_load(ca, &signer) && issue(&signer, extensions, out);
    signer_deinit(&signer);
    return good;
}

bool authority_cross_sign(const struct credential *ca, const struct credential *next,
                          struct buf *out)
{
    struct signer by, subject = {0};
    X509 *c = X509_new();
    BIO *memory = BIO_new(BIO_s_mem());
    bool loaded = signer_load(ca, &by) && signer_load(next, &subject);
    bool good = loaded && c && memory && describe(c, "authority", AUTHORITY_DAYS) &&
                X509_set_subject_name(c, X509_get_subject_name(subject.certificate)) &&
                sign(c, subject.key, &by, of_authority) && PEM_write_bio_X509(memory, c) &&
                drain(memory, out);
    if (loaded && !good)
        cli_fail("cannot create a certificate: %s", ERR_error_string(ERR_get_error(), NULL));
    BIO_free(memory);
    X509_free(c);
    signer_deinit(&by);
    signer_deinit(&subject);
    return good;
}

static X509 *read_certificate(BIO *from)
{
    return from ? PEM_read_bio_X509(from, NULL, NULL, NULL) : NULL;
}

bool authority_retire(struct buf *trusted, struct bytes link, struct buf *retired)
{
    SCOPED_BUF kept = {0};
    BIO *list = BIO_new_mem_buf(trusted->data, (int)trusted->size), *memory = BIO_new(BIO_s_mem());
    BIO *one = link.size ? BIO_new_mem_buf(link.data, (int)link.size) : NULL;
    X509 *signed_one = read_certificate(one);
    bool found = false, good = memory;
    for (X509 *c; signed_one && good && (c = read_certificate(list)); X509_free(c)) {
        bool is_signer = X509_check_issued(c, signed_one) == X509_V_OK;
        good = PEM_write_bio_X509(memory, c) && drain(memory, is_signer ? retired : &kept);
        found |= is_signer;
    }
    if (found && good) {
        buf_clear(trusted);
        buf_append_bytes(trusted, buf_bytes(&kept));
    }
    X509_free(signed_one);
    BIO_free(one), BIO_free(list), BIO_free(memory);
    ERR_clear_error();
    return found && good;
}
