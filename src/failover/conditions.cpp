#include "failover/conditions.h"

#include "common/words.h"
#include "failover/condition_table.h"
#include "pgclient/sql_text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr std::string_view kInRecoveryAnswer = "in_recovery";

// Returns the Hindrance bits that can apply to the node, given its current role and its configuration.
unsigned possible_hindrances(const Subject &subject) {
    const Config &config = subject.cluster.config;
    const BackendConfig &backend = subject.backend();
    unsigned possible = kHindersRestart | (subject.is_primary() ? kHindersCommits : 0U);
    if (!config.backend_discovery.empty()) {
        return possible;
    }
    possible |= subject.is_primary() ? kHindersSwitchoverFrom : kHindersRecovery;
    possible |= subject.is_standby() ? kHindersSwitchoverTo : 0U;
    if (!backend.allow_to_failover) {
        return possible;
    }
    possible |= subject.node == subject.cluster.primary ? kHindersEveryFailover : 0U;
    if (subject.is_standby()) {
        possible |= kHindersFollowing;
        possible |= backend.tags.nofailover() ? 0U : kHindersFailoverTo | kHindersWritesAfterFailover;
    }
    return possible;
}

} // namespace

const AskedNode &Subject::asked() const {
    static const AskedNode unknown;
    return node < 0 ? unknown : cluster.nodes[static_cast<size_t>(node)];
}

std::string_view Subject::answer(std::string_view condition) const {
    const auto found = asked().answers.find(condition);
    return found == asked().answers.end() ? std::string_view() : found->second;
}

bool Subject::is_standby() const {
    return asked().present && asked().role == NodeRole::standby && role_in(asked().answers) != NodeRole::primary;
}

bool Subject::is_primary() const {
    return asked().present && node == cluster.primary && asked().role == NodeRole::primary &&
           role_in(asked().answers) != NodeRole::standby;
}

std::vector<Subject> Subject::other_standbys() const {
    std::vector<Subject> others;
    for (int other = 0; other < static_cast<int>(cluster.nodes.size()); other++) {
        if (other != node && Subject(cluster, other).is_standby()) {
            others.emplace_back(cluster, other);
        }
    }
    return others;
}

std::string conditions_question(const BackendConfig &server, QuestionScope scope) {
    std::string rows = "(" + sql_literal(kInRecoveryAnswer) + ", pg_is_in_recovery()::text)";
    for (const Condition &condition : condition_table()) {
        if (!condition.question.empty() && (scope.superuser || !condition.needs_superuser) &&
            (scope.costly || !condition.costly)) {
            rows += ", (" + sql_literal(condition.name) + ", (" + std::string(condition.question) + ")::text)";
        }
    }
    return "SELECT answers.* FROM (SELECT " + sql_literal(server.data_directory) +
           "::text) configured (directory), LATERAL (VALUES " + rows + ") answers";
}

Answers read_answers(std::span<const std::vector<std::string>> rows) {
    Answers answers;
    for (const std::vector<std::string> &row : rows) {
        if (row.size() == 2) {
            answers[row[0]] = row[1];
        }
    }
    return answers;
}

NodeRole role_in(const Answers &answers) {
    const auto found = answers.find(kInRecoveryAnswer);
    if (found == answers.end()) {
        return NodeRole::unknown;
    }
    return found->second == "true" ? NodeRole::standby : NodeRole::primary;
}

bool has_no_source(const Answers &answers) {
    const auto found = answers.find("standby_name");
    return role_in(answers) == NodeRole::standby && found != answers.end() && found->second.empty();
}

void store_answers(SharedState &shared, int node, const Answers &answers) {
    NodeAnswers stored;
    for (const auto &[name, answer] : answers) {
        const std::string entry = name + '\0' + answer + '\0';
        if (entry.size() <= stored.bytes.size() - stored.size) {
            stored.size += static_cast<uint32_t>(entry.copy(&stored.bytes[stored.size], entry.size()));
        }
    }
    shared.publish_answers(node, stored);
}

Answers last_answers(const SharedState &shared, int node) {
    Answers answers;
    NodeAnswers stored;
    if (shared.read_answers(node, stored)) {
        std::string_view rest(stored.bytes.data(), std::min<size_t>(stored.size, stored.bytes.size()));
        while (!rest.empty()) {
            const std::string name(take_until(rest, '\0'));
            answers[name] = take_until(rest, '\0');
        }
    }
    return answers;
}

AskedCluster last_answers(const SharedState &shared, const Config &config) {
    AskedCluster cluster{.config = config, .shared = &shared};
    // A node that a reload has just added may not be in this process's configuration yet.
    const int count = std::min(shared.node_count(), static_cast<int>(config.backends.size()));
    const int primary = shared.primary_node() >= 0 ? shared.primary_node() : shared.former_primary();
    cluster.primary = primary < count ? primary : -1;
    for (int node = 0; node < count; node++) {
        NodeSnapshot snapshot;
        NodeObservation seen;
        const bool answers = shared.read_node(node, snapshot) && shared.read_observation(node, seen) &&
                             (seen.outcome == ProbeOutcome::answered || seen.outcome == ProbeOutcome::alive);
        cluster.nodes.push_back(
            {.present = answers && (snapshot.status == NodeStatus::up || is_taken_out(snapshot.status)),
             .role = snapshot.role,
             .answers = last_answers(shared, node)});
    }
    return cluster;
}

std::vector<Problem> find_problems(const AskedCluster &cluster) {
    std::vector<Problem> problems;
    for (int node = 0; node < static_cast<int>(cluster.nodes.size()); node++) {
        const Subject subject(cluster, node);
        const unsigned possible = subject.backend().removed ? 0 : possible_hindrances(subject);
        for (const Condition &condition : condition_table()) {
            const unsigned hinders = condition.hinders & possible;
            if (const std::string message = hinders == 0 ? std::string() : condition.problem(subject);
                !message.empty()) {
                std::string_view rest = message;
                const std::string_view text = condition.hint.empty() ? take_until(rest, '\t') : rest;
                problems.push_back({.node = node,
                                    .condition = condition.name,
                                    .hinders = hinders,
                                    .warning = condition.warning,
                                    .message = std::string(text),
                                    .hint = std::string(condition.hint.empty() ? rest : condition.hint)});
            }
        }
    }
    return problems;
}

std::string obstacle_of(std::span<const Problem> problems, int node, unsigned hindrances) {
    std::string text;
    for (const Problem &problem : problems) {
        if (problem.node == node && problem.prevents(hindrances)) {
            text += (text.empty() ? "" : "; ") + problem.text();
        }
    }
    return text;
}

} // namespace pgbalancer
