#include "failover/standby_survey.h"

#include "common/log.h"
#include "failover/cluster_facts.h"
#include "failover/condition_survey.h"
#include "pgclient/standing.h"

#include <algorithm>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kSurveyTime = 2000ms; // a standby that answers more slowly is not promoted
constexpr auto kPause = 10ms;
constexpr auto kPauseForReplay = 60ms; // 3 s in total over kMostRounds
constexpr int kMostRounds = 50;

// Stores a standby's answer in `facts`. Returns true if its position may still advance, so it must be asked again.
bool take_answer(const Result<Rows> &answer, NodeFacts &facts) {
    const auto standing = answer && answer->size() == 1 ? read_standing(answer->front()) : std::nullopt;
    const uint64_t before = facts.standing.received_lsn;
    facts.answered = standing.has_value();
    if (!standing) {
        facts.complaint = answer ? "the server sent an invalid answer about its WAL position" : answer.error().message;
        return false;
    }
    facts.standing = *standing;
    return standing->may_have_more || (standing->receives && standing->received_lsn != before);
}

// Queries the standbys until their positions are stable. A standby that fails to answer is not queried again.
void ask(Workbench &bench, std::vector<NodeFacts *> asked) {
    bool settled = false;
    for (int round = 0; round < kMostRounds && !settled && !asked.empty(); round++) {
        std::vector<ServerSession::Question> questions;
        questions.reserve(asked.size());
        for (const NodeFacts *facts : asked) {
            questions.push_back({.server = &bench.server(facts->node), .statement = kStandingQuestion});
        }
        ServerSession::ask_all(questions, kSurveyTime);
        settled = round > 0;
        auto pause = kPause;
        for (size_t i = 0; i < asked.size(); i++) {
            settled = !take_answer(questions[i].answer, *asked[i]) && settled;
            pause = asked[i]->answered && asked[i]->standing.may_have_more ? kPauseForReplay : pause;
        }
        std::erase_if(asked, [](const NodeFacts *facts) { return !facts->answered; });
        if (!settled) {
            std::this_thread::sleep_for(pause);
        }
    }
}

std::string warnings_of(Workbench &bench, std::span<const Problem> problems, int successor, bool orderly) {
    std::string warnings;
    for (int node = 0; node < bench.node_count(); node++) {
        const unsigned of_successor = orderly ? kHindersSwitchoverTo : kHindersFailoverTo | kHindersWritesAfterFailover;
        warnings += warn_of(bench, problems, node, node == successor ? of_successor : kHindersSwitchoverFrom);
    }
    return warnings;
}

} // namespace

Succession survey_standbys(Workbench &bench, bool orderly) {
    std::vector<NodeFacts> nodes;
    nodes.reserve(static_cast<size_t>(bench.node_count()));
    for (int node = 0; node < bench.node_count(); node++) {
        nodes.push_back(facts_of(bench.shared, bench.config, node));
    }
    std::vector<NodeFacts *> asked;
    for (NodeFacts &node : nodes) {
        if (node.node != bench.operation.old_primary && (may_succeed(node) || node.synchronous)) {
            asked.push_back(&node);
        }
    }
    ask(bench, asked);
    std::vector<int> answering;
    for (const NodeFacts &node : nodes) {
        if (node.answered || (orderly && node.node == bench.operation.old_primary)) {
            answering.push_back(node.node);
        }
    }
    const std::vector<Problem> problems = survey_conditions(bench, answering);
    for (NodeFacts &node : nodes) {
        note_problems(node, problems, orderly);
    }
    SuccessionRules rules = rules_of(bench.shared, bench.config, bench.operation.old_primary);
    rules.system_identifier = bench.system_identifier;
    rules.timeline = bench.timeline;
    rules.orderly = orderly;
    rules.wanted = bench.operation.node;
    rules.force = bench.force;
    Succession succession = decide_succession(nodes, rules);
    for (const Assessment &assessment : succession.nodes) {
        log_at(assessment.uncertain ? LogLevel::warning : LogLevel::info, "{}: {}{}", bench.name(assessment.node),
               assessment.reason,
               assessment.uncertain
                   ? "; the standby may have more WAL than it reports, because it has not started streaming yet"
                   : "");
    }
    if (orderly && !bench.force) {
        const int primary = bench.operation.old_primary;
        if (const std::string obstacle = obstacle_of(problems, primary, kHindersSwitchoverFrom); !obstacle.empty()) {
            return {.obstacle = bench.name(primary) + " cannot become a standby: " + obstacle};
        }
    }
    if (succession.successor >= 0) {
        succession.warnings = warnings_of(bench, problems, succession.successor, orderly);
    }
    return succession;
}

} // namespace pgbalancer
