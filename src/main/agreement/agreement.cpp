#include "main/agreement/agreement.h"

#include "common/log.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Polling for compliance starts fast, because all pgbalancers wait for it, and slows down if it takes long.
constexpr std::chrono::microseconds kFirstLook = 1ms;
constexpr std::chrono::microseconds kLongestLook = 50ms;
constexpr auto kProposalRetry = 50ms;

template <class Body> std::span<const std::byte> bytes_of(const Body &body) {
    return std::as_bytes(std::span(&body, 1));
}

} // namespace

// ---- What was agreed ----

void Agreement::on_agreed(const AgreedBody &body, std::string_view text) {
    auto read = read_agreed(text);
    if (!read) {
        log_at(LogLevel::error, "could not read the state that the pgbalancers agreed on: {}", read.error().message);
        return;
    }
    const uint64_t before = agreed_.revision;
    agreed_ = std::move(*read);
    look_delay_ = kFirstLook;
    if (agreed_.revision > before) {
        retry_timer_.disarm();
        uncommitted_.reset(); // committed, or another leader's revision came first: either way, stop waiting
    }
    if (!body.leads) {
        cease_to_lead();
        site_.adopt(agreed_, Share::all, false);
    } else if (!leads_ || term_ != body.term) {
        begin_to_lead(body.term);
    } else {
        for (const AgreedEvent &event : agreed_.events) {
            if (event.revision >= first_revision_ && event.event.peer == self_) {
                told_event_ = std::max(told_event_, event.event.number);
            }
        }
        site_.adopt(agreed_, Share::verdict, true);
    }
    look();
}

void Agreement::begin_to_lead(uint64_t term) {
    cease_to_lead();
    site_.adopt(agreed_, Share::all, true);
    leads_ = true;
    term_ = term;
    first_revision_ = agreed_.revision + 1;
    told_event_ = site_.last_event();
}

void Agreement::cease_to_lead() {
    uncommitted_.reset();
    proposals_.clear();
    if (std::exchange(leads_, false) && asked_ > settled_) {
        lost_ = asked_;
        site_.on_settled();
    }
}

void Agreement::on_watchdog_gone() {
    cease_to_lead();
    told_ = {}; // the next watchdog process must be sent the progress again
    site_.adopt(agreed_, Share::all, false);
}

// ---- Proposing changes ----

void Agreement::look() {
    if (leads_) {
        propose();
    }
    tell_progress();
}

void Agreement::propose() {
    if (uncommitted_) {
        return;
    }
    const NamedTexts parts = differences(site_.present(), agreed_);
    const std::vector<Event> events = site_.events_after(told_event_);
    if (events.empty()) {
        told_event_ = site_.last_event();
    }
    if (parts.empty() && events.empty()) {
        site_.on_agreement();
        settle();
        return;
    }
    // Expect only the revisions of the changed parts. A decision may rest on others, but only the leader changes those.
    Revisions expected;
    for (const auto &[name, text] : parts) {
        expected[name] = agreed_.has(name) ? agreed_.revisions.at(name) : 0;
    }
    const Proposal proposal{.tag = ++last_tag_, .covers = asked_};
    if (site_.tell_watchdog(ControlType::propose, bytes_of(TagBody{.tag = proposal.tag}),
                            write_command(parts, expected, events, self_))) {
        uncommitted_ = proposal;
        proposals_.push_back(proposal);
    }
}

// Called when all local changes are agreed. They count as settled once the last proposal is in effect everywhere.
void Agreement::settle() {
    if (!proposals_.empty()) {
        proposals_.back().covers = asked_;
    } else if (settled_ < asked_) {
        settled_ = asked_;
        site_.on_settled();
    }
}

void Agreement::on_proposed(const ProposedBody &body) {
    const auto found = std::ranges::find(proposals_, body.tag, &Proposal::tag);
    if (found == proposals_.end()) {
        return; // the proposal is from an earlier term of this instance
    }
    const Proposal proposal = *found;
    proposals_.erase(found);
    if (body.outcome == ProposalOutcome::in_force) {
        settled_ = std::max(settled_, proposal.covers);
        site_.on_settled();
    } else if (uncommitted_ && uncommitted_->tag == proposal.tag) {
        // The proposal failed. A new agreed state normally follows and shows why; if none comes, propose again.
        retry_timer_.arm<&Agreement::propose_again>(loop_, kProposalRetry, this);
    }
}

void Agreement::propose_again() {
    uncommitted_.reset();
    look();
}

Agreement::Fate Agreement::fate(uint64_t change) const {
    return change <= settled_ ? Fate::in_force : change <= lost_ ? Fate::lost : Fate::open;
}

// ---- Reporting what is applied ----

void Agreement::tell_progress() {
    InForceBody now = told_;
    if (site_.in_force()) {
        now.revision = agreed_.revision;
        now.complied = site_.complies() ? agreed_.revision : now.complied;
    }
    if ((now.revision != told_.revision || now.complied != told_.complied) &&
        site_.tell_watchdog(ControlType::in_force, bytes_of(now), {})) {
        told_ = now;
    }
    if (now.complied < agreed_.revision && !look_timer_.pending()) {
        look_timer_.arm<&Agreement::look>(loop_, look_delay_, this);
        look_delay_ = std::min(2 * look_delay_, kLongestLook);
    }
}

} // namespace pgbalancer
