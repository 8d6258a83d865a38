// parameters.h: the parameter table, and what can be done with any of its rows: find it by name, and assign, show,
// compare or copy its value. Pure.
//
// The table (parameter_table.cpp) is the only place where a parameter's name, type, range and description are written
// down. The default is the initializer of the member in config.h.
#pragma once

#include "config/parameter_types.h"

#include <algorithm>
#include <cstddef>
#include <initializer_list>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

enum class Section : uint8_t {
    connections,
    pooling,
    backends,         // exactly the parameters that end in a node number
    database_entries, // likewise for the number of a database, and of a user
    user_entries,
    console,
    cancel_peers, // likewise for a peer_id
    load_balancing,
    timeouts,
    authentication,
    behaviour,
    pgbouncer_behaviour,
    encryption,
    health,
    failover,
    watchdog,
    peers, // exactly the parameters that end in the number of a pgbalancer
    rest_api,
    files_and_log,
};

// What is needed to change a parameter.
struct ChangeRule {
    bool reloadable; // if false, a change needs a restart
    // The parameter gives more control over this machine or the servers than the rest of the REST API, so only an
    // authenticated caller may change it there.
    bool guarded;
};

// Whether a parameter's name ends in the number of a node, of a peer, or of another entry.
enum class Numbered : uint8_t { no, node, peer, database, user, cancel_peer };

struct Parameter {
    std::string_view name; // without the number
    Section section;
    ParameterType type;
    ChangeRule change;
    std::string_view help;      // one line
    std::string_view note = {}; // further sentences, may be empty
    // For a node or peer: the global parameter whose value it inherits unless it is set. If empty, that is the
    // unnumbered parameter with the same name, if any.
    std::string_view inherits = {};
    // Set only if the default cannot be printed from the member's initializer; see with_default() in the table.
    std::string_view written_default = {};

    TypeInfo info() const {
        return std::visit([](const auto &each) { return each.info(); }, type);
    }
    bool is_text(TextKind kind) const {
        const auto *text = std::get_if<TextType>(&type);
        return text != nullptr && text->kind == kind;
    }
    constexpr Numbered numbered() const {
        switch (section) {
        case Section::backends: return Numbered::node;
        case Section::peers: return Numbered::peer;
        case Section::database_entries: return Numbered::database;
        case Section::user_entries: return Numbered::user;
        case Section::cancel_peers: return Numbered::cancel_peer;
        default: return Numbered::no;
        }
    }
    constexpr bool is_of_named_entry() const {
        return numbered() == Numbered::database || numbered() == Numbered::user;
    }
};

// Setting this parameter creates a node.
inline constexpr std::string_view kBackendHostname = "backend_hostname";
inline constexpr std::string_view kBackendPort = "backend_port";
// Setting this parameter creates a peer.
inline constexpr std::string_view kPeerHostname = "hostname";

// Setting these parameters creates a database, a user and a cancel peer.
inline constexpr std::string_view kDatabaseName = "database_name", kUserName = "user_name",
                                  kCancelPeerHostname = "cancel_peer_hostname";

// Returns all rows in the order of the manual; the rows of a section are adjacent.
std::span<const Parameter> parameter_table();
std::string_view section_title(Section section);

inline constexpr int kNoNumber = -1;

// The highest number that an entry of this kind can have.
int highest_number(Numbered kind);
// Parses a decimal number from 0 to highest_number(), without leading zeros.
std::optional<int> parse_number_of(Numbered kind, std::string_view digits);

// A row of the table and, for a numbered parameter, the number of the node or peer.
struct ParameterRef {
    const Parameter *parameter;
    int number = kNoNumber;

    std::string name() const;
};

// Finds a parameter by name, in upper or lower case. Returns nullopt if the name is unknown, or if its number is
// missing, superfluous, out of range or written with leading zeros.
std::optional<ParameterRef> find_parameter(std::string_view name);

// Returns the global parameter that a per-node or per-peer parameter inherits unless it is set, or null if none.
const Parameter *global_parameter(const Parameter &numbered);

// Returns every parameter of these configurations, in the order of the manual. Numbered ones are grouped by number.
// Databases and users are listed only on request, because there may be thousands.
enum class NamedEntries : uint8_t { omitted, listed };
std::vector<ParameterRef> parameters_of(std::initializer_list<const Config *> configs,
                                        NamedEntries entries = NamedEntries::omitted);

// Returns pgbalancer's name for a foreign parameter, or the likely name behind a typo; empty if there is neither.
std::string nearest_name(std::string_view name);

// Returns "unknown parameter ...", with a suggested name or the reason why pgbalancer has no such parameter.
std::string unknown_parameter_message(std::string_view name);

// Returns the object that holds this parameter, or nullopt if the configuration has no entry with that number.
std::optional<ConstConfigPart> find_part(const Config &config, const ParameterRef &ref);
std::optional<ConfigPart> find_part(Config &config, const ParameterRef &ref);
// Like find_part(), but creates a missing entry with default values.
ConfigPart make_part(Config &config, const ParameterRef &ref);

// Returns the entry with this id, from entries in ascending id. Creates it with default values if it is missing.
template <class Entry> Entry &with_id(std::vector<Entry> &all, int number) {
    const decltype(Entry::id) id{number};
    auto found = std::ranges::lower_bound(all, id, {}, &Entry::id);
    if (found == all.end() || found->id != id) {
        found = all.emplace(found);
        found->id = id;
    }
    return *found;
}

// Parses the text by the parameter's type. An error leaves the parameter unchanged, and is phrased to follow the quoted
// text ("is not an integer"). For a numbered parameter, `part` holds the node or peer.
Status assign_parameter(const Parameter &parameter, RawValue raw, const ConfigPart &part);

enum class Secrets : uint8_t {
    masked,         // passwords, keys and commands are masked
    commands_plain, // only passwords and keys are masked
    plain,
};
// The value as assign_parameter() reads it. A masked secret that is set is "********".
std::string parameter_text(const Parameter &parameter, const ConstConfigPart &part, Secrets secrets);

// A Config and an entry of each kind, whose members all have the values of their initializers.
ConstConfigPart initial_values();
// The default as it would be written in the file, unquoted.
std::string default_text(const Parameter &parameter);

bool parameter_equal(const Parameter &parameter, const ConstConfigPart &a, const ConstConfigPart &b);
void copy_parameter(const Parameter &parameter, const ConstConfigPart &from, const ConfigPart &to);

} // namespace pgbalancer
