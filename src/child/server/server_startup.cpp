#include "child/server/server_startup.h"

#include "child/protocol/startup.h"
#include "common/text.h"

#include <algorithm>
#include <cctype>

namespace pgbalancer {

namespace {

constexpr int kFirstMajorWithProtocol32 = 18;

// A client can give a setting the name of one of the packet's own fields, through `options`. Such a name is sent in
// upper case: these fields are case-sensitive, but setting names are not.
std::string startup_field_name(std::string name) {
    if (name == "user" || name == "database" || name == "options" || name == "replication" ||
        name.starts_with("_pq_.")) {
        std::ranges::transform(name, name.begin(), [](unsigned char c) { return static_cast<char>(std::toupper(c)); });
    }
    return name;
}

// Every proxy passes application_name on, and passes on or overrides client_encoding. In `options`, a name would end at
// an equals sign, and a hyphen would become an underscore.
bool belongs_in_options(std::string_view name) {
    return !equals_ignoring_case(name, "application_name") && !equals_ignoring_case(name, "client_encoding") &&
           name.find_first_of("=-") == std::string_view::npos;
}

bool is_role_setting(std::string_view name) {
    return equals_ignoring_case(name, "role") || equals_ignoring_case(name, "session_authorization");
}

// The reverse of read_options().
std::string settings_as_options(const StartupSettings &settings) {
    std::string options;
    for (const auto &[name, value] : settings) {
        if (!belongs_in_options(name)) {
            continue;
        }
        options += options.empty() ? "-c " : " -c ";
        for (const char c : fmt::format("{}={}", name, value)) {
            if (std::string_view("\\ \t\n\v\f\r").contains(c)) {
                options += '\\';
            }
            options += c;
        }
    }
    return options;
}

} // namespace

std::string write_startup_packet(std::string_view user, std::string_view database, const StartupSettings &settings,
                                 bool with_options) {
    const auto packet_with = [&](std::string_view options, bool with_all_fields) {
        std::string packet;
        MessageWriter w(packet);
        w.begin_untyped().u32(kProtocol30).string("user").string(user).string("database").string(database);
        if (!options.empty()) {
            w.string("options").string(options);
        }
        for (const auto &[name, value] : settings) {
            if (with_all_fields || !belongs_in_options(name) || is_role_setting(name)) {
                w.string(startup_field_name(name)).string(value);
            }
        }
        w.u8(0).end();
        return packet;
    };
    // The fields stay beside `options`, which a pgbouncer may be told to ignore. The server then applies each setting
    // twice. That could fail after a change of role, because the new role may lack the right to a setting.
    // The role itself always stays a field, so that such a pgbouncer refuses it.
    const bool changes_role = std::ranges::any_of(settings, [](const auto &one) { return is_role_setting(one.first); });
    const std::string options = with_options ? settings_as_options(settings) : std::string();
    for (const bool with_all_fields : {options.empty() || !changes_role, options.empty()}) {
        if (std::string packet = packet_with(options, with_all_fields); packet.size() <= kMaxStartupBytes) {
            return packet;
        }
    }
    return packet_with({}, true); // the shortest form
}

// PostgreSQL's own errors name a routine. If pgbouncer refuses one setting "in options", it would refuse the field
// too; but behind Neon's proxy the field would be lost, and the login would succeed without the setting.
bool refuses_options(const ServerReport &error) {
    return (error.sqlstate == "08P01" || error.sqlstate == "0A000") && error.routine.empty() &&
           error.message.contains("options") && !error.message.contains("parameter in options");
}

uint32_t LoginHistory::protocol(int64_t now_ms) const {
    return major_version_ >= kFirstMajorWithProtocol32 && now_ms >= old_protocol_until_ms_ ? kProtocol32 : kProtocol30;
}

const std::string &LoginHistory::warnings_for(const ParameterSetRef &startup) const {
    return startup == last_startup_ ? last_warnings_ : common_warnings_;
}

void LoginHistory::note_warnings(const ParameterSetRef &startup, std::string warnings) {
    if (startup->empty()) {
        common_warnings_ = warnings;
    }
    last_startup_ = startup;
    last_warnings_ = std::move(warnings);
}

} // namespace pgbalancer
