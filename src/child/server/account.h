// account.h: Account holds the state shared by all server connections of one database and user, on all nodes.
#pragma once

#include "child/state/database.h"
#include "child/state/parameter_set.h"
#include "sql/classification.h"

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class ServerConnection;

class Account {
  public:
    Account(const Account &) = delete;
    Account &operator=(const Account &) = delete;

    const std::string &database() const { return database_; }
    const std::string &user() const { return user_; }
    Database &known() { return known_; }
    const Database &known() const { return known_; }

    // Returns the parameters that a server reported to a session with these startup settings, or null if unknown.
    ParameterSetRef told_for(const ParameterSetRef &startup) const;
    void remember_told(const ParameterSetRef &startup, const ParameterSetRef &told);
    void forget_told_with(std::string_view startup_setting);

    // True while all connections are interchangeable: none has custom settings, sequence values, a temporary schema or
    // startup settings, and no session needs a connection with startup settings.
    bool plain() const { return plain_; }
    void not_plain() { plain_ = false; }

    // The default_transaction_isolation that the account's sessions start with, as read from the primary. The value is
    // `unspecified` until the primary has answered.
    TransactionIsolation default_isolation() const { return default_isolation_; }
    bool wants_default_isolation() const {
        return default_isolation_ == TransactionIsolation::unspecified && asked_ == nullptr;
    }
    void ask_default_isolation(const ServerConnection &of) { asked_ = &of; }
    void take_default_isolation(const ServerConnection &from, std::string_view value);

    // Monotonic time of the last change to the defaults of this role or database, or 0 if no change is known. A new
    // connection to a standby gets the new defaults only after the standby has replayed that change.
    int64_t defaults_us() const { return defaults_us_; }
    void note_defaults_changed(int64_t when_us);
    // Drops the cached defaults, because the servers now give other values to new sessions.
    void forget_defaults();
    void forget(const ServerConnection &closed) { asked_ = asked_ == &closed ? nullptr : asked_; }

    // Names of the settings that a probe reads (ProbeResult::watched). The list depends on the role's privileges.
    std::string &watched_settings() { return watched_settings_; }

    // True if a server has ended one of the account's connections because of idle_session_timeout.
    bool has_idle_timeout() const { return has_idle_timeout_; }
    void note_idle_timeout() { has_idle_timeout_ = true; }

  protected:
    Account(std::string database, std::string user, Database &known)
        : database_(std::move(database)), user_(std::move(user)), known_(known) {}
    ~Account() = default;

  private:
    struct Told {
        ParameterSetRef startup;
        ParameterSetRef told;
    };
    static constexpr size_t kMaxTold = 64;

    std::string database_;
    std::string user_;
    Database &known_;
    std::vector<Told> told_;
    std::string watched_settings_;
    TransactionIsolation default_isolation_ = TransactionIsolation::unspecified;
    const ServerConnection *asked_ = nullptr; // the connection that is reading the default isolation level
    int64_t defaults_us_ = 0;
    bool plain_ = true;
    bool has_idle_timeout_ = false;
};

} // namespace pgbalancer
