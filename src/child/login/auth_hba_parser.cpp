#include "child/login/auth_hba_parser.h"

#include "child/login/auth_hba_ldap.h"
#include "child/login/auth_hba_options.h"

#include <arpa/inet.h>
#include <charconv>
#include <optional>
#include <span>
#include <string_view>
#include <utility>

namespace pgbalancer {

namespace {

// Parses an IP address. Like PostgreSQL's getaddrinfo(), accepts short forms (10.1 is 10.0.0.1) and an IPv6 %interface.
std::optional<PeerAddress> numeric_address(const std::string &text) {
    if (auto address = PeerAddress::from_text(text)) {
        return address;
    }
    if (const size_t zone = text.find('%'); zone != std::string::npos) {
        const auto address = PeerAddress::from_text(std::string_view(text).substr(0, zone));
        return address && address->family == PeerAddress::Family::ipv6 ? address : std::nullopt;
    }
    sockaddr_in in{};
    in.sin_family = AF_INET;
    if (text.find_first_of(" \t\r\v\f") != std::string::npos || inet_aton(text.c_str(), &in.sin_addr) == 0) {
        return std::nullopt;
    }
    return PeerAddress::from_sockaddr(reinterpret_cast<const sockaddr *>(&in), sizeof in);
}

// Parses the fields of one line from left to right. Only the first error is kept.
class RuleParser {
  public:
    RuleParser(const AuthRecord &record, const std::vector<AddressRange> &interfaces)
        : fields_(record.fields), interfaces_(interfaces) {
        rule_.file = record.file;
        rule_.line = record.line;
        rule_.text = without_secrets(record.text);
    }

    Result<HbaRule> parse() {
        parse_connection();
        parse_names("database specification", rule_.databases, &AuthName::of_database);
        parse_names("role specification", rule_.users, &AuthName::of_role);
        if (rule_.connection != HbaRule::Connection::local) {
            parse_address();
        }
        if (const HbaToken *method = next_single("authentication method", "authentication type")) {
            fail(set_hba_method(method->text, std::span(fields_).subspan(at_), rule_));
        }
        if (!error_.empty()) {
            return Error{error_};
        }
        return std::move(rule_);
    }

  private:
    void fail(std::string what) {
        if (error_.empty()) {
            error_ = std::move(what);
        }
    }

    // Returns the next field. At the end of the line, records PostgreSQL's error and returns null.
    const HbaField *next(const char *before) {
        if (!error_.empty()) {
            return nullptr;
        }
        if (at_ == fields_.size()) {
            fail(std::string("end-of-line before ") + before);
            return nullptr;
        }
        return &fields_[at_++];
    }

    const HbaToken *next_single(const char *before, const char *what) {
        const HbaField *field = next(before);
        if (field == nullptr || field->size() == 1) {
            return field == nullptr ? nullptr : &field->front();
        }
        fail((field->empty() ? "no value specified for " : "multiple values specified for ") + std::string(what));
        return nullptr;
    }

    void parse_connection() {
        static constexpr std::pair<std::string_view, HbaRule::Connection> kConnections[] = {
            {"local", HbaRule::Connection::local},           {"host", HbaRule::Connection::host},
            {"hostssl", HbaRule::Connection::hostssl},       {"hostnossl", HbaRule::Connection::hostnossl},
            {"hostgssenc", HbaRule::Connection::hostgssenc}, {"hostnogssenc", HbaRule::Connection::hostnogssenc}};
        const HbaToken *token = next_single("connection type", "connection type");
        if (token == nullptr) {
            return;
        }
        for (const auto &[name, connection] : kConnections) {
            if (token->text == name) {
                rule_.connection = connection;
                return;
            }
        }
        fail("invalid connection type \"" + token->text + "\"");
    }

    void parse_names(const char *before, std::vector<AuthName> &out, Result<AuthName> (*read)(const HbaToken &)) {
        const HbaField *field = next(before);
        if (field == nullptr) {
            return;
        }
        for (const HbaToken &token : *field) {
            if (auto name = read(token)) {
                out.push_back(std::move(*name));
            } else {
                fail(name.error().message);
            }
        }
    }

    void parse_address() {
        const HbaToken *token = next_single("IP address specification", "host address");
        if (token == nullptr || token->is("all")) {
            return;
        }
        rule_.peers = HbaRule::Peers::ranges;
        if (token->is("samehost") || token->is("samenet")) {
            rule_.ranges = interfaces_;
            if (token->is("samehost")) {
                for (AddressRange &range : rule_.ranges) {
                    range.mask = prefix_mask(range.base.family, range.base.width());
                }
            }
            return;
        }
        const size_t slash = token->text.find('/');
        const std::string host = token->text.substr(0, slash);
        const auto base = numeric_address(host);
        if (!base && slash != std::string::npos) {
            fail("specifying both host name and CIDR mask is invalid: \"" + token->text + "\"");
            return;
        }
        if (!base) {
            rule_.peers = HbaRule::Peers::host;
            rule_.host = host;
            return;
        }
        const auto mask = slash == std::string::npos
                              ? separate_mask(base->family)
                              : cidr_mask(*base, host, std::string_view(token->text).substr(slash + 1));
        if (mask) {
            rule_.ranges = {{*base, *mask}};
        }
    }

    std::optional<PeerAddress> cidr_mask(const PeerAddress &base, std::string_view host, std::string_view text) {
        int bits = -1;
        const auto [end, code] = std::from_chars(text.data(), text.data() + text.size(), bits);
        // An IPv4-mapped address has 96 more prefix bits: ::ffff:10.0.0.0/104 is 10.0.0.0/8.
        const bool mapped = base.family == PeerAddress::Family::ipv4 && host.find(':') != std::string_view::npos;
        bits -= mapped ? 96 : 0;
        if (code != std::errc() || end != text.data() + text.size() || bits < 0 || bits > base.width()) {
            fail("invalid CIDR mask in address \"" + std::string(host) + "/" + std::string(text) + "\"");
            return std::nullopt;
        }
        return prefix_mask(base.family, bits);
    }

    std::optional<PeerAddress> separate_mask(PeerAddress::Family family) {
        const HbaToken *token = next_single("netmask specification", "netmask");
        if (token == nullptr) {
            return std::nullopt;
        }
        const auto mask = numeric_address(token->text);
        if (!mask) {
            fail("invalid IP mask \"" + token->text + "\"");
        } else if (mask->family != family) {
            fail("IP address and mask do not match");
        }
        return mask;
    }

    const std::vector<HbaField> &fields_;
    const std::vector<AddressRange> &interfaces_;
    size_t at_ = 0;
    HbaRule rule_;
    std::string error_;
};

} // namespace

Result<HbaRule> parse_hba_rule(const AuthRecord &record, const std::vector<AddressRange> &interfaces) {
    if (!record.error.empty()) {
        return Error{record.error};
    }
    auto rule = RuleParser(record, interfaces).parse();
    if (!rule && record.unterminated) {
        return Error{"unterminated quote"}; // the open quote caused the parser's error
    }
    return rule;
}

} // namespace pgbalancer
