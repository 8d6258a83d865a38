// upgrade_command.cpp: `pgbalancer upgrade`, which asks the running supervisor to replace its program (main/upgrade.h),
// and the check that the next program then runs for that supervisor.
#include "cli/commands.h"
#include "common/version.h"
#include "failover/commit_holders.h"
#include "main/address/virtual_address.h"
#include "main/requests/control_socket.h"
#include "main/service.h"
#include "main/upgrade.h"

#include <cstdio>
#include <poll.h>

namespace pgbalancer {

namespace {

constexpr int kUpgradePollMs = 20;

// Uses a new connection for each request, because the supervisor's exec() ends the old one. The listening socket stays.
Result<AnswerBody> ask_about_upgrade(const Config &config, const RequestBody &request) {
    constexpr int kAttempts = 3; // a failed upgrade executes two programs
    for (int attempt = 1;; attempt++) {
        auto connected = connect_control_socket(config.work_dir);
        if (!connected) {
            return connected.error();
        }
        ControlChannel channel(std::move(*connected));
        const auto message = send_and_receive(channel, request);
        if (const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt) {
            return *answer;
        }
        if (attempt == kAttempts || request.kind != RequestKind::show_upgrade) {
            return message ? Error{"could not understand pgbalancer's answer"} : message.error();
        }
    }
}

// Polls for the outcome, and prints what the upgrade first waits for.
int follow_upgrade(const Config &config, Result<AnswerBody> answer) {
    RequestBody show{};
    show.kind = RequestKind::show_upgrade;
    bool has_named_obstacle = false;
    while (answer && answer->code == AnswerCode::begun) {
        if (message_in(*answer).starts_with(kUpgradeWaits) && !std::exchange(has_named_obstacle, true)) {
            fmt::print(stderr, "{}\n", message_in(*answer));
        }
        poll(nullptr, 0, kUpgradePollMs);
        answer = ask_about_upgrade(config, show);
    }
    if (!answer || answer->code == AnswerCode::unknown) {
        return report_error({"pgbalancer has exited during the upgrade; see its log"});
    }
    if (answer->code != AnswerCode::done) {
        return report_error({message_in(*answer)});
    }
    fmt::print("{}\n", message_in(*answer));
    return 0;
}

// A default whose change a running service would feel. The package upgrades without a person, so a person must choose.
struct ChangedDefault {
    uint32_t edition; // the first kDefaultsEdition with the new default
    const char *parameter;
    bool (*matters)(const Config &config);
    const char *choice;
};

constexpr ChangedDefault kChangedDefaults[] = {
    {1, "synchronous_mode",
     [](const Config &config) { return wanted_synchronous_mode(config) != SynchronousMode::off; },
     "write \"synchronous_mode = auto\" to let commits wait for a standby, so that no failover loses one, or "
     "\"synchronous_mode = off\" to go on as before"},
};

Status check_changed_defaults(const ConfigLoad &load, const Inheritance &inheritance) {
    for (const ChangedDefault &changed : kChangedDefaults) {
        if (inheritance.former_edition < changed.edition && load.sources.of(changed.parameter).place.empty() &&
            changed.matters(*load.config)) {
            return make_error("the default of {} has changed: {}; then run \"pgbalancer upgrade\"", changed.parameter,
                              changed.choice);
        }
    }
    return Ok{};
}

} // namespace

int run_upgrade(const CommandLine &line) {
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitFailed;
    }
    RequestBody request{};
    request.kind = RequestKind::show_upgrade;
    request.node = -1;
    const auto last = ask_about_upgrade(*config, request);
    if (!last && is_running(*config)) {
        return report_error(make_error("{}; a restart is needed if work_dir has changed, or if the running program is "
                                       "from before \"pgbalancer upgrade\"",
                                       last.error().message));
    }
    if (!last) {
        return report_error(make_error("not running: {}", last.error().message), kExitNotRunning);
    }
    if (last->code == AnswerCode::invalid || last->code == AnswerCode::unavailable) {
        return report_error({"the running program is from before \"pgbalancer upgrade\", and needs a restart"});
    }
    request.kind = line.renew ? RequestKind::renew : RequestKind::upgrade;
    request.force = line.force;
    request.asks_first = line.only_check;
    request.seconds = static_cast<uint32_t>(line.stop_timeout.count());
    return follow_upgrade(*config, ask_about_upgrade(*config, request));
}

Status apply_inheritance(Config &config, const Inheritance &inheritance) {
    for (const auto &[name, value] : inheritance.fixed) {
        if (parameter_value(config, name).value_or("") != value) {
            return make_error("a change of {} needs a restart", name);
        }
    }
    load_private_keys(config);
    config.ssl_passphrase = inheritance.ssl_passphrase;
    return config.ssl_passphrase.empty() ? read_ssl_passphrase(config) : Ok{};
}

// Prints one line for each reason to refuse. The supervisor reports the first.
int run_check_upgrade(const CommandLine &line) {
    Inheritance inheritance;
    if (!succeeded(read_inheritance(inheritance))) {
        return kExitFailed;
    }
    ConfigLoad load = load_configuration(line);
    std::optional<Config> &config = load.config;
    if (!config || !succeeded(check_changed_defaults(load, inheritance)) ||
        !succeeded(apply_inheritance(*config, inheritance)) || !succeeded(raise_descriptor_limit(*config)) ||
        !succeeded(check_virtual_address(*config))) {
        return kExitFailed;
    }
    const std::vector<std::string> errors = check_named_files(*config).errors;
    for (const std::string &error : errors) {
        fmt::print(stderr, "{}\n", error);
    }
    if (errors.empty()) {
        fmt::print("{}{}\n", kReadyForUpgrade, version_with_commit());
    }
    return errors.empty() ? 0 : kExitFailed;
}

} // namespace pgbalancer
