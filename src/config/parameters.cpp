#include "config/parameters.h"

#include "common/passwords.h"
#include "common/spelling.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "config/foreign_parameters.h"
#include "config/pgbouncer_file.h"

#include <algorithm>
#include <array>
#include <set>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

namespace {

// Names that people know from PostgreSQL or from drivers, and where the setting is here.
constexpr std::pair<std::string_view, std::string_view> kFamiliarNames[] = {
    {"pool_size", "set default_pool_size, or database_pool_sizeN for one database"},
    {"max_connections", "max_client_conn limits the clients, and max_pool the server connections of each worker"},
    {"statement_timeout",
     "set it in PostgreSQL (ALTER ROLE ... SET), or set query_timeout, which also ends the session"},
    {"lock_timeout", "set it in PostgreSQL (ALTER ROLE ... SET); see also schema_change_wait"},
    {"idle_in_transaction_session_timeout", "set idle_transaction_timeout"},
    {"idle_session_timeout", "set client_idle_limit"},
};

struct NumberedName {
    std::string_view stem;
    std::string_view digits; // may be empty
};

NumberedName split_number(std::string_view name) {
    const size_t end = name.find_last_not_of("0123456789") + 1; // npos + 1 is 0
    return {name.substr(0, end), name.substr(end)};
}

// Uses an index, because a file with thousands of databases has many names.
const Parameter *find_row(std::string_view name, bool numbered) {
    static const auto rows = [] {
        std::array<std::unordered_map<std::string_view, const Parameter *>, 2> index;
        for (const Parameter &row : parameter_table()) {
            index[row.numbered() != Numbered::no].emplace(row.name, &row);
        }
        return index;
    }();
    const auto found = rows[numbered].find(lower_case(name));
    return found != rows[numbered].end() ? found->second : nullptr;
}

// Combines a row with the number that was written, or with 0 as an example.
ParameterRef with_number(const Parameter &row, std::string_view digits) {
    const bool numbered = row.numbered() != Numbered::no;
    return {&row, numbered ? parse_number_of(row.numbered(), digits).value_or(0) : kNoNumber};
}

// Returns pgbalancer's name for another program's parameter, or an empty string if no parameter takes its values.
std::string translated_name(const ForeignParameter &foreign, std::string_view name) {
    const bool has_row = foreign.local_name.empty() || find_row(foreign.local_name, false) != nullptr;
    const Parameter *numbered = has_row ? nullptr : find_row(foreign.local_name, true);
    return numbered == nullptr ? std::string(foreign.local_name)
                               : with_number(*numbered, split_number(name).digits).name();
}

// Calls `action` with the entries of a kind, and with the member of `part` that points to such an entry.
template <class AnyConfig, class Action>
void with_entries(AnyConfigPart<AnyConfig> &part, Numbered kind, Action action) {
    switch (kind) {
    case Numbered::no: return;
    case Numbered::node: return action(part.config.backends, part.backend);
    case Numbered::peer: return action(part.config.peers, part.peer);
    case Numbered::database: return action(part.config.databases, part.database);
    case Numbered::user: return action(part.config.users, part.user);
    case Numbered::cancel_peer: return action(part.config.cancel_peers, part.cancel_peer);
    }
}

bool is_removed(const BackendConfig &backend) { return backend.removed; }
bool is_removed(const auto &) { return false; }

std::set<int> numbers_in(const Config &config, Numbered kind) {
    std::set<int> numbers;
    ConstConfigPart part{.config = config};
    with_entries(part, kind, [&](const auto &entries, auto &) {
        for (const auto &entry : entries) {
            if (!is_removed(entry)) {
                numbers.insert(static_cast<int>(entry.id));
            }
        }
    });
    return numbers;
}

template <class AnyConfig> std::optional<AnyConfigPart<AnyConfig>> part_of(AnyConfig &config, const ParameterRef &ref) {
    AnyConfigPart<AnyConfig> part{.config = config};
    const Numbered kind = ref.parameter->numbered();
    bool exists = kind == Numbered::no;
    with_entries(part, kind, [&](auto &entries, auto &pointer) {
        // After a reload, the nodes are in the order of their slots. All other entries are in ascending id.
        const auto found =
            kind == Numbered::node
                ? std::ranges::find_if(
                      entries,
                      [&](const auto &entry) { return static_cast<int>(entry.id) == ref.number && !is_removed(entry); })
                : std::ranges::partition_point(
                      entries, [&](const auto &entry) { return static_cast<int>(entry.id) < ref.number; });
        exists = found != entries.end() && static_cast<int>(found->id) == ref.number;
        pointer = exists ? &*found : nullptr;
    });
    return exists ? std::optional(part) : std::nullopt;
}

struct NumberedKind {
    std::string_view noun;
    int highest;
};
constexpr NumberedKind kNumberedKinds[] = {
    {"", 0},          {"node", kMaxNodes - 1}, {"pgbalancer", kMaxPeers - 1}, {"database", 999999},
    {"user", 999999}, {"peer", 16383}};

Secrets secrets_for(Viewer viewer) {
    return viewer == Viewer::importer        ? Secrets::plain
           : viewer == Viewer::administrator ? Secrets::commands_plain
                                             : Secrets::masked;
}

} // namespace

// A name counts as near if a typo could explain the difference. Another program's parameter is never taken for a typo.
std::string nearest_name(std::string_view unknown) {
    if (const ForeignParameter *foreign = find_foreign_parameter(unknown)) {
        return translated_name(*foreign, unknown);
    }
    if (const PgbouncerKey *key = find_pgbouncer_key(unknown)) {
        return std::string(key->local_name);
    }
    const auto [stem, digits] = split_number(unknown);
    size_t best_distance = std::max<size_t>(1, std::min<size_t>(4, unknown.size() / 4)) + 1;
    std::string best;
    for (const Parameter &row : parameter_table()) {
        if (digits.empty() && global_parameter(row) != nullptr) { // without a number, the global parameter is meant
            continue;
        }
        const std::string_view name = row.numbered() != Numbered::no ? stem : unknown;
        const size_t longer = std::max(name.size(), row.name.size()), shorter = std::min(name.size(), row.name.size());
        if (longer - shorter >= best_distance) { // cheaper than the distance, which is at least this
            continue;
        }
        if (const size_t distance = edit_distance(name, row.name); distance < best_distance) {
            best_distance = distance;
            best = with_number(row, digits).name();
        }
    }
    return best;
}

int highest_number(Numbered kind) { return kNumberedKinds[static_cast<size_t>(kind)].highest; }

std::optional<int> parse_number_of(Numbered kind, std::string_view digits) {
    const auto number = parse_number<int>(digits);
    const bool canonical = digits.size() == 1 || (!digits.empty() && digits[0] != '0');
    return canonical && number && *number >= 0 && *number <= highest_number(kind) ? number : std::nullopt;
}

std::string ParameterRef::name() const {
    return parameter->numbered() == Numbered::no ? std::string(parameter->name)
                                                 : fmt::format("{}{}", parameter->name, number);
}

std::optional<ParameterRef> find_parameter(std::string_view name) {
    if (const Parameter *row = find_row(name, false)) {
        return ParameterRef{row};
    }
    const auto [stem, digits] = split_number(name);
    const Parameter *row = find_row(stem, true);
    const std::optional<int> number = row == nullptr ? std::nullopt : parse_number_of(row->numbered(), digits);
    return number ? std::optional(ParameterRef{row, *number}) : std::nullopt;
}

const Parameter *global_parameter(const Parameter &numbered) {
    return numbered.numbered() != Numbered::node && numbered.numbered() != Numbered::peer
               ? nullptr
               : find_row(numbered.inherits.empty() ? numbered.name : numbered.inherits, false);
}

std::vector<ParameterRef> parameters_of(std::initializer_list<const Config *> configs, NamedEntries entries) {
    std::vector<ParameterRef> refs;
    Numbered listed = Numbered::no; // the rows of one kind are adjacent
    for (const Parameter &row : parameter_table()) {
        const Numbered kind = row.numbered();
        if (kind == Numbered::no) {
            refs.push_back({&row});
        } else if (kind != listed && (entries == NamedEntries::listed || !row.is_of_named_entry())) {
            std::set<int> numbers;
            for (const Config *config : configs) {
                numbers.merge(numbers_in(*config, kind));
            }
            for (const int number : numbers) {
                for (const Parameter *own = &row; own->numbered() == kind; own++) { // the last row has no number
                    refs.push_back({own, number});
                }
            }
        }
        listed = kind;
    }
    return refs;
}

std::string unknown_parameter_message(std::string_view name) {
    const std::string unknown = fmt::format("unknown parameter \"{}\"", printable(name));
    const auto [stem, digits] = split_number(name);
    for (const auto &[familiar, pointer] : kFamiliarNames) {
        if (equals_ignoring_case(stem, familiar)) {
            return fmt::format("{}: {}", unknown, pointer);
        }
    }
    if (const Parameter *row = find_row(stem, true)) {
        const std::string_view noun = kNumberedKinds[static_cast<size_t>(row->numbered())].noun;
        return digits.empty()
                   ? fmt::format("{}: the name must end in {}, as in {}0", unknown,
                                 noun == "node" ? "a node number" : fmt::format("the number of a {}", noun), row->name)
                   : fmt::format("{}: {} numbers range from 0 to {}, as in {}0", unknown, noun,
                                 highest_number(row->numbered()), row->name);
    }
    if (const std::string nearest = nearest_name(name); !nearest.empty()) {
        return fmt::format("{}{}", unknown, did_you_mean(nearest));
    }
    if (find_pgbouncer_key(name) != nullptr) {
        return unknown + " of pgbouncer: pgbalancer does not need this setting";
    }
    const ForeignParameter *foreign = find_foreign_parameter(name);
    return foreign == nullptr ? unknown
                              : fmt::format("{} of {}: {}", unknown, name_of(foreign->program), foreign->reason);
}

std::optional<ConstConfigPart> find_part(const Config &config, const ParameterRef &ref) { return part_of(config, ref); }

std::optional<ConfigPart> find_part(Config &config, const ParameterRef &ref) { return part_of(config, ref); }

ConfigPart make_part(Config &config, const ParameterRef &ref) {
    ConfigPart part{.config = config};
    with_entries(part, ref.parameter->numbered(),
                 [&](auto &entries, auto &pointer) { pointer = &with_id(entries, ref.number); });
    return part;
}

Status assign_parameter(const Parameter &parameter, RawValue raw, const ConfigPart &part) {
    // SQL and shell commands keep their line ends, because a line end may end a comment or a command there.
    std::string checked(raw.text);
    if (parameter.name.ends_with("_query") || parameter.name.ends_with("_command") ||
        parameter.name.ends_with("_cmd")) {
        std::erase_if(checked, [](char c) { return c == '\n' || c == '\t'; });
    }
    if (has_control_character(checked)) {
        return Error{"contains a control character"};
    }
    // In a text value, a Unicode space may be intended. In other values it was pasted by accident, so replace it.
    const std::string plain = std::holds_alternative<TextType>(parameter.type) ? std::string(raw.text)
                                                                               : without_unicode_spaces(raw.text, '"');
    const auto assign = [&](const auto &type) -> Status {
        auto value = type.parse({plain, raw.base_directory});
        if (!value) {
            return value.error();
        }
        type.field.set(part, std::move(*value));
        return Ok{};
    };
    return std::visit(assign, parameter.type);
}

std::string parameter_text(const Parameter &parameter, const ConstConfigPart &part, Secrets secrets) {
    const std::string text =
        std::visit([&](const auto &type) { return type.print(type.field.get(part)); }, parameter.type);
    const bool mask = (parameter.is_text(TextKind::secret) && secrets != Secrets::plain) ||
                      (parameter.is_text(TextKind::command) && secrets == Secrets::masked);
    return mask && !text.empty() ? std::string(kMask) : text;
}

ConstConfigPart initial_values() {
    static const Config config;
    static const BackendConfig backend;
    static const PeerConfig peer;
    static const DatabaseConfig database;
    static const UserConfig user;
    static const CancelPeerConfig cancel_peer;
    return {config, &backend, &peer, &database, &user, &cancel_peer};
}

std::string default_text(const Parameter &parameter) {
    const ConstConfigPart defaults = initial_values();
    if (!parameter.written_default.empty()) {
        return std::string(parameter.written_default);
    }
    const auto *size = std::get_if<BytesType>(&parameter.type); // only defaults show a size with its unit
    return size != nullptr ? size_with_unit(size->field.get(defaults))
                           : parameter_text(parameter, defaults, Secrets::plain);
}

bool parameter_equal(const Parameter &parameter, const ConstConfigPart &a, const ConstConfigPart &b) {
    return std::visit([&](const auto &type) { return type.field.get(a) == type.field.get(b); }, parameter.type);
}

void copy_parameter(const Parameter &parameter, const ConstConfigPart &from, const ConfigPart &to) {
    std::visit([&](const auto &type) { type.field.set(to, type.field.get(from)); }, parameter.type);
}

std::optional<std::string> parameter_value(const Config &config, std::string_view name, Viewer viewer) {
    const auto ref = find_parameter(name);
    if (!ref) {
        return std::nullopt;
    }
    const auto part = find_part(config, *ref);
    return part ? std::optional(parameter_text(*ref->parameter, *part, secrets_for(viewer))) : std::nullopt;
}

bool is_guarded(std::string_view name) {
    const auto ref = find_parameter(name);
    return ref && ref->parameter->change.guarded;
}

std::vector<ParameterStatus> describe_parameters(const Config &config, Viewer viewer) {
    std::vector<ParameterStatus> statuses;
    for (const ParameterRef &ref : parameters_of({&config}, NamedEntries::listed)) {
        std::string value = parameter_text(*ref.parameter, *find_part(config, ref), secrets_for(viewer));
        std::string default_value = default_text(*ref.parameter);
        if (ref.parameter->is_of_named_entry() && value == default_value) {
            continue;
        }
        statuses.push_back({.name = ref.name(),
                            .value = std::move(value),
                            .default_value = std::move(default_value),
                            .help = ref.parameter->help,
                            .reloadable = ref.parameter->change.reloadable,
                            .guarded = ref.parameter->change.guarded,
                            .keeps_backslashes = ref.parameter->info().keeps_backslashes});
    }
    return statuses;
}

} // namespace pgbalancer
