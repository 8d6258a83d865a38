// When a failed password lookup makes a worker report its node as suspect.
#include "support/worker_scene.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// How often the supervisor was told that a node may have failed.
int suspicions(WorkerHarness &harness) {
    int count = 0;
    for (auto message = harness.supervisor().receive(); message && *message; message = harness.supervisor().receive()) {
        count += (*message)->type == ControlType::node_suspect ? 1 : 0;
    }
    return count;
}

// A lookup that has failed is over, and what happens later says nothing of that node.
SCENE_TEST(a_server_is_suspected_only_while_it_is_asked) {
    Config with = config();
    with.client_auth_method = ClientAuthMethod::password;
    with.auth_user = "asker";
    with.backends.resize(1);
    with.connect_timeout = std::chrono::seconds(2);
    WorkerHarness harness(with, [] { return std::make_unique<Mortal>(); });
    harness.servers_refuse(true);
    Caller client(harness);
    for (int i = 0; i < 5; i++) {
        harness.pass(std::chrono::seconds(1));
    }
    expect(client.hears(), "E57P03 ");
    expect(suspicions(harness) > 0, "a server that nobody can connect to is suspected");
    for (int i = 0; i < 30; i++) {
        harness.pass(std::chrono::seconds(1));
    }
    expect(suspicions(harness) == 0, "nobody has asked it since");
}
