#include "cli/machine_removal.h"

#include "bctl/session.h"
#include "cli/commands.h"
#include "cli/setup/config_files.h"
#include "cli/site/join_policy.h"
#include "cli/site/site_survey.h"
#include "common/files.h"
#include "common/network.h"
#include "common/peer_messages.h"
#include "common/text.h"
#include "failover/commands.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

constexpr uint32_t kRemovalDrainSeconds = 10;         // for the transactions on the node
constexpr std::chrono::seconds kRemovalAgreeTime{30}; // for an election, and for the change of the voters
constexpr size_t kMembersForFailover = 3;

std::string short_host_of(const PeerConfig &peer) {
    return PeerAddress::from_text(peer.hostname) ? peer.hostname : peer.hostname.substr(0, peer.hostname.find('.'));
}

std::string name_of_member(const Config &config, const PeerConfig &peer) {
    const BackendConfig *node = node_of_member(config, peer.id);
    return node != nullptr ? node->application_name : short_host_of(peer);
}

// The site does not store the host name of a machine that has no server and is listed by its address.
std::vector<int> members_at_host(const Config &config, const std::string &name) {
    const std::string own = local_host_name();
    if (equals_ignoring_case(name, own) || equals_ignoring_case(name, own.substr(0, own.find('.')))) {
        return {config.pgbalancer_node_id};
    }
    const std::vector<PeerAddress> addresses = resolve_host(name).addresses;
    std::vector<int> members;
    for (const PeerConfig &peer : config.peers) {
        if (const auto address = PeerAddress::from_text(peer.hostname);
            address && std::ranges::count(addresses, *address) > 0) {
            members.push_back(peer.id);
        }
    }
    return members;
}

class MachineRemoval {
  public:
    MachineRemoval(const ConfigLoad &load, const PeerConfig &peer, const LinePrinter &print)
        : config_(*load.config), load_(load), peer_(peer), node_(node_of_member(config_, peer.id)),
          name_(name_of_member(config_, peer)), print_(print), api_(local_api_settings(config_)) {}

    // Refuses what cannot be done, and changes nothing.
    Status check();
    void print_plan() const;
    Status run();

  private:
    Status find_parameters();
    Status check_majority(const std::vector<ListedMachine> &machines) const;
    Status check_primary(const std::vector<ListedMachine> &machines) const;
    Status ask_to_leave();
    Status remove_vote();
    void print_outcome() const;
    bool is_listed_with(const std::vector<ListedMachine> &machines, bool ListedMachine::*property) const {
        const ListedMachine *listed = listed_with_number(machines, peer_.id);
        return listed != nullptr && listed->*property;
    }
    std::string unset_lines() const { return fmt::format("{}\n", fmt::join(parameters_, "\n")); }

    const Config &config_;
    const ConfigLoad &load_;
    const PeerConfig &peer_;
    const BackendConfig *node_; // null if the machine has no server
    std::string name_;
    const LinePrinter &print_;
    bctl::ApiClient api_;
    std::vector<std::string> parameters_; // the overrides that belong to the machine
    bool is_reachable_ = false;
};

Status MachineRemoval::check() {
    if (Status found = find_parameters(); !found) {
        return found;
    }
    const auto machines = survey_machines(api_, config_);
    if (!machines) {
        return make_error("{}; see \"bctl watchdog\"", machines.error().message);
    }
    if (Status spared = check_primary(*machines); !spared) {
        return spared;
    }
    if (Status kept = check_majority(*machines); !kept) {
        return kept;
    }
    auto connection = MemberConnection::connect_as_member(config_, peer_.id);
    is_reachable_ = connection && connection->send(PeerMessageWriter(kPingRequestKind).take());
    if (!is_reachable_ && is_listed_with(*machines, &ListedMachine::is_alive)) {
        return make_error("{} is running, but cannot be asked to stop: {}. Run \"systemctl disable --now pgbalancer\" "
                          "there, and try again",
                          name_, connection ? "the connection was closed" : connection.error().message);
    }
    return Ok{};
}

// A parameter belongs to the machine if a configuration without the member and its node does not have it.
Status MachineRemoval::find_parameters() {
    Config rest = config_;
    std::erase_if(rest.peers, [this](const PeerConfig &peer) { return peer.id == peer_.id; });
    std::erase_if(rest.backends, [this](const BackendConfig &node) { return node.member == peer_.id; });
    for (const auto &[name, source] : load_.sources.by_name) {
        if (source.place.empty() || !parameter_value(config_, name) || parameter_value(rest, name)) {
            continue;
        }
        if (source.layer != Layer::override) {
            return make_error("{} is set in {}, which this command does not edit. For a group that was set up by hand, "
                              "see \"Remove a member\" in WATCHDOG.md",
                              name, source.place);
        }
        parameters_.push_back(name);
    }
    const std::string overrides = merge_overrides(load_.layers.text_of(Layer::override), unset_lines());
    const ConfigLoad next = load_config_file(config_.source_path, &overrides);
    if (!next.config) {
        return make_error("without {}, the configuration would be invalid: {}", name_, errors_in(next));
    }
    if (std::ranges::count(next.config->peers, peer_.id, &PeerConfig::id) > 0) {
        return make_error("hostname{} is also set in \"{}\"; delete it there on every machine", peer_.id,
                          config_.source_path);
    }
    return Ok{};
}

// The removal of a member that does not run never costs the majority.
Status MachineRemoval::check_majority(const std::vector<ListedMachine> &machines) const {
    std::vector<std::string> missing;
    for (const ListedMachine &machine : machines) {
        if (machine.is_member && machine.number != peer_.id && !(machine.is_alive && machine.votes)) {
            missing.push_back(machine.name);
        }
    }
    const size_t remaining = config_.peers.size() - 1;
    if (is_listed_with(machines, &ListedMachine::is_alive) && remaining - missing.size() <= remaining / 2) {
        return make_error("without {}, only {} of {} members would run, which is no majority. First start or remove {}",
                          name_, remaining - missing.size(), remaining, fmt::join(missing, " and "));
    }
    return Ok{};
}

Status MachineRemoval::check_primary(const std::vector<ListedMachine> &machines) const {
    if (node_ == nullptr) {
        return Ok{};
    }
    const auto primary = std::ranges::find_if(machines, &ListedMachine::is_primary);
    if (primary == machines.end() || !primary->server_answers) {
        return make_error("the site has no working primary, so the server on {} may still be needed; see \"bctl why\"",
                          name_);
    }
    if (NodeNumber{primary->number} == node_->id) {
        return make_error("{} has the primary. Run \"bctl switchover\" first", name_);
    }
    return Ok{};
}

void MachineRemoval::print_plan() const {
    print_(fmt::format("To remove {} (member {}), pgbalancer will:", name_, peer_.id));
    if (node_ != nullptr) {
        print_(fmt::format("  detach node {}, and drop its replication slots", to_integer(node_->id)));
    }
    if (is_reachable_) {
        print_(fmt::format("  stop pgbalancer{} on {}, which ends the connections of its clients",
                           node_ != nullptr ? " and the standby" : "", name_));
    }
    print_(fmt::format("  remove member {} from the watchdog", peer_.id));
    print_(fmt::format("  unset {} on all members", fmt::join(parameters_, ", ")));
    print_(is_reachable_ ? "No data is deleted."
                         : fmt::format("No data is deleted. {} does not answer, so nothing is stopped there.", name_));
    if (const size_t remaining = config_.peers.size() - 1; remaining < kMembersForFailover) {
        print_(fmt::format("warning: {}. Until the site has three members again, the loss of one machine stops it",
                           remaining == 1 ? "only one member remains" : "only two members remain"));
    }
    if (node_ != nullptr && config_.backends.size() == 2) {
        print_("warning: no standby remains");
    }
}

Status MachineRemoval::run() {
    // Nothing promotes a detached node, and the request fails if the node has become the primary meanwhile.
    if (node_ != nullptr) {
        RequestBody detach{};
        detach.kind = RequestKind::detach;
        detach.node = to_integer(node_->id);
        detach.seconds = kRemovalDrainSeconds;
        detach.wait_until_detached = true;
        if (const Status detached = request_of_site(config_, detach); !detached) {
            return make_error("could not detach node {}: {}", detach.node, detached.error().message);
        }
    }
    if (Status left = is_reachable_ ? ask_to_leave() : Ok{}; !left) {
        return left;
    }
    if (Status removed = remove_vote(); !removed) {
        return removed;
    }
    const std::string event = fmt::format("{} is removed from the site as member {}", name_, peer_.id);
    if (const Status unset = change_site_overrides(load_, unset_lines(), event); !unset) {
        return make_error("could not change the parameters: {}", unset.error().message);
    }
    print_outcome();
    return Ok{};
}

Status MachineRemoval::ask_to_leave() {
    auto connection = MemberConnection::connect_as_member(config_, peer_.id);
    const auto print_its_line = [this](std::string_view line) { print_(fmt::format("{}: {}", name_, line)); };
    const auto exit_code = connection
                               ? ask_member(*connection, PeerMessageWriter(kLeaveRequestKind).take(), print_its_line)
                               : connection.error();
    if (!exit_code) {
        return exit_code.error();
    }
    return *exit_code == 0 ? Status(Ok{}) : make_error("{} could not stop everything", name_);
}

// The request fails while the members elect a new leader, or have not noticed the stop. A new leader does not know of
// an earlier request, so the request is repeated until the vote is gone.
Status MachineRemoval::remove_vote() {
    RequestBody removal{};
    removal.kind = RequestKind::remove_peer;
    removal.node = peer_.id;
    return keep_trying(kRemovalAgreeTime, [&]() -> Status {
        const Status accepted = request_of_site(config_, removal);
        const auto machines = survey_machines(api_, config_);
        if (accepted && machines && !is_listed_with(*machines, &ListedMachine::votes)) {
            return Ok{};
        }
        return make_error("could not remove member {} from the watchdog: {}", peer_.id,
                          accepted ? "the members have not agreed in time" : accepted.error().message);
    });
}

void MachineRemoval::print_outcome() const {
    print_(fmt::format("{} is removed.", name_));
    if (!is_reachable_) {
        print_(fmt::format("If {} starts again, it takes no writes, but its own clients can read old data. Run "
                           "\"systemctl disable --now pgbalancer\" there.",
                           name_));
    }
    print_(fmt::format("{} still has {}wd_authkey and the passwords of the site. To change them, see \"Removing a "
                       "machine\" in CLUSTER.md.",
                       name_, node_ != nullptr ? "its copy of the data, " : ""));
}

Status stop_own_standby(const Config &config, const BackendConfig &node, const LinePrinter &print) {
    ServerRequest request{.action = ServerAction::halt};
    for (const auto &[name, value] : command_environment(config, {.node = &node})) {
        request.values.emplace(name, value); // the service drops what is no part of a request
    }
    const auto exit_code = send_server_request(request, {.on_line = print});
    if (!exit_code || *exit_code != 0) {
        return make_error("could not stop the standby{}", exit_code ? "" : ": " + exit_code.error().message);
    }
    print("the standby has stopped");
    return Ok{};
}

} // namespace

Result<int> find_member_by_name(const Config &config, std::string_view name) {
    if (!config.use_watchdog) {
        return Error{"this machine is not part of a site"};
    }
    std::vector<int> found;
    std::vector<std::string> known;
    for (const PeerConfig &peer : config.peers) {
        const std::string own = name_of_member(config, peer);
        known.push_back(fmt::format("{} ({})", own, peer.id));
        if (parse_number<int>(name) == peer.id || equals_ignoring_case(name, own) ||
            equals_ignoring_case(name, peer.hostname) || equals_ignoring_case(name, short_host_of(peer))) {
            found.push_back(peer.id);
        }
    }
    if (found.empty()) {
        found = members_at_host(config, std::string(name));
    }
    if (found.size() != 1) {
        return make_error("the site has {} \"{}\"; its machines are {}",
                          found.empty() ? "no machine" : "several machines named", printable(name),
                          fmt::join(known, ", "));
    }
    return found[0];
}

Status remove_machine(const std::string &config_file, int member, bool only_plan, const LinePrinter &print) {
    const ConfigLoad load = load_config_file(config_file);
    if (!load.config) {
        return Error{"the configuration has errors; see \"pgbalancer check\""};
    }
    const auto peer = std::ranges::find(load.config->peers, member, &PeerConfig::id);
    if (peer == load.config->peers.end() || member == load.config->pgbalancer_node_id) {
        return make_error("the site has no other member {}", member);
    }
    MachineRemoval removal(load, *peer, print);
    if (const Status checked = removal.check(); !checked) {
        return make_error("{}. Nothing was changed", checked.error().message);
    }
    if (only_plan) {
        removal.print_plan();
        return Ok{};
    }
    const Status done = removal.run();
    return done ? done : make_error("{}. To finish the removal, run the command again", done.error().message);
}

Status leave_site(const Config &config, const LinePrinter &print) {
    const std::string marker = removed_marker_path(config.work_dir);
    const Status marked =
        replace_edited_file(marker, "\"pgbalancer remove\" has removed this machine from its site.\n");
    if (!marked) {
        return make_error("could not write \"{}\": {}", marker, marked.error().message);
    }
    if (const auto tokens = list_join_tokens(config.work_dir)) {
        for (const JoinToken &token : *tokens) {
            (void)revoke_join_token(config.work_dir, token.id); // it may have expired meanwhile
        }
    }
    // pgbalancer stops first, so that it does not start the server again.
    CommandLine stop;
    stop.command = Command::stop;
    stop.config_file = config.source_path;
    stop.stop_mode = ShutDownMode::fast;
    if (run_stop(stop) != 0) {
        return Error{"could not stop pgbalancer"};
    }
    print("pgbalancer has stopped");
    const BackendConfig *node = node_of_member(config, config.pgbalancer_node_id);
    return node != nullptr ? stop_own_standby(config, *node, print) : Ok{};
}

} // namespace pgbalancer
