// Converts pgpool-II's watchdog settings: the members and their virtual IP address.
#include "cli/migration/pgpool.h"

#include "common/number_text.h"
#include "common/own_machine.h"
#include "common/words.h"

#include <algorithm>
#include <optional>

namespace pgbalancer::pgpool_parameters {

namespace {

struct Member {
    std::string host;
    std::string wd_port;
    std::string port;
};

// Reads the hostnameN list of pgpool-II 4.2 and later, which is the same on all machines.
std::vector<Member> listed_members(const ForeignSettings &in) {
    std::vector<Member> members;
    for (const int number : in.numbers("hostname")) {
        const std::string digits = std::to_string(number);
        members.resize(std::max(members.size(), static_cast<size_t>(number) + 1));
        members[static_cast<size_t>(number)] = {.host = in.value("hostname" + digits),
                                                .wd_port = in.value("wd_port" + digits, "9000"),
                                                .port = in.value("pgpool_port" + digits, "9999")};
    }
    return members;
}

// Reads the members as written before pgpool-II 4.2, when each machine numbered the others itself. Sorting by host name
// gives each member the same number on all machines.
std::vector<Member> own_and_others(const ForeignSettings &in) {
    std::vector<Member> members{
        {.host = in.value("wd_hostname"), .wd_port = in.value("wd_port", "9000"), .port = in.value("port", "9999")}};
    for (const int number : in.numbers("other_pgpool_hostname")) {
        const std::string digits = std::to_string(number);
        members.push_back({.host = in.value("other_pgpool_hostname" + digits),
                           .wd_port = in.value("other_wd_port" + digits, "9000"),
                           .port = in.value("other_pgpool_port" + digits, "9999")});
    }
    std::ranges::sort(members, {}, &Member::host);
    return members;
}

std::optional<int> number_of(const std::vector<Member> &members, auto is_own) {
    const auto found = std::ranges::find_if(members, is_own);
    return found == members.end() ? std::nullopt : std::optional(static_cast<int>(found - members.begin()));
}

// Finds this machine's member number. Sets pgbalancer_node_id unless an address reveals it. Returns false if unknown.
bool tell_own_number(Translation &translation, const std::vector<Member> &members) {
    const auto recognised = number_of(members, [](const Member &member) {
        return !member.host.empty() && (is_own_address(member.host) || is_own_name(member.host));
    });
    if (recognised) {
        translation.own_number = *recognised;
        return true;
    }
    const auto file = read_beside(translation.absolute("pgpool_node_id"));
    const std::string own_host = translation.in.value("wd_hostname");
    auto number = file ? parse_number<int>(trimmed(file->view().substr(0, file->view().find('\n')))) : std::nullopt;
    if (!number && !own_host.empty()) {
        number = number_of(members, [&own_host](const Member &member) { return member.host == own_host; });
    }
    if (number) {
        translation.out.set("pgbalancer_node_id", std::to_string(*number),
                            "the number of this machine; each pgbalancer needs a different number",
                            translation.in.find("use_watchdog"));
    }
    return number.has_value();
}

// Returns the device in a command such as "... ip addr add $_IP_$/24 dev eth0 ...", or an empty string.
std::string device_in(std::string_view command) {
    constexpr std::string_view kBefore = " dev ";
    const size_t at = command.find(kBefore);
    std::string_view rest = at == std::string_view::npos ? "" : command.substr(at + kBefore.size());
    return std::string(take_until(rest, ' '));
}

void virtual_address(Translation &translation) {
    const ForeignSetting *address = translation.in.find("delegate_ip");
    if (address == nullptr || address->value.empty()) {
        return;
    }
    translation.out.copy(*address);
    if (const ForeignSetting *command = translation.in.find("if_up_cmd")) {
        if (const std::string device = device_in(command->value); !device.empty()) {
            translation.out.set("delegate_device", device,
                                "taken from if_up_cmd; pgbalancer adds the virtual IP address to this interface itself",
                                command);
        }
    }
}

void shared_secret(Translation &translation) {
    constexpr size_t kLeastBytes = 16;
    const ForeignSetting *key = translation.in.find("wd_authkey");
    if (key != nullptr && key->value.size() >= kLeastBytes) {
        translation.out.copy(*key);
        return;
    }
    translation.out.set("wd_authkey", translation.request.fresh_secret,
                        "newly generated; the key must be the same on all machines", key);
    translation.out.remark(RemarkKind::to_do, "wd_authkey",
                           "copy this setting, or the whole file, to the other pgbalancers; see WATCHDOG.md");
}

} // namespace

void watchdog(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *use = in.find("use_watchdog");
    if (use == nullptr || !use->is_on()) {
        return;
    }
    const bool listed = !in.numbers("hostname").empty();
    const std::vector<Member> members = listed ? listed_members(in) : own_and_others(in);
    if (!tell_own_number(translation, members)) {
        translation.out.refuse(*use, "could not determine which hostnameN is this machine: write the number into \"" +
                                         translation.absolute("pgpool_node_id") + "\"");
        return;
    }
    translation.out.copy(*use);
    for (size_t i = 0; i < members.size(); i++) {
        const std::string digits = std::to_string(i);
        if (members[i].host.empty()) {
            continue;
        }
        const auto add = [&](const std::string &name, const std::string &value) {
            translation.out.copy({.name = name + digits, .value = value, .place = use->place});
        };
        add("hostname", members[i].host);
        add("wd_port", members[i].wd_port);
        add("pgbalancer_port", members[i].port);
    }
    shared_secret(translation);
    virtual_address(translation);
    for (const char *name : {"wd_priority", "wd_escalation_command", "wd_de_escalation_command", "trusted_servers",
                             "failover_require_consensus", "enable_consensus_with_half_votes"}) {
        if (const ForeignSetting *setting = in.find(name); setting != nullptr && !setting->value.empty()) {
            translate_plainly(translation, *setting);
        }
    }
}

} // namespace pgbalancer::pgpool_parameters
