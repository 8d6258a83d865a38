#include "cli/migration/pgpool.h"

#include "common/typed_text.h"
#include "common/words.h"
#include "config/conf_reader.h"

#include <algorithm>
#include <filesystem>

namespace pgbalancer {

namespace {

namespace is = pgpool_parameters;

// The treatments run in this order, because later ones use the results of earlier ones.
constexpr Treatment kPgpoolTreatments[] = {
    {"pool_passwd", is::passwords},
    {"allow_clear_text_frontend_auth", nullptr},
    {"enable_pool_hba", is::client_rules},
    {"backend_hostname*", is::servers},
    {"num_init_children", is::clients},
    {"max_pool", nullptr},
    {"reserved_connections", nullptr},
    {"load_balance_mode", is::load_balance_mode},
    {"disable_load_balance_on_write", is::balance_after_write},
    {"delay_threshold_by_time", is::delay_by_time},
    {"delay_threshold", is::delay_in_bytes},
    {"black_function_list", is::writing_functions},
    {"database_redirect_preference_list", is::database_redirects},
    {"app_name_redirect_preference_list", is::application_redirects},
    {"user_redirect_preference_list", is::user_redirects},
    {"connect_timeout*", is::connect_timeout},
    {"client_idle_limit", is::idle_limit},
    {"health_check_period*", is::health_checks},
    {"health_check_timeout*", nullptr},
    {"health_check_user*", nullptr},
    {"health_check_password*", nullptr},
    {"health_check_database*", nullptr},
    {"sr_check_*", is::replication_checks},
    {"failover_command", is::failover},
    {"backend_flag*", nullptr},
    {"follow_primary_command", is::follow_primary},
    {"follow_master_command", nullptr},
    {"auto_failback", is::auto_failback},
    {"ssl", is::encryption},
    {"ssl_*", nullptr},
    {"pcp_listen_addresses", is::remote_control},
    {"allow_inet_domain_socket", is::inet_sockets},
    {"unix_socket_directories", is::sockets},
    {"socket_dir", nullptr},
    {"use_watchdog", is::watchdog},
    {"delegate_ip", nullptr},
    {"wd_*", nullptr},
    {"hostname*", nullptr},
    {"pgpool_port*", nullptr},
    {"other_*", nullptr},
    {"heartbeat_*", nullptr},
    {"if_*", nullptr},
    {"ifconfig_path", nullptr},
    {"arping_*", nullptr},
    {"ping_path", nullptr},
    {"trusted_server*", nullptr},
    {"failover_when_quorum_exists", nullptr},
    {"failover_require_consensus", nullptr},
    {"allow_multiple_failover_requests_from_node", nullptr},
    {"enable_consensus_with_half_votes", nullptr},
    {"log_destination", is::log_destination},
    {"logging_collector", nullptr},
    {"log_directory", nullptr},
    {"log_filename", nullptr},
    {"debug_level", is::debug_level},
    {"log_statement", is::statements},
    {"reset_query_list", is::reset_queries},
};

void read_text(Translation &translation, std::string_view text, const std::string &path, int depth) {
    ProblemList problems(path);
    for (Setting &setting : read_conf(text, problems).list) {
        const std::string place = path + ":" + std::to_string(setting.line);
        // pgpool-II does not treat backslashes as escapes, so use the verbatim value.
        std::string value = setting.verbatim ? std::move(*setting.verbatim) : std::move(setting.value);
        if (setting.shape == ValueShape::unreadable) {
            continue;
        }
        if (setting.bare && (is_enclosed_otherwise(value) || value.ends_with(';'))) {
            translation.out.remark(RemarkKind::refused, place + ": " + setting.name,
                                   "put the value in single quotes, and do not end the line with a semicolon");
            continue;
        }
        if (setting.meets_comment) {
            translation.out.remark(
                RemarkKind::to_do, place + ": " + setting.name,
                "the value ends at the #, which starts a comment: put the value in single quotes to include the rest");
        }
        if (!same_word(setting.name, "include")) {
            translation.in.add({.name = std::move(setting.name), .value = std::move(value), .place = place});
            continue;
        }
        const std::string other = (std::filesystem::path(path).parent_path() / value).string();
        const auto included = depth < kDeepestInclude ? read_beside(other) : std::nullopt;
        if (included) {
            read_text(translation, included->view(), other, depth + 1);
        } else {
            translation.out.refuse("include", place + ": include", "\"" + other + "\" cannot be read");
        }
    }
    for (const ConfigProblem &problem : problems.take()) {
        translation.out.remark(RemarkKind::refused, path + ":" + std::to_string(problem.line), problem.message);
    }
}

} // namespace

void read_pgpool(Translation &translation, std::string_view text) {
    read_text(translation, text, translation.request.path, 0);
}

void translate_pgpool(Translation &translation) { translate(translation, kPgpoolTreatments); }

} // namespace pgbalancer
