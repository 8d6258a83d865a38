// auth_hba.h: pool_hba, the rules that say who may come from where and how he proves who he is.
//
// PostgreSQL's pg_hba.conf, manual "The pg_hba.conf File", as PostgreSQL 13 to 18 read it. What cannot be done here
// (some methods) is refused with file and line, because a rule that silently never matches
// would open a door.
//
// auth_hba_lexer.h makes tokens of the text, auth_records.h brings in the files it names, auth_hba_parser.h makes a
// rule of each line, with auth_hba_options.h for what stands behind the method; auth_names.h and auth_ident.h say whom
// a name means.
//
// Immutable; a reload makes a new one and keeps the old if there are errors. Worker process; load() blocks on the disk
// and reads the addresses of the network interfaces, decide() does neither.
#pragma once

#include "child/auth/auth_error.h"
#include "child/auth/auth_file.h"
#include "child/auth/auth_ident.h"
#include "child/auth/auth_names.h"
#include "child/auth/auth_records.h"
#include "common/auth_address.h"
#include "config/config.h"
#include "external/login_question.h"

#include <memory>
#include <optional>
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
    // The client has shown a certificate that one of those we trust has signed; what is known of its subject.
    bool client_cert_verified = false;
    std::string_view client_cert_cn = {}; // common name
    std::string_view client_cert_dn = {}; // as RFC 2253 writes it
    // What is looked up only if a rule asks for it; null: that has not been done.
    const std::string *host_name = nullptr; // of `address`, see common/host_names.h; empty: it has none
    const RoleMembers *members = nullptr;
};

enum class HbaMethod : uint8_t { reject, trust, password, md5, scram_sha_256, peer, cert, ldap, pam };
std::string_view to_string(HbaMethod method); // as it is written in a rule

struct HbaRule {
    enum class Connection : uint8_t { local, host, hostssl, hostnossl, hostgssenc, hostnogssenc };
    enum class Peers : uint8_t { all, ranges, host }; // `ranges` holds what samehost and samenet meant at load time
    enum class ClientCert : uint8_t { off, verify_ca, verify_full };

    Connection connection = Connection::local;
    std::vector<AuthName> databases = {};
    std::vector<AuthName> users = {};
    Peers peers = Peers::all;
    std::vector<AddressRange> ranges = {};
    std::string host = {}; // a name, or the end of one if it begins with a dot
    HbaMethod method = HbaMethod::reject;
    ClientCert client_cert = ClientCert::off;
    bool client_name_is_dn = false; // else the common name is compared
    std::string map = {};           // of pool_ident; empty: none
    // Methods ldap and pam. Shared with the logins that it is asked for: they outlive a reload.
    std::shared_ptr<const ExternalRule> external = {};
    std::string file = {};
    int line = 0;
    std::string text = {}; // as it is written, but for secrets

    HbaMatch match(const HbaRequest &request) const;
    std::string place() const { return file + ":" + std::to_string(line); }
};

struct HbaDecision {
    const HbaRule *rule = nullptr; // null: refused
    HbaMatch match = HbaMatch::no; // else than no and yes: nothing is decided before that is known
};

class HbaRules {
  public:
    // No rules: everybody is refused.
    HbaRules() = default;

    // Also what the rules name: included files, and pool_ident if there is a map=.
    static std::optional<HbaRules> load(const Config &config, FileProblems &problems);
    // Reads the same files. An error in the rules leaves the former rules in force, and an error in pool_ident the
    // former maps; the other file is taken over.
    void reload(const Config &config, FileProblems &problems);
    // `name`, which `files` are found beside, stands for the path in the messages. `interfaces`: this host's addresses
    // with their masks, for samehost and samenet.
    static std::optional<HbaRules> parse(std::string_view text, const std::string &name, AuthFiles &files,
                                         const std::vector<AddressRange> &interfaces, FileProblems &problems);

    // By the first rule that matches, or may match.
    HbaDecision decide(const HbaRequest &request) const;
    size_t size() const { return rules_.size(); }
    // Some have passwords checked by somebody else.
    bool asks_others() const;
    const IdentMaps &maps() const { return maps_; }

  private:
    static std::optional<HbaRules> load_rules(const Config &config, FileProblems &problems);
    bool names_map() const;

    std::vector<HbaRule> rules_;
    IdentMaps maps_;
};

// 28000 in PostgreSQL's words, when the rule that decides is a reject rule or (null) there is none.
AuthError hba_refusal(const HbaRequest &request, const HbaRule *rule);

} // namespace pgbalancer
