#include "common/tls_credentials.h"

#include "common/files.h"
#include "common/privileges.h"
#include "common/text.h"

#include <cstdlib>
#include <cstring>
#include <ctime>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

namespace {

using Bio = CHandle<BIO, BIO_free_all>;
using Certificate = CHandle<X509, X509_free>;
using RevocationList = CHandle<X509_CRL, X509_CRL_free>;
using PrivateKey = CHandle<EVP_PKEY, EVP_PKEY_free>;

constexpr size_t kMaxFileBytes = 16 << 20; // lists of authorities may be long

Error file_error(const std::string &path, const std::string &what) { return make_error("{}: {}", path, what); }

// Like file_error(), with OpenSSL's reason added.
Error openssl_error(const std::string &path, const std::string &what) {
    return make_error("{}: {} ({})", path, what, last_tls_error());
}

Result<EditedFile> read_pem(const std::string &path) {
    auto file = read_edited_file(path, kMaxFileBytes);
    return file ? std::move(file) : file_error(path, file.error().message);
}

Bio reader_of(const EditedFile &file) {
    const std::string_view text = file.text.view();
    ERR_clear_error();
    return Bio(BIO_new_mem_buf(text.data(), static_cast<int>(text.size())));
}

// OpenSSL reports the end of a PEM file as an error; this function recognises that error.
bool at_end() { return ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE; }

struct Passphrase {
    std::string_view text;
    bool wanted = false;
};

// OpenSSL's passphrase callback. Without a callback, OpenSSL would prompt on the terminal.
int supply_passphrase(char *room, int size, int, void *given) noexcept {
    auto &passphrase = *static_cast<Passphrase *>(given);
    passphrase.wanted = true;
    if (passphrase.text.empty() || passphrase.text.size() > static_cast<size_t>(size)) {
        return -1;
    }
    memcpy(room, passphrase.text.data(), passphrase.text.size());
    return static_cast<int>(passphrase.text.size());
}

// The same checks as PostgreSQL's check_ssl_key_file_permissions().
Status check_key_file_permissions(const std::string &path, const EditedFile &file) {
    if (file.owner != 0 && file.owner != geteuid()) {
        return file_error(path, "private key file must be owned by the user that pgbalancer runs as, or root");
    }
    if ((file.mode & (file.owner == 0 ? 037 : 077)) != 0) {
        return file_error(path, "private key file has group or world access: it must have permissions u=rw (0600) or "
                                "less, or u=rw,g=r (0640) or less if owned by root");
    }
    return Ok{};
}

Status use_chain(SSL_CTX &context, const std::string &path) {
    const auto file = read_pem(path);
    if (!file) {
        return file.error();
    }
    const Bio reader = reader_of(*file);
    const Certificate own(PEM_read_bio_X509_AUX(reader.get(), nullptr, nullptr, nullptr));
    if (!own || SSL_CTX_use_certificate(&context, own.get()) != 1) {
        return openssl_error(path, "could not load the certificate");
    }
    SSL_CTX_clear_chain_certs(&context);
    while (const Certificate next{PEM_read_bio_X509(reader.get(), nullptr, nullptr, nullptr)}) {
        if (SSL_CTX_add1_chain_cert(&context, next.get()) != 1) {
            return openssl_error(path, "could not load the certificate chain");
        }
    }
    if (!at_end()) {
        return openssl_error(path, "could not load the certificate chain");
    }
    ERR_clear_error();
    return Ok{};
}

Status use_key(SSL_CTX &context, const TlsIdentity &identity) {
    const auto file = read_private_key(identity.key);
    if (!file) {
        return file_error(identity.key, file.error().message);
    }
    if (identity.check_permissions) {
        if (Status secret = check_key_file_permissions(identity.key, *file); !secret) {
            return secret;
        }
    }
    Passphrase passphrase{.text = identity.passphrase};
    const Bio reader = reader_of(*file);
    const PrivateKey key(PEM_read_bio_PrivateKey(reader.get(), nullptr, supply_passphrase, &passphrase));
    if (!key && passphrase.wanted) {
        const std::string why = last_tls_error();
        return file_error(identity.key, identity.passphrase.empty()
                                            ? "the private key is encrypted, but no passphrase was given"
                                            : fmt::format("the passphrase is wrong ({})", why));
    }
    if (!key) {
        return openssl_error(identity.key, "could not load the private key");
    }
    if (SSL_CTX_use_PrivateKey(&context, key.get()) != 1 || SSL_CTX_check_private_key(&context) != 1) {
        return openssl_error(identity.key,
                             fmt::format("the private key does not match the certificate {}", identity.certificate));
    }
    return Ok{};
}

// Returns all objects of one kind in a file, or an error if any is unreadable. `read` is one of OpenSSL's
// PEM_read_bio_….
template <class Handle, class Read>
Result<std::vector<Handle>> read_all(const std::string &path, Read read, const std::string &kind) {
    const auto file = read_pem(path);
    if (!file) {
        return file.error();
    }
    const Bio reader = reader_of(*file);
    std::vector<Handle> all;
    while (Handle next{read(reader.get(), nullptr, nullptr, nullptr)}) {
        all.push_back(std::move(next));
    }
    if (all.empty() || !at_end()) {
        return openssl_error(path, fmt::format("could not load {}", kind));
    }
    ERR_clear_error();
    return all;
}

void add_to_store(SSL_CTX &context, X509 *authority) {
    if (X509_STORE_add_cert(SSL_CTX_get_cert_store(&context), authority) != 1 ||
        SSL_CTX_add_client_CA(&context, authority) != 1) {
        abort(); // out of memory
    }
}

void add_to_store(SSL_CTX &context, X509_CRL *list) {
    X509_STORE *store = SSL_CTX_get_cert_store(&context);
    if (X509_STORE_add_crl(store, list) != 1) {
        abort(); // out of memory
    }
    X509_STORE_set_flags(store, X509_V_FLAG_CRL_CHECK | X509_V_FLAG_CRL_CHECK_ALL);
}

// Adds the objects in `read` to the context. If reading failed, adds the objects of that kind from `former` instead.
// `of_kind` is one of OpenSSL's X509_OBJECT_get0_…. Returns false if nothing was added.
template <class Handle, class OfKind>
bool add_or_keep(SSL_CTX &context, const Result<std::vector<Handle>> &read, SSL_CTX *former, OfKind of_kind,
                 std::vector<std::string> &errors) {
    if (read) {
        for (const Handle &object : *read) {
            add_to_store(context, object.get());
        }
        return true;
    }
    errors.push_back(read.error().message);
    const auto *objects = former != nullptr ? X509_STORE_get0_objects(SSL_CTX_get_cert_store(former)) : nullptr;
    bool any = false;
    for (int i = 0; i < sk_X509_OBJECT_num(objects); i++) {
        if (auto *object = of_kind(sk_X509_OBJECT_value(objects, i))) {
            add_to_store(context, object);
            any = true;
        }
    }
    return any;
}

} // namespace

std::string last_tls_error() {
    const unsigned long code = ERR_peek_last_error();
    const char *why = ERR_reason_error_string(code);
    ERR_clear_error();
    return why != nullptr ? why : "no reason given";
}

Result<TlsContext> make_tls_context() {
    ERR_clear_error();
    TlsContext context(SSL_CTX_new(TLS_method()));
    if (!context || SSL_CTX_set_min_proto_version(context.get(), TLS1_2_VERSION) != 1) {
        return make_error("could not set up TLS ({})", last_tls_error());
    }
    SSL_CTX_set_options(context.get(), SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
    return context;
}

Status use_identity(SSL_CTX &context, const TlsIdentity &identity) {
    const Status chain = use_chain(context, identity.certificate);
    return chain ? use_key(context, identity) : chain;
}

bool copy_identity(SSL_CTX &context, SSL_CTX &from) {
    X509 *certificate = SSL_CTX_get0_certificate(&from);
    STACK_OF(X509) *chain = nullptr;
    return certificate != nullptr && SSL_CTX_get0_chain_certs(&from, &chain) == 1 &&
           SSL_CTX_use_cert_and_key(&context, certificate, SSL_CTX_get0_privatekey(&from), chain, 1) == 1;
}

bool use_identity_or_previous(SSL_CTX &context, const TlsIdentity &identity, SSL_CTX *former,
                              std::vector<std::string> &errors) {
    // A context cannot forget a certificate whose key turns out to be bad, so the files are tried on another one.
    const auto trial = make_tls_context();
    const Status loaded = trial ? use_identity(**trial, identity) : Status(trial.error());
    if (!loaded) {
        errors.push_back(loaded.error().message);
    }
    SSL_CTX *from = loaded ? trial->get() : former;
    return from != nullptr && copy_identity(context, *from);
}

bool trust_authorities(SSL_CTX &context, const std::string &authorities, const std::string &revoked, SSL_CTX *former,
                       std::vector<std::string> &errors) {
    const bool any = add_or_keep(context, read_all<Certificate>(authorities, PEM_read_bio_X509_AUX, "certificates"),
                                 former, X509_OBJECT_get0_X509, errors);
    if (!revoked.empty()) {
        add_or_keep(context, read_all<RevocationList>(revoked, PEM_read_bio_X509_CRL, "revocation lists"), former,
                    X509_OBJECT_get0_X509_CRL, errors);
    }
    return any;
}

std::string certificate_date_problem(const std::string &path) {
    const auto file = read_pem(path);
    if (!file) {
        return {};
    }
    const Certificate certificate(PEM_read_bio_X509_AUX(reader_of(*file).get(), nullptr, nullptr, nullptr));
    ERR_clear_error();
    tm begins{};
    tm ends{};
    if (!certificate || ASN1_TIME_to_tm(X509_get0_notBefore(certificate.get()), &begins) != 1 ||
        ASN1_TIME_to_tm(X509_get0_notAfter(certificate.get()), &ends) != 1) {
        return {};
    }
    const int64_t now_s = time(nullptr);
    if (const int64_t ends_s = timegm(&ends); ends_s <= now_s) {
        return fmt::format("{}: the certificate expired on {}", path, utc_time(ends_s * 1000000));
    }
    return timegm(&begins) > now_s ? fmt::format("{}: the certificate is not valid yet", path) : std::string();
}

} // namespace pgbalancer
