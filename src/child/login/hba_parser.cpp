// hba_parser.cpp: turns the fields of one pool_hba line into a rule, with PostgreSQL's error messages. Pure.
#include "child/login/hba.h"

#include <algorithm>
#include <arpa/inet.h>
#include <charconv>
#include <cstdint>
#include <cstdlib>
#include <iterator>
#include <utility>

namespace pgbalancer {

// ---- The options of method ldap ----

std::string LdapOptions::set(std::string_view name, std::string_view value) {
    static constexpr std::pair<std::string_view, std::string LdapRule::*> kTexts[] = {
        {"ldapserver", &LdapRule::servers},
        {"ldapscheme", &LdapRule::scheme},
        {"ldapprefix", &LdapRule::prefix},
        {"ldapsuffix", &LdapRule::suffix},
        {"ldapbasedn", &LdapRule::base_dn},
        {"ldapbinddn", &LdapRule::bind_dn},
        {"ldapsearchattribute", &LdapRule::attribute},
        {"ldapsearchfilter", &LdapRule::filter},
    };
    // As in PostgreSQL, a URL's scope holds only if no other option follows it.
    ldap_.scope = ldap_subtree_scope();
    const std::string text(value);
    if (name == "ldapurl") {
        const Status read = read_ldap_url(text, ldap_);
        has_base_dn_ = has_base_dn_ || ldap_.searches;
        has_search_option_ = has_search_option_ || ldap_.searches || !ldap_.attribute.empty() || !ldap_.filter.empty();
        return read ? std::string() : read.error().message;
    }
    if (name == "ldapport") {
        ldap_.port = atoi(text.c_str()); // NOLINT: atoi() accepts the same input as PostgreSQL does
        return ldap_.port == 0 ? fmt::format("invalid LDAP port number: \"{}\"", text) : "";
    }
    if (name == "ldapscheme" && value != "ldap" && value != "ldaps") {
        return fmt::format("invalid ldapscheme value: \"{}\"", text);
    }
    if (name == "ldaptls") {
        ldap_.starts_tls = value == "1";
    } else if (name == "ldapbindpasswd") {
        ldap_.bind_password = SecretText(value);
    } else if (const auto *const known = std::ranges::find(kTexts, name, [](const auto &one) { return one.first; });
               known != std::end(kTexts)) {
        ldap_.*(known->second) = text;
    }
    has_prefix_or_suffix_ = has_prefix_or_suffix_ || name == "ldapprefix" || name == "ldapsuffix";
    has_base_dn_ = has_base_dn_ || name == "ldapbasedn";
    has_search_option_ =
        has_search_option_ || has_base_dn_ || name.starts_with("ldapbind") || name.starts_with("ldapsearch");
    return {};
}

// The user's DN is either built from ldapprefix and ldapsuffix or searched for. The options must choose one mode.
std::string LdapOptions::check() const {
    if (has_prefix_or_suffix_) {
        return has_search_option_ ? "cannot mix options for simple bind and search+bind modes" : "";
    }
    if (!has_base_dn_) {
        return R"(authentication method "ldap" requires argument "ldapbasedn", "ldapprefix", or "ldapsuffix" to be set)";
    }
    return !ldap_.attribute.empty() && !ldap_.filter.empty()
               ? "cannot use ldapsearchattribute together with ldapsearchfilter"
               : "";
}

std::string LdapOptions::finish(HbaRule &rule) {
    std::string error = check();
    ldap_.searches = has_base_dn_;
    rule.external = std::make_shared<const ExternalRule>(std::move(ldap_));
    return error;
}

std::string without_secrets(std::string_view line) {
    constexpr std::string_view kSecret = "ldapbindpasswd=";
    std::string shown;
    for (size_t at = 0; (at = line.find(kSecret)) != std::string_view::npos;) {
        at += kSecret.size();
        bool quoted = std::ranges::count(line.substr(0, at), '"') % 2 != 0;
        shown.append(line.substr(0, at)).append("***");
        // Skip the value, which ends at the first blank or comma outside quotes.
        while (at < line.size() && (quoted || !std::string_view(" \t\r\n,").contains(line[at]))) {
            quoted = quoted != (line[at++] == '"');
        }
        line.remove_prefix(at);
    }
    return shown.append(line);
}

// ---- Methods and their options ----

namespace {

// One of PostgreSQL's methods. If pgbalancer does not support it, `method` is unset and `instead` suggests another.
struct MethodEntry {
    std::string_view name;
    uint32_t bit; // the method's bit in OptionEntry::methods
    std::optional<HbaMethod> method;
    std::string_view instead;
};

enum MethodBits : uint32_t {
    kNoOptions = 0,
    kIdent = 1 << 0,
    kPeer = 1 << 1,
    kGss = 1 << 2,
    kSspi = 1 << 3,
    kCert = 1 << 4,
    kOauth = 1 << 5,
    kPam = 1 << 6,
    kLdap = 1 << 7,
    kRadius = 1 << 8,
    kAnyMethod = UINT32_MAX,
};

constexpr std::string_view kPasswordInstead = "use scram-sha-256 with passwords in pool_passwd";
constexpr std::string_view kCertInstead = "use scram-sha-256 with passwords in pool_passwd, or cert in a hostssl line";

constexpr MethodEntry kMethods[] = {
    {"reject", kNoOptions, HbaMethod::reject, {}},
    {"trust", kNoOptions, HbaMethod::trust, {}},
    {"password", kNoOptions, HbaMethod::password, {}},
    {"md5", kNoOptions, HbaMethod::md5, {}},
    {"scram-sha-256", kNoOptions, HbaMethod::scram_sha_256, {}},
    {"peer", kPeer, HbaMethod::peer, {}},
    {"cert", kCert, HbaMethod::cert, {}},
    {"ident", kIdent, std::nullopt, kPasswordInstead},
    {"gss", kGss, std::nullopt, kCertInstead},
    {"sspi", kSspi, std::nullopt, kCertInstead},
    {"radius", kRadius, std::nullopt, kPasswordInstead},
    {"bsd", kNoOptions, std::nullopt, kPasswordInstead},
    {"oauth", kOauth, std::nullopt, kCertInstead},
    {"pam", kPam, HbaMethod::pam, {}},
    {"ldap", kLdap, HbaMethod::ldap, {}},
};

struct OptionEntry {
    std::string_view name;
    uint32_t methods;
    std::string_view method_names;
};

constexpr OptionEntry kOptions[] = {
    {"map", kIdent | kPeer | kGss | kSspi | kCert | kOauth, "ident, peer, gssapi, sspi, cert, and oauth"},
    {"clientcert", kAnyMethod, {}},
    {"clientname", kAnyMethod, {}},
    {"pamservice", kPam, "pam"},
    {"pam_use_hostname", kPam, "pam"},
    {"ldapurl", kLdap, "ldap"},
    {"ldaptls", kLdap, "ldap"},
    {"ldapscheme", kLdap, "ldap"},
    {"ldapserver", kLdap, "ldap"},
    {"ldapport", kLdap, "ldap"},
    {"ldapbinddn", kLdap, "ldap"},
    {"ldapbindpasswd", kLdap, "ldap"},
    {"ldapsearchattribute", kLdap, "ldap"},
    {"ldapsearchfilter", kLdap, "ldap"},
    {"ldapbasedn", kLdap, "ldap"},
    {"ldapprefix", kLdap, "ldap"},
    {"ldapsuffix", kLdap, "ldap"},
    {"krb_realm", kGss | kSspi, "gssapi and sspi"},
    {"include_realm", kGss | kSspi, "gssapi and sspi"},
    {"compat_realm", kSspi, "sspi"},
    {"upn_username", kSspi, "sspi"},
    {"radiusservers", kRadius, "radius"},
    {"radiusports", kRadius, "radius"},
    {"radiussecrets", kRadius, "radius"},
    {"radiusidentifiers", kRadius, "radius"},
    {"issuer", kOauth, "oauth"},
    {"scope", kOauth, "oauth"},
    {"validator", kOauth, "oauth"},
    {"delegate_ident_mapping", kOauth, "oauth"},
};

class OptionReader {
  public:
    OptionReader(const MethodEntry &method, HbaRule &rule) : method_(method), rule_(rule) {}

    std::string read(std::span<const HbaField> fields) {
        for (const HbaField &field : fields) {
            for (const HbaToken &token : field) {
                if (std::string error = read(token); !error.empty()) {
                    return error;
                }
            }
        }
        if (method_.bit == kPam) {
            rule_.external = std::make_shared<const ExternalRule>(pam_);
        }
        return method_.bit == kLdap ? ldap_.finish(rule_) : std::string();
    }

  private:
    std::string read(const HbaToken &token) {
        const size_t equals = token.text.find('=');
        if (equals == std::string::npos) {
            // Do not show the token for ldap and radius: it may be the rest of a secret that contains a blank.
            const bool may_be_secret = method_.bit == kLdap || method_.bit == kRadius;
            return fmt::format("authentication option not in name=value format{}",
                               may_be_secret ? "" : ": " + token.text);
        }
        const std::string_view name = std::string_view(token.text).substr(0, equals);
        const std::string_view value = std::string_view(token.text).substr(equals + 1);
        const auto *const known = std::ranges::find(kOptions, name, &OptionEntry::name);
        if (known == std::end(kOptions)) {
            return fmt::format("unrecognized authentication option name: \"{}\"", name);
        }
        if (known->methods != kAnyMethod && (known->methods & method_.bit) == 0) {
            return fmt::format("authentication option \"{}\" is only valid for authentication methods {}", name,
                               known->method_names);
        }
        if (name == "map") {
            rule_.map = value;
            return {};
        }
        return name == "clientcert"   ? set_client_cert(value)
               : name == "clientname" ? set_client_name(value)
               : method_.bit == kLdap ? ldap_.set(name, value)
               : method_.bit == kPam  ? set_pam(name, value)
                                      : std::string();
    }

    std::string set_pam(std::string_view name, std::string_view value) {
        if (name == "pam_use_hostname") {
            pam_.uses_host_name = value == "1";
        } else if (!value.empty()) {
            pam_.service = value;
        }
        return {};
    }

    // The values 1, 0 and no-verify are accepted because PostgreSQL 13 accepts them.
    std::string set_client_cert(std::string_view value) {
        if (rule_.connection != HbaRule::Connection::hostssl) {
            return R"(clientcert can only be configured for "hostssl" rows)";
        }
        if (value == "verify-full") {
            rule_.client_cert = HbaRule::ClientCert::verify_full;
        } else if (value == "verify-ca" || value == "1") {
            rule_.client_cert = HbaRule::ClientCert::verify_ca;
        } else if (value == "no-verify" || value == "0") {
            if (rule_.method == HbaMethod::cert) {
                return R"(clientcert can not be set to "no-verify" when using "cert" authentication)";
            }
            rule_.client_cert = HbaRule::ClientCert::off;
        } else {
            return fmt::format("invalid value for clientcert: \"{}\"", value);
        }
        return {};
    }

    std::string set_client_name(std::string_view value) {
        if (rule_.connection != HbaRule::Connection::hostssl) {
            return R"(clientname can only be configured for "hostssl" rows)";
        }
        if (value != "CN" && value != "DN") {
            return fmt::format("invalid value for clientname: \"{}\"", value);
        }
        rule_.client_name_is_dn = value == "DN";
        return {};
    }

    const MethodEntry &method_;
    HbaRule &rule_;
    LdapOptions ldap_;
    PamRule pam_{.service = "postgresql"};
};

// Stores the method and its options in `rule`, whose connection type must be set. `options` are the fields after the
// method. Returns an empty string, or the first error as PostgreSQL words it. For a method that only PostgreSQL
// supports, the error says what to use instead.
std::string set_hba_method(const std::string &method, std::span<const HbaField> options, HbaRule &rule) {
    // As in PostgreSQL, ident on a Unix-domain socket means peer.
    const bool is_peer = method == "ident" && rule.connection == HbaRule::Connection::local;
    const auto *const known =
        std::ranges::find(kMethods, is_peer ? std::string_view("peer") : std::string_view(method), &MethodEntry::name);
    if (known == std::end(kMethods)) {
        return fmt::format("invalid authentication method \"{}\"", method);
    }
    rule.method = known->method.value_or(rule.method);
    if (known->method == HbaMethod::peer && rule.connection != HbaRule::Connection::local) {
        return "peer authentication is only supported on local sockets";
    }
    if (known->method == HbaMethod::cert && rule.connection != HbaRule::Connection::hostssl) {
        return "cert authentication is only supported on hostssl connections";
    }
    if (std::string error = OptionReader(*known, rule).read(options); !error.empty()) {
        return error;
    }
    if (!known->method) {
        return fmt::format("authentication method \"{}\" is not supported: {}", method, known->instead);
    }
    if (rule.method == HbaMethod::cert) {
        rule.client_cert = HbaRule::ClientCert::verify_full;
    }
    return {};
}

// ---- The fields of a line ----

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
            fail(fmt::format("end-of-line before {}", before));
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
        fail(fmt::format("invalid connection type \"{}\"", token->text));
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
            fail(fmt::format("specifying both host name and CIDR mask is invalid: \"{}\"", token->text));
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
        const bool mapped = base.family == PeerAddress::Family::ipv4 && host.contains(':');
        bits -= mapped ? 96 : 0;
        if (code != std::errc() || end != text.data() + text.size() || bits < 0 || bits > base.width()) {
            fail(fmt::format("invalid CIDR mask in address \"{}/{}\"", host, text));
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
            fail(fmt::format("invalid IP mask \"{}\"", token->text));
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

std::string_view to_string(HbaMethod method) {
    return std::ranges::find(kMethods, std::optional(method), &MethodEntry::method)->name;
}

Status set_ldap_method(HbaRule &rule, std::span<const HbaField> options) {
    std::string error = set_hba_method("ldap", options, rule);
    if (error.empty()) {
        return Ok{};
    }
    rule.method = HbaMethod::reject;
    rule.external = nullptr;
    return Error{std::move(error)};
}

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
