#include "config/config_loader.h"

#include "common/files.h"
#include "common/result.h"
#include "common/text.h"
#include "config/config.h"
#include "config/config_checks.h"
#include "config/config_reader.h"
#include "config/discovery.h"
#include "config/foreign_parameters.h"
#include "config/parameters.h"
#include "config/pgbouncer_file.h"

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <filesystem>
#include <iterator>
#include <map>
#include <sys/stat.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr char kPartSeparator = '\0'; // separates the parts of a ConfigText
// Slots for nodes that are added after the start: without discovery, and with it.
constexpr size_t kSpareBackends = 16;
constexpr size_t kSpareMembers = 32; // with discovery, no node may be known yet at the start

bool identifies_instance(std::string_view parameter) { return parameter == "work_dir" || parameter == "pid_file_name"; }

bool exists(const std::string &path) {
    struct stat status {};
    return stat(path.c_str(), &status) == 0 || errno != ENOENT;
}

bool is_yaml(std::string_view path) {
    return lower_case(path).ends_with(".yaml") || lower_case(path).ends_with(".yml");
}

bool is_ini(std::string_view path) { return lower_case(path).ends_with(".ini"); }

std::string absolute(const std::string &path) {
    std::error_code error;
    const auto absolute_path = std::filesystem::absolute(path, error);
    return error ? path : absolute_path.lexically_normal().string();
}

Result<std::string> read_file(const std::string &path) {
    const auto file = read_edited_file(path, kMaxConfigBytes);
    if (file && file->text.view().find('\0') != std::string_view::npos) {
        return Error{"the file contains a zero byte"};
    }
    return file ? Result(std::string(file->text.view())) : make_error("cannot read the file: {}", file.error().message);
}

// Builds one Config from its sources, each of which overrides the earlier ones, and collects the problems.
class ConfigBuilder {
  public:
    explicit ConfigBuilder(const std::string &path) : problems_(path) {
        config_.source_path = absolute(path);
        base_directory_ = std::filesystem::path(config_.source_path).parent_path().string();
        for (const Parameter &row : parameter_table()) {
            if (!row.written_default.empty() &&
                !assign_parameter(row, {row.written_default, "/"}, {.config = config_})) {
                abort(); // a defect of the table, found by the first test that loads anything
            }
        }
    }

    ProblemList &problems() { return problems_; }
    const Config &config() const { return config_; }

    // Reads the main file. Call this before the other read functions.
    void read(std::string_view text) {
        if (is_too_large(text, problems_)) {
            return;
        }
        if (is_pgbouncer_text(text)) { // skip the whole file
            problems_.headline(foreign_file_message(ForeignProgram::pgbouncer));
            return;
        }
        const Settings settings =
            is_yaml(config_.source_path) ? read_yaml(text, problems_) : read_conf(text, problems_);
        for (const Setting &setting : settings.list) {
            apply(setting, problems_);
        }
        if (std::ranges::any_of(settings.list, is_pgpool_only)) {
            problems_.headline(foreign_file_message(ForeignProgram::pgpool));
        }
        complete_ = settings.complete;
    }

    // Like read(), for a pgbouncer.ini. With a variable that names a node, the servers become nodes.
    void read_pgbouncer(const ConfigText &parts, const std::vector<ConfigVariable> &variables,
                        const FileReader &read_other) {
        config_.as_pgbouncer = true;
        config_.pgbouncer_directory = base_directory_ = parts.directory;
        if (is_too_large(parts.file, problems_)) {
            return;
        }
        const PgbouncerFile file = read_pgbouncer_file(parts, read_other, problems_);
        std::set<int> nodes;
        for (const ConfigVariable &variable : variables) {
            const auto ref = find_parameter(variable.parameter);
            if (ref && ref->parameter->name == kBackendHostname && !variable.value.empty()) {
                nodes.insert({0, ref->number});
            }
        }
        for (const Setting &setting : settings_of(file, nodes, read_other, problems_)) {
            apply(setting, problems_);
        }
        std::erase_if(origins_, [](const auto &origin) { return origin.second.line == 0; }); // pgbouncer's defaults
        config_.pgbouncer_values = pgbouncer_values(file.general);
        config_.counts_prepared_statements = config_.pgbouncer_values["max_prepared_statements"] != "0";
        complete_ = !problems_.has_errors();
    }

    // Applies the console's values, which override all other sources.
    void read_console(std::string_view text) {
        if (text.empty()) {
            return;
        }
        ProblemList problems("SET");
        const PgbouncerValues values = read_pgbouncer_lines(text, problems);
        SettingOrigins of_main = std::exchange(origins_, {});
        for (const auto &[key, value] : values.by_key) {
            // A pgbouncer.ini was converted together with these values. Only a variable can hide one of them.
            const std::string_view name = find_pgbouncer_key(key)->local_name;
            if (!config_.as_pgbouncer || variables_.erase(std::string(name)) > 0) {
                for (const Setting &setting : settings_of(*find_pgbouncer_key(key), values, problems)) {
                    apply(setting, problems);
                }
            }
        }
        add_origins_to(std::move(of_main));
        take_problems(problems);
    }

    // Applies environment variables, which override the main file. `unreadable` lists the variables that had errors.
    void read_variables(const std::vector<ConfigVariable> &variables, std::vector<ConfigProblem> unreadable = {}) {
        SettingOrigins of_main = std::exchange(origins_, {});
        has_errors_ = has_errors_ || !unreadable.empty();
        std::ranges::move(unreadable, std::back_inserter(other_problems_));
        for (const ConfigVariable &variable : variables) {
            ProblemList problems(variable.variable);
            const auto ref = find_parameter(variable.parameter);
            const auto before = ref ? variables_.find(ref->name()) : variables_.end();
            if (before != variables_.end()) {
                problems.error(0, "{} already sets this parameter", before->second);
            } else {
                apply({.name = lower_case(variable.parameter),
                       .value = variable.value,
                       .line = 0,
                       .verbatim = variable.value},
                      problems);
            }
            if (ref) {
                variables_.emplace(ref->name(), variable.variable);
            }
            take_problems(problems);
        }
        add_origins_to(std::move(of_main));
    }

    void read_overrides(std::string_view text) {
        ProblemList problems(overrides_path(config_.work_dir));
        if (!is_too_large(text, problems)) {
            const std::string work_dir = config_.work_dir;
            const int own_number = config_.pgbalancer_node_id;
            SettingOrigins of_main = std::exchange(origins_, {});
            for (const Setting &setting : read_conf(text, problems).list) {
                apply(setting, problems);
            }
            if (config_.work_dir != work_dir) { // the overrides file itself is stored in work_dir
                problems.error(0, "work_dir can only be changed in the configuration file");
            }
            if (config_.pgbalancer_node_id != own_number) { // run-time changes apply to all machines
                problems.error(0, "pgbalancer_node_id can only be changed in the configuration file");
            }
            for (const auto &[name, origin] : origins_) {
                variables_.erase(name);
            }
            add_origins_to(std::move(of_main));
        }
        take_problems(problems);
    }

    // Adds the discovered nodes. Call after the nodes of the files have been read.
    void read_members(std::string_view text) {
        if (config_.backend_discovery.empty()) {
            return;
        }
        config_.members = parse_members(text);
        drop_foreign_members(config_.members, config_.backend_discovery);
        number_members(config_.members, config_.backends);
        for (const DiscoveredNode &member : config_.members) {
            if (!member.host.empty() && discovers_by_dns(config_)) {
                add_dns_member(member);
            } else if (!member.host.empty()) {
                BackendConfig &backend = with_id(config_.backends, member.number);
                backend.hostname = member.host;
                backend.port = member.port;
                backend.application_name = member.name;
                const auto tags = NodeTags::parse(member.tags);
                if (tags && !origins_.contains(numbered_name("backend_tags", member.number))) {
                    backend.tags = *tags;
                }
            }
        }
    }

    // Sets this pgbalancer's number, unless the main file has set it.
    void read_own_number(int number) {
        config_.pgbalancer_node_id = config_.pgbalancer_node_id < 0 ? number : config_.pgbalancer_node_id;
    }

    // Determines this pgbalancer's number from this machine. Returns the number to pass to other processes, or -1 if
    // they need none.
    int find_own_number() {
        if (!config_.use_watchdog) {
            return -1;
        }
        const std::string path = own_number_path(config_);
        const auto file = pgbalancer::read_own_number(path);
        const int configured = config_.pgbalancer_node_id;
        if (!file) {
            problems_.error(0, "{}", file.error().message);
            return -1;
        }
        if (configured >= 0 && file->value_or(configured) != configured) {
            checker().error("pgbalancer_node_id", "pgbalancer_node_id is {} here, but {} in \"{}\"", configured, **file,
                            path);
        }
        if (configured < 0) {
            read_own_number(*file ? **file : detect_own_number(config_.peers));
        }
        return configured < 0 ? config_.pgbalancer_node_id : -1;
    }

    void check() {
        inherit_globals();
        config_.index_entries();
        if (config_.use_watchdog && config_.read_your_writes == ReadYourWrites::global &&
            !origins_.contains("no_quorum_reads")) {
            config_.no_quorum_reads = false;
        }
        check_consistency(checker());
    }

    void check_named_files() { check_files(checker()); }

    ConfigLoad finish(std::string text) {
        ConfigLoad load;
        load.text = std::move(text);
        const bool as_pgbouncer = config_.as_pgbouncer;
        if (!problems_.has_errors() && !has_errors_) {
            std::erase_if(config_.backends, [](const BackendConfig &backend) { return backend.hostname.empty(); });
            std::erase_if(config_.peers, [](const PeerConfig &peer) { return peer.hostname.empty(); });
            std::erase_if(config_.cancel_peers, [](const CancelPeerConfig &peer) { return peer.hostname.empty(); });
            const auto is_unnamed = [](const auto &entry) { return entry.name.empty(); };
            if (std::erase_if(config_.databases, is_unnamed) + std::erase_if(config_.users, is_unnamed) > 0) {
                config_.index_entries();
            }
            for (BackendConfig &backend : config_.backends) {
                backend.application_name = name_of_node(backend);
            }
            std::erase_if(config_.pgbouncer_values, [this](const auto &value) { // another source has replaced it
                const auto origin = origins_.find(find_pgbouncer_key(value.first)->local_name);
                return origin != origins_.end() && origin->second.line == 0;
            });
            for (const auto &[name, origin] : origins_) {
                const auto variable = variables_.find(name);
                const auto [file, line] = problems_.location_of(origin.line);
                load.sources.emplace(name, variable != variables_.end() ? variable->second
                                           : origin.line == 0           ? "API"
                                                                        : fmt::format("{}:{}", absolute(file), line));
            }
            config_.backend_slots =
                config_.backends.size() + (config_.backend_discovery.empty() ? kSpareBackends : kSpareMembers);
            constexpr int kSpareConnections = 256;
            config_.highest_max_pool = config_.max_pool + (config_.as_pgbouncer ? 0 : kSpareConnections);
            load.config = std::move(config_);
        } else if (complete_ && instance_is_known_) {
            load.partial_config = std::move(config_);
        }
        load.problems = problems_.take();
        for (ConfigProblem &problem : load.problems) {
            problem.message = as_pgbouncer ? in_pgbouncer_names(problem.message) : problem.message;
        }
        std::ranges::move(other_problems_, std::back_inserter(load.problems));
        return load;
    }

  private:
    // Adds the node for an address. A node that is configured with this address stays as it is.
    void add_dns_member(const DiscoveredNode &member) {
        BackendConfig &backend = with_id(config_.backends, member.number);
        if (backend.hostname != server_of(member) || backend.port != member.port) {
            backend.hostname = backend.application_name = server_of(member);
            backend.port = member.port;
            backend.dns_name = member.host.substr(0, member.host.find_last_not_of('.') + 1);
        }
    }

    ConfigCheck checker() { return {config_, origins_, complete_, problems_}; }

    static std::string foreign_file_message(ForeignProgram program) {
        return fmt::format("this looks like a configuration file of {}: convert it with \"pgbalancer import FILE\"",
                           name_of(program));
    }

    static bool is_pgpool_only(const Setting &setting) {
        return !find_parameter(setting.name) && find_foreign_parameter(setting.name, ForeignProgram::pgpool) != nullptr;
    }

    static bool is_too_large(std::string_view text, ProblemList &problems) {
        if (text.size() > kMaxConfigBytes) {
            problems.error(0, "the file is larger than {} bytes", kMaxConfigBytes);
        }
        return text.size() > kMaxConfigBytes;
    }

    void take_problems(ProblemList &problems) {
        has_errors_ = has_errors_ || problems.has_errors();
        std::ranges::move(problems.take(), std::back_inserter(other_problems_));
    }

    // Merges origins_ into `of_main`. Only lines of the main file are used in messages, so other settings get line 0.
    void add_origins_to(SettingOrigins of_main) {
        for (const auto &[name, origin] : origins_) {
            of_main.insert_or_assign(name, SettingOrigin{.line = 0, .accepted = origin.accepted});
        }
        origins_ = std::move(of_main);
    }

    void apply(const Setting &setting, ProblemList &problems) {
        const auto ref = find_parameter(setting.name);
        if (!ref) {
            problems.error(setting.line, "{}", unknown_parameter_message(setting.name));
            instance_is_known_ = instance_is_known_ && !identifies_instance(nearest_name(setting.name));
            return;
        }
        const std::string name = ref->name();
        const auto before = origins_.find(name);
        if (before != origins_.end()) {
            problems.warning(setting.line, "{} is set again; line {} has no effect", name, before->second.line);
        }
        const ConfigPart part = make_part(config_, *ref);
        const bool accepted = setting.shape != ValueShape::unreadable && assign(*ref, setting, part, problems);
        origins_.insert_or_assign(name, SettingOrigin{.line = setting.line, .accepted = accepted});
        instance_is_known_ = instance_is_known_ && (accepted || !identifies_instance(name));
    }

    bool assign(const ParameterRef &ref, const Setting &setting, const ConfigPart &part, ProblemList &problems) {
        const Parameter &parameter = *ref.parameter;
        if (const auto form = find_form_problem(setting, parameter)) {
            problems.add(setting.line, fmt::format("{}: {}", ref.name(), form->message), form->severity);
            if (form->severity == ConfigSeverity::error) {
                return false;
            }
        }
        const TypeInfo type = parameter.info();
        if ((setting.shape == ValueShape::list && !type.yaml_sequence) ||
            (setting.shape == ValueShape::named_words && !type.yaml_mapping)) {
            problems.error(setting.line, "{} takes a single value", ref.name());
            return false;
        }
        const std::string &text = setting.verbatim && type.keeps_backslashes ? *setting.verbatim : setting.value;
        const Status assigned = assign_parameter(parameter, {text, base_directory_}, part);
        if (!assigned) {
            const std::string value = parameter.is_text(TextKind::secret) ? "the value" : "\"" + printable(text) + "\"";
            problems.error(setting.line, "{}: {} {}", ref.name(), value, assigned.error().message);
        }
        return static_cast<bool>(assigned);
    }

    // A per-node or per-peer parameter that is not set inherits the value of the global parameter.
    void inherit_globals() {
        for (const ParameterRef &ref : parameters_of({&config_})) {
            const Parameter *global = global_parameter(*ref.parameter);
            if (global != nullptr && !origins_.contains(ref.name())) {
                const std::string text = parameter_text(*global, {.config = config_}, Secrets::plain);
                if (!assign_parameter(*ref.parameter, {text, base_directory_}, *find_part(config_, ref))) {
                    abort(); // parameter_table.cpp is wrong: this parameter refuses its global parameter's value
                }
            }
        }
        for (BackendConfig &backend : config_.backends) {
            backend.tcp = config_.tcp_timeouts();
        }
    }

    ProblemList problems_;
    Config config_;
    std::string base_directory_;
    SettingOrigins origins_;
    bool complete_ = false;
    bool instance_is_known_ = true; // false if a faulty setting may have been meant as work_dir or pid_file_name
    std::map<std::string, std::string, std::less<>> variables_; // variable names, by the parameter that they set
    bool has_errors_ = false;                                   // errors outside the main file
    std::vector<ConfigProblem> other_problems_;
};

// Loads the files from disk. `parts` has what a pgbouncer.ini needs beforehand.
ConfigLoad load_files(const std::string &path, ConfigText parts, const std::string *overrides,
                      const std::string *members) {
    ConfigBuilder builder(path);
    Result<std::string> text = read_file(path);
    if (!text) {
        builder.problems().error(0, "{}", text.error().message);
        return builder.finish({});
    }
    parts.file = std::move(*text);
    std::vector<ConfigProblem> unreadable;
    const std::vector<ConfigVariable> variables = find_config_variables(environ, unreadable);
    if (parts.directory.empty()) {
        builder.read(parts.file);
    } else {
        builder.read_pgbouncer(parts, variables, [&parts](const std::string &other) {
            const Result<std::string> read = read_file(other);
            return read ? Result(parts.included.emplace(other, *read).first->second) : read;
        });
    }
    builder.read_variables(variables, std::move(unreadable));
    const std::string work_dir = builder.config().work_dir;
    const bool keeps_state = !work_dir.empty() || parts.directory.empty();
    const std::string second = overrides_path(work_dir);
    const Result<std::string> changed = overrides != nullptr            ? Result<std::string>(*overrides)
                                        : keeps_state && exists(second) ? read_file(second)
                                                                        : Result<std::string>(std::string());
    if (!changed) {
        builder.problems().warning(0, "ignoring the parameters that were set at run time: \"{}\": {}", second,
                                   changed.error().message);
    } else if (!changed->empty()) {
        builder.read_overrides(*changed);
        parts.overrides = *changed;
    }
    const Result<std::string> known = members != nullptr ? Result<std::string>(*members)
                                      : keeps_state      ? read_file(members_path(work_dir))
                                                         : Result<std::string>(std::string());
    builder.read_members(known ? *known : "");
    parts.own_number = builder.find_own_number();
    builder.check();
    builder.check_named_files();
    parts.members = members_text(builder.config().members);
    parts.variables = config_variables_text(variables);
    return builder.finish(parts.joined());
}

ConfigText new_parts(std::string directory) {
    return {.file = {}, .overrides = {}, .members = {}, .slots = {}, .directory = std::move(directory)};
}

} // namespace

ConfigLoad load_config_text(std::string_view text, const std::string &path) {
    ConfigText parts = ConfigText::split(text);
    ConfigBuilder builder(path);
    const std::vector<ConfigVariable> variables = parse_config_variables(parts.variables);
    if (parts.directory.empty() && is_ini(path)) {
        parts.directory = absolute(".");
    }
    if (parts.directory.empty()) {
        builder.read(parts.file);
    } else {
        builder.read_pgbouncer(parts, variables, [&parts](const std::string &other) {
            const auto found = parts.included.find(other);
            return found != parts.included.end() ? Result(found->second) : Error{"the file was not read"};
        });
    }
    builder.read_variables(variables);
    if (!parts.overrides.empty()) {
        builder.read_overrides(parts.overrides);
    }
    builder.read_console(parts.console);
    builder.read_members(parts.members);
    builder.read_own_number(parts.own_number);
    builder.check();
    ConfigLoad load = builder.finish(std::string(text));
    if (load.config) {
        load.config->slots = parts.slots;
    }
    return load;
}

ConfigLoad load_config_file(const std::string &path, const std::string *overrides, const std::string *members) {
    return load_files(path, new_parts(is_ini(path) ? absolute(".") : ""), overrides, members);
}

ConfigLoad load_pgbouncer_file(const std::string &path) {
    return load_files(path, new_parts(absolute(".")), nullptr, nullptr);
}

ConfigLoad load_pgbouncer_text(std::string text, const std::string &path, const std::string &directory,
                               const FileReader &read_included) {
    ConfigText parts = new_parts(directory);
    parts.file = std::move(text);
    ConfigBuilder builder(path);
    builder.read_pgbouncer(parts, {}, read_included);
    builder.check();
    return builder.finish({});
}

ConfigLoad reload_config_file(const Config &running, const std::string *overrides, const std::string *members) {
    ConfigText parts = new_parts(running.pgbouncer_directory);
    for (const auto &[key, value] : running.pgbouncer_values) {
        parts.kept += find_pgbouncer_key(key)->default_value ? "" : fmt::format("{} = {}\n", key, value);
    }
    return load_files(running.source_path, std::move(parts), overrides, members);
}

ConfigLoad load_with_setting(const Config &running, std::string_view text, std::string_view key,
                             std::string_view value) {
    const PgbouncerKey *known = find_pgbouncer_key(key);
    if (known == nullptr || value.find_first_of(std::string_view("\n\0", 2)) != std::string_view::npos) {
        ConfigLoad refused;
        refused.problems.push_back({.file = "SET",
                                    .line = 0,
                                    .message = known == nullptr
                                                   ? fmt::format("unknown parameter \"{}\"", printable(key))
                                                   : "the value has more than one line"});
        return refused;
    }
    ConfigText parts = ConfigText::split(text);
    parts.slots.clear();
    if (is_changeable(*known, running)) {
        parts.console = merge_overrides(parts.console, fmt::format("{} = {}\n", known->name, value));
    }
    return load_config_text(parts.joined(), running.source_path);
}

std::string ConfigText::joined() const {
    std::string text = file + kPartSeparator + overrides + kPartSeparator + members + kPartSeparator;
    for (const int number : slots) {
        text += std::to_string(number) + " ";
    }
    text += kPartSeparator + (own_number < 0 ? std::string() : std::to_string(own_number)) + kPartSeparator +
            variables + kPartSeparator + console + kPartSeparator + directory + kPartSeparator + kept + kPartSeparator;
    for (const auto &[path, content] : included) {
        text += path + kPartSeparator + content + kPartSeparator;
    }
    text += kPartSeparator + keys;
    // Omit empty parts at the end.
    while (!text.empty() && text.back() == kPartSeparator) {
        text.pop_back();
    }
    return text;
}

ConfigText ConfigText::split(std::string_view text) {
    ConfigText parts;
    parts.file = take_until(text, kPartSeparator);
    parts.overrides = take_until(text, kPartSeparator);
    parts.members = take_until(text, kPartSeparator);
    std::string_view slots = take_until(text, kPartSeparator);
    parts.own_number = parse_number<int>(take_until(text, kPartSeparator)).value_or(-1);
    parts.variables = take_until(text, kPartSeparator);
    parts.console = take_until(text, kPartSeparator);
    parts.directory = take_until(text, kPartSeparator);
    parts.kept = take_until(text, kPartSeparator);
    for (std::string path; !(path = take_until(text, kPartSeparator)).empty();) {
        parts.included[path] = take_until(text, kPartSeparator);
    }
    parts.keys = text;
    while (const auto number = parse_number<int>(take_until(slots, ' '))) {
        parts.slots.push_back(*number);
    }
    return parts;
}

std::vector<int> slots_of(const Config &config) {
    std::vector<int> numbers;
    for (const BackendConfig &backend : config.backends) {
        numbers.push_back(backend.removed ? -1 : backend.id);
    }
    return numbers;
}

} // namespace pgbalancer
