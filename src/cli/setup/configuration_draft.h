// configuration_draft.h: what `pgbalancer init` writes into pgbalancer.conf. Pure.
//
// Existing settings stay unchanged and in place. Only missing settings are added, at the end of the file.
#pragma once

#include "cli/setup/member_search.h"
#include "common/result.h"
#include "config/config_loader.h"

#include <span>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// The configuration file before `pgbalancer init` changes it.
struct PresentConfiguration {
    std::string path;
    std::string text; // empty if there is no file
    Config config;    // has defaults for unset parameters; no nodes if the file lists none
    std::map<std::string, std::string, std::less<>> sources; // has an entry for each parameter that the file sets

    bool says(const std::string &name) const { return sources.contains(name); }
};
// Parses the file's text. An error lists all its mistakes, one per line.
Result<PresentConfiguration> understand_configuration(const std::string &path, std::string text);

struct DraftPart {
    std::string comment; // comment lines, without the leading #
    std::vector<std::pair<std::string, std::string>> settings;
};

// Input of draft_nodes(), which adds the servers and data directories that the configuration lacks.
struct NodeDraft {
    const std::vector<ServerPortrait> &members;
    std::string manager;                         // the other tool that chooses the primary; empty if pgbalancer does
    std::span<const ServerPortrait> former = {}; // configured nodes that are former primaries
};
DraftPart draft_nodes(const PresentConfiguration &present, const NodeDraft &draft);

// Drafts the commands for recovery, switchover and restart. `program` is the path of pgbalancer-server.
DraftPart draft_commands(const PresentConfiguration &present, const std::string &program);

// Whether pgbalancer should manage the servers. False if another manager was detected or is configured.
bool manages_servers(const PresentConfiguration &present, const std::string &manager);

// Returns the file's text with the settings of `parts` that it lacks, or the errors that this text would have.
Result<std::string> with_parts(const PresentConfiguration &present, const std::vector<DraftPart> &parts);

} // namespace pgbalancer
