#include "watchdog/agreed/accord.h"

#include "common/number_text.h"

namespace pgbalancer {

void Accord::on_command(uint64_t index, std::string_view command) {
    last_command_ = index;
    last_applied_ = state_.apply(index, command);
}

uint64_t Accord::number(std::string_view name) const {
    const auto value = state_.values().find(name);
    return value == state_.values().end() ? 0 : parse_number<uint64_t>(value->second.json).value_or(0);
}

uint64_t Accord::revision_of(std::string_view name) const {
    const auto value = state_.values().find(name);
    return value == state_.values().end() ? 0 : value->second.revision;
}

void Accord::propose(Consensus *engine, uint64_t tag, std::string_view command) {
    const auto place = proposals_.insert(proposals_.end(), {.tag = tag, .outcome = std::nullopt});
    if (engine == nullptr || proposals_.size() > kMostProposals) {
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

void Accord::answer(bool leads, const std::function<bool(uint64_t)> &is_in_force, const Tell &tell) {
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
        if (!tell({.tag = proposal->tag, .outcome = *proposal->outcome, .revision = proposal->revision})) {
            return;
        }
        proposal = proposals_.erase(proposal);
    }
}

} // namespace pgbalancer
