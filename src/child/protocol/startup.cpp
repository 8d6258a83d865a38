#include "child/protocol/startup.h"

#include "child/protocol/wire.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/config.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr uint32_t kGssRequestCode = 80877104;
constexpr size_t kMaxNameBytes = 63; // NAMEDATALEN - 1: PostgreSQL truncates longer names

Error invalid_length() { return {"invalid length of startup packet", ""}; }

Status take_parameter(StartupMessage &out, std::string_view name, std::string_view value) {
    if (name == "user") {
        out.user = value.substr(0, kMaxNameBytes);
    } else if (name == "database") {
        out.database = value.substr(0, kMaxNameBytes);
    } else if (name == "options") {
        out.raw_options = value;
    } else if (name == "replication") {
        const auto on = value == "database" ? true : read_bool(value);
        if (!on) {
            return Error{fmt::format("invalid value for parameter \"replication\": \"{}\"", value), "22023"};
        }
        out.replication = *on;
        out.replication_value = value;
    } else if (name.starts_with("_pq_.")) {
        out.unknown_protocol_options.emplace_back(name);
    } else {
        out.settings.emplace_back(name, value);
    }
    return Ok{};
}

// Moves the pgbalancer.* settings from `settings` to `client_options`. A ticket's cluster is not checked: it is unknown
// here.
Status extract_client_options(StartupMessage &message) {
    for (const auto &[name, value] : message.settings) {
        if (is_pooler_setting(name)) {
            if (Status set = set_client_option(message.client_options, name, value, 0); !set) {
                return set;
            }
        }
    }
    std::erase_if(message.settings, [](const auto &setting) { return is_pooler_setting(setting.first); });
    return Ok{};
}

// The command-line switches of postgres(1) that stand for a session setting.
struct Switch {
    std::string_view letter; // includes the switch's argument if that selects the setting
    std::string_view setting;
    std::string_view value; // if empty, the switch's argument is the value
};
constexpr Switch kSwitches[] = {
    {"e", "DateStyle", "euro"},
    {"S", "work_mem", ""},
    {"s", "log_statement_stats", "true"},
    {"O", "allow_system_table_mods", "true"},
    {"fs", "enable_seqscan", "false"},
    {"fi", "enable_indexscan", "false"},
    {"fo", "enable_indexonlyscan", "false"},
    {"fb", "enable_bitmapscan", "false"},
    {"ft", "enable_tidscan", "false"},
    {"fn", "enable_nestloop", "false"},
    {"fm", "enable_mergejoin", "false"},
    {"fh", "enable_hashjoin", "false"},
    {"tpa", "log_parser_stats", "true"},
    {"tpl", "log_planner_stats", "true"},
    {"te", "log_executor_stats", "true"},
};

// Returns the setting and value that the switch words[w] stands for, or an empty name if it is unknown. Advances `w` if
// the switch's argument is a separate word.
std::pair<std::string, std::string> setting_of_switch(const std::vector<std::string> &words, size_t &w) {
    if (words[w].size() < 2 || words[w][0] != '-') {
        return {};
    }
    std::string letters = words[w].substr(1);
    if (letters.size() == 1 && std::string_view("Sft").contains(letters[0]) && w + 1 < words.size()) {
        letters += words[++w];
    }
    for (const Switch &known : kSwitches) {
        if (known.value.empty() ? letters.size() > 1 && letters.starts_with(known.letter) : letters == known.letter) {
            return {std::string(known.setting), known.value.empty() ? letters.substr(1) : std::string(known.value)};
        }
    }
    return {};
}

template <class Names> bool has_setting_name(const Names &names, std::string_view name) {
    return std::ranges::any_of(names, [name](std::string_view one) { return equals_ignoring_case(one, name); });
}

Result<StartupMessage> read_startup_message(uint32_t version, std::string_view body,
                                            std::span<const std::string> ignored,
                                            std::span<const std::string> tracked) {
    StartupMessage out;
    out.minor = static_cast<uint16_t>(version & 0xffff);
    FieldReader fields(body);
    for (std::string_view name = fields.string(); !name.empty(); name = fields.string()) {
        const std::string_view value = fields.string();
        if (!fields.ok()) {
            break;
        }
        if (const Status taken = take_parameter(out, name, value); !taken) {
            return taken.error();
        }
    }
    if (!fields.ok() || !fields.rest().empty()) {
        return Error{"invalid startup packet layout: expected terminator as last byte", "08P01"};
    }
    if (out.user.empty()) {
        return Error{"no PostgreSQL user name specified in startup packet", "28000"};
    }
    if (out.database.empty()) {
        out.database = out.user;
    }
    if (!out.raw_options.empty() && !out.replication) {
        auto options = read_options(out.raw_options);
        if (!options) {
            return options.error();
        }
        if (has_setting_name(ignored, "options")) {
            std::erase_if(*options, [tracked](const auto &one) { return !is_tracked_setting(one.first, tracked); });
        }
        // PostgreSQL applies `options` before the packet's other settings, so the latter win.
        out.settings.insert(out.settings.begin(), options->begin(), options->end());
    }
    std::erase_if(out.settings, [ignored](const auto &setting) { return has_setting_name(ignored, setting.first); });
    if (!out.replication) {
        if (const Status read = extract_client_options(out); !read) {
            return read.error();
        }
    }
    return out;
}

} // namespace

bool EncryptionRequest::is_ssl() const { return code == kSslRequestCode; }

uint32_t StartupMessage::agreed_version() const { return std::min(kProtocol30 | minor, kProtocol32); }

std::optional<CancelKey> CancelKey::read(std::string_view bytes) {
    FieldReader fields(bytes);
    const uint32_t pid = fields.u32();
    if (fields.rest().size() < kShortBytes || fields.rest().size() > kMaxBytes) {
        return std::nullopt;
    }
    return CancelKey{.pid = pid, .secret = std::string(fields.rest())};
}

CancelKey CancelKey::short_key(CancelRequest request) {
    CancelKey key{.pid = request.pid, .secret = {}};
    MessageWriter(key.secret).u32(request.secret);
    return key;
}

std::string CancelKey::bytes() const {
    std::string out;
    MessageWriter(out).u32(pid).bytes(secret);
    return out;
}

CancelRequest CancelKey::request() const {
    if (secret.size() == kShortBytes) {
        return {.pid = pid, .secret = read_u32(secret.data())};
    }
    const Key digest = sha256(bytes());
    return {.pid = read_u32(digest.view().data()), .secret = read_u32(digest.view().data() + 4)};
}

Error unsupported_protocol(uint32_t version) {
    return {
        fmt::format("unsupported frontend protocol {}.{}: server supports 3.0 to 3.2", version >> 16, version & 0xffff),
        "0A000"};
}

Result<uint32_t> startup_length(std::string_view bytes) {
    const uint32_t length = read_u32(bytes.data());
    if (bytes.starts_with("PROX") || bytes.starts_with("\r\n\r\n")) {
        return Error{std::string(kProxyHeader)};
    }
    if (length < 8 || length - 4 > kMaxStartupBytes) {
        return invalid_length();
    }
    return length;
}

Result<FirstPacket> read_first_packet(std::string_view packet, std::span<const std::string> ignored,
                                      std::span<const std::string> tracked) {
    const uint32_t code = read_u32(packet.data() + 4);
    const std::string_view body = packet.substr(8);
    if (code == kCancelRequestCode) {
        const auto key = CancelKey::read(body);
        if (!key) {
            return invalid_length();
        }
        return FirstPacket{key->request()};
    }
    if (code == kSslRequestCode || code == kGssRequestCode) {
        return FirstPacket{EncryptionRequest{code}};
    }
    if (code >> 16 != 3) {
        return unsupported_protocol(code);
    }
    auto message = read_startup_message(code, body, ignored, tracked);
    if (!message) {
        return message.error();
    }
    return FirstPacket{std::move(*message)};
}

Result<std::vector<std::pair<std::string, std::string>>> read_options(std::string_view options) {
    std::vector<std::string> words;
    size_t i = 0;
    const auto blank = [](char c) { return c == ' ' || c == '\t' || c == '\n' || c == '\v' || c == '\f' || c == '\r'; };
    for (;;) {
        while (i < options.size() && blank(options[i])) {
            i++;
        }
        if (i == options.size()) {
            break;
        }
        std::string word;
        while (i < options.size() && !blank(options[i])) {
            if (options[i] == '\\' && i + 1 < options.size()) {
                i++;
            }
            word.push_back(options[i++]);
        }
        words.push_back(std::move(word));
    }
    std::vector<std::pair<std::string, std::string>> out;
    for (size_t w = 0; w < words.size(); w++) {
        std::string_view setting = words[w];
        if (setting == "-c" && w + 1 < words.size()) {
            setting = words[++w];
        } else if (setting.starts_with("-c") || setting.starts_with("--")) {
            setting.remove_prefix(2);
        } else {
            const std::string &word = words[w];
            auto given = setting_of_switch(words, w);
            if (given.first.empty()) {
                return Error{fmt::format("unsupported command-line option in startup parameter \"options\": {}", word),
                             "0A000"};
            }
            out.push_back(std::move(given));
            continue;
        }
        const size_t equals = setting.find('=');
        if (equals == std::string_view::npos || equals == 0) {
            return Error{fmt::format("-c {} requires a value", setting), "42601"};
        }
        std::string name(setting.substr(0, equals));
        std::ranges::replace(name, '-', '_');
        out.emplace_back(std::move(name), std::string(setting.substr(equals + 1)));
    }
    return out;
}

} // namespace pgbalancer
