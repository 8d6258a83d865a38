// parameter_types.h: the types that make up one row of the parameter table.
//
// A Parameter names a setting. Its type holds a pointer to the member of Config that stores the value (or of
// BackendConfig or PeerConfig, if the name ends in a number). All code that reads, prints, compares or copies
// parameters works from these types (parameter_value.h), so a new parameter needs only a new row. All of it is
// constexpr data; no process state.
#pragma once

#include "config/config.h"
#include "config/value_text.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

namespace pgbalancer {

// The object that holds a parameter: the Config itself, or the node or peer with the number in the parameter's name.
struct Part {
    Config &config;
    BackendConfig *backend = nullptr;
    PeerConfig *peer = nullptr;
};
struct ConstPart {
    const Config &config;
    const BackendConfig *backend = nullptr;
    const PeerConfig *peer = nullptr;
};

// The member of a Part that stores a value.
template <class T> class Field {
  public:
    constexpr Field(T Config::*member) : whole_(member) {}       // NOLINT: implicit, so that rows stay short
    constexpr Field(T BackendConfig::*member) : node_(member) {} // NOLINT
    constexpr Field(T PeerConfig::*member) : peer_(member) {}    // NOLINT

    T &in(const Part &part) const { return find(part); }
    const T &in(const ConstPart &part) const { return find(part); }

  private:
    auto &find(const auto &part) const {
        return node_ != nullptr ? part.backend->*node_ : peer_ != nullptr ? part.peer->*peer_ : part.config.*whole_;
    }

    T Config::*whole_ = nullptr;
    T BackendConfig::*node_ = nullptr;
    T PeerConfig::*peer_ = nullptr;
};

struct BoolType {
    Field<bool> field;
};

struct IntType {
    Field<int> field;
    int min;
    int max;
    int (*automatic)() = nullptr; // if set, the word `auto` is accepted and means this function's value
};

struct PortType { // 1 .. 65535
    Field<uint16_t> field;
};

struct PermissionsType { // octal, 0 .. 0777
    Field<unsigned> field;
};

struct RealType {
    Field<double> field;
    double min;
    double max;
};

inline constexpr uint64_t kMostBytes = uint64_t{1} << 60;

struct BytesType { // 0 .. kMostBytes

    Field<uint64_t> field;
};

struct DurationType {
    Field<std::chrono::milliseconds> field;
    DurationUnit unit;
    std::chrono::milliseconds min;
    std::chrono::milliseconds max;
};

enum class TextKind : uint8_t {
    plain,
    secret,      // shown masked
    command,     // for the shell; may hold a password, and is shown masked except to an administrator
    authorities, // a path, or kSystemAuthorities
    path,        // a relative one starts from the configuration file's directory
    host,        // name, address, or (absolute path) directory of the server's Unix-domain socket
    machine,     // name or address
    address,     // a numeric IPv4 or IPv6 address
};

struct TextType {
    Field<std::string> field;
    TextKind kind;
};

enum class ListKind : uint8_t { addresses, directories, networks, names };

struct ListType {
    Field<std::vector<std::string>> field;
    ListKind kind;
};

// Words for the values of an enum. The first word of a value is the one shown, others are synonyms.
struct Word {
    std::string_view text;
    int value;
};

struct ChoiceType {
    std::span<const Word> words;
    int (*get)(const ConstPart &part);
    void (*set)(const Part &part, int value);
};

// "name:mode, name:mode"; the words are the modes.
struct PoolModesType {
    Field<std::vector<std::pair<std::string, PoolMode>>> field;
    std::span<const Word> words;
};

// Words joined by '|', each giving one member of a backend its value.
struct FlagWord {
    std::string_view text;
    bool BackendConfig::*member;
    bool value;
};

struct BackendFlagsType {
    std::span<const FlagWord> words;
};

struct TagsType {
    Field<NodeTags> field;
};

// Regular expressions: of names, separated by commas; of whole query texts, separated by semicolons.
enum class PatternKind : uint8_t { names, queries };

struct PatternsType {
    Field<std::vector<std::string>> field;
    PatternKind kind;
};

// "pattern:node(ratio), …"
struct RedirectsType {
    Field<std::vector<RedirectEntry>> field;
};

// "user:server_user, database:user:server_user"
struct ServerUsersType {
    Field<std::vector<ServerUserEntry>> field;
};

using ParameterType =
    std::variant<BoolType, IntType, PortType, PermissionsType, RealType, BytesType, DurationType, TextType, ListType,
                 ChoiceType, PoolModesType, BackendFlagsType, PatternsType, RedirectsType, TagsType, ServerUsersType>;

enum class Section : uint8_t {
    connections,
    pooling,
    backends, // exactly the parameters that end in a node number
    load_balancing,
    timeouts,
    authentication,
    behaviour,
    encryption,
    health,
    failover,
    watchdog,
    peers, // exactly the parameters that end in the number of a pgbalancer
    rest_api,
    files_and_log,
};

// What is needed to change a parameter.
struct Change {
    bool reloadable; // if false, a change needs a restart
    // The parameter gives more control over this machine or the servers than the rest of the REST API, so only an
    // authenticated caller may change it there.
    bool guarded;
};

// Whether a parameter's name ends in the number of a node or of a peer.
enum class Numbered : uint8_t { no, node, peer };

struct Parameter {
    std::string_view name; // without the number
    Section section;
    ParameterType type;
    std::string_view default_text; // as it would be written in the file, unquoted
    Change change;
    std::string_view help;      // one line
    std::string_view note = {}; // further sentences, may be empty
    // For a numbered parameter: the global parameter whose value it inherits unless it is set. If empty, that is the
    // unnumbered parameter with the same name, if any.
    std::string_view follows = {};

    constexpr Numbered numbered() const {
        return section == Section::backends ? Numbered::node
               : section == Section::peers  ? Numbered::peer
                                            : Numbered::no;
    }
};

// A value, or an error message that is phrased to follow the text in a sentence.
template <class T> using TextResult = std::variant<T, std::string>;

// Parses query patterns such as "a.*;b". \; is a semicolon inside a pattern. Empty items are skipped.
[[nodiscard]] TextResult<std::vector<std::string>> parse_query_patterns(std::string_view text);
std::string query_patterns_text(const std::vector<std::string> &patterns);

// Parses name patterns such as `get_.*, "f{1,2}"`, in the list syntax of list_text.h.
[[nodiscard]] TextResult<std::vector<std::string>> parse_name_patterns(std::string_view text);

// Parses "app[0-9]:standby, batch:1(0.5)": a pattern, then primary, standby or a node number, then an optional ratio.
[[nodiscard]] TextResult<std::vector<RedirectEntry>> parse_redirects(std::string_view text);
std::string redirects_text(const std::vector<RedirectEntry> &entries);

// Parses `alice:reports, shop:all:shop_app, "a:b":"x, y"`. An unquoted `all` matches every database or user.
[[nodiscard]] TextResult<std::vector<ServerUserEntry>> parse_server_users(std::string_view text);
std::string server_users_text(const std::vector<ServerUserEntry> &entries);
std::string server_user_text(const ServerUserEntry &entry);

// Returns what is wrong with `host`, phrased to follow it in a sentence, or nullopt if it is valid.
std::optional<std::string> host_complaint(std::string_view host);

} // namespace pgbalancer
