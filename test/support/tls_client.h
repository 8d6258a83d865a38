// tls_client.h: a client's end of TLS, bytes in and out, and what the other end shows.
#pragma once

#include "common/unique_fd.h"
#include "support/memory_file.h"
#include "support/own_certificate.h"

#include <memory>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <string>
#include <string_view>

namespace pgbalancer::test {

// A certificate and its key, as files.
class Identity {
  public:
    Identity() {
        const Memory text(BIO_new(BIO_s_mem())), secret(BIO_new(BIO_s_mem()));
        PEM_write_bio_X509(text.get(), own_.certificate());
        PEM_write_bio_PrivateKey(secret.get(), own_.key(), nullptr, nullptr, 0, nullptr, nullptr);
        text_ = std::make_unique<MemoryFile>(held(text.get()));
        secret_ = std::make_unique<MemoryFile>(held(secret.get()));
    }
    std::string certificate() const { return text_->path(); }
    std::string key() const { return secret_->path(); }

  private:
    using Memory = CHandle<BIO, BIO_free_all>;
    static std::string_view held(BIO *bio) {
        char *text = nullptr;
        const long size = BIO_get_mem_data(bio, &text);
        return {text, static_cast<size_t>(size)};
    }

    OwnCertificate own_;
    std::unique_ptr<MemoryFile> text_, secret_;
};

// A client's end of TLS, bytes in and out.
class TlsClient {
  public:
    TlsClient() : context_(SSL_CTX_new(TLS_client_method())), ssl_(SSL_new(context_.get())) {
        static constexpr unsigned char kProtocol[] = "\x0apostgresql";
        SSL_set_alpn_protos(ssl_.get(), kProtocol, sizeof kProtocol - 1);
        SSL_set_bio(ssl_.get(), BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
        SSL_set_connect_state(ssl_.get());
    }
    void take(std::string_view bytes) {
        BIO_write(SSL_get_rbio(ssl_.get()), bytes.data(), static_cast<int>(bytes.size()));
    }
    std::string to_send() {
        std::string out(BIO_ctrl_pending(SSL_get_wbio(ssl_.get())), '\0');
        BIO_read(SSL_get_wbio(ssl_.get()), out.data(), static_cast<int>(out.size()));
        return out;
    }
    bool do_handshake() { return SSL_do_handshake(ssl_.get()) == 1; }
    void say(std::string_view bytes) {
        if (!bytes.empty()) {
            (void)SSL_write(ssl_.get(), bytes.data(), static_cast<int>(bytes.size()));
        }
    }
    std::string hears() {
        std::string out(65536, '\0');
        const int size = SSL_read(ssl_.get(), out.data(), static_cast<int>(out.size()));
        out.resize(size > 0 ? static_cast<size_t>(size) : 0);
        return out;
    }
    void close() { SSL_shutdown(ssl_.get()); }

  private:
    CHandle<SSL_CTX, SSL_CTX_free> context_;
    CHandle<SSL, SSL_free> ssl_;
};

} // namespace pgbalancer::test
