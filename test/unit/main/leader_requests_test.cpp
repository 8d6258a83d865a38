// Requests between pgbalancers, with a watchdog process that is only the other end of its channel.
#include "main/watchdog_client.h"

#include <cstring>

#include "unit/test.h"

using namespace pgbalancer;

struct NoOperations final : Operations {
    Begun promote(int, bool) override { return {}; }
    Begun recover(int, bool) override { return {}; }
    Begun restart(const Restart &) override { return {}; }
    bool moves_primary() const override { return false; }
    bool running() const override { return false; }
    std::string missing_means(OperationKind, bool) const override { return {}; }
    std::string forecast() const override { return {}; }
};

struct NoService final : RequestHandler::Service {
    void stop(ShutDownMode) override {}
    Status reload(const std::string &) override { return Ok{}; }
    Status reopen_logs() override { return Ok{}; }
    bool stopping() const override { return false; }
    void on_nodes_changed() override {}
};

struct Asker final : Requester {
    std::vector<AnswerBody> answers;
    bool take_answer(const AnswerBody &answer, int) override {
        answers.push_back(answer);
        return true;
    }
};

// Nodes 5 and 7, at the places 0 and 1.
Config two_nodes() {
    Config config;
    config.backends.resize(2);
    config.backends[0].id = 5;
    config.backends[1].id = 7;
    return config;
}

struct Fixture {
    Config config = two_nodes();
    SharedState shared = std::move(
        *SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 2, .spare_nodes = 0}));
    NodeTable nodes{shared, config};
    EventLoop loop;
    NoOperations operations;
    NoService service;
    Scheduler scheduler{shared, nodes, operations};
    RequestHandler requests{loop, shared, nodes, operations, scheduler, service};
    ControlChannel::Pair ends = std::move(*ControlChannel::make_pair());
    ControlChannel supervisor{std::move(ends.supervisor_end)};
    ControlChannel watchdog{std::move(ends.child_end)};
    bool leads = false;
    LeaderRequests between{loop, nodes, requests, [this] { return leads; },
                           [this](ControlType type, std::span<const std::byte> body, int text) {
                               return supervisor.send(type, body, text);
                           }};
    Asker asker;

    // What the watchdog process is told next.
    template <class Body> Body heard() {
        const auto message = watchdog.receive();
        const auto body = message && *message ? (*message)->body_as<Body>() : std::nullopt;
        return body.value_or(Body{});
    }
    ControlMessage said() { return std::move(**supervisor.receive()); }
};

RequestBody weight_of(int node) {
    RequestBody request{};
    request.tag = 77;
    request.kind = RequestKind::set_weight;
    request.node = node;
    request.weight = 0.5;
    return request;
}

TEST(a_request_goes_by_numbers_and_its_answer_comes_back) {
    Fixture f;
    f.between.ask(weight_of(1), UniqueFd(), f.asker);
    const auto question = f.heard<PeerRequestBody>();
    PeerAnswerBody answer{.ticket = question.ticket, .peer = -1, .answer = {}};
    answer.answer.former_weight = 3;
    const bool sent = f.watchdog.send_body(ControlType::leader_answer, answer);
    const bool taken = f.between.take_answer(f.said());
    const bool late = f.watchdog.send_body(ControlType::leader_answer, answer) && f.between.take_answer(f.said());
    assert_true(sent && taken && late);
    assert_int_equal(question.request.node, 7);
    assert_int_equal(f.asker.answers.size(), 1);
    assert_true(f.asker.answers[0].tag == 77 && f.asker.answers[0].former_weight == 3);
}

TEST(what_no_leader_could_do_is_not_asked) {
    Fixture f;
    f.between.ask(weight_of(2), UniqueFd(), f.asker);
    assert_int_equal(f.asker.answers.size(), 1);
    assert_true(f.asker.answers[0].code == AnswerCode::invalid);
}

TEST(nobody_waits_for_a_watchdog_that_has_gone) {
    Fixture f;
    Asker gone;
    f.between.ask(weight_of(0), UniqueFd(), f.asker);
    f.between.ask(weight_of(0), UniqueFd(), gone);
    f.between.forget(gone);
    f.between.on_watchdog_gone();
    assert_int_equal(f.asker.answers.size(), 1);
    assert_true(f.asker.answers[0].code == AnswerCode::unavailable && f.asker.answers[0].tag == 77);
    assert_true(gone.answers.empty());
}

TEST(a_new_leader_may_be_asked_before_it_knows) {
    Fixture f;
    const PeerRequestBody question{.ticket = 9, .peer = 2, .request = weight_of(7)};
    const bool sent = f.watchdog.send_body(ControlType::ask_leader, question);
    const bool taken = f.between.take_question(f.said());
    NodeSnapshot before;
    const bool read = f.shared.read_node(1, before);
    f.leads = true;
    const bool turned = f.loop.turn();
    const auto answer = f.heard<PeerAnswerBody>();
    NodeSnapshot after;
    assert_true(sent && taken && read && turned && f.shared.read_node(1, after));
    assert_true(before.weight != 0.5 && after.weight == 0.5);
    assert_true(answer.ticket == 9 && answer.peer == 2 && answer.answer.code == AnswerCode::done);
}

TEST(a_question_that_is_none_is_refused) {
    Fixture f;
    PeerRequestBody question{.ticket = 9, .peer = 2, .request = weight_of(7)};
    std::array<std::byte, sizeof question> bytes{};
    memcpy(bytes.data(), &question, sizeof question);
    bytes[offsetof(PeerRequestBody, request) + offsetof(RequestBody, force)] = std::byte{5};
    const bool sent = f.watchdog.send(ControlType::ask_leader, bytes);
    const bool no_bool = f.between.take_question(f.said());
    const bool short_one = f.watchdog.send(ControlType::ask_leader) && f.between.take_question(f.said());
    assert_true(sent);
    assert_false(no_bool || short_one);
}
