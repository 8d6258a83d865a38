#include "cli/site/join_messages.h"

#include "common/json.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/config.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxJoinTextBytes = 1024;
constexpr size_t kMaxJoinListEntries = 4096;
constexpr size_t kMaxJoinNameBytes = 253;
constexpr int64_t kMaxTablespaceBytes = int64_t{1} << 50; // so that no sum overflows

// The contents of a file, which may be any bytes.
template <class Text> struct FileBytes {
    Text &text;
};
template <class Text> FileBytes<Text> bytes_of(Text &text) { return {text}; }

// ---- The members of each message. One list serves both writing and reading. ----

template <class T, class Wanted>
concept JoinPart = std::same_as<std::remove_const_t<T>, Wanted>;

void each_member(auto &each, JoinPart<JoinRequest> auto &request) {
    each("admits", request.admits);
    each("name", request.name);
    each("host", request.host);
    each("host_is_chosen", request.host_is_chosen);
    each("witness", request.is_witness);
    each("server_port", request.server_port);
    each("data_directory", request.data_directory);
    each("replaces", request.replaces);
}

void each_member(auto &each, JoinPart<ListedMachine> auto &machine) {
    each("number", machine.number);
    each("name", machine.name);
    each("host", machine.host);
    each("at_caller", machine.is_at_caller);
    each("member", machine.is_member);
    each("witness", machine.is_witness);
    each("alive", machine.is_alive);
    each("votes", machine.votes);
    each("server_port", machine.server_port);
    each("server_answers", machine.server_answers);
    each("primary", machine.is_primary);
    each("streams", machine.streams);
    each("synchronous", machine.is_synchronous);
}

void each_member(auto &each, JoinPart<SiteTablespace> auto &tablespace) {
    each("location", tablespace.location);
    each("bytes", tablespace.bytes);
}

void each_member(auto &each, JoinPart<PrimaryDescription> auto &primary) {
    each("version", primary.version);
    each("cluster_name", primary.cluster_name);
    each("port", primary.port);
    each("system_identifier", primary.system_identifier);
    each("max_connections", primary.max_connections);
    each("collation_version", primary.collation_version);
    each("tablespaces", primary.tablespaces);
    each("locales", primary.locales);
    each("extensions", primary.extensions);
    each("libraries", primary.libraries);
    each("needed_files", primary.needed_files);
}

void each_member(auto &each, JoinPart<SiteDescription> auto &site) {
    each("release", site.release);
    each("identity", site.identity);
    each("caller_host", site.caller_host);
    each("machines", site.machines);
    each("primary", site.primary);
    each("client_port", site.client_port);
    each("rest_api_port", site.rest_api_port);
    each("workers", site.workers);
    each("max_pool", site.max_pool);
    each("needed_files", site.needed_files);
}

void each_member(auto &each, JoinPart<SiteFile> auto &file) {
    each("name", file.name);
    each("text", bytes_of(file.text));
}

void each_member(auto &each, JoinPart<ServerSetting> auto &setting) {
    each("name", setting.name);
    each("value", setting.value);
}

void each_member(auto &each, JoinPart<ServerFiles> auto &server) {
    each("files", server.files);
    each("file_names", server.file_names);
    each("altered", bytes_of(server.altered));
    each("essential", server.essential);
}

void each_member(auto &each, JoinPart<SiteAdmission> auto &admission) {
    each("number", admission.number);
    each("configuration", bytes_of(admission.configuration));
    each("overrides", bytes_of(admission.overrides));
    each("files", admission.files);
    each("state_files", admission.state_files);
    each("server", admission.server);
}

void each_member(auto &each, JoinPart<JoinPlan> auto &plan) {
    each("server", plan.server);
    each("version", plan.version);
    each("cluster_name", plan.cluster_name);
    each("port", plan.port);
    each("data_directory", plan.data_directory);
    each("replaces", plan.replaces);
}

void each_member(auto &each, JoinPart<JoinRecord> auto &record) {
    each("site_host", record.site_host);
    each("identity", record.identity);
    each("own_address", record.own_address);
    each("aside", record.aside);
    each("plan", record.plan);
    each("admitted", record.is_admitted);
    each("admission", record.admission);
    each("prepared", record.is_prepared);
}

// ---- Writing ----

constexpr std::string_view kServerPlanNames[] = {"none", "copy", "adopt"};

struct JoinWriter {
    Json object = Json::object();

    template <class T> void operator()(const char *name, const T &value) { object.set(name, write(value)); }

    static Json write(FileBytes<const std::string> bytes) { return base64_encode(bytes.text); }
    static Json write(ServerPlan plan) { return kServerPlanNames[static_cast<size_t>(plan)]; }
    template <class T> static Json write(const std::vector<T> &values) {
        Json list = Json::array();
        for (const T &value : values) {
            list.add(write(value));
        }
        return list;
    }
    template <class T> static Json write(const T &value) {
        if constexpr (std::is_constructible_v<Json, T>) {
            return Json(value);
        } else {
            JoinWriter writer;
            each_member(writer, value);
            return writer.object;
        }
    }
};

std::string with_protocol(const char *kind, const Json &content) {
    return Json::object({{"join", kJoinProtocol}, {kind, content}}).dump();
}

// ---- Reading ----

struct JoinReader {
    Json object;
    bool is_valid = true;

    template <class T> void operator()(const char *name, T &&value) {
        is_valid = is_valid && read(object.member(name), value);
    }

    static bool read(const Json &json, bool &value) {
        value = json.boolean().value_or(false);
        return json.boolean().has_value();
    }
    static bool read(const Json &json, std::string &value) {
        value = json.string().value_or("");
        return json.string() && value.size() <= kMaxJoinTextBytes && !has_control_character(value);
    }
    static bool read(const Json &json, FileBytes<std::string> &bytes) {
        auto decoded = json.string() == "" ? std::string() : base64_decode(json.string().value_or("?"));
        bytes.text = decoded.value_or("");
        return decoded.has_value();
    }
    static bool read(const Json &json, ServerPlan &plan) {
        const auto found = std::ranges::find(kServerPlanNames, json.string().value_or(""));
        plan = found == std::end(kServerPlanNames) ? ServerPlan::none : ServerPlan(found - kServerPlanNames);
        return found != std::end(kServerPlanNames);
    }
    template <class T> static bool read(const Json &json, std::vector<T> &values) {
        return json.is_array() && json.size() <= kMaxJoinListEntries &&
               std::ranges::all_of(json.elements(), [&](const Json &one) { return read(one, values.emplace_back()); });
    }
    template <class T> static bool read(const Json &json, T &value) {
        if constexpr (std::is_integral_v<T>) {
            const auto number = json.integer();
            value = static_cast<T>(number.value_or(0));
            return number && std::in_range<T>(*number);
        } else {
            JoinReader reader{.object = json};
            each_member(reader, value);
            return reader.is_valid;
        }
    }
};

bool is_member_number(int number) { return number >= 0 && number < kMaxPeers; }

bool is_well_formed(const JoinRequest &request) {
    constexpr size_t kMaxApplicationNameBytes = 63;
    const bool has_server = request.server_port != 0;
    return is_plain_word(request.name, "-_") && request.name.size() <= kMaxApplicationNameBytes &&
           is_plain_word(request.host, ".-_:") && (request.replaces == -1 || is_member_number(request.replaces)) &&
           (!has_server || (request.data_directory.starts_with('/') && !request.is_witness));
}

bool is_well_formed(const SiteDescription &site) {
    const PrimaryDescription &primary = site.primary;
    const auto is_sound = [](const SiteTablespace &one) {
        return one.bytes >= 0 && one.bytes <= kMaxTablespaceBytes && (one.location.empty() || one.location[0] == '/');
    };
    return parse_number<uint8_t>(primary.version) && is_plain_file_name(primary.cluster_name) && site.workers > 0 &&
           primary.max_connections > 0 && is_plain_word(site.caller_host, ".-_:") &&
           std::ranges::all_of(primary.tablespaces, is_sound);
}

bool is_well_formed(const SiteAdmission &admission) {
    const auto is_plain = [](const SiteFile &file) { return is_plain_file_name(file.name); };
    const auto is_below = [](const SiteFile &file) { return is_plain_file_name(file.name, 3); };
    const auto is_parameter = [](const ServerSetting &setting) { return is_plain_word(setting.name, "_"); };
    const auto names_file = [&](const ServerSetting &one) {
        return is_parameter(one) && is_plain_file_name(one.value, 3);
    };
    const ServerFiles &server = admission.server;
    return is_member_number(admission.number) && std::ranges::all_of(admission.files, is_plain) &&
           std::ranges::all_of(admission.state_files, is_plain) && std::ranges::all_of(server.files, is_below) &&
           std::ranges::all_of(server.file_names, names_file) && std::ranges::all_of(server.essential, is_parameter);
}

bool is_well_formed(const JoinRecord &record) { return is_well_formed(record.admission); }

template <class Message> Result<Message> read_join_text(std::string_view text, const char *kind) {
    const auto json = Json::parse(text);
    const auto protocol = json ? json->member("join").integer() : std::nullopt;
    if (protocol && *protocol != kJoinProtocol) {
        return make_error("versions {} and {} of the join protocol do not fit: install the same release of pgbalancer "
                          "on both machines",
                          *protocol, kJoinProtocol);
    }
    if (const auto refusal = protocol ? json->member("refusal").string() : std::nullopt) {
        return Error{visible(shortened(*refusal, kMaxJoinTextBytes))};
    }
    Message message;
    if (!protocol || !JoinReader::read(json->member(kind), message) || !is_well_formed(message)) {
        return make_error("invalid {} of a join", kind);
    }
    return message;
}

} // namespace

bool is_plain_word(std::string_view text, std::string_view punctuation) {
    return !text.empty() && text.size() <= kMaxJoinNameBytes && text.front() != '-' && text.front() != '.' &&
           std::ranges::all_of(text, [&](char c) {
               return (lower(c) >= 'a' && lower(c) <= 'z') || (c >= '0' && c <= '9') || punctuation.contains(c);
           });
}

bool is_plain_file_name(std::string_view name, int depth) {
    const size_t slash = name.find('/');
    return is_plain_word(name.substr(0, slash), "._-") &&
           (slash == std::string_view::npos || (depth > 1 && is_plain_file_name(name.substr(slash + 1), depth - 1)));
}

std::string join_message(const JoinRequest &request) { return with_protocol("request", JoinWriter::write(request)); }

std::string join_message(const SiteDescription &description) {
    return with_protocol("description", JoinWriter::write(description));
}

std::string join_message(const SiteAdmission &admission) {
    return with_protocol("admission", JoinWriter::write(admission));
}

std::string join_message(const Error &refusal) { return with_protocol("refusal", refusal.message); }

std::string join_record_text(const JoinRecord &record) { return with_protocol("record", JoinWriter::write(record)); }

Result<JoinRequest> read_join_request(std::string_view text) {
    return read_join_text<JoinRequest>(text.size() <= kMaxJoinRequestBytes ? text : "", "request");
}

Result<SiteDescription> read_site_description(std::string_view text) {
    return read_join_text<SiteDescription>(text, "description");
}

Result<SiteAdmission> read_site_admission(std::string_view text) {
    return read_join_text<SiteAdmission>(text, "admission");
}

Result<JoinRecord> read_join_record(std::string_view text) { return read_join_text<JoinRecord>(text, "record"); }

} // namespace pgbalancer
