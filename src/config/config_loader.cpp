#include "config/config_loader.h"

#include "common/files.h"
#include "common/privileges.h"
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

constexpr std::pair<Layer, std::string_view> kLayers[] = {
    {Layer::built_in, "default"}, {Layer::pgbouncer, "pgbouncer"}, {Layer::kept, "kept"},
    {Layer::file, "file"},        {Layer::variable, "variable"},   {Layer::override, "override"},
    {Layer::console, "console"},  {Layer::discovery, "discovery"}, {Layer::machine, "machine"}};

// Slots for nodes that are added after the start: without discovery, and with it.
constexpr size_t kSpareBackends = 16;
constexpr size_t kSpareMembers = 32; // with discovery, no node may be known yet at the start

bool identifies_instance(std::string_view parameter) { return parameter == "work_dir" || parameter == "pid_file_name"; }

bool exists(const std::string &path) {
    struct stat status{};
    return stat(path.c_str(), &status) == 0 || errno != ENOENT;
}

bool is_yaml(std::string_view path) {
    return lower_case(path).ends_with(".yaml") || lower_case(path).ends_with(".yml");
}

bool has_ini_suffix(std::string_view path) { return lower_case(path).ends_with(".ini"); }

std::string absolute(const std::string &path) {
    std::error_code error;
    const auto absolute_path = std::filesystem::absolute(path, error);
    return error ? path : absolute_path.lexically_normal().string();
}

Result<std::string> read_file(const std::string &path) {
    const auto file = read_edited_file(path, kMaxConfigBytes);
    if (file && file->text.view().contains('\0')) {
        return Error{"the file contains a zero byte"};
    }
    return file ? Result(std::string(file->text.view())) : make_error("cannot read the file: {}", file.error().message);
}

// Builds one Config from its layers, and collects the problems.
class ConfigBuilder {
  public:
    // With `read_other`, the files that a pgbouncer.ini names are read, and added to `layers`.
    ConfigBuilder(const std::string &path, ConfigLayers layers, FileReader read_other = {})
        : problems_(path), layers_(std::move(layers)), read_other_(std::move(read_other)) {
        config_.source_path = absolute(path);
        config_.is_ini = !layers_.directory.empty();
        base_directory_ =
            config_.is_ini ? layers_.directory : std::filesystem::path(config_.source_path).parent_path().string();
    }

    ProblemList &problems() { return problems_; }
    ConfigLayers &layers() { return layers_; }
    const Config &config() const { return config_; }

    // Applies one layer. Call this for each layer, in their order.
    void read(Layer layer) {
        layer_ = layer;
        const std::string_view text = layers_.text_of(layer);
        switch (layer) {
        case Layer::built_in: read_written_defaults(); break;
        case Layer::pgbouncer: read_ini_defaults(text); break;
        case Layer::kept: break; // converted together with the file
        case Layer::file: config_.is_ini ? read_ini() : read_main_file(text); break;
        case Layer::variable: read_variables(parse_config_variables(text)); break;
        case Layer::override: read_overrides(text); break;
        case Layer::console: read_console(text); break;
        case Layer::discovery: read_members(text); break;
        case Layer::machine: read_own_number(text); break;
        }
    }

    // Adds problems that are not about the main file.
    void add_problems(std::vector<ConfigProblem> problems) {
        for (ConfigProblem &problem : problems) {
            has_errors_ = has_errors_ || problem.severity == ConfigSeverity::error;
            other_problems_.push_back(std::move(problem));
        }
    }

    // Determines this pgbalancer's number from this machine. Returns -1 if that fails, or if another layer has set
    // the number.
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
        return configured >= 0 ? -1 : *file ? **file : detect_own_number(config_.peers);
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

    ConfigLoad finish() {
        ConfigLoad load;
        load.layers = std::move(layers_);
        load.without_effect = std::move(without_effect_);
        const bool from_ini = config_.is_ini;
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
            std::erase_if(config_.pgbouncer_values, [this](const auto &value) { // another layer has replaced it
                const auto origin = origins_.find(find_pgbouncer_key(value.first)->local_name);
                return origin != origins_.end() && origin->second.line == 0;
            });
            if (from_ini && config_.backends.size() < 2 && config_.backend_discovery.empty() &&
                !origins_.contains("lazy_begin")) {
                config_.lazy_begin = false;
                sources_.by_name["lazy_begin"] = {Layer::pgbouncer};
            }
            if (config_.has_automatic_workers) { // num_init_children is the number of cores so far
                const int cores = config_.num_init_children;
                config_.num_init_children =
                    config_.useful_workers(config_.pgbouncer_pools ? std::min(cores, cpus_within_quota()) : cores);
            }
            config_.backend_slots =
                config_.backends.size() + (config_.backend_discovery.empty() ? kSpareBackends : kSpareMembers);
            constexpr int kSpareConnections = 256;
            config_.highest_max_pool = config_.max_pool + (config_.pgbouncer_pools ? 0 : kSpareConnections);
            const int spare_clients = config_.pgbouncer_pools ? 100'000 : std::max(config_.max_client_conn, 10'000);
            config_.highest_max_client_conn = config_.max_client_conn + spare_clients;
            load.config = std::move(config_);
        } else if (complete_ && instance_is_known_) {
            load.partial_config = std::move(config_);
        }
        load.sources = std::move(sources_);
        load.problems = problems_.take();
        for (ConfigProblem &problem : load.problems) {
            problem.message = from_ini ? in_pgbouncer_names(problem.message) : problem.message;
        }
        std::ranges::move(other_problems_, std::back_inserter(load.problems));
        return load;
    }

  private:
    void read_written_defaults() {
        for (const Parameter &row : parameter_table()) {
            if (!row.written_default.empty() &&
                !assign_parameter(row, {row.written_default, "/"}, {.config = config_})) {
                abort(); // a defect of the table, found by the first test that loads anything
            }
        }
    }

    void read_ini_defaults(std::string_view text) {
        for (const Setting &setting : read_conf(text, problems_).list) {
            apply(setting, problems_, {Layer::pgbouncer});
        }
        origins_.clear(); // to the checks, these parameters are not set
    }

    void read_main_file(std::string_view text) {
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
            apply(setting, problems_, source_at(setting.line));
        }
        if (std::ranges::any_of(settings.list, is_pgpool_only)) {
            problems_.headline(foreign_file_message(ForeignProgram::pgpool));
        }
        complete_ = settings.complete;
    }

    // The conversion also looks at other layers: values of [pgbouncer] depend on each other, and with a variable that
    // names a node, the servers become nodes.
    void read_ini() {
        if (is_too_large(layers_.text_of(Layer::file), problems_)) {
            return;
        }
        const FileReader read_other = [this](const std::string &path) { return included_text(path); };
        const PgbouncerFile file = read_pgbouncer_file(layers_, read_other, problems_);
        std::vector<ConfigVariable> own = file.own_parameters;
        AddedNodes nodes;
        for (const ConfigVariable &variable : parse_config_variables(layers_.text_of(Layer::variable))) {
            const auto ref = find_parameter(variable.parameter);
            std::erase_if(own, [&ref](const ConfigVariable &line) { return ref && line.parameter == ref->name(); });
            nodes.note(variable);
        }
        for (const ConfigVariable &line : own) {
            nodes.note(line);
        }
        for (const Setting &setting : settings_of(file, nodes, read_other, problems_)) {
            apply(setting, problems_, setting.line != 0 ? source_at(setting.line) : ConfigSource{Layer::pgbouncer});
        }
        std::erase_if(origins_, [](const auto &origin) { return origin.second.line == 0; }); // pgbouncer's defaults
        for (const auto &[key, value] : file.general.by_key) {
            if (const std::string_view name = find_pgbouncer_key(key)->local_name; value.line == 0 && !name.empty()) {
                sources_.by_name[std::string(name)] = {Layer::kept}; // read_console() corrects its own values
            }
        }
        without_effect_ = keys_without_effect(file.general);
        config_.pgbouncer_values = pgbouncer_values(file.general);
        config_.counts_prepared_statements = config_.pgbouncer_values["max_prepared_statements"] != "0";
        complete_ = !problems_.has_errors();
        read_variables(own);
    }

    Result<std::string> included_text(const std::string &path) {
        if (const auto found = layers_.included.find(path); found != layers_.included.end()) {
            return found->second;
        }
        Result<std::string> text = read_other_ ? read_other_(path) : Error{"the file was not read"};
        if (text) {
            layers_.included.emplace(path, *text);
        }
        return text;
    }

    // Also for the lines `pgbalancer.NAME = value` of a pgbouncer.ini.
    void read_variables(const std::vector<ConfigVariable> &variables) {
        SettingOrigins of_main = std::exchange(origins_, {});
        for (const ConfigVariable &variable : variables) {
            ProblemList problems(variable.variable);
            const auto ref = find_parameter(variable.parameter);
            if (ref && origins_.contains(ref->name())) {
                problems.error(0, "{} already sets this parameter", sources_.of(ref->name()).place);
            } else {
                apply({.name = lower_case(variable.parameter),
                       .value = variable.value,
                       .line = 0,
                       .verbatim = variable.value},
                      problems, {layer_, variable.variable});
            }
            add_problems(problems.take());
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
                apply(setting, problems, {Layer::override, "API"});
            }
            if (config_.work_dir != work_dir) { // the overrides file itself is stored in work_dir
                problems.error(0, "work_dir can only be changed in the configuration file");
            }
            if (config_.pgbalancer_node_id != own_number) { // run-time changes apply to all machines
                problems.error(0, "pgbalancer_node_id can only be changed in the configuration file");
            }
            add_origins_to(std::move(of_main));
        }
        add_problems(problems.take());
    }

    void read_console(std::string_view text) {
        ProblemList problems("SET");
        const PgbouncerValues values = read_pgbouncer_lines(text, problems);
        const ConfigSource source{Layer::console, "API"};
        SettingOrigins of_main = std::exchange(origins_, {});
        for (const auto &[name, value] : values.by_key) {
            const PgbouncerKey &key = *find_pgbouncer_key(name);
            // A pgbouncer.ini was converted together with these values. Only a later layer can have hidden one.
            const bool is_applied = config_.is_ini && !of_main.contains(key.local_name);
            ProblemList reported_before("SET");
            for (const Setting &setting : settings_of(key, values, is_applied ? reported_before : problems)) {
                if (!is_applied) {
                    apply(setting, problems, source);
                } else if (!of_main.contains(setting.name)) {
                    sources_.by_name[setting.name] = source;
                }
            }
        }
        add_origins_to(std::move(of_main));
        add_problems(problems.take());
    }

    void read_members(std::string_view text) {
        if (config_.backend_discovery.empty()) {
            return;
        }
        config_.members = parse_members(text);
        drop_foreign_members(config_.members, config_.backend_discovery);
        number_members(config_.members, config_.backends);
        for (const DiscoveredNode &member : config_.members) {
            if (!member.host.empty()) {
                add_member(member);
            }
        }
    }

    void add_member(const DiscoveredNode &member) {
        BackendConfig &backend = with_id(config_.backends, to_integer(member.number));
        const auto set = [&](std::string_view stem, auto &field, const auto &value) {
            const std::string name = numbered_name(stem, member.number);
            if (field != value || !origins_.contains(name)) {
                sources_.by_name[name] = {Layer::discovery};
            }
            field = value;
        };
        const bool by_dns = discovers_by_dns(config_);
        const std::string host = by_dns ? server_of(member) : member.host;
        if (by_dns && backend.hostname == host && backend.port == member.port) {
            return; // a node that is configured with this address stays as it is
        }
        set(kBackendHostname, backend.hostname, host);
        set(kBackendPort, backend.port, member.port);
        set("backend_application_name", backend.application_name, by_dns ? host : member.name);
        if (by_dns) {
            backend.dns_name = member.host.substr(0, member.host.find_last_not_of('.') + 1);
        } else if (const auto tags = NodeTags::parse(member.tags);
                   tags && !origins_.contains(numbered_name("backend_tags", member.number))) {
            set("backend_tags", backend.tags, *tags);
        }
    }

    void read_own_number(std::string_view text) {
        if (const int number = parse_number<int>(text).value_or(-1); number >= 0 && config_.pgbalancer_node_id < 0) {
            config_.pgbalancer_node_id = number;
            sources_.by_name["pgbalancer_node_id"] = {Layer::machine};
        }
    }

    // For a line of the main file, or of a file that it includes.
    ConfigSource source_at(int line) {
        const auto [file, line_in_file] = problems_.location_of(line);
        std::string &path = absolute_paths_[file];
        if (path.empty()) {
            path = absolute(file);
        }
        return {Layer::file, fmt::format("{}:{}", path, line_in_file)};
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

    // Merges origins_ into `of_main`. Only lines of the main file are used in messages, so other settings get line 0.
    void add_origins_to(SettingOrigins of_main) {
        for (const auto &[name, origin] : origins_) {
            of_main.insert_or_assign(name, SettingOrigin{.line = 0, .accepted = origin.accepted});
        }
        origins_ = std::move(of_main);
    }

    void apply(const Setting &setting, ProblemList &problems, ConfigSource source) {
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
        if (name == "num_init_children") {
            config_.has_automatic_workers = equals_ignoring_case(trimmed(setting.value), "auto");
        }
        // The last reset removes the override, and must not bring other values back.
        if (name == "server_parameters" && source.layer != Layer::override && !setting.value.empty()) {
            problems.error(setting.line, "server_parameters can only be changed with \"bctl parameters\"");
        }
        const ConfigPart part = make_part(config_, *ref);
        const bool accepted = setting.shape != ValueShape::unreadable && assign(*ref, setting, part, problems);
        origins_.insert_or_assign(name, SettingOrigin{.line = setting.line, .accepted = accepted});
        sources_.by_name.insert_or_assign(name, std::move(source));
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
                if (const Layer layer = sources_.of(global->name).layer; layer != Layer::built_in) {
                    sources_.by_name[ref.name()] = {layer};
                }
            }
        }
        for (BackendConfig &backend : config_.backends) {
            backend.tcp = config_.tcp_timeouts();
        }
    }

    ProblemList problems_;
    ConfigLayers layers_;
    FileReader read_other_;
    Layer layer_ = Layer::built_in; // the one that is being read
    Config config_;
    std::string base_directory_;
    SettingOrigins origins_; // for the checks: the parameters that a user has set
    ConfigSources sources_;
    std::map<std::string, std::string> absolute_paths_; // cached, because a file may have thousands of entries
    bool complete_ = false;
    bool instance_is_known_ = true; // false if a faulty setting may have been meant as work_dir or pid_file_name
    bool has_errors_ = false;       // errors outside the main file
    std::vector<ConfigProblem> other_problems_;
    std::vector<std::string> without_effect_;
};

// Returns the text of a layer that depends on the earlier layers, as this machine has it.
std::string stored_text(Layer layer, ConfigBuilder &builder) {
    const Config &config = builder.config();
    if (layer == Layer::machine) {
        return std::to_string(builder.find_own_number());
    }
    if (config.work_dir.empty() && config.is_ini) {
        return {};
    }
    if (layer == Layer::discovery) {
        const Result<std::string> members = read_file(members_path(config.work_dir));
        return members ? *members : "";
    }
    const std::string path = overrides_path(config.work_dir);
    if (layer != Layer::override || !exists(path)) {
        return {};
    }
    const Result<std::string> overrides = read_file(path);
    if (!overrides) {
        builder.problems().warning(0, "ignoring the parameters that were set at run time: \"{}\": {}", path,
                                   overrides.error().message);
    }
    return overrides ? *overrides : "";
}

// Reads the file, the environment, and the other layers that `given` lacks.
ConfigLoad load_files(const std::string &path, ConfigLayers given, const std::string *overrides = nullptr,
                      const std::string *members = nullptr) {
    ConfigBuilder builder(path, std::move(given), read_file);
    Result<std::string> text = read_file(path);
    if (!text) {
        builder.problems().error(0, "{}", text.error().message);
        return builder.finish();
    }
    std::map<Layer, std::string> &texts = builder.layers().texts;
    texts[Layer::file] = std::move(*text);
    std::vector<ConfigProblem> unreadable;
    texts[Layer::variable] = config_variables_text(find_config_variables(environ, unreadable));
    builder.add_problems(std::move(unreadable));
    if (overrides != nullptr) {
        texts[Layer::override] = *overrides;
    }
    if (members != nullptr) {
        texts[Layer::discovery] = *members;
    }
    for (const auto &[layer, name] : kLayers) {
        if (!texts.contains(layer)) {
            texts[layer] = stored_text(layer, builder);
        }
        builder.read(layer);
    }
    builder.check();
    builder.check_named_files();
    texts[Layer::discovery] = members_text(builder.config().members); // with their numbers
    return builder.finish();
}

ConfigLoad load_texts(const std::string &path, ConfigLayers layers, FileReader read_other) {
    ConfigBuilder builder(path, std::move(layers), std::move(read_other));
    for (const auto &[layer, name] : kLayers) {
        builder.read(layer);
    }
    builder.check();
    return builder.finish();
}

ConfigLayers layers_below(const std::string &path) {
    return has_ini_suffix(path) ? ConfigLayers::below_ini(absolute(".")) : ConfigLayers();
}

} // namespace

ConfigLoad load_config_layers(ConfigLayers layers, const std::string &path) {
    return load_texts(path, std::move(layers), {});
}

ConfigLoad load_config_text(std::string_view text, const std::string &path) {
    ConfigLayers layers = layers_below(path);
    layers.texts[Layer::file] = text;
    return load_config_layers(std::move(layers), path);
}

ConfigLoad load_config_file(const std::string &path, const std::string *overrides, const std::string *members) {
    return load_files(path, layers_below(path), overrides, members);
}

ConfigLoad load_pgbouncer_file(const std::string &path) {
    ConfigLayers layers = ConfigLayers::below_ini(absolute("."));
    layers.texts[Layer::pgbouncer] += "log_format = pgbouncer\n";
    return load_files(path, std::move(layers));
}

ConfigLoad load_pgbouncer_text(std::string text, const std::string &path, const std::string &directory,
                               const FileReader &read_included) {
    ConfigLayers layers = ConfigLayers::below_ini(directory);
    layers.texts[Layer::file] = std::move(text);
    return load_texts(path, std::move(layers), read_included);
}

ConfigLoad reload_config_file(const Config &running, const ConfigLayers &layers, const std::string *overrides,
                              const std::string *members) {
    ConfigLayers below{{{Layer::pgbouncer, std::string(layers.text_of(Layer::pgbouncer))}}, layers.directory};
    for (const auto &[key, value] : running.pgbouncer_values) {
        below.texts[Layer::kept] += find_pgbouncer_key(key)->default_value ? "" : fmt::format("{} = {}\n", key, value);
    }
    return load_files(running.source_path, std::move(below), overrides, members);
}

ConfigLoad load_with_setting(const Config &running, ConfigLayers layers, std::string_view key, std::string_view value) {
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
    if (is_changeable(*known, running)) {
        std::string &console = layers.texts[Layer::console];
        console = merge_overrides(console, fmt::format("{} = {}\n", known->name, value));
    }
    return load_config_layers(std::move(layers), running.source_path);
}

std::string_view name_of(Layer layer) { return kLayers[static_cast<size_t>(layer)].second; }

std::string_view ConfigLayers::text_of(Layer layer) const {
    const auto found = texts.find(layer);
    return found != texts.end() ? std::string_view(found->second) : std::string_view();
}

ConfigLayers ConfigLayers::below_ini(std::string directory) {
    return {{{Layer::pgbouncer, std::string(kIniDefaults)}}, std::move(directory)};
}

ConfigSource ConfigSources::of(std::string_view parameter) const {
    const auto found = by_name.find(parameter);
    return found != by_name.end() ? found->second : ConfigSource();
}

std::vector<NodeNumber> slots_of(const Config &config) {
    std::vector<NodeNumber> numbers;
    numbers.reserve(config.backends.size());
    for (const BackendConfig &backend : config.backends) {
        numbers.push_back(backend.removed ? kNoNodeNumber : backend.id);
    }
    return numbers;
}

} // namespace pgbalancer
