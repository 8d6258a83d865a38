// What comes before a login where clients may be encrypted: requests for TLS, the handshake, and bytes beside it.
//
// Whoever may only come encrypted must have said so within TLS, and the other way round; nobody stays who does not log
// in, and others are served as before. The input is what one client sends. FE ED cuts it, and the byte behind says what
// happens there: see act(). The first byte chooses the settings.
#include "support/tls_client.h"
#include "support/worker_fuzzing.h"

#include <csignal>
#include <memory>

namespace {

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr std::chrono::seconds kLimit{10};

constexpr std::string_view kRules = "local all all trust\n"
                                    "hostssl all encrypted all trust\n"
                                    "hostnossl all plain all trust\n";

enum Settings : uint8_t {
    kInPieces = 1,
    kTlsOnly = 2,
};

class Scene {
  public:
    Scene(const std::string &rules, const Identity &identity, uint8_t settings)
        : in_pieces_((settings & kInPieces) != 0),
          harness_(config(rules, identity, settings), [] { return std::make_unique<ModelServer>(); }),
          client_(harness_.connect(0, *PeerAddress::from_text("10.1.2.3"))) {
        client_.hear_bytes(heard_);
    }

    void play(std::string_view input) {
        say(take_piece(input));
        while (!input.empty()) {
            act(input[0]);
            input.remove_prefix(1);
            say(take_piece(input));
        }
        listen();
        check_logins();
        harness_.pass(kLimit); // to authenticate
        harness_.pass(kLimit); // to wait for a server
        listen();
        check_logins();
        require(client_.closed() || plain_.ready_count() + within_.ready_count() > 0,
                "nobody stays who does not log in");
        client_.hang_up();
        harness_.pass(WorkerHarness::kAWhile);
        check_newcomer(harness_, "somebody");
    }

  private:
    static Config config(const std::string &rules, const Identity &identity, uint8_t settings) {
        Config config = WorkerHarness::small_config();
        config.enable_pool_hba = true;
        config.pool_hba_file = rules;
        config.authentication_timeout = config.query_wait_timeout = kLimit;
        config.max_pool = 2;
        config.ssl = (settings & kTlsOnly) != 0 ? ClientEncryption::required : ClientEncryption::on;
        config.ssl_cert = identity.certificate();
        config.ssl_key = identity.key();
        return config;
    }

    void act(char what) {
        switch (what) {
        case '.': listen(); break;
        case 'T': begin_tls(); break;
        case 'u': beneath_ = true; break; // from now on it speaks past TLS
        case 'U': beneath_ = false; break;
        case 'e':
            if (tls_ != nullptr) {
                tls_->close();
                send(tls_->to_send());
            }
            break;
        case 't': harness_.pass(WorkerHarness::kAWhile); break;
        case 'h': client_.hang_up(); break;
        default: break;
        }
    }
    void say(std::string_view bytes) {
        if (tls_ == nullptr || beneath_) {
            said_plainly_ += bytes;
            send(bytes);
            return;
        }
        said_within_ += bytes;
        tls_->say(bytes);
        send(tls_->to_send());
    }
    void send(std::string_view bytes) {
        if (!in_pieces_) {
            client_.send(bytes);
            return;
        }
        for (size_t at = 0; at < bytes.size(); at += 7) {
            client_.send(bytes.substr(at, 7));
            (void)harness_.turn();
        }
    }
    void begin_tls() {
        if (tls_ != nullptr) {
            return;
        }
        listen();
        tls_ = std::make_unique<TlsClient>();
        for (int flights = 0; flights < 4 && !tls_->do_handshake(); flights++) {
            send(tls_->to_send());
            listen();
        }
        send(tls_->to_send());
    }
    // Plain messages until the worker has agreed to TLS, which it says with a byte that none of them begins with then.
    void listen() {
        harness_.settle();
        std::string bytes = std::exchange(heard_, {});
        const bool begins_with_tls = said_plainly_.starts_with('\x16');
        if (!agreed_ && tls_ == nullptr && !begins_with_tls) {
            const size_t answers = bytes.find_first_not_of('N');
            agreed_ = !has_heard_ && answers != std::string::npos && bytes[answers] == 'S';
            if (!agreed_) {
                has_heard_ = has_heard_ || answers != std::string::npos;
                plain_.take(bytes);
                require(!plain_.broken(), "what a client hears are whole messages");
                return;
            }
            bytes.erase(0, answers + 1);
        }
        if (tls_ == nullptr) {
            require(bytes.empty() || bytes[0] == 0x15,
                    "nothing but an alert comes to who has agreed to TLS and does without");
            return;
        }
        tls_->take(bytes);
        for (std::string more = tls_->hears(); !more.empty(); more = tls_->hears()) {
            within_.take(more);
        }
        require(!within_.broken(), "what an encrypted client hears are whole messages");
    }

    void check_logins() const {
        require(within_.ready_count() == 0 || said_within_.contains("encrypted"),
                "who logs in within TLS has said who he is there");
        require(plain_.ready_count() == 0 || (said_plainly_.contains("plain") && !agreed_),
                "who logs in without TLS has said who he is, and has not agreed to it");
    }

    bool in_pieces_;
    std::string heard_; // and not looked at
    WorkerHarness harness_;
    WorkerHarness::Client &client_;
    std::unique_ptr<TlsClient> tls_;
    bool beneath_ = false;
    bool agreed_ = false;
    bool has_heard_ = false;
    Transcript plain_, within_;
    std::string said_plainly_, said_within_;
};

} // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const MemoryFile rules(kRules);
    static const Identity identity;
    signal(SIGPIPE, SIG_IGN); // as in a worker's process: OpenSSL writes to whoever has gone, too
    if (size > 0) {
        Scene scene(rules.path(), identity, data[0]);
        scene.play({reinterpret_cast<const char *>(data) + 1, size - 1});
    }
    return 0;
}
