#include "authenticator/password_check.h"

#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <cerrno>
#include <ldap.h>
#include <memory>
#include <poll.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// The longest wait for a silent server before the next server is tried, unless ldap.conf sets a timeout.
constexpr std::chrono::milliseconds kLdapServerTimeout = 10s;

using LdapText = CHandle<char, ldap_memfree>;
using LdapMessage = std::unique_ptr<LDAPMessage, decltype([](LDAPMessage *message) { ldap_msgfree(message); })>;
using LdapHandle = std::unique_ptr<LDAP, decltype([](LDAP *ldap) { ldap_unbind_ext_s(ldap, nullptr, nullptr); })>;

// Escapes the text for use as a value in a distinguished name. Returns nullopt if that is not possible.
std::optional<std::string> escaped_in_dn(const std::string &value) {
    std::string name = "x";
    LDAPAVA ava{};
    ava.la_attr = {.bv_len = name.size(), .bv_val = name.data()};
    ava.la_value = {.bv_len = value.size(), .bv_val = const_cast<char *>(value.data())};
    ava.la_flags = LDAP_AVA_STRING;
    LDAPAVA *rdn[] = {&ava, nullptr};
    char *written = nullptr;
    if (ldap_rdn2str(rdn, &written, LDAP_DN_FORMAT_LDAPV3) != LDAP_SUCCESS) {
        return std::nullopt;
    }
    const LdapText text(written);
    return std::string(std::string_view(text.get()).substr(name.size() + 1));
}

bool is_dn(const std::string &text) {
    LDAPDN dn = nullptr;
    const bool is_one = ldap_str2dn(text.c_str(), &dn, LDAP_DN_FORMAT_LDAPV3) == LDAP_SUCCESS && dn != nullptr;
    ldap_dnfree(dn);
    return is_one;
}

// Returns prefix + user + suffix. In a distinguished name the user is escaped, so that it stays one value. Other forms
// (Active Directory accepts alice@example.com and EXAMPLE\alice) need no escaping.
std::optional<std::string> simple_bind_name(const LdapRule &rule, const std::string &user) {
    const auto name = is_dn(rule.prefix + "x" + rule.suffix) ? escaped_in_dn(user) : std::optional(user);
    return name ? std::optional(rule.prefix + *name + rule.suffix) : std::nullopt;
}

constexpr std::string_view kPlaceholder = "$username";

std::string filter_of(const LdapRule &rule) {
    return rule.filter.empty() ? fmt::format("({}=$username)", rule.attribute.empty() ? "uid" : rule.attribute)
                               : rule.filter;
}

std::string filter_for(const LdapRule &rule, const std::string &user) {
    std::string filter = filter_of(rule);
    for (size_t at = 0; (at = filter.find(kPlaceholder, at)) != std::string::npos; at += user.size()) {
        filter.replace(at, kPlaceholder.size(), user);
    }
    return filter;
}

// An attribute by which a rule finds the user's entry, and the text around the user's name in its value.
struct NameAttribute {
    std::string attribute;
    std::string before;
    std::string after;
};

// Returns one NameAttribute for each `attribute=…$username…` in the rule's filter, or in prefix + user + suffix.
std::vector<NameAttribute> name_attributes(const LdapRule &rule) {
    const std::string whole = rule.searches ? filter_of(rule) : rule.prefix + std::string(kPlaceholder) + rule.suffix;
    std::vector<NameAttribute> found;
    for (std::string_view rest = whole; !rest.empty();) {
        const size_t end = std::min(rest.find_first_of(rule.searches ? "()" : ",+"), rest.size());
        std::string_view value = rest.substr(0, end);
        rest.remove_prefix(std::min(end + 1, rest.size()));
        const std::string_view left = trimmed(take_until(value, '='));
        value = trimmed(value);
        if (const size_t at = value.find(kPlaceholder); at != std::string_view::npos) {
            found.push_back({.attribute = std::string(left.substr(0, left.find_first_of(":~<>"))),
                             .before = std::string(value.substr(0, at)),
                             .after = std::string(value.substr(at + kPlaceholder.size()))});
        }
    }
    return found;
}

// Extracts the user's name from a value of that attribute. Returns nullopt if the value has another form.
std::optional<std::string> name_in(std::string_view value, const NameAttribute &form) {
    const size_t around = form.before.size() + form.after.size();
    if (value.size() <= around || !equals_ignoring_case(value.substr(0, form.before.size()), form.before) ||
        !equals_ignoring_case(value.substr(value.size() - form.after.size()), form.after)) {
        return std::nullopt;
    }
    return std::string(value.substr(form.before.size(), value.size() - around));
}

// A read timeout for TLS handshakes, which libldap's timeouts do not cover: libldap keeps reading a non-blocking socket
// until the server answers. This I/O layer between TLS and the socket waits for data before each read, and fails the
// read after the timeout.
class ReadTimeout {
  public:
    ReadTimeout() = default;
    ReadTimeout(const ReadTimeout &) = delete;
    ReadTimeout &operator=(const ReadTimeout &) = delete;

    // Applies the timeout to every connection that the handle makes from now on. This object must outlive the handle.
    void apply_to(LDAP *ldap, std::chrono::milliseconds time) {
        time_ms_ = static_cast<int>(std::min<int64_t>(time.count(), INT32_MAX));
        ldap_set_option(ldap, LDAP_OPT_CONNECT_CB, &on_connection_);
    }
    bool has_expired() const { return has_expired_; }

  private:
    static int on_open(LDAP *, Sockbuf *socket, LDAPURLDesc *, sockaddr *, ldap_conncb *callback) noexcept {
        auto *self = static_cast<ReadTimeout *>(callback->lc_arg);
        return ber_sockbuf_add_io(socket, &self->layer_, LBER_SBIOD_LEVEL_PROVIDER + 1, self);
    }
    static void on_close(LDAP *, Sockbuf *, ldap_conncb *) noexcept {}
    static int on_setup(Sockbuf_IO_Desc *layer, void *self) noexcept {
        layer->sbiod_pvt = self;
        return 0;
    }
    static int on_control(Sockbuf_IO_Desc *layer, int option, void *argument) noexcept {
        return LBER_SBIOD_CTRL_NEXT(layer, option, argument);
    }
    static ber_slen_t on_write(Sockbuf_IO_Desc *layer, void *bytes, ber_len_t size) noexcept {
        return LBER_SBIOD_WRITE_NEXT(layer, bytes, size);
    }
    static ber_slen_t on_read(Sockbuf_IO_Desc *layer, void *room, ber_len_t size) noexcept {
        auto *self = static_cast<ReadTimeout *>(layer->sbiod_pvt);
        pollfd socket{.fd = -1, .events = POLLIN, .revents = 0};
        ber_sockbuf_ctrl(layer->sbiod_sb, LBER_SB_OPT_GET_FD, &socket.fd);
        if (poll(&socket, 1, self->time_ms_) == 0) {
            self->has_expired_ = true;
            errno = ETIMEDOUT;
            return -1;
        }
        return LBER_SBIOD_READ_NEXT(layer, room, size);
    }

    ldap_conncb on_connection_{.lc_add = on_open, .lc_del = on_close, .lc_arg = this};
    Sockbuf_IO layer_{.sbi_setup = on_setup,
                      .sbi_remove = nullptr,
                      .sbi_ctrl = on_control,
                      .sbi_read = on_read,
                      .sbi_write = on_write,
                      .sbi_close = nullptr};
    int time_ms_ = 0;
    bool has_expired_ = false;
};

// One password check at one LDAP server, from connecting to the answer.
class LdapConversation {
  public:
    LdapConversation(std::string uri, std::chrono::milliseconds timeout) : uri_(std::move(uri)), timeout_(timeout) {}

    PasswordCheckResult authenticate(const LdapRule &rule, const PasswordCheckRequest &request) {
        if (!connect(rule)) {
            return refuse();
        }
        const std::optional<std::string> name =
            rule.searches ? find(rule, request.user) : simple_bind_name(rule, request.user);
        if (!name) {
            return refuse();
        }
        const std::string &dn = *name;
        // A server may treat an empty name or password as an anonymous login, which proves nothing.
        if (dn.empty() || request.password.empty()) {
            return {.accepted = false, .why_not = "the user name or password is empty"};
        }
        if (!bind(dn, request.password, fmt::format("LDAP login failed for user \"{}\" on server \"{}\"", dn, uri_))) {
            return refuse();
        }
        if (!request.checks_spelling) {
            return {.accepted = true};
        }
        const auto spellings = is_dn(dn) ? names_in_entry(dn, name_attributes(rule)) : name_of_account();
        return was_unreachable() ? refuse() : check_user_spelling(request.user, spellings);
    }

    // Whether the server was unreachable, too slow or busy. The caller then tries the next server.
    bool was_unreachable() const {
        return code_ == LDAP_SERVER_DOWN || code_ == LDAP_TIMEOUT || code_ == LDAP_CONNECT_ERROR ||
               code_ == LDAP_UNAVAILABLE || code_ == LDAP_BUSY;
    }

  private:
    PasswordCheckResult refuse() {
        return {.accepted = false, .why_not = std::move(why_), .unanswered = was_unreachable()};
    }

    bool check(int code, const std::string &what) {
        code_ = code;
        if (code == LDAP_SUCCESS) {
            return true;
        }
        if (read_timeout_.has_expired()) {
            code_ = LDAP_TIMEOUT;
        }
        why_ = fmt::format("{}: {}", what, ldap_err2string(code_));
        char *diagnostic = nullptr;
        if (ldap_ && ldap_get_option(ldap_.get(), LDAP_OPT_DIAGNOSTIC_MESSAGE, &diagnostic) == LDAP_SUCCESS &&
            diagnostic != nullptr) {
            const LdapText text(diagnostic);
            why_ += *diagnostic != '\0' ? fmt::format(" ({})", diagnostic) : "";
        }
        return false;
    }

    // Sets this timeout option to timeout_, unless ldap.conf has set it. Returns the timeout in force.
    std::chrono::milliseconds limit(int option) {
        timeval *known = nullptr;
        if (ldap_get_option(ldap_.get(), option, &known) == LDAP_SUCCESS && known != nullptr) {
            const LdapText configured(reinterpret_cast<char *>(known));
            if (known->tv_sec >= 0) {
                return std::chrono::ceil<std::chrono::milliseconds>(known->tv_sec * 1s + known->tv_usec * 1us);
            }
        }
        const timeval time{.tv_sec = timeout_ / 1s, .tv_usec = timeout_ % 1s / 1us};
        ldap_set_option(ldap_.get(), option, &time);
        return timeout_;
    }

    bool connect(const LdapRule &rule) {
        LDAP *made = nullptr;
        const int code = ldap_initialize(&made, uri_.c_str());
        ldap_.reset(made);
        if (!check(code, fmt::format("could not initialize LDAP for \"{}\"", uri_))) {
            return false;
        }
        const int version = LDAP_VERSION3;
        ldap_set_option(ldap_.get(), LDAP_OPT_PROTOCOL_VERSION, &version);
        read_timeout_.apply_to(ldap_.get(), limit(LDAP_OPT_NETWORK_TIMEOUT));
        limit(LDAP_OPT_TIMEOUT);
        return !rule.starts_tls || check(ldap_start_tls_s(ldap_.get(), nullptr, nullptr),
                                         fmt::format("could not start LDAP TLS session with \"{}\"", uri_));
    }

    bool bind(const std::string &dn, const SecretText &password, const std::string &failure) {
        berval credentials{.bv_len = password.view().size(), .bv_val = const_cast<char *>(password.view().data())};
        return check(
            ldap_sasl_bind_s(ldap_.get(), dn.c_str(), LDAP_SASL_SIMPLE, &credentials, nullptr, nullptr, nullptr),
            failure);
    }

    // Returns the distinguished name of the user's entry, or nullopt unless the search finds exactly one entry.
    std::optional<std::string> find(const LdapRule &rule, const std::string &user) {
        if (!bind(rule.bind_dn, rule.bind_password,
                  fmt::format("could not perform initial LDAP bind for ldapbinddn \"{}\" on server \"{}\"",
                              rule.bind_dn, uri_))) {
            return std::nullopt;
        }
        const std::string filter = filter_for(rule, user);
        char nothing[] = LDAP_NO_ATTRS;
        char *attributes[] = {nothing, nullptr};
        LDAPMessage *received = nullptr;
        const int code = ldap_search_ext_s(ldap_.get(), rule.base_dn.c_str(), rule.scope, filter.c_str(), attributes, 0,
                                           nullptr, nullptr, nullptr, LDAP_NO_LIMIT, &received);
        const LdapMessage found(received);
        const std::string searched = fmt::format("filter \"{}\" on server \"{}\"", filter, uri_);
        if (!check(code, fmt::format("could not search LDAP for {}", searched))) {
            return std::nullopt;
        }
        const int count = ldap_count_entries(ldap_.get(), found.get());
        if (count != 1) {
            why_ = fmt::format("LDAP user \"{}\" {}: LDAP search for {} returned {} entries", user,
                               count == 0 ? "does not exist" : "is not unique", searched, std::max(count, 0));
            return std::nullopt;
        }
        const LdapText name(ldap_get_dn(ldap_.get(), ldap_first_entry(ldap_.get(), found.get())));
        return name ? name.get() : "";
    }

    // Returns the user's names as the entry stores them, or none if the user may not read them.
    std::vector<std::string> names_in_entry(const std::string &dn, std::vector<NameAttribute> forms) {
        std::vector<char *> attributes(forms.size() + 1);
        std::ranges::transform(forms, attributes.begin(), [](NameAttribute &form) { return form.attribute.data(); });
        LDAPMessage *received = nullptr;
        const int code = ldap_search_ext_s(ldap_.get(), dn.c_str(), LDAP_SCOPE_BASE, nullptr, attributes.data(), 0,
                                           nullptr, nullptr, nullptr, LDAP_NO_LIMIT, &received);
        const LdapMessage found(received);
        if (!check(code, fmt::format("could not read the entry \"{}\" on LDAP server \"{}\"", dn, uri_))) {
            return {};
        }
        std::vector<std::string> names;
        LDAPMessage *entry = ldap_first_entry(ldap_.get(), found.get());
        for (const NameAttribute &form : forms) {
            const CHandle<berval *, ldap_value_free_len> values(
                entry != nullptr ? ldap_get_values_len(ldap_.get(), entry, form.attribute.c_str()) : nullptr);
            for (berval **value = values.get(); value != nullptr && *value != nullptr; value++) {
                if (auto name = name_in({(*value)->bv_val, (*value)->bv_len}, form)) {
                    names.push_back(std::move(*name));
                }
            }
        }
        return names;
    }

    // For a login name that is not a DN: asks "Who am I?" (RFC 4532). Active Directory answers with u:DOMAIN\name.
    std::vector<std::string> name_of_account() {
        berval *received = nullptr;
        const int code = ldap_whoami_s(ldap_.get(), &received, nullptr, nullptr);
        const CHandle<berval, ber_bvfree> identity(received);
        if (!check(code, fmt::format("could not look up how the user name is spelled on LDAP server \"{}\"", uri_)) ||
            !identity) {
            return {};
        }
        const std::string_view text(identity->bv_val, identity->bv_len);
        if (!text.starts_with("u:")) {
            return {};
        }
        return {std::string(text.substr(text.find_last_of(":\\") + 1))};
    }

    std::string uri_;
    std::chrono::milliseconds timeout_;
    ReadTimeout read_timeout_;
    LdapHandle ldap_;
    int code_ = LDAP_SUCCESS;
    std::string why_ = "invalid character in user name for LDAP authentication"; // until check() sets another
};

std::vector<std::string> words_of(std::string_view text) {
    std::vector<std::string> words;
    while (!text.empty()) {
        if (const std::string_view word = take_until(text, ' '); !word.empty()) {
            words.emplace_back(word);
        }
    }
    return words;
}

// Returns host:port of each LDAP server in the DNS SRV records of base_dn's domain.
Result<std::vector<std::string>> servers_of_domain(const std::string &base_dn) {
    char *found = nullptr;
    if (ldap_dn2domain(base_dn.c_str(), &found) != LDAP_SUCCESS || found == nullptr) {
        return Error{"could not extract domain name from ldapbasedn"};
    }
    const LdapText domain(found);
    char *list = nullptr;
    if (ldap_domain2hostlist(domain.get(), &list) != LDAP_SUCCESS || list == nullptr) {
        return make_error("could not find DNS SRV records for \"{}\": set an LDAP server name explicitly",
                          domain.get());
    }
    const LdapText hosts(list);
    return words_of(hosts.get());
}

Result<std::vector<std::string>> uris_of(const LdapRule &rule) {
    const std::string scheme = rule.scheme.empty() ? "ldap" : rule.scheme;
    std::vector<std::string> hosts = words_of(rule.servers);
    const bool named = !hosts.empty();
    if (!named) {
        auto found = servers_of_domain(rule.base_dn);
        if (!found) {
            return found.error();
        }
        hosts = std::move(*found);
    }
    const int port = rule.port != 0 ? rule.port : scheme == "ldaps" ? LDAPS_PORT : LDAP_PORT;
    for (std::string &host : hosts) {
        host = fmt::format("{}://{}{}", scheme, host, named ? fmt::format(":{}", port) : "");
    }
    return hosts;
}

} // namespace

Status read_ldap_url(const std::string &url, LdapRule &rule) {
    LDAPURLDesc *parsed = nullptr;
    if (ldap_url_parse(url.c_str(), &parsed) != LDAP_URL_SUCCESS) {
        return make_error("could not parse LDAP URL \"{}\"", url);
    }
    const std::unique_ptr<LDAPURLDesc, decltype([](LDAPURLDesc *u) { ldap_free_urldesc(u); })> parts(parsed);
    const auto text = [](const char *part) { return std::string(part != nullptr ? part : ""); };
    rule.scheme = text(parts->lud_scheme);
    if (rule.scheme != "ldap" && rule.scheme != "ldaps") {
        return make_error("unsupported LDAP URL scheme: {}", rule.scheme);
    }
    if (parts->lud_host != nullptr) {
        rule.servers = parts->lud_host;
    }
    rule.port = parts->lud_port;
    if (parts->lud_dn != nullptr) {
        rule.searches = true;
        rule.base_dn = parts->lud_dn;
    }
    if (parts->lud_attrs != nullptr) {
        rule.attribute = text(parts->lud_attrs[0]);
    }
    rule.scope = parts->lud_scope;
    if (parts->lud_filter != nullptr) {
        rule.filter = parts->lud_filter;
    }
    return Ok{};
}

int ldap_subtree_scope() { return LDAP_SCOPE_SUBTREE; }

PasswordCheckResult check_with_ldap(const LdapRule &rule, const PasswordCheckRequest &request) {
    // PostgreSQL also refuses these characters when the user's name becomes part of a search filter.
    if (rule.searches && request.user.find_first_of("*()\\/") != std::string::npos) {
        return {.accepted = false, .why_not = "invalid character in user name for LDAP authentication"};
    }
    const auto uris = uris_of(rule);
    if (!uris) {
        return {.accepted = false, .why_not = uris.error().message, .unanswered = true};
    }
    const auto each = std::min(kLdapServerTimeout, request.timeout / std::max<int64_t>(std::ssize(*uris), 1));
    PasswordCheckResult answer;
    for (const std::string &uri : *uris) {
        LdapConversation conversation(uri, each);
        answer = conversation.authenticate(rule, request);
        if (answer.accepted || !conversation.was_unreachable()) {
            break;
        }
    }
    return answer;
}

} // namespace pgbalancer
