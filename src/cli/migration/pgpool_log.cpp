// Converts pgpool-II's settings for logging, and reset_query_list.
#include "cli/migration/pgpool.h"

#include "common/words.h"

#include <algorithm>

namespace pgbalancer::pgpool_parameters {

void log_destination(Translation &translation) {
    const ForeignSettings &in = translation.in;
    if (in.is_on("logging_collector")) {
        const ForeignSetting *collector = in.find("logging_collector");
        const std::string directory = translation.absolute(in.value("log_directory", "/tmp/pgpool_logs"));
        const ForeignSetting *place = in.find("log_directory");
        use_log_file(translation, directory + "/pgbalancer.log", place != nullptr ? place : collector);
        return;
    }
    const ForeignSetting *destination = in.find("log_destination");
    if (destination == nullptr || destination->value.empty()) {
        return;
    }
    if (destination->value.find(',') != std::string::npos) {
        translation.out.set("log_destination", "stderr", "pgbalancer supports only one log destination", destination);
    } else {
        translation.out.copy(*destination);
    }
}

void debug_level(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("debug_level");
    if (setting != nullptr && !same_value(setting->value, "0")) {
        translation.out.set("log_min_messages", "debug", "debug_level was more than 0", setting);
    }
}

// Also accepts PostgreSQL's values for log_statement, such as "all" and "none".
void statements(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("log_statement");
    if (setting != nullptr && !same_value(setting->value, "off") && !same_word(setting->value, "none")) {
        translation.out.set("log_per_node_statement", "on", "replaces log_statement", setting);
    }
}

void reset_queries(Translation &translation) {
    constexpr std::string_view kUsual[] = {"", "abort", "reset all", "discard all",
                                           "set session authorization default"};
    const ForeignSetting *setting = translation.in.find("reset_query_list");
    std::string list = translation.in.value("reset_query_list");
    for (std::string_view rest = list; !rest.empty();) {
        const std::string query = lower_case(trimmed(take_until(rest, ';')));
        if (std::ranges::find(kUsual, query) == std::end(kUsual)) {
            translation.out.remark(
                RemarkKind::lost, setting->shown(),
                "pgbalancer resets session state automatically and does not run custom reset statements");
            return;
        }
    }
}

} // namespace pgbalancer::pgpool_parameters
