// training.cpp: what g++ learns from where the code that each transaction runs through is to lie
// (--enable-optimizations).
//
// One worker between clients and servers that are played here: what applications do all day, as often as they do it.
// What goes wrong is left out on purpose: it is to be out of the way.
#include "common/log.h"
#include "support/tls_client.h"
#include "support/virtual_system.h"
#include "support/worker_scene.h"

#include <memory>
#include <string>
#include <utility>
#include <vector>

// GCC's: all counts begin anew.
extern "C" void __gcov_reset(); // NOLINT(bugprone-reserved-identifier)

namespace pgbalancer::test {

namespace {

const std::string kRead = "SELECT abalance FROM pgbench_accounts WHERE aid = ";
const std::string kWrite = "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = ";

std::string with_parameter(std::string_view statement, const std::string &value) {
    std::string out;
    MessageWriter w(out);
    w.begin('B')
        .string("")
        .string(statement)
        .u16(0)
        .u16(1)
        .u32(static_cast<uint32_t>(value.size()))
        .bytes(value)
        .u16(0)
        .end();
    w.begin('D').u8('P').string("").end();
    w.begin('E').string("").u32(0).end();
    return out + kSync;
}

// Says something of each kind that a driver can say it in.
class Application {
  public:
    Application(WorkerHarness &harness, bool encrypted)
        : harness_(harness), client_(harness.connect(0, *PeerAddress::from_text("127.0.0.1"))) {
        if (encrypted) {
            do_handshake();
        }
        std::string packet;
        MessageWriter(packet)
            .begin_untyped()
            .u32(3 << 16)
            .string("user")
            .string("application")
            .string("application_name")
            .string("shop")
            .u8(0)
            .end();
        send(packet);
        harness_.settle();
        send(parse("kept", kRead + "$1") + kSync);
        harness_.settle();
    }

    void say(int step) {
        const std::string value = std::to_string(step % 100000);
        switch (step % 3) {
        case 0: send(query(kRead + value)); break;
        case 1: send(parse("", kRead + "$1") + with_parameter("", value)); break;
        default: send(with_parameter("kept", value)); break;
        }
    }
    void work(int step) {
        const std::string value = std::to_string(step % 100000);
        for (const std::string &text : {std::string("BEGIN"), kRead + value, kWrite + value, std::string("COMMIT")}) {
            send(query(text));
            harness_.settle();
        }
    }
    // A string literal makes the worker read all tokens of the text, as it must for most statements of an ORM.
    void search(int step) {
        std::string text = "SELECT a.aid";
        for (int column = 0; column < 20; column++) {
            const std::string name = "balance_" + std::to_string(column);
            text += column % 2 == 0 ? ", a." + name + " AS account_" + name : ", \"a\".\"" + name + '"';
        }
        send(query(text + " FROM pgbench_accounts a WHERE a.filler = 'n" + std::to_string(step) + "' LIMIT 21"));
        harness_.settle();
    }
    // As everybody does once: a function may have drawn from a sequence, and from then on connections are chosen with
    // more care.
    void call_function() {
        send(query("SELECT price_of(1)"));
        harness_.settle();
    }
    void leave() {
        send(plain("X"));
        harness_.settle();
    }

  private:
    void do_handshake() {
        client_.hear_bytes(heard_);
        std::string request;
        MessageWriter(request).begin_untyped().u32(80877103).end(); // SSLRequest
        client_.send(request);
        harness_.settle();
        heard_.erase(0, 1); // S
        auto tls = std::make_unique<TlsClient>();
        for (int flights = 0; !tls->do_handshake(); flights++) {
            require(flights < 4, "that a handshake comes to an end");
            client_.send(tls->to_send());
            harness_.settle();
            tls->take(std::exchange(heard_, {}));
        }
        client_.send(tls->to_send());
        tls_ = std::move(tls);
    }
    void send(std::string_view bytes) {
        require(!client_.ended_by_worker(), "that everybody is served");
        heard_.clear();
        if (tls_ == nullptr) {
            client_.send(bytes);
            return;
        }
        tls_->say(bytes);
        client_.send(tls_->to_send());
    }

    WorkerHarness &harness_;
    WorkerHarness::Client &client_;
    std::unique_ptr<TlsClient> tls_;
    std::string heard_; // by an encrypted one
};

// With one client, and with so many that each turn serves several.
void train(uint32_t nodes, int clients, int steps, bool first = false) {
    static const Identity identity;
    Config with = config();
    with.ssl = ClientEncryption::on;
    with.ssl_cert = identity.certificate();
    with.ssl_key = identity.key();
    with.max_pool = 16;
    with.statement_cache_size = 1024;
    with.prepared_statement_cache_size = 100;
    WorkerHarness harness(std::move(with), [] { return std::make_unique<ModelServer>(); }, nodes);
    std::vector<std::unique_ptr<Application>> applications;
    while (static_cast<int>(applications.size()) < clients) {
        applications.push_back(std::make_unique<Application>(harness, applications.size() % 3 == 2));
    }
    applications.front()->call_function();
    if (first) {
        // g++ puts functions in the order in which they ran first. Those of a transaction are to lie side by side.
        __gcov_reset();
    }
    for (int step = 0; step < steps; step++) {
        for (const auto &application : applications) {
            application->say(step);
        }
        harness.settle();
        if (step % 10 == 0) {
            applications.front()->search(step);
        }
        if (step % 40 == 0) {
            applications[static_cast<size_t>(step) % applications.size()]->work(step);
            harness.pass(std::chrono::milliseconds(1));
        }
        if (step % 50 == 0) {
            Application(harness, step % 500 == 0).leave();
        }
    }
}

} // namespace

} // namespace pgbalancer::test

int main() {
    (void)pgbalancer::log_configure(
        {.destination = pgbalancer::LogDestination::standard_error, .file = {}, .level = pgbalancer::LogLevel::error});
    for (const uint32_t nodes : {1U, 3U}) {
        pgbalancer::test::train(nodes, 1, 20000, nodes == 1);
        pgbalancer::test::train(nodes, 6, 4000);
    }
}
