// Converts pgpool-II's settings for servers, client limits and load balancing.
#include "cli/migration/pgpool.h"

#include "common/number_text.h"
#include "common/words.h"

#include <algorithm>

namespace pgbalancer::pgpool_parameters {

namespace {

// Whether the file is from before pgpool-II 4.3, when some defaults were different.
bool is_older(const ForeignSettings &in) {
    constexpr std::string_view kGone[] = {"socket_dir", "master_slave_mode", "replication_mode",
                                          "master_slave_sub_mode"};
    return std::ranges::any_of(kGone, [&in](std::string_view name) { return in.find(name) != nullptr; });
}

std::string replaced(std::string text, std::string_view word, std::string_view by) {
    for (size_t at = 0; (at = text.find(word, at)) != std::string::npos; at += by.size()) {
        text.replace(at, word.size(), by);
    }
    return text;
}

void redirects(Translation &translation, std::string_view name) {
    const ForeignSetting *setting = translation.in.find(name);
    if (setting == nullptr || setting->value.empty()) {
        return;
    }
    const std::string value = replaced(replaced(setting->value, ":master", ":primary"), ":slave", ":standby");
    if (value == setting->value) {
        translation.out.copy(*setting);
    } else {
        translation.out.set(std::string(name), value, "master and slave are called primary and standby", setting);
    }
}

int number_in(const ForeignSettings &in, std::string_view name, int fallback) {
    return parse_number<int>(in.value(name)).value_or(fallback);
}

// Whether pgpool-II measured the lag. If not, its lag thresholds had no effect. They must not be copied then, because
// in pgbalancer they could keep all reads away from the standbys.
bool knows_delay(const ForeignSettings &in) { return !same_value(in.value("sr_check_period", "10"), "0"); }

} // namespace

// Copies the nodes' host names. Drops all backend_* settings of a node number that has no host name.
void servers(Translation &translation) {
    const std::vector<int> nodes = translation.in.numbers("backend_hostname");
    translation.in.remove_if([&nodes](const ForeignSetting &setting) {
        const size_t end = setting.name.find_last_not_of("0123456789") + 1;
        const auto number = parse_number<int>(std::string_view(setting.name).substr(end));
        return number && lower_case(setting.name).starts_with("backend_") &&
               std::ranges::find(nodes, *number) == nodes.end();
    });
    for (const int node : nodes) {
        translation.out.copy(*translation.in.find("backend_hostname" + std::to_string(node)));
    }
    if (nodes.empty()) {
        translation.out.set("backend_hostname0", "localhost", "a placeholder, because the file lists no server",
                            nullptr);
        translation.out.remark(RemarkKind::to_do, "backend_hostname0", "set the addresses of the servers");
    }
}

void clients(Translation &translation) {
    constexpr int kPgpoolDefault = 32;
    const ForeignSettings &in = translation.in;
    const int clients = number_in(in, "num_init_children", kPgpoolDefault);
    const int reserved = number_in(in, "reserved_connections", 0);
    translation.out.set("max_pool", translation.share_of(clients),
                        "server connections for each of " + std::to_string(translation.workers) +
                            " workers; pgpool-II served " + std::to_string(clients) + " clients at a time",
                        in.find("num_init_children"));
    if (reserved > 0 && clients > reserved) {
        translation.out.set("max_client_conn", std::to_string(clients - reserved),
                            "clients above this limit are refused, as they were with reserved_connections",
                            in.find("reserved_connections"));
    }
}

void load_balance_mode(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("load_balance_mode");
    if (setting != nullptr) {
        translation.out.copy(*setting);
    } else if (is_older(translation.in)) {
        translation.out.set("load_balance_mode", "off", "the default before pgpool-II 4.3", nullptr);
    }
}

void balance_after_write(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("disable_load_balance_on_write");
    if (setting == nullptr) {
        return;
    }
    if (same_word(setting->value, "dml_adaptive") || same_word(setting->value, "dml_adaptive_global")) {
        translation.out.set(
            setting->name, "transaction",
            "dml_adaptive is not needed: read_your_writes = table sends reads to a node that has the latest writes",
            setting);
    } else {
        translation.out.copy(*setting);
    }
}

void delay_in_bytes(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("delay_threshold");
    if (setting == nullptr || same_value(setting->value, "0")) {
        return;
    }
    if (knows_delay(translation.in)) {
        translation.out.copy(*setting);
    } else {
        translation.out.remark(RemarkKind::dropped, setting->shown(),
                               "this threshold had no effect, because sr_check_period is 0");
    }
}

// Converts black_function_list. Omits PostgreSQL's sequence functions, which pgbalancer already knows.
void writing_functions(Translation &translation) {
    constexpr std::string_view kKnown[] = {"nextval", "setval", "currval", "lastval"};
    const ForeignSetting *setting = translation.in.find("black_function_list");
    std::string functions;
    for (std::string_view rest = setting == nullptr ? "" : std::string_view(setting->value); !rest.empty();) {
        const std::string_view name = trimmed(take_until(rest, ','));
        const std::string_view plain = name.substr(name.starts_with("pg_catalog.") ? name.find('.') + 1 : 0);
        if (!name.empty() && std::ranges::find(kKnown, plain) == std::end(kKnown)) {
            functions += (functions.empty() ? "" : ",") + std::string(name);
        }
    }
    if (!functions.empty()) {
        translation.out.rename("write_function_list", functions, *setting);
    }
}

void delay_by_time(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("delay_threshold_by_time");
    if (setting != nullptr && !knows_delay(translation.in)) {
        return;
    }
    const auto bare = setting == nullptr ? std::optional(0) : parse_number<int>(setting->value);
    if (!bare) {
        translation.out.copy(*setting);
    } else if (*bare != 0) {
        translation.out.refuse(
            *setting,
            "the unit is ambiguous (seconds in pgpool-II 4.4, milliseconds since 4.5): add a unit, as in '10s'");
    }
}

void database_redirects(Translation &translation) { redirects(translation, "database_redirect_preference_list"); }
void application_redirects(Translation &translation) { redirects(translation, "app_name_redirect_preference_list"); }
void user_redirects(Translation &translation) { redirects(translation, "user_redirect_preference_list"); }

// Uses the longest of the general and the per-node timeouts, because pgbalancer has only one.
void connect_timeout(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *longest = in.find("connect_timeout");
    for (const int node : in.numbers("connect_timeout")) {
        const ForeignSetting *own = in.find("connect_timeout" + std::to_string(node));
        if (longest == nullptr || parse_number<int>(own->value) > parse_number<int>(longest->value)) {
            longest = own;
        }
    }
    if (longest != nullptr && same_word(longest->name, "connect_timeout")) {
        translation.out.copy(*longest);
    } else if (longest != nullptr) {
        translation.out.set("connect_timeout", longest->value,
                            "pgbalancer uses one timeout for all nodes, so the longest of the old timeouts was chosen",
                            longest);
    }
}

void idle_limit(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("client_idle_limit");
    if (setting != nullptr && !same_value(setting->value, "0")) {
        translation.out.copy(*setting);
        translation.out.set("idle_transaction_timeout", setting->value,
                            "in pgpool-II, client_idle_limit also applies inside transactions", setting);
    }
}

} // namespace pgbalancer::pgpool_parameters
