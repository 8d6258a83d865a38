// TlsStream: an endpoint with batched records loses, repeats and reorders nothing. KernelTls: its requirements and
// control records.
#include "child/protocol/tls_context.h"
#include "child/protocol/tls_stream.h"
#include "common/unique_fd.h"
#include "support/own_certificate.h"
#include "unit/child/endpoint_peer.h"

#include <algorithm>
#include <cerrno>
#include <deque>
#include <openssl/ssl.h>
#include <random>
#include <sys/socket.h>

#include "unit/test.h"

using namespace pgbalancer;

// A server that speaks TLS by OpenSSL's own way to the socket.
class FarEnd {
  public:
    explicit FarEnd(const test::OwnCertificate &own) : context_(SSL_CTX_new(TLS_server_method())) {
        SSL_CTX_use_certificate(context_.get(), own.certificate());
        SSL_CTX_use_PrivateKey(context_.get(), own.key());
    }
    void use(int fd) {
        ssl_.reset(SSL_new(context_.get()));
        SSL_set_mode(ssl_.get(), SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
        SSL_set_fd(ssl_.get(), fd);
        SSL_set_accept_state(ssl_.get());
    }
    SSL *ssl() { return ssl_.get(); }
    bool do_handshake() { return SSL_do_handshake(ssl_.get()) == 1; }
    // As much as the socket takes.
    size_t write(std::string_view bytes) {
        size_t written = 0;
        return !bytes.empty() && SSL_write_ex(ssl_.get(), bytes.data(), bytes.size(), &written) == 1 ? written : 0;
    }
    std::string read() {
        std::string out;
        char room[16384];
        size_t n = 0;
        while (SSL_read_ex(ssl_.get(), room, sizeof room, &n) == 1) {
            out.append(room, n);
        }
        return out;
    }
    bool got_close_notify() { return (SSL_get_shutdown(ssl_.get()) & SSL_RECEIVED_SHUTDOWN) != 0; }

  private:
    std::unique_ptr<SSL_CTX, decltype([](SSL_CTX *context) { SSL_CTX_free(context); })> context_;
    std::unique_ptr<SSL, decltype([](SSL *ssl) { SSL_free(ssl); })> ssl_;
};

class EncryptedPeer final : public Peer {
  public:
    EncryptedPeer(const TlsConnector &connector, const test::OwnCertificate &own, int newest = TLS1_3_VERSION)
        : far(own) {
        far.use(far_.get());
        SSL_set_max_proto_version(far.ssl(), newest);
        auto stream = std::make_unique<TlsStream>(connector, fd_.get());
        bool done[2] = {};
        for (int steps = 0; steps < 100 && !(done[0] && done[1]); steps++) {
            done[0] = done[0] || stream->do_handshake() == TlsStream::Progress::done;
            done[1] = done[1] || far.do_handshake();
        }
        if (!done[0] || !done[1]) {
            abort();
        }
        tls_ = std::move(stream);
    }
    void send_close_notify() { tls_->send_close_notify(); }
    bool has_sent() {
        char byte;
        return recv(far_.get(), &byte, 1, MSG_PEEK) == 1;
    }

    FarEnd far;
};

TlsConnectorRef connector() {
    std::vector<std::string> errors;
    return TlsConnector::reload({.mode = SslMode::require}, "db", nullptr, errors);
}

TEST(batched_records_match_a_plain_openssl_peer) {
    const test::OwnCertificate own;
    const TlsConnectorRef way = connector();
    for (unsigned seed = 0; seed < 20; seed++) {
        std::mt19937 rng(seed);
        BatchedSends sends;
        BatchedReceives receives;
        const std::shared_ptr<SocketRing> ring = seed % 2 == 0 ? make_ring() : nullptr;
        sends.use(ring);
        receives.use(ring);
        Outgoing out;
        std::deque<EncryptedPeer> peers;
        std::string to_far[3];
        std::string heard[3];
        std::string from_far[3];
        size_t said[3] = {};
        for (int i = 0; i < 3; i++) {
            peers.emplace_back(*way, own).join_turn(sends);
        }
        for (int step = 0; step < 300; step++) {
            const size_t i = rng() % 3;
            EncryptedPeer &peer = peers[i];
            switch (rng() % 6) {
            case 0: sends.deliver(); break;
            case 1: heard[i] += peer.far.read(); break;
            case 2: (void)peer.write_more(); break;
            case 3: {
                from_far[i] += pattern(rng() % (rng() % 5 == 0 ? 40000 : 300), rng());
                said[i] += peer.far.write(std::string_view(from_far[i]).substr(said[i]));
                break;
            }
            case 4:
                for (EncryptedPeer &each : peers) {
                    if (!each.become_readable(receives)) {
                        each.read_now();
                    }
                }
                receives.deliver();
                break;
            default: {
                const std::string bytes = pattern(rng() % (rng() % 9 == 0 ? 60000 : 300), rng());
                out.add_copy(peer, bytes);
                out.flush();
                to_far[i] += bytes;
            }
            }
        }
        sends.deliver();
        for (size_t i = 0; i < 3; i++) {
            EncryptedPeer &peer = peers[i];
            for (int tries = 0; tries < 10000 && (peer.blocked() || said[i] < from_far[i].size()); tries++) {
                heard[i] += peer.far.read();
                (void)peer.write_more();
                said[i] += peer.far.write(std::string_view(from_far[i]).substr(said[i]));
                peer.read_now();
            }
            for (int tries = 0; tries < 10; tries++) {
                peer.read_now();
            }
            heard[i] += peer.far.read();
            if (heard[i] != to_far[i] || peer.read() != from_far[i]) {
                fail_msg("seed %u, peer %zu: %zu of %zu bytes heard, %zu of %zu read", seed, i, heard[i].size(),
                         to_far[i].size(), peer.read().size(), from_far[i].size());
            }
        }
    }
}

// In TLS 1.3, OpenSSL sends the answer before the next data, under the old key.
TEST(a_key_update_is_answered_in_order) {
    const test::OwnCertificate own;
    const TlsConnectorRef way = connector();
    BatchedSends sends;
    Outgoing out;
    EncryptedPeer peer(*way, own);
    peer.join_turn(sends);
    out.add_copy(peer, "before ");
    out.flush();
    SSL_key_update(peer.far.ssl(), SSL_KEY_UPDATE_REQUESTED);
    (void)peer.far.write("change");
    peer.read_now();
    out.add_copy(peer, "after");
    out.flush();
    sends.deliver();
    assert_string_equal(peer.far.read().c_str(), "before after");
    assert_string_equal(peer.read().c_str(), "change");
}

// A TLS 1.2 client that asks for another handshake waits until it gets the refusal.
TEST(a_renegotiation_is_refused_at_once) {
    const test::OwnCertificate own;
    const TlsConnectorRef way = connector();
    for (const bool together : {true, false}) {
        BatchedSends sends;
        BatchedReceives receives;
        receives.use(together ? make_ring() : nullptr);
        std::deque<EncryptedPeer> peers;
        for (int i = 0; i < 2; i++) {
            EncryptedPeer &peer = peers.emplace_back(*way, own, TLS1_2_VERSION);
            peer.join_turn(sends);
            SSL_renegotiate(peer.far.ssl());
            (void)peer.far.do_handshake();
            if (!peer.become_readable(receives)) {
                peer.read_now();
            }
        }
        receives.deliver();
        sends.deliver();
        assert_true(peers[0].has_sent() && peers[1].has_sent());
    }
}

TEST(close_notify_is_sent_at_once) {
    const test::OwnCertificate own;
    const TlsConnectorRef way = connector();
    BatchedSends sends;
    EncryptedPeer peer(*way, own);
    peer.join_turn(sends);
    peer.send_close_notify();
    assert_string_equal(peer.far.read().c_str(), "");
    assert_true(peer.far.got_close_notify());
}

// ---- KernelTls ----

bool contains(const std::string &text, const char *part) { return text.contains(part); }

// OpenSSL_version_num() is 0xMNN00PP0.
TEST(kernel_tls_needs_a_recent_openssl_and_the_module) {
    assert_true(contains(missing_for_kernel_tls(0x30000130, ENOTCONN), "OpenSSL 3.5.7"));
    assert_true(contains(missing_for_kernel_tls(0x30500060, ENOTCONN), "OpenSSL 3.5.7"));
    assert_true(missing_for_kernel_tls(0x30500070, ENOTCONN).empty());
    assert_true(missing_for_kernel_tls(0x40000000, ENOTCONN).empty());
    assert_true(contains(missing_for_kernel_tls(0x30500070, ENOENT), "modprobe tls"));
    assert_true(contains(missing_for_kernel_tls(0x30500070, EPERM), "Operation not permitted"));
}

TEST(close_notify_ends_the_connection) {
    using namespace std::string_view_literals;
    assert_true(classify_record(21, "\x01\x00"sv) == TlsRecord::end);
    assert_true(classify_record(21, "\x02\x00"sv) == TlsRecord::end);     // whatever its level
    assert_true(classify_record(21, "\x01\x64"sv) == TlsRecord::nothing); // a warning
    assert_true(classify_record(21, "\x02\x5a"sv) == TlsRecord::nothing); // user_canceled: a goodbye follows
    assert_true(classify_record(23, ""sv) == TlsRecord::nothing);         // data, but none
}

TEST(control_records_that_need_openssl_are_refused) {
    using namespace std::string_view_literals;
    assert_true(classify_record(21, "\x02\x14"sv) == TlsRecord::refused);
    assert_true(classify_record(21, "\x01"sv) == TlsRecord::refused);
    assert_true(classify_record(22, "\x18\x00\x00\x01\x00"sv) == TlsRecord::refused);
    assert_true(classify_record(99, ""sv) == TlsRecord::refused);
    assert_string_equal(describe_refused(21, 20).c_str(), "TLS alert bad record mac");
    const std::string keys = describe_refused(22, 24);
    const std::string again = describe_refused(22, 1);
    assert_true(contains(keys, "key update"));
    assert_true(contains(again, "record of type 22"));
}

// The kernel makes a record of what one call sends.
TEST(one_call_sends_one_record_at_most) {
    int ends[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    std::string sent = std::string(5000, 'a') + std::string(5000, 'b');
    std::string received(sent.size(), '\0');
    const UniqueFd near(ends[0]);
    const UniqueFd far(ends[1]);
    const iovec parts[] = {{sent.data(), 5000}, {sent.data() + 5000, 5000}, {sent.data(), 1}};
    assert_int_equal(KernelTls(near.get(), {}).write(parts), 8192);
    assert_int_equal(recv(far.get(), received.data(), received.size(), 0), 8192);
    assert_memory_equal(received.data(), sent.data(), 8192);
}
