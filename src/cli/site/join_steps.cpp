#include "cli/site/join_steps.h"

#include "bctl/session.h"
#include "cli/services/member_request.h"
#include "cli/setup/config_files.h"
#include "cli/site/joining_server.h"
#include "cli/site/site_survey.h"
#include "common/clock.h"
#include "common/files.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "failover/node_slots.h"
#include "watchdog/watchdog.h"

#include <algorithm>
#include <filesystem>

namespace pgbalancer {

namespace {

constexpr std::chrono::seconds kJoinStepTime{90};
constexpr std::chrono::seconds kSettlingTime{20};
constexpr std::chrono::hours kLongestCopy{24 * 365};

Result<Config> config_or_errors(ConfigLoad load) {
    return load.config ? Result<Config>(std::move(*load.config))
                       : make_error("the site's configuration does not work here: {}", errors_in(load));
}

// ---- Files ----

// The service's account does this, so the site cannot make root write to a directory of its choice.
Status install_state_files(const SiteAdmission &admission, const std::string &work_dir, const ServiceOwner &owner) {
    const ScopedAccount account(owner.user, owner.group);
    const std::filesystem::path directory = work_dir;
    const std::filesystem::path aside = directory / fmt::format("before-join-{}", wall_now_us() / 1'000'000);
    std::error_code error;
    std::vector<std::filesystem::path> leftovers;
    for (const auto &entry : std::filesystem::directory_iterator(directory, error)) {
        const std::string name = entry.path().filename();
        if (!name.starts_with("before-join-") && !name.starts_with('.') && name != "lost+found") {
            leftovers.push_back(entry.path());
        }
    }
    for (size_t i = 0; i < leftovers.size() && !error; i++) {
        std::filesystem::create_directory(aside, error);
        std::filesystem::rename(leftovers[i], aside / leftovers[i].filename(), error);
    }
    if (error) {
        return make_error("{} cannot use the site's work_dir \"{}\": {}", owner.name, work_dir, error.message());
    }
    std::vector<std::pair<std::string, std::string_view>> files{{overrides_path(work_dir), admission.overrides},
                                                                {joined_marker_path(work_dir), ""}};
    for (const SiteFile &file : admission.state_files) {
        files.emplace_back(directory / file.name, file.text);
    }
    for (const auto &[path, text] : files) {
        if (const Status written = replace_edited_file(path, text); !written) {
            return make_error("could not write \"{}\": {}", path, written.error().message);
        }
    }
    return Ok{};
}

// ---- The standby ----

class StandbyBuilder {
  public:
    StandbyBuilder(const Config &config, const JoinRecord &record)
        : config_(config), record_(record), session_(local_api_settings(config), bctl::Format::plain) {}

    Status await_vote() {
        return await_own([](const ListedMachine &own) { return own.votes; }, "pgbalancer does not vote");
    }

    // A server that has data is recovered only if it cannot catch up, and the user agrees.
    Status build(bool yes) {
        if (Status copied = copy(false); !copied) {
            return copied;
        }
        const JoinPlan &plan = record_.plan;
        const bool is_adopted = plan.server == ServerPlan::adopt;
        if (is_adopted) {
            (void)start_standby(plan); // an interrupted recovery leaves it stopped
        }
        bool is_stranded = false;
        Status done = await_stream([&] { return is_stranded = is_adopted && lacks_removed_wal(); });
        if (!is_stranded) {
            return done;
        }
        fmt::print("The standby cannot catch up, because the primary has removed WAL that it needs. A new copy must "
                   "replace the data in {}.\n",
                   plan.data_directory);
        done = ask_for_consent(yes, "replace the standby's data");
        done = done ? copy(true) : done;
        return done ? await_stream([] { return false; }) : done;
    }

  private:
    Status copy(bool replaces_data) {
        const auto begun = keep_trying(kJoinStepTime, [&] { return begin_copy(replaces_data); });
        if (!begun) {
            return begun.error();
        }
        if (!begun->is_null()) {
            // The leader does not wait for a member that has only just joined, so this one may learn of the copy late.
            const std::string path = "operations/" + begun->member("operation_id").dump();
            (void)keep_trying(kJoinStepTime, [&] { return session_.api().get(path); });
            bctl::CommandLine line;
            line.wait = kLongestCopy;
            if (const auto ended = bctl::await_operation(session_, line, *begun); !ended) {
                return make_error("the copy has failed: {}", ended.error().message);
            }
        }
        return Ok{};
    }

    Result<BlockingConnection> open_primary() {
        const auto machines = survey_machines(session_.api(), config_);
        const auto primary = machines ? find_site_primary(config_, *machines) : machines.error();
        return primary ? open_site_server(config_, **primary) : primary.error();
    }

    // Returns false if that is not known.
    bool lacks_removed_wal() {
        const std::string position = position_needed_from_primary(record_.plan);
        const auto link = position.empty() ? Error{} : open_primary();
        const auto removed = link ? link->query("SELECT FROM pg_ls_waldir() WHERE length(name) = 24 "
                                                "HAVING min(right(name, 16)) > right(pg_walfile_name($1), 16)",
                                                {position})
                                  : link.error();
        return removed && !removed->empty();
    }

    template <class Test> Status await_stream(Test gives_up) {
        return await_own([&](const ListedMachine &own) { return own.streams || own.is_primary || gives_up(); },
                         fmt::format("the server does not stream from the primary; \"bctl nodes\" and the server's log "
                                     "say why. \"bctl nodes recover {}\" replaces the server's data",
                                     record_.admission.number));
    }

    template <class Test> Status await_own(Test is_ready, const std::string &problem) {
        return keep_trying(kJoinStepTime, [&]() -> Status {
            const auto machines = survey_machines(session_.api(), config_);
            if (!machines) {
                return machines.error();
            }
            const ListedMachine *own = listed_with_number(*machines, record_.admission.number);
            return own != nullptr && is_ready(*own) ? Status(Ok{}) : Error{problem};
        });
    }

    // Returns the running operation, or null.
    Result<Json> running_operation() {
        const auto listed = session_.api().get("operations");
        if (!listed) {
            return Error{listed.error().message};
        }
        for (const Json &operation : listed->member("operations").elements()) {
            if (operation.member("status").string() == "running") {
                return operation;
            }
        }
        return Json();
    }

    // Waits while an operation concerns another node. Returns the recovery of this machine's node, or null.
    Result<Json> await_turn() {
        bctl::PollTimer timer(kLongestCopy);
        for (int64_t announced = 0;; (void)timer.sleep()) {
            auto running = running_operation();
            if (!running || running->is_null() ||
                (running->member("node_id").integer() == record_.admission.number &&
                 running->member("type").string() == "recovery")) {
                return running;
            }
            const int64_t id = running->member("operation_id").integer().value_or(0);
            if (std::exchange(announced, id) != id) {
                fmt::print("Waiting for the {} of node {} to end; the site runs one operation at a time.\n",
                           running->member("type").string().value_or("operation"), running->member("node_id").dump());
            }
        }
    }

    // The primary's member must have admitted this machine in pg_hba.conf, and the node's slot must keep the WAL.
    Status check_primary() {
        const auto link = open_primary();
        const std::string slot = fmt::format("{}{}", kNodeSlotPrefix, record_.admission.number);
        const auto waits = link ? link->query("SELECT WHERE current_setting('max_slot_wal_keep_size') <> '-1' AND "
                                              "NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)",
                                              {slot})
                                : link.error();
        if (!waits) {
            return waits.error();
        }
        return waits->empty() || !keeps_node_slots(config_) ? Status(Ok{})
                                                            : make_error("the primary has no slot \"{}\"", slot);
    }

    // Returns the recovery, or null if the server keeps its data.
    Result<Json> begin_copy(bool replaces_data) {
        auto running = await_turn();
        if (!running || !running->is_null() || (!replaces_data && has_server_data(record_.plan.data_directory))) {
            return running;
        }
        if (const Status ready = check_primary(); !ready) {
            return ready.error();
        }
        // A standby that refuses the health check's login may still count as receiving WAL.
        const auto begun =
            session_.api().change("POST", fmt::format("nodes/{}/recovery?keep_commits=false", record_.admission.number),
                                  Json::object({{"force", replaces_data}}));
        return begun ? Result<Json>(*begun) : Error{begun.error().message};
    }

    const Config &config_;
    const JoinRecord &record_;
    bctl::Session session_;
};

// A standby usually archives nothing, so a command that cannot work here would fail only after a failover.
void warn_of_archiving(const Config &config, int number) {
    const BackendConfig *node = node_of_member(config, number);
    const auto link = node != nullptr ? open_site_server(config, *node) : Error{};
    const auto rows = link ? link->query("SELECT WHERE current_setting('archive_mode') <> 'off'") : link.error();
    if (rows && !rows->empty()) {
        fmt::print(stderr, "warning: the primary's settings for archiving were copied; make sure that archive_command "
                           "works on this machine too, or archiving fails after a failover\n");
    }
}

} // namespace

Status install_site_files(const JoinRecord &record, const std::string &config_file) {
    const SiteAdmission &admission = record.admission;
    const auto config = config_or_errors(load_config_layers({{{Layer::file, admission.configuration},
                                                              {Layer::override, admission.overrides},
                                                              {Layer::machine, std::to_string(admission.number)}}},
                                                            config_file));
    const auto usual = parse_existing_config(config_file, "");
    const auto owner = !config ? config.error() : usual ? find_service_owner(usual->config.work_dir) : usual.error();
    const auto stopped = owner ? program_output({"systemctl", "stop", "pgbalancer.service"}) : owner.error();
    if (!stopped) {
        return stopped.error();
    }
    Status done = create_service_directory(usual->config.work_dir, *owner);
    done = done ? install_state_files(admission, config->work_dir, *owner) : done;
    for (const SiteFile &file : admission.files) {
        const std::string path = std::filesystem::path(config_file).replace_filename(file.name);
        done = done ? write_for_service(path, file.text, *owner, FileAccess::read) : done;
    }
    done = done ? write_member_number(config_file, admission.number) : done;
    done = done && record.plan.server == ServerPlan::copy ? prepare_empty_cluster(record) : done;
    done = done && record.plan.server == ServerPlan::adopt ? adopt_standby(record) : done;
    return done ? write_for_service(config_file, admission.configuration, *owner, FileAccess::read) : done;
}

Status complete_join(const JoinRecord &record, const std::string &config_file, bool yes) {
    const auto config = config_or_errors(load_config_file(config_file));
    if (Status started = config ? prepare_machine() : config.error(); !started) {
        return started;
    }
    StandbyBuilder builder(*config, record);
    if (Status votes = builder.await_vote(); !votes) {
        return votes;
    }
    fmt::print("{} is member {} of the site.\n", local_host_name(), record.admission.number);
    Status built = record.plan.server == ServerPlan::none ? Ok{} : builder.build(yes);
    if (built && record.plan.server == ServerPlan::copy) {
        warn_of_archiving(*config, record.admission.number);
    }
    return built;
}

Result<std::string> site_summary(const std::string &config_file) {
    bctl::PollTimer timer(kSettlingTime);
    for (;;) {
        const auto config = config_or_errors(load_config_file(config_file)); // another machine may join meanwhile
        if (!config) {
            return config.error();
        }
        bctl::ApiClient api(local_api_settings(*config));
        const auto machines = survey_machines(api, *config);
        const auto forecast = api.get("failover/forecast");
        const std::string obstacle(forecast ? forecast->member("obstacle").string().value_or("")
                                            : forecast.error().message);
        const SiteProtection protection =
            machines
                ? judge_site(*machines,
                             config->synchronous_mode == SynchronousMode::off ? "synchronous_mode is off" : obstacle)
                : SiteProtection{};
        if (protection.is_final || !timer.sleep()) {
            return machines ? Result<std::string>(protection.text) : machines.error();
        }
    }
}

} // namespace pgbalancer
