// account.h: what all server connections of one database and user have in common, to whichever node they lead.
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

    // What a server reported for a session that started with these settings; null if not seen yet.
    ParameterSetRef told_for(const ParameterSetRef &startup) const;
    void remember_told(const ParameterSetRef &startup, const ParameterSetRef &told);
    void forget_told_with(std::string_view startup_setting);

    // No connection differs from another: no custom settings, no sequences moved, none born with settings or wanted so.
    bool plain() const { return plain_; }
    void not_plain() { plain_ = false; }

    // default_transaction_isolation as its sessions start with it, by role, database and server: what the primary says.
    // Unspecified: not known yet.
    TransactionIsolation default_isolation() const { return default_isolation_; }
    bool wants_default_isolation() const {
        return default_isolation_ == TransactionIsolation::unspecified && asked_ == nullptr;
    }
    void ask_default_isolation(const ServerConnection &of) { asked_ = &of; }
    void take_default_isolation(const ServerConnection &from, std::string_view value);

    // When what its sessions begin with was changed last, monotonic: a standby has to show that; 0 = not that we know.
    int64_t defaults_us() const { return defaults_us_; }
    void note_defaults_changed(int64_t when_us);
    // What servers say to new sessions has changed.
    void forget_defaults();
    void forget(const ServerConnection &closed) { asked_ = asked_ == &closed ? nullptr : asked_; }

    // ProbeResult::watched. Which settings a role may read depends on its rights.
    std::string &watched_settings() { return watched_settings_; }

    // A server has ended one of its connections by idle_session_timeout.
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
    const ServerConnection *asked_ = nullptr; // for it
    int64_t defaults_us_ = 0;
    bool plain_ = true;
    bool has_idle_timeout_ = false;
};

} // namespace pgbalancer
