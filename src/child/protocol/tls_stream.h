// tls_stream.h: TLS on one socket, done by OpenSSL (TlsStream) or by the kernel (KernelTls), and its negotiation with a
// server. The certificates and options are in tls_context.h.
#pragma once

#include "child/protocol/endpoint.h"
#include "child/protocol/tls_context.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// An OpenSSL BIO that exchanges TLS records through memory, so that the worker can batch the socket I/O.
//
// Records that OpenSSL writes by itself, for example to refuse a renegotiation, are kept here. Records must stay in
// order, and only the endpoint knows what is queued before them. The endpoint normally fetches them after a read. At
// the latest, they are sent with the next record or when the connection closes.
class TlsRecords {
  public:
    explicit TlsRecords(int fd) : fd_(fd) {}
    TlsRecords(const TlsRecords &) = delete;
    TlsRecords &operator=(const TlsRecords &) = delete;

    // Returns a BIO for the SSL object to own, or null if out of memory. This object must outlive the BIO.
    BIO *make_bio();

    // Gives OpenSSL received bytes to read instead of the socket. With a null span, OpenSSL reads the socket again.
    void offer(std::span<const char> arrived) { arrived_ = arrived; }
    bool has_arrived() const { return !arrived_.empty(); }
    // Makes OpenSSL append its records to `out`, until this function is called with null.
    void write_to(std::string *out);
    std::string take_rest() { return std::exchange(rest_, {}); }
    // Sends the kept records directly to the socket. Called when the connection closes.
    void send_rest();

  private:
    struct Callbacks;
    int fd_;
    bool ended_ = false;
    std::span<const char> arrived_;
    std::string *out_ = nullptr;
    std::string rest_;
};

// The results of a client's TLS handshake that the login needs.
struct EncryptedClient {
    std::string channel_binding_data;  // see TlsAcceptor; empty if SCRAM-SHA-256-PLUS is not available
    bool certificate_verified = false; // a trusted authority signed the client's certificate; its names follow
    std::string certificate_cn;
    std::string certificate_dn;                     // in RFC 2253 format
    std::vector<std::string> certificate_dns_names; // its alternative names
    std::string protocol_and_cipher;                // "TLSv1.3/TLS_AES_256_GCM_SHA384"
};

// TLS on one socket, by OpenSSL.
//
// The event loop does not see bytes that OpenSSL has read ahead, so callers must check has_unread(). A TlsStream cannot
// move to another process, but the kernel may take over after the handshake.
class TlsStream final : public EncryptedStream {
  public:
    enum class Progress : uint8_t { done, wants_to_read, wants_to_write, failed };

    // The first constructor is for a client connection, the second for a server connection. Neither owns `fd`.
    TlsStream(std::shared_ptr<const TlsAcceptor> acceptor, int fd);
    TlsStream(const TlsConnector &connector, int fd);
    ~TlsStream() override;

    // Runs the next step of the handshake. A step takes at most the time of one signature.
    Progress do_handshake();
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
    std::string take_replies() override { return records_->take_rest(); }
    void send_close_notify() override;

    bool negotiated_alpn() const; // true if ALPN selected "postgresql"
    std::string description() const override;
    // Returns the handshake's results, or null if the client's certificate has an invalid name; see problem().
    std::unique_ptr<EncryptedClient> client();

  private:
    struct Free {
        void operator()(SSL *ssl) const;
    };
    ssize_t outcome(int result);
    bool write_record(const char *bytes, size_t size, size_t &written);

    std::shared_ptr<const TlsAcceptor> acceptor_; // kept across reloads; null for a server connection
    std::unique_ptr<TlsRecords> records_;         // null unless the stream is in sealing mode
    std::unique_ptr<SSL, Free> ssl_;
    std::string problem_;
};

// Negotiates TLS on a new server connection: the SSLRequest, the server's answer and the handshake
// (manual: Message Flow, SSL Session Encryption).
//
// Call resume() whenever the socket is ready. It never blocks and has no timeout. The connector must outlive the
// object.
class TlsNegotiation {
  public:
    // `fd` must be connected, and nothing may have been sent on it yet.
    TlsNegotiation(const TlsConnector &with, int fd) : with_(with), fd_(fd) {}

    enum class Step : uint8_t {
        wants_to_read,
        wants_to_write,
        encrypted, // the handshake is complete; call take()
        plain,     // the server does not support TLS, and sslmode allows that
        lost,      // the connection broke; see problem()
        failed,    // the negotiation failed; see problem()
    };
    Step resume();
    std::unique_ptr<TlsStream> take() { return std::move(stream_); }
    const std::string &problem() const { return problem_; }

  private:
    Step send_request();
    Step read_response();
    Step do_handshake();
    Step fail(std::string why, Step how = Step::failed);

    const TlsConnector &with_;
    int fd_;
    bool asked_ = false;
    std::unique_ptr<TlsStream> stream_;
    std::string problem_;
};

// TLS on one socket, done by the kernel after the handshake (Linux documentation: Kernel TLS).
//
// OpenSSL has given the keys to the socket and has been freed (TlsStream::give_to_kernel()). The worker then sends and
// receives plain bytes. So the client costs little more than one without TLS, and its socket can move to another
// process. Control records arrive with their type, but cannot be answered: a client that updates its keys is
// disconnected.
class KernelTls final : public EncryptedStream {
  public:
    KernelTls(int fd, const TlsDescription &kernel_description) : fd_(fd), description_(kernel_description) {}

    ssize_t read(std::span<char> room) override;
    ssize_t write(std::span<const iovec> parts) override;
    std::string problem() const override;
    bool is_flushed() const override;
    void send_close_notify() override;
    std::string description() const override;
    const TlsDescription *portable_description() const override { return &description_; }

  private:
    int fd_;
    uint8_t record_ = 0;     // type of the record that ended the connection, or 0
    uint8_t first_byte_ = 0; // that record's alert code or first byte
    TlsDescription description_;
};

// How to treat a record that carries no data (RFC 8446, 5.1 and 6).
enum class TlsRecord : uint8_t {
    nothing, // ignore the record
    end,     // the peer has sent close_notify
    refused, // close the connection; describe_refused() says why
};
TlsRecord classify_record(uint8_t type, std::string_view content);
std::string describe_refused(uint8_t type, uint8_t first);

// Returns a message that says why kernel TLS is unavailable, or an empty string if it is available. `openssl` is
// OpenSSL_version_num(). `refusal` is the errno from enabling kernel TLS on an unconnected socket.
std::string missing_for_kernel_tls(unsigned long openssl, int refusal);

} // namespace pgbalancer
