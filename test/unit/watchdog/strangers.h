// watchdog_strangers.h: those who call at a peer's port and are none, certificates for some of them, and what the log
// says.
#pragma once

#include "unit/watchdog/pair.h"

#include <cstdlib>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

namespace pgbalancer::test {

// A socket that says what it is told to, and nothing else.
class Stranger {
  public:
    Stranger(uint16_t port, std::string_view says, const char *from = "127.0.0.1")
        : fd_(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)) {
        sockaddr_in address{};
        address.sin_family = AF_INET;
        inet_pton(AF_INET, from, &address.sin_addr);
        (void)!bind(fd_.get(), reinterpret_cast<sockaddr *>(&address), sizeof address);
        address.sin_family = AF_INET;
        address.sin_port = htons(port);
        address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        connected_ = connect(fd_.get(), reinterpret_cast<sockaddr *>(&address), sizeof address) == 0;
        say(says);
    }
    void say(std::string_view text) { (void)!send(fd_.get(), text.data(), text.size(), MSG_NOSIGNAL); }
    // Whether the other side has ended it.
    bool is_out() {
        char bytes[4096];
        ssize_t got = 0;
        while ((got = recv(fd_.get(), bytes, sizeof bytes, MSG_DONTWAIT)) > 0) {
            heard_ += static_cast<size_t>(got);
        }
        return !connected_ || got == 0 || (errno != EAGAIN && errno != EINTR);
    }
    size_t heard() const { return heard_; }

  private:
    UniqueFd fd_;
    bool connected_ = false;
    size_t heard_ = 0;
};

// An authority and what it has signed, in files.
class Authority {
  public:
    Authority() {
        char name[] = "/dev/shm/pgbalancer-ca-XXXXXX";
        directory_ = mkdtemp(name);
        key_ = EVP_EC_gen("P-256");
        certificate_ = sign("the authority", "CA:TRUE", "", key_);
        write(path("ca"), nullptr, certificate_);
    }
    ~Authority() {
        X509_free(certificate_);
        EVP_PKEY_free(key_);
        (void)!system(("rm -r " + directory_).c_str());
    }
    Authority(const Authority &) = delete;
    Authority &operator=(const Authority &) = delete;

    // `names`: as in an extension, "DNS:db1.example, IP:10.0.0.1".
    void certify(Config &config, const std::string &names) {
        const std::string file = path(std::to_string(++count_));
        EVP_PKEY *key = EVP_EC_gen("P-256");
        X509 *certificate = sign("a peer", "CA:FALSE", names, key);
        write(file, key, certificate);
        X509_free(certificate);
        EVP_PKEY_free(key);
        config.wd_ssl = true;
        config.wd_ssl_cert = config.wd_ssl_key = file;
        config.wd_ssl_ca_cert = path("ca");
        config.wd_authkey.clear();
    }
    std::string path(const std::string &name) const { return directory_ + "/" + name + ".pem"; }

  private:
    X509 *sign(const char *subject, const char *constraints, const std::string &names, EVP_PKEY *key) {
        X509 *certificate = X509_new();
        X509_set_version(certificate, X509_VERSION_3);
        ASN1_INTEGER_set(X509_get_serialNumber(certificate), ++serial_);
        X509_gmtime_adj(X509_getm_notBefore(certificate), -3600);
        X509_gmtime_adj(X509_getm_notAfter(certificate), 3600);
        X509_set_pubkey(certificate, key);
        X509_NAME_add_entry_by_txt(X509_get_subject_name(certificate), "CN", MBSTRING_ASC,
                                   reinterpret_cast<const unsigned char *>(subject), -1, -1, 0);
        X509_set_issuer_name(certificate, X509_get_subject_name(certificate_ != nullptr ? certificate_ : certificate));
        extend(certificate, NID_basic_constraints, constraints);
        if (!names.empty()) {
            extend(certificate, NID_subject_alt_name, names.c_str());
        }
        X509_sign(certificate, key_, EVP_sha256());
        return certificate;
    }
    static void extend(X509 *certificate, int what, const char *value) {
        X509_EXTENSION *extension = X509V3_EXT_conf_nid(nullptr, nullptr, what, value);
        X509_add_ext(certificate, extension, -1);
        X509_EXTENSION_free(extension);
    }
    static void write(const std::string &file, EVP_PKEY *key, X509 *certificate) {
        FILE *out = fopen(file.c_str(), "w");
        PEM_write_X509(out, certificate);
        if (key != nullptr) {
            PEM_write_PrivateKey(out, key, nullptr, nullptr, 0, nullptr, nullptr);
        }
        fclose(out);
    }

    std::string directory_;
    EVP_PKEY *key_ = nullptr;
    X509 *certificate_ = nullptr;
    long serial_ = 0;
    int count_ = 0;
};

} // namespace pgbalancer::test
