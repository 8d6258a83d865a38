// join_messages.h: what a joining machine and the member service tell each other. Pure.
//
// A connection carries one request and one answer. Each is a JSON object with the protocol's version. Readers ignore
// unknown members, and refuse a message with a missing or ill-formed one. No message names a file to write by its path.
#pragma once

#include "common/result.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

inline constexpr int kJoinProtocol = 1;
inline constexpr size_t kMaxJoinRequestBytes = 8192;

// ---- The request ----

struct JoinRequest {
    bool admits = false; // false: only describe the site
    std::string name;
    std::string host;            // the site uses the connection's address instead, unless this leads to that address
    bool host_is_chosen = false; // by --host; the site then takes it as it is
    // The rest is only for an admission.
    bool is_witness = false;
    uint16_t server_port = 0; // 0 = the machine has no server
    std::string data_directory = {};
    int replaces = -1; // the number of the listed machine that the user has agreed to replace

    bool operator==(const JoinRequest &) const = default;
};

// ---- The description of a site ----

// A member, a node, or both. They have the same number.
struct ListedMachine {
    int number = 0;
    std::string name;
    std::string host;
    bool is_at_caller = false; // `host` leads to the joining machine
    bool is_member = false;
    bool is_witness = false;
    bool is_alive = false; // the member
    bool votes = false;
    uint16_t server_port = 0; // 0 = no server
    bool server_answers = false;
    bool is_primary = false;
    bool streams = false; // a standby that is in use
    bool is_synchronous = false;

    bool operator==(const ListedMachine &) const = default;
};

struct SiteTablespace {
    std::string location; // empty for the data directory
    int64_t bytes = 0;

    bool operator==(const SiteTablespace &) const = default;
};

// What a standby of the primary needs.
struct PrimaryDescription {
    std::string version; // "15"
    std::string cluster_name;
    uint16_t port = 0;
    std::string system_identifier;
    int max_connections = 0;
    std::string collation_version = {}; // of the C library; empty if no data depends on it
    std::vector<SiteTablespace> tablespaces = {};
    std::vector<std::string> locales = {};
    std::vector<std::string> extensions = {};
    std::vector<std::string> libraries = {};
    std::vector<std::string> needed_files = {}; // which the configuration names, but which are not copied

    bool operator==(const PrimaryDescription &) const = default;
};

struct SiteDescription {
    std::string release;
    std::string identity;    // the same on all machines of a site
    std::string caller_host; // under which the site will know the joining machine
    std::vector<ListedMachine> machines = {};
    PrimaryDescription primary = {};
    uint16_t client_port = 0;
    uint16_t rest_api_port = 0; // 0 = none
    int workers = 1;
    int max_pool = 0;
    std::vector<std::string> needed_files = {}; // as in PrimaryDescription, for pgbalancer

    bool operator==(const SiteDescription &) const = default;
};

// ---- The admission ----

struct SiteFile {
    std::string name; // see is_plain_file_name()
    std::string text;

    bool operator==(const SiteFile &) const = default;
};

struct ServerSetting {
    std::string name;
    std::string value;

    bool operator==(const ServerSetting &) const = default;
};

struct ServerFiles {
    std::vector<SiteFile> files = {};           // of the cluster's configuration directory
    std::vector<ServerSetting> file_names = {}; // the parameters that name one of `files`
    std::string altered = {};                   // postgresql.auto.conf
    std::vector<ServerSetting> essential = {};  // what an adopted standby needs too

    bool operator==(const ServerFiles &) const = default;
};

struct SiteAdmission {
    int number = 0;
    std::string configuration; // pgbalancer.conf
    std::string overrides;
    std::vector<SiteFile> files = {};       // beside pgbalancer.conf
    std::vector<SiteFile> state_files = {}; // in work_dir
    ServerFiles server = {};

    bool operator==(const SiteAdmission &) const = default;
};

// Letters, digits and `punctuation`, but no dot or dash at the beginning, and no longer than a host name.
bool is_plain_word(std::string_view text, std::string_view punctuation);
// Letters, digits and "._-", but no dot or dash at the beginning. With `depth` above 1, slashes separate such names.
bool is_plain_file_name(std::string_view name, int depth = 1);

std::string join_message(const JoinRequest &request);
std::string join_message(const SiteDescription &description);
std::string join_message(const SiteAdmission &admission);
std::string join_message(const Error &refusal);

Result<JoinRequest> read_join_request(std::string_view text);
// These two return a refusal as an error.
Result<SiteDescription> read_site_description(std::string_view text);
Result<SiteAdmission> read_site_admission(std::string_view text);

// ---- The record of an unfinished join ----

enum class ServerPlan : uint8_t { none, copy, adopt };

// What a joining machine has decided.
struct JoinPlan {
    ServerPlan server = ServerPlan::none;
    std::string version = {};
    std::string cluster_name = {};
    uint16_t port = 0;
    std::string data_directory = {};
    int replaces = -1;

    bool operator==(const JoinPlan &) const = default;
};

// A stored format, with which the next run of `pgbalancer join` goes on.
struct JoinRecord {
    std::string site_host; // as the user gave it
    std::string identity;
    std::string own_address;
    std::string aside; // the directory for an unused cluster
    JoinPlan plan = {};
    bool is_admitted = false;
    SiteAdmission admission = {};
    bool is_prepared = false; // all files are written

    bool operator==(const JoinRecord &) const = default;
};

std::string join_record_text(const JoinRecord &record);
Result<JoinRecord> read_join_record(std::string_view text);

} // namespace pgbalancer
