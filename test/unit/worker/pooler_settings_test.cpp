// pgbalancer's own settings in a whole worker: they reach no server, and move with their client to another worker.
#include "support/worker_scene.h"

#include <string>
#include <string_view>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr std::string_view kTicket = "000000000000000a-1-ff";

// The only column of the only row.
std::string value(WorkerHarness &harness, WorkerHarness::Client &client, std::string_view show) {
    const size_t before = client.heard().entries().size();
    client.send(query(show));
    harness.settle();
    for (size_t i = before; i < client.heard().entries().size(); i++) {
        if (client.heard().entries()[i][0] == 'D') {
            return client.heard().entries()[i].substr(2);
        }
    }
    return "nothing";
}

// As the worker that has too much to do does it, but that the other one is the same.
bool hand_over(ServingWorker &worker) {
    Session *session = nullptr;
    worker.for_each_session([&session](Session &each) { session = &each; });
    if (session == nullptr || !SessionTransfer::may_leave(*session)) {
        return false;
    }
    const std::string state = SessionTransfer::serialize(*session, 100'000);
    session->registration.hide();
    UniqueFd fd = SessionTransfer::leave(*session);
    return !state.empty() && worker.take_over(std::move(fd), state);
}

SCENE_TEST(pooler_settings_move_with_their_client) {
    WorkerHarness harness(config(), [] { return std::make_unique<Mortal>(); }, 2);
    WorkerHarness::Client &client = harness.connect();
    std::string packet;
    MessageWriter w(packet);
    w.begin_untyped().u32(3 << 16).string("user").string("u").string("pgbalancer.max_wait").string("700").u8(0).end();
    client.send(packet);
    harness.settle();
    client.send(query("SET pgbalancer.ticket = '" + std::string(kTicket) + "'") +
                query("SET pgbalancer.max_wait = 900"));
    harness.settle();
    const bool handed_over = hand_over(harness.worker());
    harness.settle();
    const std::string ticket = value(harness, client, "SHOW pgbalancer.ticket");
    const std::string wait = value(harness, client, "SHOW pgbalancer.max_wait");
    client.send(query("RESET pgbalancer.max_wait"));
    harness.settle();
    const std::string at_start = value(harness, client, "SHOW pgbalancer.max_wait");
    expect(handed_over, "it has gone");
    expect(ticket.contains(kTicket), "the ticket is there");
    expect(wait.contains("900"), "so is what was set");
    expect(at_start.contains("700"), "and what it started with");
}

SCENE_TEST(pooler_settings_reach_no_server) {
    Scene scene;
    (void)scene.client.sql("SELECT 1");
    scene.harness.servers_silent(true); // who asks one waits
    expect(scene.client.sql("SET pgbalancer.max_wait = 900"), "C(SET) ZI ");
    const bool warned_before = scene.client.warned();
    expect(scene.client.sql("SET LOCAL pgbalancer.max_wait = 900"), "C(SET) ZI ");
    expect(!warned_before && scene.client.warned(), "outside of a transaction it has no effect");
    expect(scene.client.sql("SET pgbalancer.max_wait = 'no'"), "E22023 ZI ");
    expect(scene.client.ask(extended("SET pgbalancer.max_wait = 800") + kSync), "1 2 C(SET) ZI ");
    expect(scene.client.ask(extended("SET pgbalancer.max_wait = 'no'") + extended("SELECT 1") + kSync),
           "1 2 E22023 ZI ");
    expect(scene.client.sql("BEGIN"), "C(BEGIN) ZT ");
    expect(scene.client.sql("SET pgbalancer.max_wait = 'no'"), "E22023 ZE ");
    expect(scene.client.sql("ROLLBACK"), "C(ROLLBACK) ZI ");
    expect(scene.client.sql("RESET pgbalancer.max_wait"), "C(RESET) ZI ");
}
