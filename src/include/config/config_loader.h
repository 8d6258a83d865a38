// config_loader.h: loads a validated Config from a configuration file, compares two Configs, and describes the
// parameters.
//
// Used by the supervisor (start, reload, `check`, the --print options); children get the result (packed_config.h).
// Nothing here logs or exits. Only the functions named *_file() read files and the environment, and the only
// state they keep is private keys (common/privileges.h). A file name ending in .yaml or .yml is read as YAML, one
// ending in .ini as a pgbouncer.ini, and any other as `key = value`.
//
// All problems are collected, so one call shows the administrator everything to correct. If there is an error, no
// Config is returned; warnings alone do not prevent a Config.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <cstdio>
#include <functional>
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

// The layers of a configuration. Each overrides those before it. The comment says what its text is.
enum class Layer : uint8_t {
    built_in,  // none: the initializers in config.h
    pgbouncer, // the other defaults of a pgbouncer.ini, in the syntax of pgbalancer.conf
    kept,      // lines of [pgbouncer] that remain from before a reload
    file,      // the configuration file
    variable,  // see config_variables_text()
    override,  // the file at overrides_path()
    console,   // lines of [pgbouncer] from the console's SET
    discovery, // see members_text()
    machine,   // this machine's pgbalancer_node_id, if no other layer sets it
};
std::string_view name_of(Layer layer); // as the REST API and the manual have it

// The texts from which a configuration can be loaded again without its files.
struct ConfigLayers {
    std::map<Layer, std::string> texts = {};
    // Only for a pgbouncer.ini: where relative paths start, and the other files that were read, by their paths.
    std::string directory = {};
    std::map<std::string, std::string> included = {};

    std::string_view text_of(Layer layer) const; // empty if the layer is missing
    // Returns the layers below a pgbouncer.ini that is read in this directory.
    static ConfigLayers below_ini(std::string directory);
};

// Where a parameter's value comes from.
struct ConfigSource {
    Layer layer = Layer::built_in;
    // "file:line", a variable's name, or "API" for a change at run time. Empty unless a user has set this very
    // parameter.
    std::string place = {};
    bool operator==(const ConfigSource &) const = default;
};

struct ConfigSources {
    std::map<std::string, ConfigSource, std::less<>> by_name; // without the parameters of Layer::built_in

    ConfigSource of(std::string_view parameter) const;
};

struct ConfigLoad {
    std::optional<Config> config; // set when no problem is an error
    // Set instead of `config` if work_dir and pid_file_name are certain despite the errors, so that a running instance
    // can be found. Any other field may have kept its default because of an error.
    std::optional<Config> partial_config;
    std::vector<ConfigProblem> problems; // in the order of their lines
    ConfigLayers layers;                 // what was read, for load_config_layers()
    ConfigSources sources;
    // The parameters that a pgbouncer.ini sets, but that pgbalancer does not use.
    std::vector<std::string> without_effect = {};
};

// Reads and validates the file and the run-time changes (overrides), and checks that the files they name
// (pool_passwd, pool_hba_file) are readable. If not null, `overrides` and `members` (discovery.h) are used instead of
// their files.
ConfigLoad load_config_file(const std::string &path, const std::string *overrides = nullptr,
                            const std::string *members = nullptr);

// Like load_config_file(), for the command pgbouncer: reads the file as a pgbouncer.ini, whatever its name. In such a
// file, relative paths start at the working directory.
ConfigLoad load_pgbouncer_file(const std::string &path);

// Returns the text of the file with this absolute path.
using FileReader = std::function<Result<std::string>(const std::string &path)>;

// Loads the text of a pgbouncer.ini as pgbouncer would in `directory`. Environment variables do not apply.
ConfigLoad load_pgbouncer_text(std::string text, const std::string &path, const std::string &directory,
                               const FileReader &read_included);

// Like load_config_file(), for the file that `running` came from; `layers` are those of `running`. The console's layer
// ends here, except that a parameter of a pgbouncer.ini keeps its value if neither the file nor a default gives it one.
ConfigLoad reload_config_file(const Config &running, const ConfigLayers &layers, const std::string *overrides = nullptr,
                              const std::string *members = nullptr);

// The console's SET, with pgbouncer's name and notation: loads `layers`, which are those of `running`, with the new
// value. No file is opened. As in pgbouncer, a parameter that needs a restart stays unchanged.
ConfigLoad load_with_setting(const Config &running, ConfigLayers layers, std::string_view key, std::string_view value);

// Like load_config_file(), for layers that were already read. `path` is used for messages, to choose the syntax, and as
// the base of relative paths. No file is opened, so a child can load what the supervisor validated even if the child
// may not read those files.
ConfigLoad load_config_layers(ConfigLayers layers, const std::string &path);
// Likewise, for the text of a file alone.
ConfigLoad load_config_text(std::string_view text, const std::string &path);

// Returns a configuration line that sets the parameter or, without a value, resets its run-time change. Fails if the
// parameter is unknown or the value cannot be written on one line. The value itself is validated only when loaded.
Result<std::string> configuration_line(std::string_view name, const std::optional<std::string> &value);

// --- Reload ---

struct ParameterChange {
    std::string name;
    std::string from; // as parameter_value() shows it, so secrets and commands are masked; empty for a node that is new
    std::string to;   // empty for a node that is gone
    bool reloadable = false;
};

// Returns every parameter whose value differs, in the order of the manual. An added or removed node counts as a change
// of its backend_hostnameN. A per-node value that is only inherited from a global parameter is left out. Databases
// and users come last, and are compared by name.
std::vector<ParameterChange> changed_parameters(const Config &running, const Config &next);

// Returns the names of the changed parameters that a reload cannot apply.
std::vector<std::string> changes_needing_restart(const Config &running, const Config &next);

// `running` with every reloadable parameter taken from `next`: what is in force after the reload.
Config config_after_reload(const Config &running, Config next);

// --- Descriptions of the parameters ---

// A command may hold a password, so only an administrator sees its text. Only `import` sees passwords.
enum class Viewer : uint8_t { anybody, administrator, importer };

// Returns the value as written in a file, without quotes; secrets and hidden commands appear as "********". Returns
// nullopt for an unknown name or a node that is not configured.
std::optional<std::string> parameter_value(const Config &config, std::string_view name,
                                           Viewer viewer = Viewer::anybody);

// Returns true if changing this parameter gives control over this machine or the servers, so that only an authenticated
// caller may change it. `name` is written as in a file.
bool is_guarded(std::string_view name);

// Returns the name by which this configuration's file sets the parameter. In a pgbouncer.ini, that is pgbouncer's name.
std::string name_in_file(const Config &config, std::string_view parameter);

struct ParameterStatus {
    std::string name;  // with the node number where there is one
    std::string value; // as parameter_value()
    std::string default_value;
    std::string_view help; // one line; static
    bool reloadable = false;
    bool guarded = false;           // see is_guarded()
    bool keeps_backslashes = false; // in a quoted value in a file, backslashes are not escapes
};

// Every parameter of this configuration, in the order of the manual (SHOW POOL_STATUS, GET config). Of
// databases and users, only the parameters that are set are listed.
std::vector<ParameterStatus> describe_parameters(const Config &config, Viewer viewer = Viewer::anybody);

struct PgbouncerParameter {
    std::string_view key; // static, like default_value
    std::optional<std::string> value;
    std::optional<std::string_view> default_value;
    bool changeable = false;
    std::string_view local_name = {}; // pgbalancer's parameter, if there is one
};

// Every parameter of pgbouncer's section [pgbouncer], with the value in force in pgbouncer's notation (SHOW CONFIG).
std::vector<PgbouncerParameter> pgbouncer_parameters(const Config &config);

void print_sample(std::FILE *out);   // conf/pgbalancer.conf.sample
void print_manual(std::FILE *out);   // doc/CONFIGURATION.md
void print_man_page(std::FILE *out); // doc/pgbalancer.conf.5
// Converts the Markdown that the manual uses: headings, paragraphs, two-column tables, code blocks, lists, and inline
// `code`, *emphasis* and links. Headings and emphasised lines at the very start are left out.
std::string man_page_text(std::string_view markdown);

// Returns the node number at each index of a running configuration; kNoNodeNumber for a removed node.
std::vector<NodeNumber> slots_of(const Config &config);

// --- Overrides: parameters changed at run time ---
//
// Overrides are stored in a file in work_dir, always as `key = value`, and are read after the main file. The caller
// reads and writes that file.

inline std::string overrides_path(const std::string &work_dir) { return work_dir + "/pgbalancer.auto.conf"; }

// Applies `changes` to `present`, the text of the overrides file. A line `name = value` replaces the line with that
// name, and a name alone removes it. The loader validates the result.
std::string merge_overrides(std::string_view present, std::string_view changes);

// Returns the changes that turn `present` into `wanted`, or an empty string if both have the same settings.
std::string changes_between(std::string_view present, std::string_view wanted);

// Returns true if `changes` has a line for this parameter, even if the value stays the same.
bool is_changed(std::string_view changes, std::string_view name);

} // namespace pgbalancer
