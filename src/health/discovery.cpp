#include "health/discovery.h"

#include "common/clock.h"
#include "common/log.h"
#include "config/discovery_source.h"

#include <algorithm>
#include <cstring>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kTimeout = 3000ms;
constexpr auto kPatience = 200ms; // how long to wait for the other URLs after the first good answer
constexpr auto kHurry = 100ms;    // interval between rounds while nodes are changing
// Without new answers, the last reported leader stays valid for this long.
constexpr auto kTrust = 10s;

MembersBody body_of(const PatroniAnswer &answer) {
    MembersBody body{};
    body.complete = answer.complete ? 1 : 0;
    body.leader = answer.leader;
    for (const DiscoveredNode &member : answer.members) {
        MemberBody &to = body.members[body.count++];
        member.name.copy(to.name, sizeof to.name - 1);
        member.host.copy(to.host, sizeof to.host - 1);
        member.tags.copy(to.tags, sizeof to.tags - 1);
        to.port = member.port;
    }
    return body;
}

} // namespace

void Discovery::configure(const Config &config) {
    const auto parsed = discovery_urls(config.backend_discovery);
    std::vector<std::string> urls = parsed ? *parsed : std::vector<std::string>();
    for (std::string &url : urls) {
        url += "/cluster";
    }
    const HttpAccess access{.user = config.backend_discovery_user,
                            .password = config.backend_discovery_password,
                            .ca_file = config.backend_discovery_ca_file};
    const bool same = urls == urls_ && access.user == access_.user && access.password == access_.password &&
                      access.ca_file == access_.ca_file;
    period_ = config.backend_discovery_period;
    if (same) {
        return;
    }
    urls_ = std::move(urls);
    access_ = access;
    timeline_ = 0;
    asking_ = silent_ = false;
    told_.clear();
    answered_at_ = monotonic_now();
    next_.disarm();
    patience_.disarm();
    if (urls_.empty()) {
        questions_.reset();
        return;
    }
    if (!questions_) {
        questions_.emplace(loop_, static_cast<HttpQuestions::Owner &>(*this));
    }
    ask();
}

void Discovery::hurry() {
    again_ = asking_;
    if (!asking_ && !soon_ && !urls_.empty()) {
        soon_ = true;
        next_.arm<&Discovery::ask>(loop_, std::min<std::chrono::milliseconds>(kHurry, period_), this);
    }
}

void Discovery::ask() {
    asking_ = true;
    again_ = soon_ = false;
    unheard_ = urls_.size();
    refused_ = 0;
    best_.reset();
    complaint_.clear();
    questions_->ask(urls_, access_, kTimeout);
}

void Discovery::on_http_answer(size_t server, Result<std::string> body) {
    unheard_--;
    auto answer = body ? read_patroni_answer(*body) : Result<PatroniAnswer>(body.error());
    if (!answer) {
        refused_++;
        complaint_ = urls_[server] + ": " + answer.error().message;
    } else if (!best_ || (answer->complete && !best_->complete) ||
               (answer->complete == best_->complete && answer->timeline > best_->timeline)) {
        best_ = std::move(*answer);
    }
    if (unheard_ == 0) {
        conclude();
    } else if (best_ && !patience_.pending()) {
        patience_.arm<&Discovery::conclude>(loop_, kPatience, this);
    }
}

void Discovery::conclude() {
    patience_.disarm();
    const bool all = unheard_ == 0 && refused_ == 0;
    questions_->stop();
    asking_ = false;
    if (best_ && best_->timeline != 0 && best_->timeline < timeline_ && !all) {
        best_.reset();
        complaint_ = "the Patroni members that answered report an outdated timeline";
    }
    if (best_) {
        timeline_ = best_->timeline != 0 ? best_->timeline : timeline_;
        answered_at_ = monotonic_now();
        if (std::exchange(silent_, false)) {
            log_at(LogLevel::notice, "backend_discovery: Patroni answers again");
        }
        tell(body_of(*best_));
    } else {
        on_silence(complaint_);
    }
    plan_next();
}

void Discovery::on_silence(const std::string &why) {
    if (!std::exchange(silent_, true)) {
        log_at(LogLevel::warning, "backend_discovery: no usable answer from Patroni; keeping the current nodes: {}",
               why);
    }
    if (monotonic_now() - answered_at_ >= kTrust) {
        tell({.complete = 0, .leader = -1, .count = 0, .members = {}});
    }
}

void Discovery::tell(const MembersBody &members) {
    std::string bytes(reinterpret_cast<const char *>(&members), sizeof members);
    if (bytes != told_ && owner_.on_members(members)) {
        told_ = std::move(bytes);
    }
}

void Discovery::plan_next() {
    if (again_ || (best_ && (best_->leader < 0 || shared_.primary_node() < 0))) {
        hurry();
    } else {
        next_.arm<&Discovery::ask>(loop_, period_, this);
    }
}

} // namespace pgbalancer
