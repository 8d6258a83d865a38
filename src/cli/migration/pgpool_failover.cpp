// Converts pgpool-II's settings for health checks and failover.
#include "cli/migration/pgpool.h"

#include "common/words.h"

#include <algorithm>

namespace pgbalancer::pgpool_parameters {

namespace {

// Whether a duration is zero, such as "0" or "0s".
bool is_zero(std::string_view duration) { return duration.find_first_of("123456789") == std::string_view::npos; }

void copy_if_set(Translation &translation, const std::string &name) {
    const ForeignSetting *setting = translation.in.find(name);
    if (setting != nullptr && !setting->value.empty()) {
        translation.out.copy(*setting);
    }
}

// Converts pgpool-II's password parameter `name` to pgbalancer's `here`. If unset, looks up `user` in pool_passwd.
void password(Translation &translation, const std::string &name, const std::string &here, const std::string &user) {
    const ForeignSetting *setting = translation.in.find(name);
    const std::string value = setting == nullptr ? "" : setting->value;
    const std::string subject = setting == nullptr ? name + " is not set" : setting->shown();
    const bool is_hash = value.starts_with("md5") && value.size() == 35;
    if (value.starts_with("TEXT")) {
        translation.out.set(here, value.substr(4), "the prefix TEXT was removed", setting);
    } else if (value.starts_with("AES") || is_hash) {
        translation.out.refuse(
            name, subject,
            "pgbalancer needs the plain password: write it in the pgpool-II file as TEXT followed by the password");
    } else if (!value.empty() && name == here) {
        translation.out.copy(*setting);
    } else if (!value.empty()) {
        translation.out.set(here, value, "taken from " + name, setting);
    } else if (const auto known = translation.passwords.password_of(user)) {
        translation.out.set(here, std::string(known->view()), "taken from pool_passwd", setting);
    } else if (translation.passwords.find(user) != nullptr) {
        translation.out.refuse(
            name, subject,
            "pgbalancer needs the plain password of \"" + user +
                "\", but pool_passwd has a hashed or encrypted one: write it there as TEXT followed by the password");
    }
}

// Converts the health check settings of one node (`suffix` is its number), or of all nodes if `suffix` is empty.
void health_checks_of(Translation &translation, const std::string &suffix) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *period = in.find("health_check_period" + suffix);
    if (period != nullptr && !is_zero(period->value)) {
        translation.out.copy(*period);
    } else if (period != nullptr) {
        translation.out.remark(RemarkKind::dropped, period->shown(),
                               "health checks cannot be disabled, because they find the primary");
    }
    const ForeignSetting *timeout = in.find("health_check_timeout" + suffix);
    if (timeout != nullptr && !is_zero(timeout->value)) {
        translation.out.copy(*timeout);
    }
    copy_if_set(translation, "health_check_user" + suffix);
    copy_if_set(translation, "health_check_database" + suffix);
    const std::string user = in.value("health_check_user" + suffix, in.value("health_check_user"));
    if (suffix.empty() || in.find("health_check_password" + suffix) != nullptr) {
        const std::string name = "health_check_password" + suffix;
        password(translation, name, name, user);
    }
}

std::string flags_here(const std::string &flags, bool may_fail_over) {
    std::string text;
    for (std::string_view rest = flags; !rest.empty();) {
        const std::string_view word = trimmed(take_until(rest, '|'));
        const bool is_old_name = same_word(word, "ALWAYS_MASTER");
        if (may_fail_over || !same_word(word, "ALLOW_TO_FAILOVER")) {
            text += (text.empty() ? "" : "|") + std::string(is_old_name ? "ALWAYS_PRIMARY" : word);
        }
    }
    const bool says_so = lower_case(text).find("disallow_to_failover") != std::string::npos;
    return may_fail_over || says_so ? text : text + (text.empty() ? "" : "|") + "DISALLOW_TO_FAILOVER";
}

} // namespace

// If pgpool-II checked only replication, uses sr_check_user for health checks, because that login is known to work.
void health_checks(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const bool checked = !is_zero(in.value("health_check_period", "0"));
    const bool is_prepared = !in.value("health_check_user").empty() && !in.value("health_check_password").empty();
    if (!checked && !is_prepared && !in.value("sr_check_user").empty()) {
        const ForeignSetting *user = in.find("sr_check_user");
        translation.out.set("health_check_user", user->value,
                            "taken from sr_check_user, because health checks were disabled in pgpool-II", user);
        password(translation, "sr_check_password", "health_check_password", user->value);
        if (const ForeignSetting *database = in.find("sr_check_database"); database && !database->value.empty()) {
            translation.out.set("health_check_database", database->value, "taken from sr_check_database", database);
        }
        return;
    }
    health_checks_of(translation, "");
    for (const int node : in.numbers("backend_hostname")) {
        health_checks_of(translation, std::to_string(node));
    }
    if (in.value("health_check_user").empty()) {
        translation.out.remark(
            RemarkKind::to_do, "health_check_user",
            "set health_check_user and health_check_password: clients cannot log in until a health check succeeds");
    }
}

void replication_checks(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *period = in.find("sr_check_period");
    if (period != nullptr && is_zero(period->value)) {
        translation.out.copy(*period);
    } else if (period != nullptr) {
        translation.out.remark(RemarkKind::dropped, period->shown(),
                               "pgbalancer's default sr_check_period is used, because a longer period keeps reads "
                               "on the primary for longer after each write");
    }
    copy_if_set(translation, "sr_check_user");
    copy_if_set(translation, "sr_check_database");
    if (const std::string user = in.value("sr_check_user"); !user.empty()) {
        password(translation, "sr_check_password", "sr_check_password", user);
    }
}

// Without failover_command, pgpool-II promotes no standby. Disallow failover then: another tool may promote standbys,
// and two tools could create two primaries.
void failover(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *command = in.find("failover_command");
    const std::vector<int> nodes = in.numbers("backend_hostname");
    const bool promotes = command != nullptr && !command->value.empty();
    if (promotes) {
        translation.out.copy(*command);
        translation.out.remark(RemarkKind::to_do, command->shown(),
                               "this command runs only when the primary is lost, not when a standby is lost; replace "
                               "any pcp_* calls in it with bctl");
    }
    bool told = false;
    for (const int node : nodes) {
        const std::string name = "backend_flag" + std::to_string(node);
        const ForeignSetting *setting = in.find(name);
        const std::string before = in.value(name);
        const std::string flags = flags_here(before, promotes || nodes.size() < 2);
        if (flags == before && !flags.empty()) {
            translation.out.copy(*setting);
        } else if (!flags.empty()) {
            translation.out.set(name, flags,
                                told ? "changed for the same reason as the previous node's backend_flag"
                                : promotes
                                    ? "ALWAYS_MASTER is called ALWAYS_PRIMARY"
                                    : "failover_command was empty, so pgpool-II never promoted a standby; remove "
                                      "DISALLOW_TO_FAILOVER to enable failover, unless another tool handles failover",
                                setting == nullptr ? command : setting);
            told = true;
        }
    }
}

void follow_primary(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("follow_primary_command");
    const ForeignSetting *old = translation.in.find("follow_master_command");
    const ForeignSetting *command = setting != nullptr ? setting : old;
    if (command == nullptr || command->value.empty()) {
        return;
    }
    if (command == old) {
        translation.out.set("follow_primary_command", command->value, "renamed from follow_master_command", command);
    } else {
        translation.out.copy(*command);
    }
    translation.out.remark(RemarkKind::to_do, command->shown(),
                           "if the script calls pcp_attach_node, replace that call with \"bctl nodes attach\"");
}

void auto_failback(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("auto_failback");
    if (setting != nullptr) {
        translation.out.copy(*setting);
    } else {
        translation.out.set("auto_failback", "off", "the default of pgpool-II", nullptr);
    }
}

} // namespace pgbalancer::pgpool_parameters
