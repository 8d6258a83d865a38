#include "pgclient/conninfo.h"

#include <algorithm>
#include <charconv>
#include <string_view>

namespace pgbalancer {

namespace {

constexpr std::string_view kBlanks = " \t\n\v\f\r";

// Adds an option, or replaces the value of an earlier one with the same keyword.
void set_option(std::vector<ConninfoOption> &options, std::string_view keyword, std::string value) {
    const auto known = std::ranges::find(options, keyword, &ConninfoOption::keyword);
    if (known != options.end()) {
        known->value = std::move(value);
    } else {
        options.push_back({.keyword = std::string(keyword), .value = std::move(value)});
    }
}

// Removes and returns the first `length` bytes of `rest`, or all of it if it is shorter.
std::string_view consume(std::string_view &rest, size_t length) {
    const std::string_view taken = rest.substr(0, length);
    rest.remove_prefix(taken.size());
    return taken;
}

// Removes `c` from the start of `rest`. Returns false if `rest` does not start with it.
bool skip_character(std::string_view &rest, char c) { return !consume(rest, rest.starts_with(c) ? 1 : 0).empty(); }
void skip_leading_blanks(std::string_view &rest) { consume(rest, rest.find_first_not_of(kBlanks)); }

// A backslash escapes the next character, inside and outside quotes. Returns false if a quote is not closed.
bool read_option_value(std::string_view &rest, std::string &value) {
    const bool quoted = skip_character(rest, '\'');
    while (!rest.empty()) {
        const std::string_view next = consume(rest, 1);
        if (quoted ? next == "'" : kBlanks.contains(next)) {
            return true;
        }
        value += next == "\\" ? consume(rest, 1) : next;
    }
    return !quoted;
}

// Parses "keyword = value keyword = 'value'".
Result<std::vector<ConninfoOption>> parse_keyword_form(std::string_view rest) {
    std::vector<ConninfoOption> options;
    for (skip_leading_blanks(rest); !rest.empty(); skip_leading_blanks(rest)) {
        const std::string_view keyword = consume(rest, std::min(rest.find('='), rest.find_first_of(kBlanks)));
        skip_leading_blanks(rest);
        if (keyword.empty() || !skip_character(rest, '=')) {
            return make_error("primary_conninfo: missing \"=\" after \"{}\" in connection info string", keyword);
        }
        skip_leading_blanks(rest);
        std::string value;
        if (!read_option_value(rest, value)) {
            return Error{"primary_conninfo: unterminated quoted string in connection info string"};
        }
        set_option(options, keyword, std::move(value));
    }
    return options;
}

Result<std::string> percent_decoded(std::string_view text) {
    std::string decoded;
    for (size_t i = 0; i < text.size(); i++) {
        if (text[i] != '%') {
            decoded += text[i];
            continue;
        }
        const std::string_view digits = text.substr(i + 1, 2);
        unsigned char byte = 0;
        const auto parsed = std::from_chars(digits.data(), digits.data() + digits.size(), byte, 16);
        if (digits.size() != 2 || parsed.ptr != digits.data() + 2 || byte == 0) {
            return make_error("primary_conninfo: invalid percent-encoded token: \"{}\"", text);
        }
        decoded += static_cast<char>(byte);
        i += 2;
    }
    return decoded;
}

// Parses postgresql://user:password@host:port,host:port/dbname?keyword=value&…. Parts are optional and percent-encoded.
class UriForm {
  public:
    explicit UriForm(std::string_view text) : rest_(text) {}

    Result<std::vector<ConninfoOption>> read() {
        if (const size_t end = rest_.find_first_of("@/"); end != std::string_view::npos && rest_[end] == '@') {
            const std::string_view login = until("@");
            rest_.remove_prefix(1);
            const size_t colon = login.find(':');
            set("user", login.substr(0, colon));
            set("password", colon == std::string_view::npos ? "" : login.substr(colon + 1));
        }
        read_hosts();
        if (skip_character(rest_, '/')) {
            set("dbname", until("?"));
        }
        if (skip_character(rest_, '?')) {
            read_parameters();
        }
        if (!problem_.message.empty()) {
            return problem_;
        }
        return std::move(options_);
    }

  private:
    std::string_view until(std::string_view stops) { return consume(rest_, rest_.find_first_of(stops)); }

    enum class Empty { is_a_value, is_none };
    void set(std::string_view keyword, std::string_view encoded, Empty empty = Empty::is_none) {
        Result<std::string> value = percent_decoded(encoded);
        if (!value) {
            problem_ = value.error();
        } else if (empty == Empty::is_a_value || !value->empty()) {
            set_option(options_, keyword, std::move(*value));
        }
    }

    // Reads the hosts and ports into two comma-separated lists of equal length. An IPv6 address is in brackets.
    void read_hosts() {
        std::string hosts;
        std::string ports;
        for (;;) {
            if (skip_character(rest_, '[')) {
                const std::string_view address = until("]");
                const bool closed = skip_character(rest_, ']');
                if (address.empty() || !closed || (!rest_.empty() && rest_.find_first_of(":/?,") != 0)) {
                    problem_ = Error{"primary_conninfo: invalid IPv6 address in brackets in the URI"};
                    return;
                }
                hosts += address;
            } else {
                hosts += until(":/?,");
            }
            if (skip_character(rest_, ':')) {
                ports += until("/?,");
            }
            if (!skip_character(rest_, ',')) {
                break;
            }
            hosts += ',';
            ports += ',';
        }
        set("host", hosts);
        set("port", ports);
    }

    void read_parameters() {
        while (!rest_.empty()) {
            const std::string_view parameter = until("&");
            skip_character(rest_, '&');
            const size_t equals = parameter.find('=');
            if (equals == std::string_view::npos || parameter.find('=', equals + 1) != std::string_view::npos) {
                problem_ =
                    make_error("primary_conninfo: URI parameter is not in the form keyword=value: \"{}\"", parameter);
                return;
            }
            if (parameter == "ssl=true") { // JDBC's spelling of sslmode=require
                set_option(options_, "sslmode", "require");
                continue;
            }
            if (const auto keyword = percent_decoded(parameter.substr(0, equals))) {
                set(*keyword, parameter.substr(equals + 1), Empty::is_a_value);
            } else {
                problem_ = keyword.error();
            }
        }
    }

    std::string_view rest_;
    std::vector<ConninfoOption> options_;
    Error problem_;
};

} // namespace

Result<std::vector<ConninfoOption>> parse_conninfo(const std::string &conninfo) {
    for (const std::string_view scheme : {"postgresql://", "postgres://"}) {
        if (conninfo.starts_with(scheme)) {
            return UriForm(std::string_view(conninfo).substr(scheme.size())).read();
        }
    }
    return parse_keyword_form(conninfo);
}

std::string format_conninfo(const std::vector<ConninfoOption> &options) {
    std::string text;
    for (const auto &[keyword, value] : options) {
        text += fmt::format("{}{}='", text.empty() ? "" : " ", keyword);
        for (const char c : value) {
            text += c == '\'' || c == '\\' ? std::string{'\\', c} : std::string{c};
        }
        text += "'";
    }
    return text;
}

Result<std::string> redirect_conninfo(const std::string &conninfo, const ServerAddress &primary,
                                      const std::string &application_name) {
    const auto options = parse_conninfo(conninfo);
    if (!options) {
        return options.error();
    }
    std::vector<ConninfoOption> changed{{"host", primary.host}, {"port", std::to_string(primary.port)}};
    for (const auto &[keyword, value] : *options) {
        const bool replaced = keyword == "host" || keyword == "hostaddr" || keyword == "port" ||
                              (keyword == "target_session_attrs" && value == "read-write") ||
                              (keyword == "application_name" && !application_name.empty());
        if (!replaced) {
            changed.push_back({keyword, value});
        }
    }
    if (!application_name.empty()) {
        changed.push_back({"application_name", application_name});
    }
    return format_conninfo(changed);
}

Result<ServerAddress> conninfo_address(const std::string &conninfo) {
    const auto options = parse_conninfo(conninfo);
    if (!options) {
        return options.error();
    }
    ServerAddress address;
    for (const auto &[keyword, value] : *options) {
        if (keyword == "host" || (keyword == "hostaddr" && address.host.empty())) {
            address.host = value.empty() ? address.host : value;
        } else if (keyword == "port") {
            std::from_chars(value.data(), value.data() + value.size(), address.port);
        }
    }
    return address;
}

} // namespace pgbalancer
