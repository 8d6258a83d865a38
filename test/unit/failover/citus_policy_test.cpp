// Which address Citus gets for its coordinator.
#include "failover/citus.h"

#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

// Returns the entry's state, or for an outdated entry its new address or the error.
std::string fate_of_entry(const ServerAddress &address, int primary) {
    Config config;
    const ServerAddress nodes[] = {
        {"db0", 5432}, {"db1", 5432}, {"/run/postgresql", 5433}, {"localhost", 5434}, {"localhost", 5435}};
    for (const auto &[host, port] : nodes) {
        BackendConfig &node = config.backends.emplace_back();
        node.id = NodeNumber{static_cast<int>(config.backends.size()) - 1};
        node.hostname = host;
        node.port = port;
    }
    config.backends[4].replication_hostname = "db4";
    const std::vector<std::string> addresses = {"192.0.2.10", "192.0.2.11", "", "127.0.0.1", "127.0.0.1"};
    const BackendConfig &server = config.backends[static_cast<size_t>(primary)];
    const CoordinatorEntry entry{.id = 1, .address = address, .server_port = nodes[primary].port};
    if (const EntryState state = classify_entry(entry, config, addresses, primary); state != EntryState::outdated) {
        return state == EntryState::current ? "current" : "foreign";
    }
    const Result<ServerAddress> next = coordinator_address(entry, server);
    return next ? fmt::format("{}:{}", next->host, next->port) : next.error().message;
}

} // namespace

TEST(only_another_nodes_address_is_replaced) {
    const struct {
        ServerAddress entry;
        int primary;
        const char *fate;
    } cases[] = {
        {{"db1", 5432}, 1, "current"},
        {{"192.0.2.11", 5432}, 1, "current"},
        {{"localhost", 5432}, 1, "current"},
        {{"db0", 5432}, 1, "db1:5432"},
        {{"DB0", 5432}, 1, "db1:5432"},
        {{"192.0.2.10", 5432}, 1, "db1:5432"},
        {{"db4", 5435}, 1, "db1:5432"},
        {{"db0", 5432}, 4, "db4:5435"},
        {{"127.0.0.1", 5434}, 2, "127.0.0.1:5433"},
        {{"localhost", 5433}, 3, "localhost:5434"},
        {{"db0", 5432}, 3, "the workers cannot reach node 3 at \"localhost\": set backend_replication_hostname3"},
        {{"db0", 9999}, 1, "foreign"},
        {{"localhost", 9999}, 1, "foreign"},
        {{"192.0.2.100", 5432}, 1, "foreign"},
    };
    for (const auto &c : cases) {
        assert_string_equal(fate_of_entry(c.entry, c.primary).c_str(), c.fate);
    }
}
