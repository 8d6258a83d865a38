#include "cli/site/join_service.h"

#include "cli/setup/server_info.h"
#include "cli/site/join_policy.h"
#include "cli/site/site_survey.h"
#include "common/files.h"
#include "common/text.h"
#include "config.h"
#include "config/config_loader.h"
#include "config/described_changes.h"

#include <algorithm>
#include <filesystem>
#include <thread>

namespace pgbalancer {

namespace {

constexpr std::chrono::seconds kJoinRequestTimeout{10};
// After another change of the overrides, this member needs a moment to receive it.
constexpr std::chrono::milliseconds kAdmissionRetryDelay{200};
constexpr int kAdmissionAttempts = 25;

// The files that the configuration names. Those beside it and in work_dir are the site's, and are copied. Any other
// belongs to the machine.
struct NamedFiles {
    std::vector<std::string> beside = {};
    std::vector<std::string> in_work_dir = {};
    std::vector<std::string> others = {};
};

NamedFiles files_named_by(const Config &config) {
    const std::filesystem::path hba = config.pool_hba_file;
    std::vector<std::string> paths{config.pool_passwd,
                                   config.pool_hba_file,
                                   config.pool_ident_file,
                                   config.ssl_cert,
                                   config.ssl_key,
                                   config.ssl_ca_cert,
                                   config.ssl_crl_file,
                                   config.ssl_dh_params_file,
                                   config.rest_api_ssl_cert,
                                   config.rest_api_ssl_key,
                                   config.rest_api_ssl_ca_cert,
                                   config.backend_ssl_ca_cert,
                                   config.backend_ssl_crl_file,
                                   config.backend_ssl_cert,
                                   config.backend_ssl_key,
                                   config.rest_api_users_file,
                                   config.rest_api_keys_file,
                                   hba.parent_path() / "pool_ident.conf"};
    std::ranges::sort(paths);
    paths.erase(std::unique(paths.begin(), paths.end()), paths.end());
    NamedFiles named;
    for (const std::filesystem::path path : paths) {
        if (std::error_code error; !path.is_absolute() || !std::filesystem::exists(path, error)) {
            continue;
        }
        const std::filesystem::path directory = is_plain_file_name(path.filename().string()) ? path.parent_path() : "";
        (directory == std::filesystem::path(config.source_path).parent_path() ? named.beside
         : directory == config.work_dir                                       ? named.in_work_dir
                                                                              : named.others)
            .push_back(path);
    }
    return named;
}

Status read_named_files(const std::vector<std::string> &paths, std::vector<SiteFile> &files) {
    for (const std::string &path : paths) {
        const auto text = read_file_text(path);
        if (!text) {
            return text.error();
        }
        files.push_back({std::filesystem::path(path).filename(), text->value_or("")});
    }
    return Ok{};
}

// One request of a joining machine, with the configuration as it was when this object was made.
class JoinAnswerer {
  public:
    JoinAnswerer(const MemberConnection &connection, const JoinRequest &request, const ConfigLoad &load)
        : connection_(connection), request_(request), load_(load), config_(*load.config) {}

    Result<SiteDescription> describe() const {
        if (config_.wd_ssl) {
            return Error{"the members use wd_ssl, and a join cannot provide a certificate; see WATCHDOG.md"};
        }
        bctl::ApiClient api(local_api_settings(config_));
        auto machines = survey_machines(api, config_);
        const auto primary = machines ? find_site_primary(config_, *machines) : machines.error();
        auto facts = primary ? describe_primary(config_, **primary) : primary.error();
        if (!facts) {
            return facts.error();
        }
        const std::vector<PeerAddress> named = resolve_host(request_.host).addresses;
        const PeerAddress seen = connection_.remote_address();
        if (request_.host_is_chosen && named.empty()) {
            return make_error("{} cannot resolve {}: give an address with --host", local_host_name(), request_.host);
        }
        const std::vector<PeerAddress> caller = request_.host_is_chosen ? named : std::vector{seen};
        for (ListedMachine &machine : *machines) {
            const std::vector<PeerAddress> listed = resolve_host(machine.host).addresses;
            machine.is_at_caller = std::ranges::find_first_of(listed, caller) != listed.end();
        }
        const bool is_name_usable = request_.host_is_chosen || std::ranges::count(named, seen) > 0;
        return SiteDescription{.release = PGBALANCER_VERSION,
                               .identity = site_identity(config_),
                               .caller_host = is_name_usable ? request_.host : seen.text(),
                               .machines = std::move(*machines),
                               .primary = std::move(*facts),
                               .client_port = config_.port,
                               .rest_api_port = config_.enable_rest_api ? config_.rest_api_port : uint16_t{0},
                               .workers = config_.num_init_children,
                               .max_pool = config_.max_pool,
                               .needed_files = files_named_by(config_).others};
    }

    // Collects all files first, so that nothing can fail after the site has changed.
    Result<SiteAdmission> admit() const {
        const auto site = describe();
        const auto number = site ? choose_number(*site) : site.error();
        const auto changes = number ? changes_for(*site, *number) : number.error();
        auto admission = changes ? collect_files(*site) : changes.error();
        if (!admission) {
            return admission;
        }
        const std::string_view overrides = load_.layers.text_of(Layer::override);
        admission->number = *number;
        admission->overrides = merge_overrides(overrides, *changes);
        if (join_message(*admission).size() > kMaxMemberMessageBytes) {
            return Error{"the site's configuration files are too large to send; keep large files in another directory"};
        }
        const std::string event =
            fmt::format("{} joins the site as member {}{} with token {}", request_.name, *number,
                        request_.replaces < 0 ? "" : ", in place of a listed machine,", connection_.caller().token_id);
        if (Status changed = change_site_overrides(load_, *changes, event); !changed) {
            return changed.error();
        }
        fmt::print(stderr, "{}\n", event);
        return admission;
    }

  private:
    Result<int> choose_number(const SiteDescription &site) const {
        const auto former = find_replaced(site.machines, request_.name, request_.server_port);
        if (!former) {
            return former.error();
        }
        if ((*former == nullptr ? -1 : (*former)->number) != request_.replaces) {
            return Error{"the site's list of machines has changed in the meantime: run the command again"};
        }
        return *former != nullptr ? (*former)->number : free_machine_number(site.machines);
    }

    Result<std::string> changes_for(const SiteDescription &site, int number) const {
        auto changes = machine_overrides({.number = number,
                                          .machine = {.name = request_.name, .host = site.caller_host},
                                          .server_port = request_.server_port,
                                          .data_directory = request_.data_directory,
                                          .is_witness = request_.is_witness},
                                         config_);
        const auto max_pool = request_.is_witness ? site.max_pool : max_pool_after_join(site, request_.replaces);
        if (!changes || !max_pool) {
            return changes ? max_pool.error() : changes.error();
        }
        return *changes + (*max_pool == site.max_pool ? "" : fmt::format("max_pool = {}\n", *max_pool));
    }

    Result<SiteAdmission> collect_files(const SiteDescription &site) const {
        SiteAdmission admission{.configuration = std::string(load_.layers.text_of(Layer::file)), .overrides = {}};
        const NamedFiles named = files_named_by(config_);
        Status read = read_named_files(named.beside, admission.files);
        read = read ? read_named_files(named.in_work_dir, admission.state_files) : read;
        if (!read) {
            return read.error();
        }
        if (request_.server_port != 0) {
            const BackendConfig &primary = **find_site_primary(config_, site.machines);
            auto server = read_primary_files(config_, primary);
            if (!server) {
                return server.error();
            }
            admission.server = std::move(*server);
            if (!config_.replication_user.empty()) {
                admission.server.essential.push_back(
                    {"primary_conninfo", format_conninfo({{"host", primary.hostname},
                                                          {"port", std::to_string(primary.port)},
                                                          {"user", config_.replication_user},
                                                          {"password", config_.replication_password},
                                                          {"application_name", request_.name}})});
            }
        }
        return admission;
    }

    const MemberConnection &connection_;
    const JoinRequest &request_;
    const ConfigLoad &load_;
    const Config &config_;
};

template <class Answer> Result<std::string> as_join_message(const Result<Answer> &answer) {
    return answer ? Result<std::string>(join_message(*answer)) : answer.error();
}

Result<std::string> answer_join(const MemberConnection &connection, const JoinRequest &request,
                                const std::string &path) {
    for (int attempt = 1;; attempt++) {
        const ConfigLoad load = load_config_file(path);
        if (!load.config) {
            return make_error("the configuration on {} has errors; run \"pgbalancer check\" there", local_host_name());
        }
        const JoinAnswerer answerer(connection, request, load);
        auto answer = request.admits ? as_join_message(answerer.admit()) : as_join_message(answerer.describe());
        if (answer || answer.error().message != kOverridesHaveChanged || attempt == kAdmissionAttempts) {
            return answer;
        }
        std::this_thread::sleep_for(kAdmissionRetryDelay);
    }
}

} // namespace

int serve_join(MemberConnection &connection, const Config &config) {
    (void)clear_libpq_environment();
    const auto text = connection.receive(kJoinRequestTimeout, kMaxJoinRequestBytes);
    const auto request = text ? read_join_request(*text) : text.error();
    const auto answer = request ? answer_join(connection, *request, config.source_path) : request.error();
    const Status sent = connection.send(answer ? *answer : join_message(answer.error()));
    if (!answer || !sent) {
        fmt::print(stderr, "a join from {} has failed: {}\n", connection.remote_address().text(),
                   (answer ? sent.error() : answer.error()).message);
    }
    return answer && sent ? 0 : 1;
}

} // namespace pgbalancer
