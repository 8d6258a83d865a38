#include "child/login/auth_hba_ldap.h"

#include "authenticator/ldap_login.h"

#include <algorithm>
#include <cstdlib>
#include <iterator>
#include <memory>
#include <utility>

namespace pgbalancer {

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
    ldap_.scope = whole_subtree();
    const std::string text(value);
    if (name == "ldapurl") {
        const Status read = read_ldap_url(text, ldap_);
        names_base_dn_ = names_base_dn_ || ldap_.searches;
        names_search_ = names_search_ || ldap_.searches || !ldap_.attribute.empty() || !ldap_.filter.empty();
        return read ? std::string() : read.error().message;
    }
    if (name == "ldapport") {
        ldap_.port = atoi(text.c_str()); // NOLINT: atoi() accepts the same input as PostgreSQL does
        return ldap_.port == 0 ? "invalid LDAP port number: \"" + text + "\"" : "";
    }
    if (name == "ldapscheme" && value != "ldap" && value != "ldaps") {
        return "invalid ldapscheme value: \"" + text + "\"";
    }
    if (name == "ldaptls") {
        ldap_.starts_tls = value == "1";
    } else if (name == "ldapbindpasswd") {
        ldap_.bind_password = SecretText(value);
    } else if (const auto *const known = std::ranges::find(kTexts, name, [](const auto &one) { return one.first; });
               known != std::end(kTexts)) {
        ldap_.*(known->second) = text;
    }
    names_parts_ = names_parts_ || name == "ldapprefix" || name == "ldapsuffix";
    names_base_dn_ = names_base_dn_ || name == "ldapbasedn";
    names_search_ = names_search_ || names_base_dn_ || name.starts_with("ldapbind") || name.starts_with("ldapsearch");
    return {};
}

// The user's DN is either built from ldapprefix and ldapsuffix or searched for. The options must choose one mode.
std::string LdapOptions::check() const {
    if (names_parts_) {
        return names_search_ ? "cannot mix options for simple bind and search+bind modes" : "";
    }
    if (!names_base_dn_) {
        return R"(authentication method "ldap" requires argument "ldapbasedn", "ldapprefix", or "ldapsuffix" to be set)";
    }
    return !ldap_.attribute.empty() && !ldap_.filter.empty()
               ? "cannot use ldapsearchattribute together with ldapsearchfilter"
               : "";
}

std::string LdapOptions::finish(HbaRule &rule) {
    std::string error = check();
    ldap_.searches = names_base_dn_;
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
        while (at < line.size() && (quoted || std::string_view(" \t\r\n,").find(line[at]) == std::string_view::npos)) {
            quoted = quoted != (line[at++] == '"');
        }
        line.remove_prefix(at);
    }
    return shown.append(line);
}

} // namespace pgbalancer
