#include "pgclient/conninfo.h"

#include <algorithm>
#include <charconv>
#include <string_view>

namespace pgbalancer {

namespace {

constexpr std::string_view kBlanks = " \t\n\v\f\r";

class Options {
  public:
    void set(std::string_view keyword, std::string value) {
        const auto known = std::ranges::find(options_, keyword, &ConninfoOption::keyword);
        if (known != options_.end()) {
            known->value = std::move(value);
        } else {
            options_.push_back({.keyword = std::string(keyword), .value = std::move(value)});
        }
    }
    std::vector<ConninfoOption> take() { return std::move(options_); }

  private:
    std::vector<ConninfoOption> options_;
};

// Parses "keyword = value keyword = 'value'". A backslash escapes the next character, inside and outside quotes.
class KeywordForm {
  public:
    explicit KeywordForm(std::string_view text) : rest_(text) {}

    Result<std::vector<ConninfoOption>> read() {
        Options options;
        for (skip_blanks(); !rest_.empty(); skip_blanks()) {
            const std::string_view keyword = take(std::min(rest_.find('='), rest_.find_first_of(kBlanks)));
            skip_blanks();
            if (keyword.empty() || !rest_.starts_with('=')) {
                return make_error("primary_conninfo: missing \"=\" after \"{}\" in connection info string", keyword);
            }
            take(1);
            skip_blanks();
            std::string value;
            if (!read_value(value)) {
                return Error{"primary_conninfo: unterminated quoted string in connection info string"};
            }
            options.set(keyword, std::move(value));
        }
        return options.take();
    }

  private:
    std::string_view take(size_t length) {
        const std::string_view taken = rest_.substr(0, length);
        rest_.remove_prefix(taken.size());
        return taken;
    }
    void skip_blanks() { take(std::min(rest_.find_first_not_of(kBlanks), rest_.size())); }

    bool read_value(std::string &value) {
        const bool quoted = rest_.starts_with('\'');
        take(quoted ? 1 : 0);
        while (!rest_.empty()) {
            char next = take(1).front();
            if (quoted ? next == '\'' : kBlanks.find(next) != std::string_view::npos) {
                return true;
            }
            if (next == '\\') {
                if (rest_.empty()) {
                    break;
                }
                next = take(1).front();
            }
            value += next;
        }
        return !quoted;
    }

    std::string_view rest_;
};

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
        if (rest_.starts_with('/')) {
            rest_.remove_prefix(1);
            set("dbname", until("?"));
        }
        if (rest_.starts_with('?')) {
            rest_.remove_prefix(1);
            read_parameters();
        }
        if (!problem_.message.empty()) {
            return problem_;
        }
        return options_.take();
    }

  private:
    std::string_view until(std::string_view stops) {
        const std::string_view taken = rest_.substr(0, rest_.find_first_of(stops));
        rest_.remove_prefix(taken.size());
        return taken;
    }

    enum class Empty { is_a_value, is_none };
    void set(std::string_view keyword, std::string_view encoded, Empty empty = Empty::is_none) {
        Result<std::string> value = percent_decoded(encoded);
        if (!value) {
            problem_ = value.error();
        } else if (empty == Empty::is_a_value || !value->empty()) {
            options_.set(keyword, std::move(*value));
        }
    }

    // Reads the hosts and ports into two comma-separated lists of equal length. An IPv6 address is in brackets.
    void read_hosts() {
        std::string hosts;
        std::string ports;
        for (;;) {
            if (rest_.starts_with('[')) {
                rest_.remove_prefix(1);
                const std::string_view address = until("]");
                const bool closed = !rest_.empty();
                rest_.remove_prefix(closed ? 1 : 0);
                if (address.empty() || !closed || (!rest_.empty() && rest_.find_first_of(":/?,") != 0)) {
                    problem_ = Error{"primary_conninfo: invalid IPv6 address in brackets in the URI"};
                    return;
                }
                hosts += address;
            } else {
                hosts += until(":/?,");
            }
            if (rest_.starts_with(':')) {
                rest_.remove_prefix(1);
                ports += until("/?,");
            }
            if (!rest_.starts_with(',')) {
                break;
            }
            rest_.remove_prefix(1);
            hosts += ',';
            ports += ',';
        }
        set("host", hosts);
        set("port", ports);
    }

    void read_parameters() {
        while (!rest_.empty()) {
            const std::string_view parameter = until("&");
            rest_.remove_prefix(std::min<size_t>(1, rest_.size()));
            const size_t equals = parameter.find('=');
            if (equals == std::string_view::npos || parameter.find('=', equals + 1) != std::string_view::npos) {
                problem_ =
                    make_error("primary_conninfo: URI parameter is not in the form keyword=value: \"{}\"", parameter);
                return;
            }
            if (parameter == "ssl=true") { // JDBC's spelling of sslmode=require
                options_.set("sslmode", "require");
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
    Options options_;
    Error problem_;
};

void add(std::string &text, std::string_view keyword, std::string_view value) {
    text += (text.empty() ? "" : " ") + std::string(keyword) + "='";
    for (const char c : value) {
        text += c == '\'' || c == '\\' ? std::string{'\\', c} : std::string{c};
    }
    text += "'";
}

} // namespace

Result<std::vector<ConninfoOption>> options_in(const std::string &conninfo) {
    for (const std::string_view scheme : {"postgresql://", "postgres://"}) {
        if (conninfo.starts_with(scheme)) {
            return UriForm(std::string_view(conninfo).substr(scheme.size())).read();
        }
    }
    return KeywordForm(conninfo).read();
}

std::string conninfo_of(const std::vector<ConninfoOption> &options) {
    std::string text;
    for (const auto &[keyword, value] : options) {
        add(text, keyword, value);
    }
    return text;
}

Result<std::string> redirect_conninfo(const std::string &conninfo, const ServerAddress &primary,
                                      const std::string &application_name) {
    const auto options = options_in(conninfo);
    if (!options) {
        return options.error();
    }
    std::string text;
    add(text, "host", primary.host);
    add(text, "port", std::to_string(primary.port));
    for (const auto &[keyword, value] : *options) {
        const bool replaced = keyword == "host" || keyword == "hostaddr" || keyword == "port" ||
                              (keyword == "application_name" && !application_name.empty());
        if (!replaced) {
            add(text, keyword, value);
        }
    }
    if (!application_name.empty()) {
        add(text, "application_name", application_name);
    }
    return text;
}

Result<ServerAddress> address_in(const std::string &conninfo) {
    const auto options = options_in(conninfo);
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
