// hba.h: the rules of pool_hba, which say which clients may connect from where, and how they authenticate.
//
// The format is that of pg_hba.conf in PostgreSQL 13 to 19 (manual, "The pg_hba.conf File"). An unsupported method is
// an error with file and line, because silently skipping its rule could let a later rule admit the client.
//
// hba_file.h reads the files and splits them into tokens. hba_parser.cpp turns each line into a rule. hba_names.h
// matches names. hba.cpp finds the rule for a client.
//
// A reload replaces the rules, or keeps the old rules if there are errors. Runs in the worker. load() blocks on the
// disk and reads the addresses of the network interfaces; decide() does neither.
#pragma once

#include "authenticator/password_check.h"
#include "child/login/hba_file.h"
#include "child/login/hba_names.h"
#include "child/login/passwords.h"
#include "common/network.h"
#include "common/result.h"
#include "config/config.h"

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct HbaRequest {
    PeerAddress address;
    std::string_view database;
    std::string_view user;
    Replication replication = Replication::none;
    bool tls = false;
    // True if a trusted authority signed the client's certificate. The next two fields name the certificate's subject.
    bool client_cert_verified = false;
    std::string_view client_cert_cn = {}; // common name
    std::string_view client_cert_dn = {}; // distinguished name, in RFC 2253 format
    // These two are looked up only if a rule needs them, and are null until then.
    const std::string *host_name = nullptr; // host name of `address` (common/dns.h); empty if it has none
    const RoleMembers *members = nullptr;
};

enum class HbaMethod : uint8_t { reject, trust, password, md5, scram_sha_256, peer, cert, ldap, pam };
std::string_view to_string(HbaMethod method); // returns the method's name as written in a rule

struct HbaRule {
    enum class Connection : uint8_t { local, host, hostssl, hostnossl, hostgssenc, hostnogssenc };
    enum class Peers : uint8_t { all, ranges, host }; // `ranges` holds what samehost and samenet meant at load time
    enum class ClientCert : uint8_t { off, verify_ca, verify_full };

    Connection connection = Connection::local;
    std::vector<AuthName> databases = {};
    std::vector<AuthName> users = {};
    Peers peers = Peers::all;
    std::vector<AddressRange> ranges = {};
    std::string host = {}; // a host name, or a suffix of host names if it begins with a dot
    HbaMethod method = HbaMethod::reject;
    ClientCert client_cert = ClientCert::off;
    bool client_name_is_dn = false; // compare the certificate's DN instead of its common name
    std::string map = {};           // name of a map in pool_ident; empty if the rule has none
    // Options of the methods ldap and pam. Shared with the logins in progress, because those can outlive a reload.
    std::shared_ptr<const ExternalRule> external = {};
    std::string file = {};
    int line = 0;
    std::string text = {}; // the rule as written, with secrets masked

    HbaMatch match(const HbaRequest &request) const;
    std::string location() const { return fmt::format("{}:{}", file, line); }
};

struct HbaDecision {
    const HbaRule *rule = nullptr; // null if no rule matches, so the client is refused
    HbaMatch match = HbaMatch::no; // a needs_* value means that the caller must look that up and ask again
};

// True if HbaRules decide about logins. The methods cert, pam and ldap are rules that match every client.
bool uses_hba_rules(const Config &config);

// The rules of pool_hba in file order, with the maps of pool_ident. An empty rule set refuses every client.
class HbaRules {
  public:
    // Loads pool_hba and its included files, and pool_ident if a rule has map=. Returns nullopt on any error.
    static std::optional<HbaRules> load(const Config &config, FileProblems &problems);
    // Reads the same files again. An error in the rules keeps the former rules, and an error in pool_ident keeps the
    // former maps. The file without errors still takes effect.
    void reload(const Config &config, FileProblems &problems);
    // `name` is the path shown in messages, and included files are relative to it. `interfaces` holds this host's
    // addresses with their masks, for samehost and samenet.
    static std::optional<HbaRules> parse(std::string_view text, const std::string &name, AuthFiles &files,
                                         const std::vector<AddressRange> &interfaces, FileProblems &problems);

    // Returns the first rule that matches, or that needs more information before it can be matched.
    HbaDecision decide(const HbaRequest &request) const;
    size_t size() const { return rules_.size(); }
    // True if a rule uses an external password check (ldap or pam).
    bool has_external_rule() const;
    const IdentMaps &maps() const { return maps_; }

  private:
    static std::optional<HbaRules> load_rules(const Config &config, FileProblems &problems);
    void load_for_pgbouncer(const Config &config, FileProblems &problems); // pgbouncer_files.cpp
    void make_general_rules(const Config &config, FileProblems &problems);

    std::vector<HbaRule> rules_;
    IdentMaps maps_;
};

// Returns error 28000, worded as in PostgreSQL. `rule` is the matching reject rule, or null if no rule matched.
AuthError hba_refusal(const HbaRequest &request, const HbaRule *rule);

// ---- Parsing one line (hba_parser.cpp) ----

// `interfaces` holds this host's addresses with their masks, for samehost and samenet. On failure, the error describes
// the leftmost problem in the line.
Result<HbaRule> parse_hba_rule(const AuthRecord &record, const std::vector<AddressRange> &interfaces);

// The options of method ldap in one rule.
class LdapOptions {
  public:
    // Call set() for each option in order, then finish(). Both return PostgreSQL's error text, or an empty string.
    std::string set(std::string_view name, std::string_view value);
    std::string finish(HbaRule &rule);

  private:
    std::string check() const;

    LdapRule ldap_;
    bool has_prefix_or_suffix_ = false; // ldapprefix or ldapsuffix was given
    bool has_search_option_ = false;    // an option of the search+bind mode was given
    bool has_base_dn_ = false;          // ldapbasedn, or a URL with a base DN, was given
};

// Gives `rule` the method ldap with these options. If they are wrong, the rule rejects, and the error is returned.
Status set_ldap_method(HbaRule &rule, std::span<const HbaField> options);

// Returns a line of pool_hba that is safe to show: the value of ldapbindpasswd is replaced with ***.
std::string without_secrets(std::string_view line);

// ---- The methods peer and cert, where the operating system or a certificate identifies the client ----

struct IdentityCheck {
    HbaMatch match = HbaMatch::yes;
    AuthError refusal = {}; // the error for the client if `match` is no
};

// Checks that the client's certificate, or the lack of one, satisfies `rule`. With method cert or with
// clientcert=verify-full, the certificate must name the user, directly or through the rule's map. Pure.
IdentityCheck check_certificate(const HbaRule &rule, const HbaRequest &request, const IdentMaps &maps);

// Checks whether the operating system user `account` may log in under a rule with method peer. Pure.
IdentityCheck check_peer(const HbaRule &rule, const HbaRequest &request, const Result<std::string> &account,
                         const IdentMaps &maps);

// Returns the operating system user of the process that connected to this Unix-domain socket. Only /etc/passwd is read,
// because a network directory (LDAP, SSSD) could block all sessions of this worker.
Result<std::string> peer_os_user(int socket);

} // namespace pgbalancer
