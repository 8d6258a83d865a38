#include "failover/condition_survey.h"

#include "common/log.h"

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kConditionsTimeInFailover{2000};
constexpr std::string_view kInsufficientPrivilege = "42501";

} // namespace

std::vector<Problem> survey_conditions(Workbench &bench, std::span<const int> nodes) {
    const bool failover = bench.operation.kind == OperationKind::failover;
    const auto timeout = failover ? kConditionsTimeInFailover : kStatementTime;
    const auto question = [&](int node, bool superuser) {
        return conditions_question(bench.backend(node), {.superuser = superuser, .costly = !failover});
    };
    std::vector<ServerSession::Question> questions;
    questions.reserve(nodes.size());
    for (const int node : nodes) {
        questions.push_back({.server = &bench.server(node), .statement = question(node, true)});
    }
    ServerSession::ask_all(questions, timeout);

    AskedCluster cluster = last_answers(bench.shared, bench.config);
    cluster.primary = bench.operation.old_primary;
    for (size_t i = 0; i < nodes.size(); i++) {
        Result<Rows> &rows = questions[i].answer;
        if (!rows && rows.error().sqlstate == kInsufficientPrivilege) {
            rows = bench.server(nodes[i]).ask(question(nodes[i], false), timeout);
        }
        if (rows) {
            AskedNode &asked = cluster.nodes[static_cast<size_t>(nodes[i])];
            asked.answers = read_answers(*rows);
            asked.role = role_in(asked.answers);
            asked.present = asked.present || asked.role == NodeRole::standby;
        }
    }
    return find_problems(cluster);
}

std::string warn_of(Workbench &bench, std::span<const Problem> problems, int node, unsigned hindrances) {
    std::string messages;
    for (const Problem &problem : problems) {
        if (problem.node == node && (problem.hinders & hindrances) != 0) {
            log_at(LogLevel::warning, "{}: {}", bench.name(node), problem.text());
            messages += "; " + problem.message;
        }
    }
    return messages;
}

} // namespace pgbalancer
