#include "main/upgrade.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "common/version.h"
#include "main/process/subprocess.h"
#include "main/process_table.h"

#include <algorithm>
#include <csignal>
#include <fcntl.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kUpgradeCheckTimeout = 30s;
constexpr auto kUpgradeOrderTimeout = 5s; // a worker itself waits for a second and a half at most
constexpr auto kUpgradeWatchInterval = 100ms;
// After clients were held in vain, they are left alone for this long.
constexpr auto kUpgradeHoldInterval = 5s;

std::string describe_obstacles(const UpgradeReportBody &report) {
    std::string text(report.text.view());
    if (report.lasted_ms >= 1000) {
        text += fmt::format(" for {} s", report.lasted_ms / 1000);
    }
    return report.obstacles > 1 ? fmt::format("{}, and {} more", text, report.obstacles - 1) : text;
}

} // namespace

// The supervisor's end of one worker's channel. It collects the answer to the last order.
class Upgrade::WorkerLink final : private ChildLink::Owner {
  public:
    WorkerLink(EventLoop &loop, UniqueFd fd, std::string worker_name)
        : name(std::move(worker_name)), link_(loop, std::move(fd), static_cast<ChildLink::Owner &>(*this)) {}

    void order(const UpgradeOrderBody &order) {
        report.reset();
        (void)link_.send_body(ControlType::upgrade_order, order); // a failure shows as a lost link
    }

    const std::string name;
    std::optional<UpgradeReportBody> report;
    std::vector<UniqueFd> sockets;
    UniqueFd state;
    std::string failure;
    bool is_lost = false;

  private:
    void on_message(ControlMessage message) override {
        if (message.type == ControlType::upgrade_report) {
            report = message.body_as<UpgradeReportBody>();
        } else if (!message.fd) {
            failure = "the supervisor has too few file descriptors for all sessions; raise the limit on open files";
        } else if (message.type == ControlType::saved_state) {
            state = std::move(message.fd);
        } else {
            sockets.push_back(std::move(message.fd));
        }
    }
    void on_link_lost(const Error &) override {
        failure = name + " has exited, or has no file descriptor left";
        is_lost = true;
    }

    ChildLink link_;
};

Upgrade::Upgrade(EventLoop &loop, ProcessTitle &title, const ProcessTable &children, Host &host)
    : loop_(loop), title_(title), children_(children), host_(host) {}

Upgrade::~Upgrade() = default;

// ---- Beginning and ending ----

Upgrade::Answer Upgrade::on_request(const RequestBody &request) {
    if (request.kind == RequestKind::show_upgrade) {
        return outcome_;
    }
    if (outcome_.first == AnswerCode::begun) {
        return {AnswerCode::conflict, "another upgrade is in progress"};
    }
    if (const Status begun = begin(request); !begun) {
        fail(begun.error().message);
    }
    return outcome_;
}

Status Upgrade::begin(const RequestBody &request) {
    request_ = request;
    if (const std::string why = host_.why_no_upgrade(); !why.empty()) {
        return Error{why};
    }
    // The check and the start use one open file, even if the path gets another file in between.
    constexpr const char *kRunning = "/proc/self/exe";
    const std::string path = request.kind == RequestKind::renew ? kRunning : host_.bequest().program;
    former_program_.reset(open(kRunning, O_RDONLY | O_CLOEXEC));
    program_.reset(former_program_ ? open(path.c_str(), O_RDONLY | O_CLOEXEC) : -1);
    if (!program_) {
        return system_error("could not open", former_program_ ? path : kRunning);
    }
    log_at(request.asks_first ? LogLevel::info : LogLevel::notice, "upgrade: checking {}",
           request.kind == RequestKind::renew ? "the configuration" : path);
    stage_ = Stage::checking;
    outcome_ = {AnswerCode::begun, "the upgrade has begun"};
    next_hold_ = monotonic_now() + host_.announce_upgrade(!request.asks_first);
    deadline_ = next_hold_ + std::chrono::seconds(request.seconds);
    obstacle_.clear();
    ended_ = 0;
    timer_.arm<&Upgrade::on_timer>(loop_, kUpgradeCheckTimeout, this);
    return start_check();
}

void Upgrade::fail(const std::string &why) {
    // A worker that has exited has taken its clients with it.
    const bool has_lost_worker = std::ranges::any_of(workers_, [](const auto &worker) { return worker->is_lost; });
    const char *result = has_lost_worker ? "the program was not replaced" : "nothing was changed";
    log_at(request_.asks_first ? LogLevel::info : LogLevel::warning, "upgrade: {}; {}", why, result);
    end(AnswerCode::conflict, fmt::format("{}: {}", request_.asks_first ? "an upgrade would fail" : result, why));
}

// Closing the channels lets the workers go on.
void Upgrade::end(AnswerCode code, std::string message) {
    if (check_ != 0) {
        kill(std::exchange(check_, 0), SIGKILL);
    }
    outcome_ = {code, std::move(message)};
    stage_ = Stage::none;
    (void)host_.announce_upgrade(false);
    host_.take_back_vote();
    timer_.disarm();
    workers_.clear();
    for (UniqueFd *fd : {&program_, &former_program_, &check_output_}) {
        fd->reset();
    }
}

void Upgrade::on_timer() {
    const auto silent = std::ranges::find_if(workers_, [](const auto &worker) { return !worker->report; });
    if (stage_ == Stage::pausing) {
        order(UpgradeStep::watch);
    } else if (stage_ == Stage::checking) {
        fail("the new program did not finish its check in time");
    } else if (silent != workers_.end()) {
        fail((*silent)->name + " does not respond");
    }
}

// ---- The check ----

Status Upgrade::start_check() {
    Inheritance next = host_.bequest();
    Pipe output;
    if (!output.open()) {
        return system_error("could not create a pipe");
    }
    if (Status sealed = next.seal(); !sealed) {
        return sealed;
    }
    const UniqueFd manifest(next.manifest);
    for (const UniqueFd *end : {&output.read_end, &output.write_end}) {
        fcntl(end->get(), F_SETFL, O_NONBLOCK); // the pipe is read after the exit, and only its first lines matter
    }
    const auto body = [&] {
        dup2(output.write_end.get(), STDOUT_FILENO);
        dup2(output.write_end.get(), STDERR_FILENO);
        fmt::print(stderr, "{}\n", next.execute(program_.get(), kCheckUpgradeCommand).message);
        return 1;
    };
    const auto pid = fork_child(title_, {.role = "check",
                                         .keep = {program_.get(), manifest.get(), output.write_end.get()},
                                         .body = body,
                                         .leftover_files = {},
                                         .keeps_network_capabilities = true,
                                         .keeps_file_capabilities = true});
    if (!pid) {
        return pid.error();
    }
    check_ = *pid;
    check_output_ = std::move(output.read_end);
    return Ok{};
}

bool Upgrade::reap(pid_t pid, int wait_status) {
    if (pid != check_) {
        return false;
    }
    check_ = 0;
    std::string output;
    read_available(check_output_.get(), [&output](std::string_view text) { output += text; });
    const size_t ready = output.rfind(kReadyForUpgrade);
    const bool has_passed = wait_status == 0 && ready != std::string::npos;
    std::string_view rest = std::string_view(output).substr(has_passed ? ready + kReadyForUpgrade.size() : 0);
    const std::string_view line = take_until(rest, '\n');
    if (!has_passed) {
        const bool is_older = line.contains(kCheckUpgradeCommand);
        fail(is_older ? "the installed program is from before \"pgbalancer upgrade\", and needs a restart"
             : line.empty()
                 ? "the new program " + (wait_status == 0 ? "is not pgbalancer" : command_failure(wait_status))
                 : std::string(line));
    } else if (const Status connected = connect_workers(); !connected) {
        fail(connected.error().message);
    } else {
        next_version_ = line;
        order(UpgradeStep::watch);
    }
    return true;
}

// ---- The workers ----

Status Upgrade::connect_workers() {
    for (int index = 0; index < children_.worker_count(); index++) {
        ChildRecord &worker = children_.worker(index);
        auto ends = ControlChannel::make_pair();
        if (!ends) {
            return ends.error();
        }
        if (worker.running() && worker.link()->send(ControlType::upgrade, {}, ends->child_end.get())) {
            workers_.push_back(std::make_unique<WorkerLink>(loop_, std::move(ends->supervisor_end), worker.name()));
        } else if (!worker.abandoned) {
            return Error{worker.name() + " is being restarted"};
        }
    }
    return Ok{};
}

void Upgrade::order(UpgradeStep step, bool force) {
    order_ = {.step = step, .force = force};
    stage_ = Stage::ordered;
    for (const auto &worker : workers_) {
        worker->sockets.clear();
        worker->state.reset();
        worker->order(order_);
    }
    timer_.arm<&Upgrade::on_timer>(loop_, kUpgradeOrderTimeout, this);
}

void Upgrade::advance() {
    if (stage_ == Stage::none) {
        return;
    }
    std::string why = host_.why_no_upgrade();
    for (const auto &worker : workers_) {
        const bool has_failed = worker->report && worker->report->has_failed;
        why = !why.empty() ? why : has_failed ? std::string(worker->report->text.view()) : worker->failure;
    }
    const auto has_reported = [](const auto &worker) { return worker->report.has_value(); };
    if (!why.empty()) {
        fail(why);
    } else if (stage_ == Stage::ordered && std::ranges::all_of(workers_, has_reported)) {
        const UpgradeReportBody report = sum_of_reports();
        ended_ += report.ended;
        obstacle_ = report.obstacles > 0 ? describe_obstacles(report) : obstacle_;
        order_.step == UpgradeStep::watch ? on_watched(report) : on_held(report);
    }
}

UpgradeReportBody Upgrade::sum_of_reports() const {
    UpgradeReportBody sum;
    for (const auto &worker : workers_) {
        const UpgradeReportBody one = worker->report.value_or(UpgradeReportBody());
        if (one.obstacles > 0 && (sum.obstacles == 0 || one.lasted_ms > sum.lasted_ms)) {
            sum.text = one.text;
            sum.lasted_ms = one.lasted_ms;
        }
        sum.sessions += one.sessions;
        sum.relayed += one.relayed;
        sum.replication += one.replication;
        sum.ended += one.ended;
        sum.obstacles += one.obstacles;
    }
    return sum;
}

void Upgrade::on_watched(const UpgradeReportBody &report) {
    const std::chrono::nanoseconds now = monotonic_now();
    const bool is_late = now >= deadline_;
    const bool may_hold = (report.obstacles == 0 && now >= next_hold_) || (is_late && request_.force);
    if (!may_hold) {
        host_.take_back_vote(); // without a vote, this pgbalancer learns no changes of the agreed state
    }
    if (request_.asks_first) {
        end(AnswerCode::done, forecast(report));
    } else if (may_hold && host_.give_up_vote()) {
        held_since_us_ = monotonic_now_us();
        order(UpgradeStep::hold, is_late && request_.force);
    } else if (may_hold && now >= deadline_ + kUpgradeOrderTimeout) {
        fail("the watchdog's leader still needs the vote of this pgbalancer to keep the virtual address");
    } else if (is_late && !may_hold) {
        fail(obstacle_ + "; try again later, or after \"bctl pause\", or use --force to disconnect such sessions");
    } else {
        outcome_.second = obstacle_.empty() ? outcome_.second : std::string(kUpgradeWaits) + obstacle_;
        stage_ = Stage::pausing;
        timer_.arm<&Upgrade::on_timer>(loop_, kUpgradeWatchInterval, this);
    }
}

void Upgrade::on_held(const UpgradeReportBody &report) {
    if (report.obstacles > 0 && order_.force) {
        fail(obstacle_);
    } else if (report.obstacles > 0) {
        log_at(LogLevel::notice, "upgrade: {}; trying again later", obstacle_);
        next_hold_ = monotonic_now() + kUpgradeHoldInterval;
        order(UpgradeStep::watch);
    } else if (order_.step == UpgradeStep::hold) {
        defaults_digest_ = host_.defaults_digest();
        order(UpgradeStep::save, order_.force);
    } else {
        stage_ = Stage::saved;
    }
}

std::string Upgrade::forecast(const UpgradeReportBody &report) const {
    std::string text = fmt::format("pgbalancer {} would take over from {}; sessions that would stay: {}", next_version_,
                                   version_with_commit(), report.sessions);
    text += report.relayed == 0 ? "" : fmt::format(", of which {} would begin to use a TLS relay", report.relayed);
    text +=
        report.replication == 0 ? "" : fmt::format("; replication connections that would end: {}", report.replication);
    return report.obstacles == 0 ? text : fmt::format("{}; the upgrade would wait: {}", text, obstacle_);
}

// ---- Handing over ----

void Upgrade::add_to(Inheritance &next) const {
    const UpgradeReportBody report = sum_of_reports();
    next.former_program = former_program_.get();
    next.kept.add("program", {}, program_.get());
    next.held_since_us = held_since_us_;
    next.defaults_digest = defaults_digest_;
    next.sessions = report.sessions;
    next.ended_sessions = ended_ + report.replication;
    for (const auto &worker : workers_) {
        SavedWorker &saved = next.workers.emplace_back();
        saved.state = worker->state.get();
        std::ranges::transform(worker->sockets, std::back_inserter(saved.sockets), &UniqueFd::get);
    }
}

void Upgrade::dismiss_workers() {
    for (const auto &worker : workers_) {
        worker->order({.step = UpgradeStep::leave, .force = false});
    }
}

} // namespace pgbalancer
