// Connecting to a host by its addresses, and callers that are no peers: they are refused whatever they send, and cost
// little.
#include "unit/watchdog/peers.h"
#include "watchdog/transport/peer_connection.h"

#include <algorithm>
#include <csignal>
#include <cstdlib>
#include <cstring>
#include <list>
#include <malloc.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <utility>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// A socket that says what it is told to, and nothing else.
class RawClient {
  public:
    RawClient(uint16_t port, std::string_view says, const char *from = "127.0.0.1")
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

TEST(another_key_is_refused) {
    Pair pair;
    pair.second.wd_authkey = "battery staple";
    const bool refused = pair.part({"refused a watchdog connection from 127.0.0.1: the peer has a different wd_authkey",
                                    "no connection to peer 1 at 127.0.0.1:" + std::to_string(pair.relay.port())});
    assert_true(refused);
}

TEST(a_peer_cannot_claim_another_number) {
    // The address of peer 1 leads to peer 2, and peer 0 has a namesake.
    Pair elsewhere;
    elsewhere.second.peers.push_back({.id = 2, .hostname = "127.0.0.1", .wd_port = 1});
    elsewhere.second.pgbalancer_node_id = 2;
    const bool wrong_place =
        elsewhere.part({"refused a watchdog connection from 127.0.0.1: the caller wants peer 1, but reached peer 2"});
    Pair unknown;
    unknown.second.peers.erase(unknown.second.peers.begin());
    const bool not_configured = unknown.part({"refused a watchdog connection from 127.0.0.1: the caller claims to be "
                                              "peer 0, but the configuration of peer 1 has no hostname0"});
    assert_true(wrong_place && not_configured);
}

TEST(a_key_speaks_for_one_number) {
    Pair pair;
    for (Config *config : {&pair.first, &pair.second}) {
        config->peers.push_back({.id = 2, .hostname = "127.0.0.1", .wd_port = 1});
    }
    pair.second.pgbalancer_node_id = 1;
    const bool met = pair.meet();
    const auto credentials = PeerCredentials::create(pair.first);
    PeerContact contact(pair.first.peers[1]);
    std::string problem;
    Hello hello;
    hello.from = 2;
    hello.to = 1;
    PeerCall call(&pair.loop.loop, **credentials, contact, hello, {},
                  [&](const PeerCall::Outcome &outcome) { problem = outcome.problem; });
    pair.loop.until([&] { return !problem.empty(); });
    assert_true(met && !pair.b->has(2));
    assert_string_equal(problem.c_str(), "the peer refuses: the key presented belongs to peer 0");
}

TEST(certificates_name_their_peers) {
    struct {
        const char *host; // of both, as configured
        const char *caller;
        const char *called;
        const char *problem; // empty: they get on
    } const cases[] = {
        {"127.0.0.1", "IP:127.0.0.1", "IP:127.0.0.1", ""},
        {"localhost", "DNS:localhost", "DNS:db1.example, DNS:localhost", ""},
        {"127.0.0.1", "DNS:127.0.0.1", "IP:127.0.0.1",
         "refused a watchdog connection from 127.0.0.1: the peer's certificate does not name"},
        {"127.0.0.1", "IP:127.0.0.1", "IP:127.0.0.2", "no connection to peer 1"},
        {"localhost", "DNS:*.localhost, DNS:local*", "DNS:localhost",
         "refused a watchdog connection from 127.0.0.1: the peer's certificate"},
    };
    std::string wrong;
    Authority authority;
    for (const auto &[host, caller, called, problem] : cases) {
        Pair pair;
        for (Config *config : {&pair.first, &pair.second}) {
            config->peers[0].hostname = config->peers[1].hostname = host;
        }
        authority.certify(pair.first, caller);
        authority.certify(pair.second, called);
        const std::string line = problem;
        if (!(line.empty() ? pair.meet() : pair.part({line}))) {
            wrong += line + "\n" + pair.log.text();
        }
    }
    assert_string_equal(wrong.c_str(), "");
}

TEST(certificates_take_the_place_of_a_key) {
    Authority authority;
    Pair pair;
    const std::string key = pair.first.wd_authkey;
    bool good = pair.meet();
    for (const std::string &beside : {key, std::string()}) {
        for (const auto &[peer, config] : {std::pair{pair.a.get(), &pair.first}, {pair.b.get(), &pair.second}}) {
            if (!config->wd_ssl) {
                authority.certify(*config, "IP:127.0.0.1");
            }
            config->wd_authkey = beside;
            good = good && peer->network->configure(*config) && pair.are_connected();
            pair.relay.cut();
            good = good && pair.loop.until([&] { return !pair.a->has(1) && !pair.b->has(0); }) && pair.are_connected();
        }
    }
    const size_t refused = pair.log.count("refused");
    assert_true(good && pair.second.wd_authkey.empty());
    assert_int_equal(refused, 0);
}

TEST(other_authorities_are_not_trusted) {
    Authority ours;
    Authority theirs;
    Pair pair;
    ours.certify(pair.first, "IP:127.0.0.1");
    theirs.certify(pair.second, "IP:127.0.0.1");
    const bool refused = pair.part({"refused a watchdog connection from 127.0.0.1: the handshake failed"});
    assert_true(refused);
}

TEST(a_reload_drops_a_peer_whose_authority_is_no_longer_trusted) {
    Authority former;
    Authority present;
    Pair pair;
    former.certify(pair.first, "IP:127.0.0.1");
    former.certify(pair.second, "IP:127.0.0.1");
    const bool met = pair.meet();
    pair.second.wd_ssl_ca_cert = present.path("ca");
    const bool dropped = met && pair.b->network->configure(pair.second) && !pair.b->has(0);
    const bool refused = pair.loop.until(
        [&] { return pair.log.count("refused a watchdog connection from 127.0.0.1: the handshake failed") > 0; });
    assert_true(dropped && refused);
    assert_int_equal(pair.b->count("connected"), 1);
}

// Passes bytes between two sessions until the handshake is over. Returns the error of `called`, or an empty text.
std::string shake_hands(TlsSession &caller, TlsSession &called) {
    char room[1];
    for (int flight = 0; flight < 3; flight++) {
        (void)static_cast<bool>(caller.read(room));
        called.receive(caller.take_outgoing());
        if (const auto got = called.read(room); !got) {
            return got.error().message;
        }
        caller.receive(called.take_outgoing());
    }
    return {};
}

std::string verdict(const Config &config, const TlsSession &session) {
    const Status known = (*PeerCredentials::create(config))->check(session, config.peers[0]);
    return known ? "accepted" : known.error().message;
}

TEST(an_open_connection_is_checked_against_the_present_authority) {
    Authority former;
    Authority present;
    Config config = peer_config(1, {1, 2});
    former.certify(config, "IP:127.0.0.1");
    const auto credentials = PeerCredentials::create(config);
    TlsSession caller = (*credentials)->call(1, 0);
    TlsSession called = (*credentials)->answer();
    const std::string failure = shake_hands(caller, called);
    const std::string before = verdict(config, called);
    config.wd_ssl_ca_cert = present.path("ca");
    const std::string after = verdict(config, called);
    assert_string_equal(failure.c_str(), "");
    assert_string_equal(before.c_str(), "accepted");
    assert_true(after.starts_with("the peer's certificate is not trusted: "));
}

TEST(a_caller_without_a_certificate_is_refused) {
    Authority authority;
    Config config = peer_config(1, {1, 2});
    authority.certify(config, "IP:127.0.0.1");
    const auto credentials = PeerCredentials::create(config);
    const std::unique_ptr<SSL_CTX, FreeSsl> context(SSL_CTX_new(TLS_client_method()));
    TlsSession caller(std::unique_ptr<SSL, FreeSsl>(SSL_new(context.get())), std::make_unique<TlsHandshake>());
    caller.set_client();
    TlsSession called = (*credentials)->answer();
    const std::string failure = shake_hands(caller, called);
    const std::string checked = verdict(config, called);
    assert_true(failure.contains("peer did not return a certificate"));
    assert_string_equal(checked.c_str(), "the peer sent no certificate");
}

TEST(a_replayed_connection_has_no_effect) {
    Pair pair;
    bool good =
        pair.meet() && pair.a->network->send(1, "once") && pair.loop.until([&] { return pair.b->count("once") == 1; });
    const std::string recording = pair.relay.said();
    for (int i = 0; i < 3 && good; i++) {
        RawClient again(pair.two.port, recording);
        good = pair.loop.until([&] { return again.is_out(); }) && again.heard() > 0;
    }
    const size_t lines = pair.log.count("refused a watchdog connection from 127.0.0.1: the handshake failed");
    assert_true(good && pair.b->has(0));
    assert_int_equal(pair.b->told.size(), 2);
    assert_int_equal(lines, 1);
}

std::string first_flight() {
    std::unique_ptr<SSL_CTX, FreeSsl> context(SSL_CTX_new(TLS_client_method()));
    TlsSession client(std::unique_ptr<SSL, FreeSsl>(SSL_new(context.get())), std::make_unique<TlsHandshake>());
    client.set_client();
    char nothing[1];
    (void)static_cast<bool>(client.read(nothing));
    return client.take_outgoing();
}

TEST(other_programs_have_no_effect) {
    Pair pair;
    const bool met = pair.meet();
    const std::vector<std::string> flights{"GET / HTTP/1.1\r\n\r\n", first_flight(), std::string(1000, '\0'),
                                           first_flight().substr(0, 100) + std::string(500, 'x'), ""};
    size_t messages = 0;
    size_t bytes = 0;
    std::list<RawClient> present;
    for (int i = 0; i < 10000; i++) {
        present.emplace_back(pair.two.port, flights[static_cast<size_t>(i) % flights.size()]);
        if (present.size() > 100) {
            present.pop_front();
        }
        messages += pair.a->network->send(1, "as if nothing were") ? 1 : 0;
        uv_run(&pair.loop.loop, UV_RUN_NOWAIT);
        if (i == 500) {
            bytes = mallinfo2().uordblks;
        }
    }
    const bool told = pair.loop.until([&] { return pair.b->count("as if nothing were") == messages; });
    // What the test itself keeps does not count.
    const size_t heard = std::exchange(pair.b->told, {}).size();
    const size_t more = mallinfo2().uordblks - std::min(bytes, mallinfo2().uordblks);
    const size_t lines = pair.log.count("refused a watchdog connection from 127.0.0.1");
    assert_true(met && told);
    assert_int_equal(messages, 10000);
    assert_int_equal(heard, 1 + messages);
    assert_in_range(lines, 3, 6); // one for each kind
    assert_in_range(more, 0, 1 << 20);
}

struct RecordingOwner final : PeerAcceptor::Owner {
    std::vector<std::string> refused;
    std::string check_caller(const Hello &, const TlsLink &) override { return "nobody is let in"; }
    void on_accepted(PeerAcceptor::Accepted) override {}
    void on_refused(const std::string &address, const std::string &why, bool) override {
        refused.push_back(address + ": " + why);
    }
};

TEST(silent_callers_do_not_keep_peers_out) {
    Loop loop;
    const Listener listener;
    RecordingOwner porter;
    const auto credentials = PeerCredentials::create(peer_config(0, {listener.port}));
    PeerAcceptor acceptor(&loop.loop, {listener.fd.get()}, porter);
    PeerTimeouts patience;
    patience.greeting = std::chrono::milliseconds(300);
    acceptor.use(**credentials, patience);
    RawClient first(listener.port, "", "127.0.0.2");
    std::list<RawClient> crowd;
    for (size_t i = 0; i < 2 * PeerAcceptor::kMaxPendingCallers; i++) {
        crowd.emplace_back(listener.port, "");
    }
    const auto left = [&] { return std::ranges::count_if(crowd, [](RawClient &one) { return !one.is_out(); }); };
    const bool few = loop.until([&] { return left() < static_cast<long>(PeerAcceptor::kMaxPendingCallers); });
    const bool stays = !first.is_out() && left() > 0;
    const bool all_gone = loop.until([&] { return left() == 0 && first.is_out(); });
    assert_true(few && stays && all_gone);
    assert_int_equal(porter.refused.size(), PeerAcceptor::kMaxPendingCallers);
    assert_string_equal(porter.refused[0].c_str(), "127.0.0.2: the caller did not identify itself in time");
}

// No resolver asks anybody about it.
constexpr char kNoName[] = "no..name";

sockaddr_storage loopback(uint16_t port) {
    sockaddr_storage address{};
    auto &ipv4 = reinterpret_cast<sockaddr_in &>(address);
    ipv4.sin_family = AF_INET;
    ipv4.sin_port = htons(port);
    ipv4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    return address;
}

// The port that was reached, or why none was.
std::string dial(PeerHost host) {
    Loop loop;
    std::string outcome;
    PeerDial dial(&loop.loop, host, {}, [&](const UvHandle<uv_tcp_t> &socket, const std::string &why) {
        sockaddr_in address{};
        int size = sizeof address;
        if (socket) {
            uv_tcp_getpeername(socket.get(), reinterpret_cast<sockaddr *>(&address), &size);
        }
        outcome = socket ? std::to_string(ntohs(address.sin_port)) : why;
    });
    loop.until([&] { return !outcome.empty(); });
    return outcome;
}

TEST(each_address_of_a_host_is_tried) {
    const Listener listener;
    uint16_t closed = 0;
    {
        const Listener gone;
        closed = gone.port;
    }
    const std::string port = std::to_string(listener.port);
    const std::string by_name = dial({"localhost", listener.port, {}});
    const std::string numeric = dial({"127.0.0.1", listener.port, {}});
    const std::string second = dial({kNoName, 1, {loopback(closed), loopback(listener.port)}});
    const std::string none = dial({kNoName, 1, {loopback(closed), loopback(closed)}});
    const std::string unknown = dial({kNoName, 1, {}});
    assert_string_equal(by_name.c_str(), port.c_str());
    assert_string_equal(numeric.c_str(), port.c_str());
    assert_string_equal(second.c_str(), port.c_str());
    assert_string_equal(none.c_str(), "connection refused");
    assert_non_null(strstr(unknown.c_str(), "could not resolve \"no..name\""));
}

TEST(a_destroyed_dial_does_not_call_back) {
    Loop loop;
    const Listener listener;
    int calls = 0;
    PeerHost numeric{"127.0.0.1", listener.port, {}};
    PeerHost named{"localhost", listener.port, {}};
    for (int turns = 0; turns < 5; turns++) {
        PeerDial first(&loop.loop, numeric, {}, [&](const UvHandle<uv_tcp_t> &, const std::string &) { calls++; });
        PeerDial second(&loop.loop, named, {}, [&](const UvHandle<uv_tcp_t> &, const std::string &) { calls++; });
        for (int i = 0; i < turns && calls == 0; i++) {
            uv_run(&loop.loop, UV_RUN_NOWAIT);
        }
        calls = 0;
    }
    loop.run_for(std::chrono::milliseconds(20));
    assert_int_equal(calls, 0);
}
