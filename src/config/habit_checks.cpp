#include "config/habit_checks.h"

#include "config/setting_check.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

class HabitCheck : SettingCheck {
  public:
    HabitCheck(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems)
        : SettingCheck(config, places, complete, problems) {}

    void run() const {
        check_login("health_check_", config_.health_check_user, config_.health_check_password,
                    config_.health_check_database);
        check_login("sr_check_", config_.sr_check_user, config_.sr_check_password, config_.sr_check_database);
        check_promotion();
        check_times();
    }

  private:
    // Returns true if the parameter is explicitly set to an empty value.
    bool is_emptied(std::string_view name, const std::string &value) const {
        const auto place = places_.find(name);
        return value.empty() && place != places_.end() && place->second.accepted;
    }

    void warn(const std::string &name, const std::string &text) const { problems_.warning(line_of(name), name + text); }

    void check_login(const std::string &prefix, const std::string &user, const std::string &password,
                     const std::string &database) const {
        if (is_emptied(prefix + "database", database)) {
            warn(prefix + "database", " is empty, which selects the database with the user's name; remove this line to "
                                      "use postgres, as pgpool-II does");
        }
        if (!user.empty() && is_emptied(prefix + "password", password)) {
            warn(prefix + "password",
                 " is empty, so no password is sent; unlike pgpool-II, pgbalancer does not look it up in pool_passwd");
        }
        for (const char *mark : {"TEXT", "AES"}) {
            if (password.starts_with(mark)) {
                warn(
                    prefix + "password",
                    std::string(": ") + mark +
                        " at the start counts as part of the password; unlike in pgpool-II, it is not a format prefix");
            }
        }
    }

    void check_promotion() const {
        const auto may_lead = [](const BackendConfig &backend) {
            return !backend.hostname.empty() && !backend.removed && backend.allow_to_failover;
        };
        const bool promotes = config_.backend_discovery.empty() &&
                              std::ranges::count_if(config_.backends, may_lead) > 1 &&
                              std::ranges::none_of(config_.backends, &BackendConfig::always_primary);
        if (promotes && is_emptied("failover_command", config_.failover_command)) {
            warn("failover_command",
                 " is empty, so pgbalancer itself promotes a standby when the primary is lost, unlike pgpool-II; if "
                 "another tool handles failover, set backend_flagN = DISALLOW_TO_FAILOVER");
        }
    }

    void check_times() const {
        using namespace std::chrono_literals;
        if (!config_.recovery_command.empty() && config_.recovery_timeout > 0ms && config_.recovery_timeout < 10min) {
            warn("recovery_timeout", " may be too short: unlike in pgpool-II, it limits the whole recovery_command, "
                                     "including the copying of data");
        }
        if (config_.sr_check_period >= 5s && config_.read_your_writes != ReadYourWrites::off) {
            warn("sr_check_period",
                 " is long: after a write, reads can stay on the primary until the next replication check");
        }
    }
};

} // namespace

void check_habits(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems) {
    HabitCheck(config, places, complete, problems).run();
}

} // namespace pgbalancer
