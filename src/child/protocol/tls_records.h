// tls_records.h: an OpenSSL BIO that exchanges TLS records through memory, so that the worker can batch the socket I/O.
//
// Records that OpenSSL writes by itself, for example to refuse a renegotiation, are kept here. Records must stay in
// order, and only the endpoint knows what is queued before them. The endpoint normally fetches them after a read. At
// the latest, they are sent with the next record or when the connection closes.
#pragma once

#include <span>
#include <string>
#include <utility>

using BIO = struct bio_st;

namespace pgbalancer {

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

} // namespace pgbalancer
