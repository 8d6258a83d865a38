// config_loader.h: from the text of a configuration file to a validated Config; comparing two of them;
// and what the parameter table says about itself.
//
// Used by the supervisor (start, reload, `check`, the --print options) and by children that are handed the
// text of a reload. Nothing here logs, exits or keeps state; every call may read files named below, and
// nothing else. A name ending in .yaml or .yml is read as YAML, any other as `key = value`.
//
// All problems are collected: one call shows the administrator everything there is to correct. With at least
// one error there is no Config; warnings alone do not prevent one.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <cstdio>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

enum class ConfigSeverity : uint8_t { warning, error };

struct ConfigProblem {
    std::string file;    // as given by the caller
    int line = 0;        // from 1; 0 = about the file as a whole
    std::string message; // one sentence without a full stop; never contains a secret
    ConfigSeverity severity = ConfigSeverity::error;
};

// "file:line: error: message", the form `check` prints.
std::string to_string(const ConfigProblem &problem);

struct ConfigLoad {
    std::optional<Config> config; // set when no problem is an error
    // Otherwise, if what could be read says for sure where a running instance is found: work_dir and pid_file_name. The
    // rest means nothing.
    std::optional<Config> flawed;
    std::vector<ConfigProblem> problems; // in the order of their lines
    std::string text;                    // what was read, to be passed on to load_config_text elsewhere
    // Where parameters were set: "file:line", or "API" for what operators have changed. Others have their defaults.
    std::map<std::string, std::string, std::less<>> sources;
};

// Reads and validates the file and what was changed by request since (overrides.h), and checks that the files they name
// (pool_passwd, pool_hba_file) can be read. `overrides`, `members` (members.h): these texts in place of their files.
ConfigLoad load_config_file(const std::string &path, const std::string *overrides = nullptr,
                            const std::string *members = nullptr);

// The same for texts already read, joined by config_text.h. `path` serves for messages, for the
// syntax (by its ending) and as the place relative paths start from; neither it nor any file named in the text is
// opened, so a child can repeat what the supervisor validated even when it may not read those files.
ConfigLoad load_config_text(std::string_view text, const std::string &path);

// A line of a configuration file that gives a parameter this value, or with none takes back what operators have set.
// Error: there is no such parameter, or the value cannot stand in a line. Whether it is a good one shows when it is
// loaded.
Result<std::string> configuration_line(std::string_view name, const std::optional<std::string> &value);

// --- Reload ---

struct ParameterChange {
    std::string name;
    std::string from; // as parameter_value() shows it, so secrets and commands are masked; empty for a node that is new
    std::string to;   // empty for a node that is gone
    bool reloadable = false;
};

// Every parameter whose value differs, in the order of the manual. A node that comes or goes counts as a change of
// its backend_hostnameN.
std::vector<ParameterChange> changed_parameters(const Config &running, const Config &next);

// The names among them that a reload cannot bring into force.
std::vector<std::string> changes_needing_restart(const Config &running, const Config &next);

// `running` with every reloadable parameter taken from `next`: what is in force after the reload.
Config reloadable_part(const Config &running, const Config &next);

// --- The table about itself ---

// A command may hold a password, so only an administrator sees its text.
enum class Viewer : uint8_t { anybody, administrator };

// The value as it could stand in the file, without quotes; secrets and hidden commands as "********". Nothing for an
// unknown name or a node that is not configured.
std::optional<std::string> parameter_value(const Config &config, std::string_view name,
                                           Viewer viewer = Viewer::anybody);

// Whether changing this parameter gives power over this machine or the servers, so that nobody may who has not shown
// who he is. Names as in a file.
bool is_guarded(std::string_view name);

struct ParameterStatus {
    std::string name;  // with the node number where there is one
    std::string value; // as parameter_value()
    std::string default_value;
    std::string_view help; // one line; static
    bool reloadable = false;
    bool guarded = false;           // see is_guarded()
    bool keeps_backslashes = false; // in quotes in a file: they are no escapes
};

// Every parameter of this configuration, in the order of the manual (SHOW POOL_STATUS, GET config).
std::vector<ParameterStatus> describe_parameters(const Config &config, Viewer viewer = Viewer::anybody);

void print_sample(std::FILE *out);   // conf/pgbalancer.conf.sample
void print_manual(std::FILE *out);   // doc/CONFIGURATION.md
void print_man_page(std::FILE *out); // doc/pgbalancer.conf.5

} // namespace pgbalancer
