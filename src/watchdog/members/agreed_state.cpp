#include "watchdog/members/agreed_state.h"

#include "common/text.h"
#include "watchdog/transport/peer_protocol.h"

#include <algorithm>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kAgreedLine = "pgbalancer agreed 1";

} // namespace

// ---- The state machine ----

bool AgreedState::apply(uint64_t index, std::string_view text) {
    const auto command = Json::parse(text, DuplicateKeys::last_wins);
    if (!command || !command->is_object()) {
        return false;
    }
    if (const Json state = command->member("state"); state.is_object()) {
        replace(state);
        return true;
    }
    const Json expect = command->member("expect");
    const Json set = command->member("set");
    const Json events = command->member("events");
    const bool well_formed = (expect.is_missing() || expect.is_object()) && (set.is_missing() || set.is_object()) &&
                             (events.is_missing() || events.is_array());
    if (!well_formed || !is_expected(expect)) {
        return false;
    }
    for (const char *name : set.names()) {
        if (const Json value = set.member(name); !value.is_null()) {
            values_[name] = {.revision = index, .json = value.dump(JsonStyle::canonical)};
            revision_ = index;
        } else if (values_.erase(name) > 0) {
            revision_ = index;
        }
    }
    for (const Json &event : events.elements()) {
        events_.push_back({.revision = index, .json = event.dump(JsonStyle::canonical)});
        revision_ = index;
    }
    while (events_.size() > kMaxEvents) {
        events_.pop_front();
    }
    return true;
}

void AgreedState::replace(const Json &state) {
    const auto revision_in = [](const Json &object) {
        return static_cast<uint64_t>(object.member("revision").integer().value_or(0));
    };
    const auto value_in = [&](const Json &object) {
        return Value{.revision = revision_in(object), .json = object.member("value").dump(JsonStyle::canonical)};
    };
    *this = {};
    revision_ = revision_in(state);
    const Json values = state.member("values");
    for (const char *name : values.names()) {
        values_[name] = value_in(values.member(name));
    }
    for (const Json &event : state.member("events").elements()) {
        events_.push_back(value_in(event));
    }
}

bool AgreedState::is_expected(const Json &revisions) const {
    return std::ranges::all_of(revisions.names(), [&](const char *name) {
        const auto expected = revisions.member(name).integer();
        const auto value = values_.find(name);
        return expected && std::cmp_equal(*expected, value == values_.end() ? 0 : value->second.revision);
    });
}

std::string AgreedState::text() const {
    std::string values;
    for (const auto &[name, value] : values_) {
        values += fmt::format(R"({}{}:{{"revision":{},"value":{}}})", values.empty() ? "" : ",", Json(name).dump(),
                              value.revision, value.json);
    }
    std::string events;
    for (const Value &event : events_) {
        events +=
            fmt::format(R"({}{{"revision":{},"value":{}}})", events.empty() ? "" : ",", event.revision, event.json);
    }
    return fmt::format(R"({{"revision":{},"values":{{{}}},"events":[{}]}})", revision_, values, events);
}

// ---- Proposals ----

void ProposalQueue::on_command(uint64_t index, std::string_view command) {
    last_command_ = index;
    last_applied_ = state_.apply(index, command);
}

uint64_t ProposalQueue::number(std::string_view name) const {
    const auto value = state_.values().find(name);
    return value == state_.values().end() ? 0 : parse_number<uint64_t>(value->second.json).value_or(0);
}

uint64_t ProposalQueue::revision_of(std::string_view name) const {
    const auto value = state_.values().find(name);
    return value == state_.values().end() ? 0 : value->second.revision;
}

void ProposalQueue::propose(Consensus *engine, uint64_t tag, std::string_view command) {
    const auto place = proposals_.insert(proposals_.end(), {.tag = tag, .outcome = std::nullopt});
    if (engine == nullptr || proposals_.size() > kMaxProposals) {
        place->outcome = ProposalOutcome::refused;
        return;
    }
    engine->propose(command, [this, place](Consensus::Outcome outcome) {
        switch (outcome) {
        case Consensus::Outcome::refused: place->outcome = ProposalOutcome::refused; break;
        case Consensus::Outcome::unknown: place->outcome = ProposalOutcome::unknown; break;
        case Consensus::Outcome::committed:
            place->outcome = last_applied_ ? ProposalOutcome::in_force : ProposalOutcome::outdated;
            place->revision = state_.revision();
            break;
        }
    });
}

void ProposalQueue::answer(bool leads, const std::function<bool(uint64_t)> &is_in_force, const Send &send) {
    for (auto proposal = proposals_.begin(); proposal != proposals_.end();) {
        if (!proposal->outcome) {
            ++proposal;
            continue;
        }
        if (proposal->outcome == ProposalOutcome::in_force && !is_in_force(proposal->revision)) {
            if (leads) {
                ++proposal;
                continue;
            }
            proposal->outcome = ProposalOutcome::unknown; // only the next leader can know where it is in force
        }
        if (!send({.tag = proposal->tag, .outcome = *proposal->outcome, .revision = proposal->revision})) {
            return;
        }
        proposal = proposals_.erase(proposal);
    }
}

// ---- The copy on disk ----

std::string SavedAgreedState::text() const {
    PeerMessageWriter writer(kAgreedLine);
    writer.put("revision", revision).put("command", command).put("founded", founded).put("voters", planned);
    for (int i = 0; i < kPeerNumbers; i++) {
        if (progress[i].member != 0) {
            writer.put("member_" + std::to_string(i), progress[i].member);
            writer.put("revision_" + std::to_string(i), progress[i].revision);
        }
    }
    return writer.take_with(state);
}

SavedAgreedState SavedAgreedState::from_text(std::string_view text) {
    const PeerMessageReader reader(text);
    if (reader.kind() != kAgreedLine || !Json::parse(reader.enclosed())) { // a power failure may have cut the file
        return {};
    }
    PerPeer<Progress> progress{};
    for (int i = 0; i < kPeerNumbers; i++) {
        progress[i] = {.member = reader.number<uint64_t>("member_" + std::to_string(i)),
                       .revision = reader.number<uint64_t>("revision_" + std::to_string(i))};
    }
    return {.revision = reader.number<uint64_t>("revision"),
            .command = reader.number<uint64_t>("command"),
            .founded = reader.number<int>("founded") == 1,
            .planned = reader.number<Voters>("voters"),
            .state = std::string(reader.enclosed()),
            .progress = progress};
}

} // namespace pgbalancer
