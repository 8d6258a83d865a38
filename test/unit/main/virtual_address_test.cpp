// The virtual address on a machine of its own: a network namespace with a cable, at whose far end a neighbour listens.
// The tests write to shared memory in place of the watchdog process.
#include "main/address/virtual_address.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/privileges.h"
#include "main/address/network_device.h"
#include "main/address/trusted_servers.h"
#include "main/process/daemon.h"

#include <algorithm>
#include <arpa/inet.h>
#include <cerrno>
#include <cstdlib>
#include <fcntl.h>
#include <fstream>
#include <memory>
#include <net/if_arp.h>
#include <netinet/in.h>
#include <sched.h>
#include <string>
#include <sys/socket.h>
#include <sys/wait.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

constexpr const char *kAddress = "10.99.0.5";
constexpr const char *kAddress6 = "fd99::5";

char program_name[] = "virtual address test, with some room for the title of a process";
char *arguments[] = {program_name, nullptr};

bool shell(const std::string &command) { return system(command.c_str()) == 0; } // NOLINT: its own machine

// False: this account may not make one, or the kernel has none.
bool make_machine() {
    return unshare(CLONE_NEWNET) == 0 &&
           shell("ip link set lo up && ip link add here type veth peer name there && ip link set here up && ip link "
                 "set there up "
                 "&& ip address add 10.99.0.1/24 dev here && ip address add fd99::1/64 dev here nodad 2>/dev/null");
}

bool has(const char *address) { return find_own_address(*PeerAddress::from_text(address)).has_value(); }

// Upper limits for what Instance::until() returns, in milliseconds.
constexpr int kEventually = 59000;
constexpr int kBeforeExpiry = 1400; // an address that is merely not renewed stays for 1.5 s at least

// The kernel reports a lifetime of at most kAddressLifetime, and removes the address while no event loop runs.
// How late its timer fires depends on the machine, and is not tested.
bool expires(const char *address) {
    const auto found = find_own_address(*PeerAddress::from_text(address));
    if (!found || !found->valid_for || *found->valid_for > kAddressLifetime) {
        return false;
    }
    const auto deadline = monotonic_now() + 10s;
    while (has(address) && monotonic_now() < deadline) {
        usleep(10000);
    }
    return !has(address);
}

// An instance whose supervisor does nothing else.
struct Instance {
    explicit Instance(const char *address, std::vector<std::pair<std::string Config::*, std::string>> settings = {}) {
        config.use_watchdog = true;
        config.delegate_ip = address;
        config.work_dir = directory;
        setenv("SAID", (directory + "/said").c_str(), 1);
        for (auto &[member, value] : settings) {
            config.*member = value;
        }
        begin();
    }
    ~Instance() { shell("rm -rf " + directory); }

    // With what is configured now.
    void begin() {
        address_here.emplace(VirtualAddress::Parts{.loop = loop, .shared = *shared, .title = title, .config = config});
        address_here->begin({});
    }
    void lead(std::chrono::microseconds how_long = 1h, std::chrono::microseconds free_in = 0s) {
        watchdog.address_free_us = monotonic_now_us() + free_in.count();
        watchdog.leads_until_us = monotonic_now_us() + how_long.count();
    }
    void follow() { watchdog.leads_until_us = 0; }

    // Lives until that is so; how long it took, or a minute if it never was.
    template <class Condition>
    std::chrono::milliseconds until(Condition condition, std::chrono::seconds patience = 10s) {
        const auto began = monotonic_now();
        while (!condition()) {
            if (monotonic_now() - began > patience || !loop.turn()) {
                return 60s;
            }
            int status = 0;
            if (const pid_t pid = waitpid(-1, &status, WNOHANG); pid > 0) {
                address_here->reap(pid, status);
            }
        }
        return std::chrono::duration_cast<std::chrono::milliseconds>(monotonic_now() - began);
    }
    void live(std::chrono::milliseconds time) {
        const auto end = monotonic_now() + time;
        until([&] { return monotonic_now() >= end; });
    }

    std::string directory = make_directory();
    Config config;
    EventLoop loop;
    Result<SharedState> shared =
        SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1});
    ProcessTitle title{1, arguments};
    WatchdogShm &watchdog = shared->watchdog();
    std::optional<VirtualAddress> address_here;

  private:
    static std::string make_directory() {
        char name[] = "/tmp/virtual-address.XXXXXX";
        return mkdtemp(name) == nullptr ? "/nowhere" : name;
    }
};

// What arrives at the other end of the cable.
class Neighbour {
  public:
    explicit Neighbour(uint16_t protocol) : fd_(socket(AF_PACKET, SOCK_DGRAM | SOCK_NONBLOCK, htons(protocol))) {
        sockaddr_ll there{};
        there.sll_family = AF_PACKET;
        there.sll_protocol = htons(protocol);
        there.sll_ifindex = device_index("there");
        bind(fd_.get(), reinterpret_cast<const sockaddr *>(&there), sizeof there);
    }
    // Packets so far in which these bytes are at that place.
    int heard(size_t place, std::string_view bytes) {
        char packet[2048];
        for (ssize_t n = 0; (n = recv(fd_.get(), packet, sizeof packet, 0)) > 0;) {
            const std::string_view text(packet, static_cast<size_t>(n));
            count_ += text.size() >= place + bytes.size() && text.substr(place, bytes.size()) == bytes ? 1 : 0;
        }
        return count_;
    }

  private:
    UniqueFd fd_;
    int count_ = 0;
};

TEST(the_address_follows_the_mandate) {
    Instance instance(kAddress);
    Neighbour neighbour(ETHERTYPE_ARP);
    instance.live(200ms);
    const bool too_early = has(kAddress) || instance.watchdog.address_here;
    instance.lead(1h, 300ms);
    const auto came = instance.until([] { return has(kAddress); });
    instance.live(3s); // longer than the kernel would keep it
    const bool stays = has(kAddress) && instance.watchdog.address_here;
    const int told = neighbour.heard(14, "\x0A\x63\x00\x05"); // by its sender
    instance.follow();
    const auto went = instance.until([] { return !has(kAddress); });
    instance.live(60ms);
    assert_false(too_early);
    assert_in_range(came.count(), 290, kEventually);
    assert_true(stays);
    assert_int_equal(told, 8); // a request and an answer each time
    assert_in_range(went.count(), 0, kBeforeExpiry);
    assert_false(instance.watchdog.address_here);
}

TEST(the_kernel_removes_an_address_that_is_not_renewed) {
    Instance instance(kAddress);
    instance.lead();
    const auto came = instance.until([] { return has(kAddress); });
    const bool expired = expires(kAddress);
    // Awake again, and the mandate has ended: not for a moment.
    instance.follow();
    bool seen = false;
    const auto end = monotonic_now() + 300ms;
    instance.until([&] {
        seen = seen || has(kAddress);
        return monotonic_now() > end;
    });
    assert_in_range(came.count(), 0, kEventually);
    assert_true(expired);
    assert_false(seen);
}

TEST(the_address_may_be_ipv6) {
    Instance instance(kAddress6);
    Neighbour neighbour(ETHERTYPE_IPV6);
    instance.lead();
    const auto came = instance.until([] { return has(kAddress6); });
    instance.live(2500ms);
    const bool stays = has(kAddress6);
    const int told = neighbour.heard(40, std::string_view("\x88\x00", 2)); // a neighbour advertisement
    // Connections that begin here have the machine's own address.
    const bool no_source = shell("ip -6 route get fd99::9 | grep -q 'src fd99::1 '");
    instance.address_here->stop();
    instance.address_here->drop_now();
    const bool gone = !has(kAddress6);
    assert_in_range(came.count(), 0, kEventually);
    assert_true(stays);
    assert_int_equal(told, 4);
    assert_true(no_source);
    assert_true(gone);
}

// Who is connected to the address, and to the machine's own, with the far end of each.
struct Connection {
    explicit Connection(const char *address) {
        const UniqueFd listener(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
        sockaddr_in here{};
        here.sin_family = AF_INET;
        inet_pton(AF_INET, address, &here.sin_addr);
        socklen_t size = sizeof here;
        auto *const name = reinterpret_cast<sockaddr *>(&here);
        bind(listener.get(), name, size);
        listen(listener.get(), 1);
        getsockname(listener.get(), name, &size);
        sockaddr_in own{};
        own.sin_family = AF_INET;
        inet_pton(AF_INET, "10.99.0.1", &own.sin_addr);
        bind(client.get(), reinterpret_cast<const sockaddr *>(&own), sizeof own);
        connect(client.get(), name, size);
        server.reset(accept(listener.get(), nullptr, nullptr));
    }
    bool is_reset() const {
        char byte = 0;
        return recv(client.get(), &byte, 1, MSG_DONTWAIT) < 0 && errno == ECONNRESET;
    }
    UniqueFd client{socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)};
    UniqueFd server;
};

TEST(connections_are_reset_when_the_address_goes) {
    Instance instance(kAddress);
    instance.lead();
    instance.until([] { return has(kAddress); });
    std::vector<std::unique_ptr<Connection>> clients;
    for (int i = 0; i < 300; i++) { // more than one message has room for
        clients.push_back(std::make_unique<Connection>(kAddress));
    }
    const Connection other("10.99.0.1");
    const bool connected = std::ranges::all_of(clients, [](const auto &client) { return bool(client->server); });
    const bool too_early = clients[0]->is_reset();
    instance.follow();
    instance.until([] { return !has(kAddress); });
    const auto reset = std::ranges::count_if(clients, [](const auto &client) { return client->is_reset(); });
    const bool other_is = other.is_reset();
    assert_true(connected && !too_early);
    assert_int_equal(reset, 300);
    assert_false(other_is);
}

TEST(a_conflicting_machine_is_found) {
    const PeerAddress address = *PeerAddress::from_text("10.99.0.1");
    const int here = device_index("here");
    const int there = device_index("there");
    const UniqueFd neighbour = open_arp(there);
    const HardwareAddress stranger{0x02, 0, 0, 0, 0, 0x17};
    const auto rival_after = [&](const PeerAddress &claimed, const HardwareAddress &by) {
        ConflictProbe rivals;
        rivals.send_probe(address, here, 0);
        send_arp(neighbour, there, {.operation = ARPOP_REPLY, .from = by, .own = claimed, .asked = claimed});
        std::string found;
        for (int i = 0; i < 100 && found.empty(); i++) {
            found = rivals.find(i * 10000);
            usleep(1000);
        }
        return found;
    };
    const std::string found = rival_after(address, stranger);
    const std::string of_another = rival_after(*PeerAddress::from_text("10.99.0.2"), stranger);
    const std::string own = rival_after(address, **hardware_address(there));
    assert_string_equal(found.c_str(), "02:00:00:00:00:17");
    assert_string_equal(of_another.c_str(), "");
    assert_string_equal(own.c_str(), "");
}

// This instance has handed leadership over right after taking the address.
TEST(the_next_leader_is_no_conflict) {
    Instance instance(kAddress);
    const std::string log = instance.directory + "/log";
    const bool logs = log_configure({.destination = LogDestination::file, .file = log});
    instance.lead();
    instance.until([&] { return instance.watchdog.address_here.load(); });
    instance.follow();
    instance.until([&] { return !instance.watchdog.address_here; });
    const int there = device_index("there");
    const PeerAddress address = *PeerAddress::from_text(kAddress);
    send_arp(open_arp(there), there,
             {.operation = ARPOP_REPLY, .from = {2, 0, 0, 0, 0, 7}, .own = address, .asked = address});
    instance.live(200ms);
    const bool accused = shell("grep -q 'another machine' " + log);
    const bool told = shell("grep -q 'was removed' " + log);
    const bool restored = log_configure({});
    assert_true(logs && told && restored);
    assert_false(accused);
}

TEST(a_permanent_address_is_left_alone) {
    shell("ip address add 10.99.0.5/24 dev here");
    Instance instance(kAddress);
    instance.lead();
    instance.live(1s);
    instance.follow();
    instance.live(200ms);
    const bool there = shell("ip address show dev here | grep -q '10.99.0.5/24.*here$'");
    const bool told = instance.watchdog.address_here;
    shell("ip address delete 10.99.0.5/24 dev here");
    instance.lead();
    const auto came = instance.until([] { return has(kAddress); }, 20s);
    instance.address_here->drop_now();
    assert_true(there);
    assert_true(told);
    assert_in_range(came.count(), 0, 10000);
}

TEST(the_address_needs_a_device) {
    Config config;
    config.use_watchdog = true;
    config.delegate_ip = "10.98.0.5";
    const Status elsewhere = check_virtual_address(config);
    config.delegate_device = "here";
    const Status told = check_virtual_address(config);
    config.delegate_device = "nowhere";
    const Status unknown = check_virtual_address(config);
    config.use_watchdog = false;
    const Status unused = check_virtual_address(config);
    assert_false(bool(elsewhere));
    assert_string_equal(elsewhere.error().message.c_str(),
                        "delegate_ip: 10.98.0.5 belongs to no network of this machine: set delegate_device");
    assert_true(bool(told));
    assert_false(bool(unknown));
    assert_string_equal(unknown.error().message.c_str(),
                        "delegate_device: this machine has no network device \"nowhere\"");
    assert_true(bool(unused));
}

TEST(an_instance_without_the_capability_is_unfit) {
    const pid_t pid = fork();
    if (pid == 0) {
        drop_network_capabilities();
        std::optional<Instance> made(std::in_place, kAddress);
        Instance &instance = *made;
        const bool unfit = instance.watchdog.unfit_to_lead;
        instance.lead();
        instance.live(300ms);
        const bool good = unfit && !has(kAddress) && !instance.watchdog.address_here && !may_set_addresses();
        made.reset(); // with its directory
        _exit(good ? 0 : 1);
    }
    int status = -1;
    waitpid(pid, &status, 0);
    assert_int_equal(status, 0);
}

// ---- Commands ----

// Each says what it does in a file.
struct Commanded : Instance {
    explicit Commanded(std::string up = "ip address add $_IP_$/24 dev here && echo up $_IP_$ >> $SAID")
        : Instance(kAddress, {{&Config::if_up_cmd, std::move(up)},
                              {&Config::if_down_cmd, "ip address delete $_IP_$/24 dev here; echo down $_IP_$ >> $SAID"},
                              {&Config::arping_cmd, "echo arping $_IP_$ >> $SAID"},
                              {&Config::wd_escalation_command, "echo leads >> $SAID"},
                              {&Config::wd_de_escalation_command, "echo follows >> $SAID"}}) {}
    // What they have said, in one line.
    std::string said() const {
        std::ifstream file(directory + "/said");
        std::string all;
        for (std::string line; std::getline(file, line);) {
            all += (all.empty() ? "" : ", ") + line;
        }
        return all;
    }
    bool ended() const { return !address_here->busy(); }
    // Of the process that runs them.
    static pid_t process() {
        std::ifstream children("/proc/self/task/" + std::to_string(getpid()) + "/children");
        pid_t pid = 0;
        children >> pid;
        return pid;
    }
};

TEST(commands_add_and_remove_the_address) {
    Commanded instance;
    instance.lead(1h, 200ms);
    instance.live(100ms);
    const std::string before = instance.said();
    instance.until([&] { return instance.said().ends_with("leads"); });
    const bool here = has(kAddress) && instance.watchdog.address_here;
    instance.follow();
    const auto went = instance.until([] { return !has(kAddress); });
    instance.until([&] { return instance.ended(); });
    const std::string said = instance.said();
    assert_string_equal(before.c_str(), "");
    assert_true(here);
    assert_in_range(went.count(), 0, kBeforeExpiry);
    assert_string_equal(said.c_str(), "up 10.99.0.5, arping 10.99.0.5, leads, down 10.99.0.5, follows");
    assert_false(instance.watchdog.address_here);
}

TEST(a_killed_helpers_address_is_removed) {
    Commanded instance;
    instance.lead();
    instance.until([&] { return instance.said().ends_with("leads"); });
    instance.follow();
    kill(Commanded::process(), SIGKILL);
    instance.until([&] { return instance.ended(); });
    const bool stayed = has(kAddress) && instance.watchdog.address_here;
    const auto went = instance.until([] { return !has(kAddress); });
    instance.until([&] { return instance.ended(); });
    const bool told = !instance.watchdog.address_here;
    assert_true(stayed);
    assert_in_range(went.count(), 0, kEventually);
    assert_true(told);
}

// The helper process that would remove the address is killed too.
TEST(the_kernel_removes_an_address_added_by_a_command) {
    Commanded instance;
    instance.lead();
    instance.until([&] { return instance.said().ends_with("leads"); });
    instance.live(3s);
    const bool stays = has(kAddress);
    kill(Commanded::process(), SIGKILL);
    const bool expired = expires(kAddress);
    instance.follow();
    instance.until([&] { return !instance.watchdog.address_here; }); // which takes a command, and finds nothing
    assert_true(stays);
    assert_true(expired);
}

TEST(an_address_that_existed_before_the_command_stays) {
    shell("ip address add 10.99.0.5/32 dev lo");
    Commanded instance("echo up >> $SAID");
    instance.config.if_down_cmd = "echo down >> $SAID";
    instance.lead();
    instance.live(1s);
    instance.follow();
    instance.until([&] { return instance.said().ends_with("follows"); });
    instance.live(2500ms);
    const bool stays = has(kAddress);
    shell("ip address delete 10.99.0.5/32 dev lo");
    assert_true(stays);
}

TEST(a_witness_never_takes_the_address) {
    Instance instance(kAddress);
    instance.config.peers = {{.id = 4, .hostname = "witness", .witness = true}};
    instance.config.pgbalancer_node_id = 4;
    instance.begin();
    const bool unfit = instance.watchdog.unfit_to_lead;
    instance.lead();
    instance.live(200ms);
    const bool has_it = has(kAddress);
    assert_true(unfit);
    assert_false(has_it);
}

TEST(a_command_that_fails_leaves_leadership_to_others) {
    Commanded instance("echo why; exit 3");
    const bool before = instance.watchdog.unfit_to_lead;
    instance.lead();
    const auto unfit = instance.until([&] { return instance.watchdog.unfit_to_lead.load(); });
    const std::string said = instance.said();
    assert_false(before);
    assert_in_range(unfit.count(), 0, kEventually);
    assert_string_equal(said.c_str(), "down 10.99.0.5"); // it may have done half of it
}

TEST(a_command_that_hangs_is_ended_with_the_mandate) {
    Commanded instance("sleep 60");
    instance.lead();
    instance.live(300ms);
    const bool hangs = instance.address_here->busy();
    instance.follow();
    const auto ended = instance.until([&] { return instance.ended(); });
    assert_true(hangs);
    assert_in_range(ended.count(), 0, kEventually);
}

TEST(escalation_commands_run_without_an_address) {
    Commanded instance;
    instance.config.delegate_ip.clear();
    instance.begin();
    instance.watchdog.leads_until_us = monotonic_now_us() + 3600000000;
    instance.until([&] { return instance.said() == "leads"; });
    instance.address_here->stop();
    const auto unfit = instance.until([&] { return instance.watchdog.unfit_to_lead.load(); });
    instance.address_here->drop_now();
    instance.until([&] { return instance.ended(); });
    const std::string said = instance.said();
    assert_in_range(unfit.count(), 0, kEventually);
    assert_string_equal(said.c_str(), "leads, follows");
}

// ---- Trusted servers ----

TEST(pings_are_answered) {
    sockaddr_in here{};
    here.sin_family = AF_INET;
    here.sin_addr.s_addr = htonl(0x0A630001);
    sockaddr_in nobody = here;
    nobody.sin_addr.s_addr = htonl(0x0A630063);
    sockaddr_in6 here6{};
    here6.sin6_family = AF_INET6;
    here6.sin6_addr = in6addr_loopback;
    const auto answers = [](const auto &address) {
        auto ping = Ping::open(reinterpret_cast<const sockaddr *>(&address), sizeof address);
        if (!ping) {
            return false;
        }
        ping->send_echo();
        usleep(50000);
        return ping->has_answered() && !ping->has_answered();
    };
    std::string found;
    for (const char *groups : {"1 0", "0 1000"}) { // by a raw socket, by an ordinary account's
        shell(std::string("echo ") + groups + " > /proc/sys/net/ipv4/ping_group_range");
        found += answers(here) ? "4" : "-";
        found += answers(here6) ? "6" : "-";
        found += answers(nobody) ? "!" : ".";
    }
    assert_string_equal(found.c_str(), "46.46.");
}

TEST(an_instance_that_reaches_no_trusted_server_is_unfit) {
    Instance instance(kAddress);
    instance.config.trusted_servers = {"10.99.0.77", "10.99.0.1"};
    instance.live(4s);
    const bool one_is_enough = !instance.watchdog.unfit_to_lead;
    instance.config.trusted_servers = {"10.99.0.77"};
    const auto silent = instance.until([&] { return instance.watchdog.unfit_to_lead.load(); });
    shell("ip address add 10.99.0.77/32 dev lo");
    const auto heard = instance.until([&] { return !instance.watchdog.unfit_to_lead; });
    shell("ip address delete 10.99.0.77/32 dev lo");
    instance.until([&] { return instance.watchdog.unfit_to_lead.load(); });
    instance.config.trusted_servers.clear();
    const auto unasked = instance.until([&] { return !instance.watchdog.unfit_to_lead; });
    assert_true(one_is_enough);
    assert_in_range(silent.count(), 2500, kEventually);
    assert_in_range(heard.count(), 0, kEventually);
    assert_in_range(unasked.count(), 0, kEventually);
}

BEFORE_TESTS {
    if (!make_machine()) {
        puts("the tests are skipped: only root can make a network namespace, and not everywhere");
        exit(0);
    }
}
