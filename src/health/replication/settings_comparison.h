// settings_comparison.h: compares each standby's settings with the primary's. These are the settings that change the
// result of a read. They come from each server's own files, so they are not replicated.
//
// Workers get a digest for each node, and send no reads to a standby whose digest differs from the primary's. Operators
// see a remark on that standby, and a log line when the difference begins and when it ends.
//
// With citus.use_secondary_nodes = always, a standby gets no reads whatever the primary has. Citus then reads its
// workers' standbys, whose lag pgbalancer cannot see.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <functional>
#include <libpq-fe.h>
#include <map>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

struct ServerSettings {
    // Values by name. A setting is missing if the server lacks it, or the querying role or database overrides it.
    std::map<std::string, std::string, std::less<>> values;
    // Settings that the querying role or database overrides. Clients may still get their unknown value from the files.
    std::vector<std::string> hidden;
    std::string refusal; // the server's error; empty if it has answered

    // Returns true if the server has loaded Citus. A session keeps the values that Citus's compared settings had at its
    // login, so only a new connection shows what a reload has changed.
    bool has_citus() const;

    bool operator==(const ServerSettings &) const = default;
};

// By default any role may run this query. The connection must not set any of these settings, not even search_path.
extern const char *const kSettingsQuery;
// Parses the result. If the result is an error, its text is returned in `refusal`.
ServerSettings parse_server_settings(const PGresult &answer);

// A node is given by its index in Config::backends.
class SettingsComparison {
  public:
    // Clears the remarks that an earlier comparison has left in `shared`.
    SettingsComparison(SharedState &shared, const Config &config);

    // Stores the node's settings. `queried_us` is the monotonic time just before the query was sent.
    void take(int node, ServerSettings settings, int64_t queried_us);
    // Forgets a disconnected standby's settings. The primary's stay, so that standbys serve reads during a failover.
    void forget(int node);
    // Call this when the primary has changed, or when the same primary has returned after an outage.
    void follow(int primary);

    // Returns true if the querying role or database overrides a compared setting on this node.
    bool has_hidden_settings(int node) const;
    // Sets the members of `position` that are about settings.
    void describe(int node, NodePosition &position) const;

  private:
    struct Node {
        NodeNumber id{0};
        std::optional<ServerSettings> settings = {};
        int64_t queried_us = 0;
        uint64_t digest = 0;
        bool lost = false;
        // These two follow the last answer, even if the node was lost since.
        bool has_citus = false;
        bool reads_secondaries = false;
        std::string logged_remark = {};
        std::vector<std::string> logged_hidden = {};
    };

    void note_citus(int index, const ServerSettings &settings);
    void compare();
    std::vector<std::string> comparable_names() const;
    void report(int index, const std::vector<std::string> &names);

    SharedState &shared_;
    std::vector<Node> nodes_;
    int primary_ = -1;
};

} // namespace pgbalancer
