#include "child/login/auth_hba_options.h"

#include "child/login/auth_hba_ldap.h"

#include <algorithm>
#include <cstdint>
#include <iterator>
#include <memory>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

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

struct Option {
    std::string_view name;
    std::string_view value;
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
            return "authentication option not in name=value format" + (may_be_secret ? "" : ": " + token.text);
        }
        const Option option{.name = std::string_view(token.text).substr(0, equals),
                            .value = std::string_view(token.text).substr(equals + 1)};
        const auto *const known = std::ranges::find(kOptions, option.name, &OptionEntry::name);
        if (known == std::end(kOptions)) {
            return "unrecognized authentication option name: \"" + std::string(option.name) + "\"";
        }
        if (known->methods != kAnyMethod && (known->methods & method_.bit) == 0) {
            return "authentication option \"" + std::string(option.name) +
                   "\" is only valid for authentication methods " + std::string(known->method_names);
        }
        return option.name == "clientcert"   ? set_client_cert(option.value)
               : option.name == "clientname" ? set_client_name(option.value)
               : option.name == "map"        ? set_map(option.value)
               : method_.bit == kLdap        ? ldap_.set(option.name, option.value)
               : method_.bit == kPam         ? set_pam(option)
                                             : std::string();
    }

    std::string set_map(std::string_view value) {
        rule_.map = value;
        return {};
    }

    std::string set_pam(const Option &option) {
        if (option.name == "pam_use_hostname") {
            pam_.uses_host_name = option.value == "1";
        } else if (!option.value.empty()) {
            pam_.service = option.value;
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
            return "invalid value for clientcert: \"" + std::string(value) + "\"";
        }
        return {};
    }

    std::string set_client_name(std::string_view value) {
        if (rule_.connection != HbaRule::Connection::hostssl) {
            return R"(clientname can only be configured for "hostssl" rows)";
        }
        if (value != "CN" && value != "DN") {
            return "invalid value for clientname: \"" + std::string(value) + "\"";
        }
        rule_.client_name_is_dn = value == "DN";
        return {};
    }

    const MethodEntry &method_;
    HbaRule &rule_;
    LdapOptions ldap_;
    PamRule pam_{.service = "postgresql"};
};

std::string misplaced(HbaMethod method, HbaRule::Connection connection) {
    if (method == HbaMethod::peer && connection != HbaRule::Connection::local) {
        return "peer authentication is only supported on local sockets";
    }
    if (method == HbaMethod::cert && connection != HbaRule::Connection::hostssl) {
        return "cert authentication is only supported on hostssl connections";
    }
    return {};
}

} // namespace

std::string_view to_string(HbaMethod method) {
    return std::ranges::find(kMethods, std::optional(method), &MethodEntry::method)->name;
}

std::string set_hba_method(const std::string &method, std::span<const HbaField> options, HbaRule &rule) {
    // As in PostgreSQL, ident on a Unix-domain socket means peer.
    const bool is_peer = method == "ident" && rule.connection == HbaRule::Connection::local;
    const auto *const known =
        std::ranges::find(kMethods, is_peer ? std::string_view("peer") : std::string_view(method), &MethodEntry::name);
    if (known == std::end(kMethods)) {
        return "invalid authentication method \"" + method + "\"";
    }
    if (known->method) {
        rule.method = *known->method;
        if (std::string error = misplaced(rule.method, rule.connection); !error.empty()) {
            return error;
        }
    }
    if (std::string error = OptionReader(*known, rule).read(options); !error.empty()) {
        return error;
    }
    if (!known->method) {
        return "authentication method \"" + method + "\" is not supported: " + std::string(known->instead);
    }
    if (rule.method == HbaMethod::cert) {
        rule.client_cert = HbaRule::ClientCert::verify_full;
    }
    return {};
}

} // namespace pgbalancer
