// tls_stream.h: TLS on one socket, by OpenSSL.
//
// The event loop does not see bytes that OpenSSL has read ahead, so callers must check has_unread(). A TlsStream cannot
// move to another process, but the kernel may take over after the handshake.
#pragma once

#include "child/protocol/encrypted_stream.h"
#include "child/protocol/tls_records.h"

#include <cstdint>
#include <memory>
#include <span>
#include <string>

struct ssl_st;

namespace pgbalancer {

class TlsAcceptor;
class TlsConnector;

// The results of a client's TLS handshake that the login needs.
struct EncryptedClient {
    std::string end_point;             // see TlsAcceptor; empty if SCRAM-SHA-256-PLUS is not available
    bool certificate_verified = false; // a trusted authority signed the client's certificate; its names follow
    std::string certificate_cn;
    std::string certificate_dn; // in RFC 2253 format
};

class TlsStream final : public EncryptedStream {
  public:
    enum class Progress : uint8_t { done, wants_to_read, wants_to_write, failed };

    // The first constructor is for a client connection, the second for a server connection. Neither owns `fd`.
    TlsStream(std::shared_ptr<const TlsAcceptor> acceptor, int fd);
    TlsStream(const TlsConnector &connector, int fd);
    ~TlsStream() override;

    // Runs the next step of the handshake. A step takes at most the time of one signature.
    Progress shake_hands();
    // Returns OpenSSL's error text after Progress::failed.
    std::string problem() const override { return problem_; }
    // Hands the connection to kernel TLS after the handshake; the returned stream then replaces this one. Returns null
    // if the kernel cannot take both directions, or OpenSSL holds unread bytes. This stream then stays in use.
    std::unique_ptr<EncryptedStream> give_to_kernel();

    ssize_t read(std::span<char> room) override;
    ssize_t write(std::span<const iovec> parts) override;
    bool begin_sealing() override;
    [[nodiscard]] bool seal(std::span<const iovec> parts, std::string &records) override;
    ssize_t open(std::span<const char> arrived, std::span<char> room) override;
    std::string answers() override { return records_->take_rest(); }
    void say_goodbye() override;

    bool agreed_on_protocol() const; // true if ALPN selected "postgresql"
    std::string description() const override;
    // Returns the handshake's results, or null if the client's certificate has an invalid name; see problem().
    std::unique_ptr<EncryptedClient> client();

  private:
    struct Free {
        void operator()(ssl_st *ssl) const;
    };
    ssize_t outcome(int result);
    bool write_record(const char *bytes, size_t size, size_t &written);

    std::shared_ptr<const TlsAcceptor> acceptor_; // kept across reloads; null for a server connection
    std::unique_ptr<TlsRecords> records_;         // null unless the stream is in sealing mode
    std::unique_ptr<ssl_st, Free> ssl_;
    std::string problem_;
};

} // namespace pgbalancer
