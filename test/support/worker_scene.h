// worker_scene.h: a whole worker with servers that may die, and clients who say in short what they have heard.
//
// Mistakes are counted, and no_mistakes(), a test's teardown, fails when its scene has ended: an assertion would jump
// over that. To be included by one source of a program.
#pragma once

#include "support/model_server.h"
#include "support/worker_harness.h"

#include <cstdio>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer::test {

inline std::string query(std::string_view text) {
    std::string out;
    append_query(out, text);
    return out;
}
inline std::string plain(std::string_view types, std::string_view body = {}) {
    std::string out;
    for (const char type : types) {
        MessageWriter(out).begin(type).bytes(body).end();
    }
    return out;
}
inline std::string parse(std::string_view name, std::string_view text) {
    std::string out;
    MessageWriter(out).begin('P').string(name).string(text).u16(0).end();
    return out;
}
inline std::string execute(std::string_view name, uint32_t rows = 0) { // with its Bind; 0 = all
    std::string out;
    MessageWriter w(out);
    w.begin('B').string("").string(name).u16(0).u16(0).u16(0).end();
    w.begin('E').string("").u32(rows).end();
    return out;
}
inline std::string extended(std::string_view text) { return parse("", text) + execute(""); }
inline const std::string kSync = plain("S");

inline Config config() {
    Config config = WorkerHarness::small_config();
    config.max_pool = 4;
    config.failover_hold_timeout = std::chrono::seconds(30);
    config.sr_check_period = {}; // else standbys are read only when it is known how far they are
    return config;
}

// Dies of some statements, or as soon as it was reached.
inline int deaths = 0;
inline const char *last_word = nullptr;  // what the next one says that is reached, instead of letting anyone in
inline bool its_server_goes_too = false; // with one that is told to end
class Mortal final : public Conversation {
  public:
    std::string take(std::string_view bytes) override {
        const bool first = !bytes.empty() && !std::exchange(reached_, true);
        if (last_word != nullptr && first) {
            const char *sqlstate = std::exchange(last_word, nullptr);
            dead_ = true;
            std::string out;
            append_error(out, "FATAL", sqlstate, "terminating connection");
            return out;
        }
        const bool stopped = bytes.contains("immediate shutdown");
        if (stopped || bytes.contains("crash elsewhere")) {
            dead_ = true;
            std::string out;
            MessageWriter w(out);
            w.begin('N').string("SWARNING").string(stopped ? "C57P01" : "C57P02").string("Rquickdie").u8(0).end();
            return out;
        }
        const bool ends = bytes.contains("told to end");
        const bool half_told = bytes.contains("half told");
        if (ends && !half_told) {
            std::string out;
            if (bytes.contains("the second one")) {
                append_command_complete(out, "FIRST");
            }
            return out + farewell();
        }
        if (bytes.contains("deadly")) {
            dead_ = true;
            deaths++;
            return {};
        }
        std::string out = server_.take(bytes);
        half_told_ = half_told_ || half_told;
        if (half_told_ && out.size() >= kReadyBytes && out[out.size() - kReadyBytes] == 'Z') {
            out.resize(out.size() - kReadyBytes);
            dead_ = true;
            out += ends ? farewell() : "";
        }
        return out;
    }
    bool over() const override { return dead_ || server_.over(); }

  private:
    static constexpr size_t kReadyBytes = 6;

    std::string farewell() {
        dead_ = true;
        last_word = its_server_goes_too ? "57P03" : nullptr;
        std::string out;
        append_error(out, "FATAL", "57P01", "terminating connection due to administrator command");
        return out;
    }

    ModelServer server_;
    bool half_told_ = false; // it answers, but dies before ReadyForQuery
    bool dead_ = false;
    bool reached_ = false;
};

// A client with what it has heard since it was asked last: types of messages, with SQLSTATEs and states.
class Caller {
  public:
    explicit Caller(WorkerHarness &harness) : harness_(harness), client_(harness.connect()) {
        std::string packet;
        MessageWriter(packet).begin_untyped().u32(3 << 16).string("user").string("u").u8(0).end();
        client_.send(packet);
        harness_.settle();
        (void)hears();
    }
    // Sends it and waits until nothing more comes.
    std::string ask(std::string_view bytes) {
        client_.send(bytes);
        harness_.settle();
        return hears();
    }
    std::string sql(std::string_view text) { return ask(query(text)); }
    std::string hears() {
        const std::vector<std::string> &entries = client_.heard().entries();
        std::string out;
        for (; seen_ < entries.size(); seen_++) {
            const std::string &entry = entries[seen_];
            out += entry[0] == 'E'   ? "E" + entry.substr(2, 5) + " "
                   : entry[0] == 'Z' ? entry.substr(0, 1) + entry.substr(2) + " "
                   : entry[0] == 'C' ? "C(" + entry.substr(2, entry.size() - 3) + ") "
                                     : entry.substr(0, 1) + " ";
        }
        return out;
    }
    bool warned() const { return client_.heard().notice_count() > 0; }
    bool gone() const { return client_.ended_by_worker(); }

  private:
    WorkerHarness &harness_;
    WorkerHarness::Client &client_;
    size_t seen_ = 0;
};

struct Scene {
    WorkerHarness harness;
    Caller client;

    explicit Scene(Config with = config(), uint32_t nodes = 1)
        : harness(std::move(with), [] { return std::make_unique<Mortal>(); }, nodes), client(harness) {}

    // The servers die with that under way, and others are there at once.
    std::string lost_with(std::string_view bytes) {
        harness.servers_silent(true);
        (void)client.ask(bytes);
        harness.kill_servers();
        harness.servers_silent(false);
        harness.settle();
        harness.pass(WorkerHarness::kAWhile); // until connections are made again
        return client.hears();
    }
    void lose() { (void)lost_with({}); }
    // They die and do not come back, until publish_primary(0).
    void stay_down() {
        harness.servers_refuse(true);
        harness.kill_servers();
        harness.publish_primary(-1, 0);
        harness.settle();
    }
    void come_back() {
        harness.servers_refuse(false);
        harness.publish_primary(0);
        harness.pass(WorkerHarness::kAWhile);
    }
};

inline int mistakes = 0;

inline void expect(const std::string &heard, std::string_view expected) {
    if (heard != expected) {
        fprintf(stderr, "heard \"%s\" instead of \"%s\"\n", heard.c_str(), std::string(expected).c_str());
        mistakes++;
    }
}
inline void expect(bool holds, const char *what) {
    if (!holds) {
        fprintf(stderr, "not so: %s\n", what);
        mistakes++;
    }
}
inline int no_mistakes(void **) { return std::exchange(mistakes, 0) == 0 ? 0 : -1; }

} // namespace pgbalancer::test
