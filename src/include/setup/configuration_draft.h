// configuration_draft.h: what `pgbalancer init` writes into pgbalancer.conf. Pure.
//
// Whatever somebody has said there stays, in its place: only what is missing is added, at the end.
#pragma once

#include "common/result.h"
#include "config/config_loader.h"
#include "setup/member_search.h"

#include <span>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// A configuration file as it was found.
struct PresentConfiguration {
    std::string path;
    std::string text; // empty: there is none
    Config config;    // with the defaults for what it does not say; no nodes where it has none
    std::map<std::string, std::string, std::less<>> sources; // of what it says

    bool says(const std::string &name) const { return sources.contains(name); }
};
// Error: its mistakes, one a line.
Result<PresentConfiguration> understand_configuration(const std::string &path, std::string text);

struct DraftPart {
    std::string comment; // lines, each without its #
    std::vector<std::pair<std::string, std::string>> settings;
};

// The servers that are not in it yet, and the data directories that it lacks.
struct NodeDraft {
    const std::vector<ServerPortrait> &members;
    std::string manager;                         // who else decides which server is the primary; empty: pgbalancer
    std::span<const ServerPortrait> former = {}; // configured nodes that are old primaries
};
DraftPart draft_nodes(const PresentConfiguration &present, const NodeDraft &draft);

// The commands for recovery, switchover and restart. `program`: the path of pgbalancer-server.
DraftPart draft_commands(const PresentConfiguration &present, const std::string &program);

// Whether pgbalancer is to change servers: no other program is seen or configured to decide about them.
bool manages_servers(const PresentConfiguration &present, const std::string &manager);

// Names that several standbys have cannot tell them apart.
bool is_name_of_one(const std::vector<ServerPortrait> &members, const std::string &name);

Result<std::string> with_parts(const PresentConfiguration &present, const std::vector<DraftPart> &parts);

} // namespace pgbalancer
