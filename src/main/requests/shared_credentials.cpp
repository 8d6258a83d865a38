#include "main/requests/shared_credentials.h"

#include "common/clock.h"
#include "common/files.h"
#include "common/log.h"
#include "common/text.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr int kCredentialMessageVersion = 1;
constexpr auto kCredentialTick = 1s;
// How long the answer to an agreed change waits for the reports of the members that are alive.
constexpr auto kReportTimeout = 5s;

Json sealed_json(const UniqueFd &text) {
    const auto read = read_sealed_text(text);
    const auto parsed = read ? Json::parse(*read) : JsonError{};
    return parsed ? *parsed : Json();
}

void log_entry_changes(CredentialKind kind, const CredentialEntries &before, const CredentialEntries &after) {
    const auto log = [kind](const std::string &name, const char *what) {
        log_at(LogLevel::notice, "API {} \"{}\" was {}, as the pgbalancers agreed", kind_name(kind), name, what);
    };
    for (const auto &[name, entry] : after) {
        if (const auto old = before.find(name); old == before.end() || old->second != entry) {
            log(name, old == before.end() ? "added" : "changed");
        }
    }
    for (const auto &[name, entry] : before) {
        if (!after.contains(name)) {
            log(name, "removed");
        }
    }
}

} // namespace

// ---- This member's files ----

void SharedCredentials::adopt(const std::string &agreed, bool keeps_proposal) {
    if (!keeps_proposal) {
        proposal_ = agreed;
    }
    if (agreed_text_ == agreed) {
        return;
    }
    agreed_text_ = agreed;
    agreed_ = read_agreed_credentials(agreed).value_or(AgreedCredentials{});
    if (!tick_.pending()) {
        tick_.arm<&SharedCredentials::on_tick>(loop_, kCredentialTick, this, true);
    }
    update_files();
    answer_applied();
}

void SharedCredentials::on_configured() {
    if (agreed_text_) {
        update_files();
    }
}

MemberNumbers SharedCredentials::members() const {
    MemberNumbers numbers;
    for (const PeerConfig &peer : config_.peers) {
        numbers.insert(peer.id);
    }
    return numbers;
}

void SharedCredentials::update_files() {
    must_update_ = is_writing();
    if (!must_update_) {
        std::ranges::for_each(kCredentialKinds, std::bind_front(&SharedCredentials::update_file, this));
        report();
    }
}

void SharedCredentials::update_file(CredentialKind kind) {
    const std::string &path = credential_path(config_, kind);
    const auto file = path.empty() ? Result(CredentialFile{}) : read_credential_file(path);
    if (!file) { // the REST API keeps the former entries too
        CredentialReport kept = own_[static_cast<size_t>(kind)];
        kept.is_configured = kept.exists = true;
        kept.fault = file.error().message;
        return note_file(kind, kept);
    }
    const CredentialReport found{
        .is_configured = !path.empty(), .exists = file->exists, .serial = file->serial, .entries = file->entries};
    const WantedCredentials wanted = decide_credentials(agreed_.of(kind), *file, config_.pgbalancer_node_id, members());
    if (!found.is_configured || (wanted.serial == found.serial && wanted.entries == found.entries)) {
        return note_file(kind, found);
    }
    write(changed_credential_file(kind, path, *file, wanted.entries, wanted.serial),
          [this, kind, found, wanted](const Status &written) {
              CredentialReport now = found;
              if (written) {
                  log_entry_changes(kind, found.entries, wanted.entries);
                  now = {.is_configured = true, .exists = true, .serial = wanted.serial, .entries = wanted.entries};
              } else if (wanted.entries != found.entries) {
                  now.fault = written.error().message;
              }
              note_file(kind, now);
          });
}

void SharedCredentials::note_file(CredentialKind kind, CredentialReport now) {
    for (const auto &[name, entry] : now.entries) {
        if (now.fault.empty() && !is_usable_credential(kind, name, entry)) {
            now.fault = fmt::format("\"{}\" has an invalid entry, so the REST API does not load it",
                                    credential_path(config_, kind));
        }
    }
    CredentialReport &own = own_[static_cast<size_t>(kind)];
    if (!now.fault.empty() && now.fault != own.fault) {
        log_at(LogLevel::error, "cannot apply the changes of API {}s that the pgbalancers agree on: {}",
               kind_name(kind), now.fault);
    }
    own = std::move(now);
}

void SharedCredentials::write(FileWrite write, Disk::Done done) {
    writes_++;
    disk_.write(std::move(write), [this, done = std::move(done)](const Status &written) {
        writes_--;
        shared_.watchdog().credential_changes += written ? 1 : 0;
        done(written);
        continue_when_written();
    });
}

// Does the work that has waited for the writes, because it must read their result.
void SharedCredentials::continue_when_written() {
    const auto is_only_here = [](const auto &each) { return !each.second.why_only_here.empty(); };
    while (!is_writing() && std::ranges::any_of(asked_, is_only_here)) {
        change_only_here(std::ranges::find_if(asked_, is_only_here)->first);
    }
    if (must_update_ && agreed_text_) {
        update_files();
    } else if (agreed_text_) {
        report();
    }
    answer_applied();
}

// A group without such files gets no part in the agreed state.
void SharedCredentials::report() {
    if (is_writing()) {
        return;
    }
    const int self = config_.pgbalancer_node_id;
    Json message = Json::object({{"member", self}});
    bool is_agreed = true;
    for (const CredentialKind kind : kCredentialKinds) {
        const Json own = report_to_json(own_[static_cast<size_t>(kind)]);
        const auto &reports = agreed_.of(kind).reports;
        is_agreed = is_agreed && reports.contains(self) && reports.at(self) == report_from_json(own);
        message.set(kind_name(kind), own);
    }
    const bool is_needed = !agreed_text_->empty() || std::ranges::any_of(own_, &CredentialReport::is_configured);
    if (std::string text = message.dump(); is_needed && !is_agreed && text != sent_report_) {
        sent_report_ = std::move(text);
        (void)send_to_leader(message, 0);
    }
}

// Repeats what has failed. A sound file is not read here, because an operator may be editing it.
void SharedCredentials::on_tick() {
    sent_report_.clear();
    if (std::ranges::all_of(own_, &std::string::empty, &CredentialReport::fault)) {
        report();
    } else {
        update_files();
    }
    answer_applied();
    publish_differences();
}

// A difference counts when two ticks have seen it, because the members' reports arrive one by one. Health reports only
// names that a shared change has set: equal passwords that were set on each member have different verifiers.
void SharedCredentials::publish_differences() {
    std::string names;
    bool lacks_change = false;
    for (const CredentialKind kind : kCredentialKinds) {
        for (const std::string &name : differing_credentials(agreed_.of(kind), members())) {
            names += fmt::format("{}{} \"{}\"", names.empty() ? "" : ", ", kind_name(kind), name);
            lacks_change = lacks_change || agreed_.of(kind).changes.contains(name);
        }
    }
    if (std::exchange(differences_, names) != names && !names.empty()) {
        return;
    }
    shared_.watchdog().credentials_differ = lacks_change;
    if (names == logged_differences_) {
        return;
    }
    logged_differences_ = names;
    if (names.empty()) {
        log_at(LogLevel::notice, "the pgbalancers have the same API users and keys again");
    } else {
        log_at(LogLevel::warning,
               "API users or keys differ between the pgbalancers: {}; set each again with \"bctl user passwd\", or "
               "remove it with \"bctl user remove\" or \"bctl apikey revoke\"",
               names);
    }
}

// ---- Changes that are requested here ----

void SharedCredentials::ask(const RequestBody &request, const UniqueFd &text, Requester &from) {
    const auto change = CredentialChange::from_json(sealed_json(text));
    const Asked asked{.requester = &from, .tag = request.tag, .change = change.value_or(CredentialChange{})};
    const std::string &path = credential_path(config_, asked.change.kind);
    if (!change || path.empty()) {
        return reply(asked, AnswerCode::invalid, "invalid change of a user or key");
    }
    if (!is_writable_directory(path.substr(0, path.rfind('/') + 1))) {
        return reply(asked, AnswerCode::unavailable, fmt::format("cannot write \"{}\": {}", path, strerror(errno)));
    }
    const auto file = read_credential_file(path);
    if (change->entry.empty() && file && !file->entries.contains(change->name) &&
        !agreed_.of(change->kind).is_reported(change->name)) {
        return reply(asked, AnswerCode::unknown, {});
    }
    const uint64_t tag = ++last_tag_;
    asked_.emplace(tag, asked);
    if (!send_to_leader(Json::object({{"change", change->to_json()}}), tag)) {
        asked_.at(tag).why_only_here = "the request could not be sent";
        continue_when_written();
    }
}

void SharedCredentials::forget(const Requester &gone) {
    for (auto &[tag, asked] : asked_) {
        asked.requester = asked.requester == &gone ? nullptr : asked.requester;
    }
}

bool SharedCredentials::send_to_leader(Json message, uint64_t tag) {
    const auto text = seal_text(message.set("version", kCredentialMessageVersion).dump());
    RequestBody request{};
    request.tag = tag;
    request.kind = RequestKind::share_credentials;
    request.node = -1;
    if (text) {
        leader_.ask(request, *text, *this);
    }
    return static_cast<bool>(text);
}

bool SharedCredentials::take_answer(const AnswerBody &answer, int) {
    const auto found = asked_.find(answer.tag);
    if (found == asked_.end()) {
        return true;
    }
    Asked &asked = found->second;
    if (answer.code == AnswerCode::done) {
        asked.serial = static_cast<int64_t>(answer.operation);
        asked.deadline = monotonic_now() + kReportTimeout;
        answer_applied();
        return true;
    }
    if (answer.code == AnswerCode::unavailable) {
        asked.why_only_here = *answer.message != '\0' ? answer.message : "the leader is not available";
        continue_when_written();
        return true;
    }
    reply(asked, answer.code, answer.message);
    asked_.erase(found);
    return true;
}

void SharedCredentials::change_only_here(uint64_t tag) {
    const auto conclude = [this, tag](const Status &written) {
        const Asked asked = std::move(asked_.extract(tag).mapped());
        const CredentialChange &change = asked.change;
        if (!written) {
            return reply(asked, AnswerCode::unavailable, written.error().message);
        }
        log_at(LogLevel::warning, "API {} \"{}\" was changed only on this pgbalancer: {}", kind_name(change.kind),
               change.name, asked.why_only_here);
        reply(asked, AnswerCode::done,
              fmt::format("only this pgbalancer has applied the change, and the other members keep their former {}s "
                          "until you repeat it: {}",
                          kind_name(change.kind), asked.why_only_here));
        must_update_ = true;
    };
    const CredentialChange &change = asked_.at(tag).change;
    const std::string &path = credential_path(config_, change.kind);
    if (const auto file = read_credential_file(path)) {
        write(changed_credential_file(change.kind, path, *file, change.applied_to(file->entries), file->serial),
              conclude);
    } else {
        conclude(file.error());
    }
}

void SharedCredentials::answer_applied() {
    std::erase_if(asked_, [this](const auto &each) {
        const auto warning = each.second.serial == 0 ? std::nullopt : members_without(each.second);
        if (warning) {
            reply(each.second, AnswerCode::done, *warning);
        }
        return warning.has_value();
    });
}

// Says which members lack the change, and why; empty if all have it. Returns nullopt while a report is awaited.
std::optional<std::string> SharedCredentials::members_without(const Asked &asked) const {
    const bool is_late = monotonic_now() >= asked.deadline;
    const WatchdogReport watchdog = read_watchdog(shared_, true);
    const auto &reports = agreed_.of(asked.change.kind).reports;
    std::string names;
    std::string reasons;
    for (const int member : members()) {
        const auto report = reports.find(member);
        if (report != reports.end() && has_applied(report->second, asked.change, asked.serial)) {
            continue;
        }
        const auto peer = std::ranges::find(watchdog.peers, member, &PeerReport::number);
        const PeerState state = peer == watchdog.peers.end() ? PeerState::alive : peer->view.state;
        const std::string fault = report == reports.end() ? "" : report->second.fault;
        if (state == PeerState::alive && fault.empty() && !is_late) {
            return std::nullopt;
        }
        names += fmt::format("{}pgbalancer {}", names.empty() ? "" : " and ", member);
        reasons += fmt::format("; pgbalancer {}: {}", member,
                               state == PeerState::stopped ? "it is shut down, and catches up after its start"
                               : state != PeerState::alive ? "it cannot be reached, and catches up when it returns"
                               : !fault.empty()            ? fault
                                                           : "it has not confirmed the change; it may need an upgrade");
    }
    // All names come first, because a long answer is truncated.
    return names.empty()
               ? ""
               : fmt::format("the former {}s are still valid on {}{}", kind_name(asked.change.kind), names, reasons);
}

void SharedCredentials::reply(const Asked &asked, AnswerCode code, std::string_view message) {
    AnswerBody answer{};
    answer.tag = asked.tag;
    answer.code = code;
    shortened(message, sizeof answer.message - 1).copy(answer.message, sizeof answer.message - 1);
    if (asked.requester != nullptr) {
        (void)asked.requester->take_answer(answer, -1);
    }
}

// ---- The leader ----

SharedCredentials::Taken SharedCredentials::take(const UniqueFd &text) {
    const Json message = sealed_json(text);
    auto next = read_agreed_credentials(proposal_);
    if (!next || message.member("version").integer() != kCredentialMessageVersion) {
        return {AnswerCode::unavailable, "the leader's version of pgbalancer does not support this request"};
    }
    const MemberNumbers numbers = members();
    Taken taken;
    if (const auto change = CredentialChange::from_json(message.member("change"))) {
        const auto serial = add_change(next->of(change->kind), *change, wall_now_us());
        if (!serial) {
            return {AnswerCode::conflict, serial.error().message};
        }
        taken.serial = *serial;
    } else if (const auto member = message.member("member").integer(); member && *member == static_cast<int>(*member)) {
        for (const CredentialKind kind : kCredentialKinds) {
            auto &reports = next->of(kind).reports;
            reports[static_cast<int>(*member)] = report_from_json(message.member(kind_name(kind)));
            std::erase_if(reports, [&numbers](const auto &report) { return !numbers.contains(report.first); });
        }
    } else {
        return {AnswerCode::invalid, "invalid change of a user or key"};
    }
    auto written = write_agreed_credentials(std::move(*next));
    if (!written) {
        return {AnswerCode::unavailable, "there are too many users and keys to share them"};
    }
    proposal_ = std::move(*written);
    return taken;
}

} // namespace pgbalancer
