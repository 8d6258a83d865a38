#include "child/console/worker_survey.h"

#include "child/console/connection_record.h"
#include "child/session/serving_worker.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Ending this many sessions takes about a millisecond, as does listing what fits into one answer.
constexpr size_t kActionsPerAnswer = 25;

using SurveyKind = SurveyQuestion::Kind;

bool is_asked_about(const SurveyHeader &question, const Pool &pool) {
    return question.database == 0 || question.database == SharedState::name_key(pool.name());
}

// A late question must not end the sessions that have come after RESUME.
bool is_still_paused(ServingWorker &worker, const Pool &pool) {
    return (worker.shared().hold(pool.name()) & kHoldsThatClose) != 0;
}

void answer_about_client(Session &session, SurveyAnswer &answer) {
    const SurveyHeader &question = answer.header;
    const Pool *pool = session.pool();
    if (question.kind == SurveyKind::list_sockets ||
        (question.kind == SurveyKind::list_clients && (pool != nullptr || login_awaits_node(session)))) {
        answer.add(record_of(session));
    } else if (std::ranges::binary_search(answer.clients, session.number())) {
        answer.header.count++;
        answer.add(record_of(session));
        if (question.kind == SurveyKind::end_session) {
            session.terminate("admin forced disconnect");
        } else {
            (void)session.cancel({});
        }
    } else if (question.kind == SurveyKind::end_sessions && pool != nullptr && is_asked_about(question, *pool) &&
               is_still_paused(session.worker, *pool)) {
        session.terminate("database removed");
    }
}

void answer_about_server(ServerConnection &server, SurveyAnswer &answer) {
    switch (answer.header.kind) {
    case SurveyKind::list_servers:
    case SurveyKind::list_sockets: answer.add(record_of(server)); break;
    case SurveyKind::count_stale: answer.header.count += server.close_needed() ? 1 : 0; break;
    case SurveyKind::list_statements: answer.header.count += server.pool().asks_for_sequences() ? 1 : 0; break;
    default: break;
    }
}

// Returns false if the answer is full before the last session.
bool answer_about_clients(ServingWorker &worker, SurveyAnswer &answer) {
    const SurveyKind kind = answer.header.kind;
    if (kind != SurveyKind::list_clients && kind != SurveyKind::list_sockets && kind < SurveyKind::end_sessions) {
        return true;
    }
    uint32_t &next = answer.header.next_session;
    for (; next < worker.session_slots() && answer.has_room() && answer.header.count < kActionsPerAnswer; next++) {
        if (Session *session = worker.session(next); session != nullptr && session->is_open()) {
            answer_about_client(*session, answer);
        }
    }
    return next >= worker.session_slots();
}

// Returns false if the answer is full before the last server connection.
bool answer_about_servers(ServingWorker &worker, SurveyAnswer &answer) {
    int32_t &next = answer.header.next_server;
    for (; next < worker.pools().slot_count() && answer.has_room(); next++) {
        ServerConnection *server = worker.pools().at(next);
        if (server != nullptr && is_asked_about(answer.header, server->pool())) {
            answer_about_server(*server, answer);
        }
    }
    return next >= worker.pools().slot_count();
}

// Tells the advice in which databases schema_change_wait is off.
StatementReport report_on_databases(ServingWorker &worker) {
    constexpr size_t kMaxListed = 10;
    StatementReport report{.key = StatementReport::kDatabases};
    for (const auto &[name, database] : worker.pools().table().databases()) {
        const std::string &reason = database->facts.snapshot().unrepeatable_code;
        if (!reason.empty() && report.tallies.size() < kMaxListed) {
            report.tallies.push_back({.kind = Occurrence::unrepeatable_code,
                                      .name = database->name(),
                                      .detail = reason.substr(0, StatementTally::kMaxTextBytes)});
        }
    }
    return report;
}

// Returns false if the answer is full before the last statement.
bool answer_about_statements(ServingWorker &worker, SurveyAnswer &answer) {
    TopStatements &top = worker.top();
    if (answer.header.kind == SurveyKind::reset_statements) {
        top.reset(worker.now_ms());
    } else if (answer.header.kind == SurveyKind::list_statements) {
        top.tick(worker.now_ms(), worker.top_capacity());
        if (answer.header.next_statement == 0) {
            count_running_statements(worker);
        }
        answer.header.counted_ms = worker.now_ms() - top.since_ms();
        for (auto next = top.report_from(answer.header.next_statement);
             next && next->key != StatementReport::kDatabases; next = top.report_from(next->key + 1)) {
            if (!answer.add(*next)) {
                answer.header.next_statement = next->key;
                return false;
            }
        }
        answer.header.next_statement = StatementReport::kDatabases;
        return answer.add(report_on_databases(worker));
    }
    return true;
}

void fill_answer(ServingWorker &worker, SurveyAnswer &answer) {
    const SurveyKind kind = answer.header.kind;
    if (kind == SurveyKind::count_workers || (kind == SurveyKind::count_admitting && !worker.refuses_logins())) {
        answer.header.count = 1;
    }
    answer.header.is_complete = answer_about_clients(worker, answer) && answer_about_servers(worker, answer) &&
                                answer_about_statements(worker, answer);
}

} // namespace

WorkerSurvey::WorkerSurvey(ServingWorker &worker, ControlChannel &supervisor)
    : worker_(worker), supervisor_(supervisor),
      surveys_(worker.shared(), {worker.index(), running_generation(worker.shared(), worker.index())},
               [this](int to, const ControlMessage &question) { send(to, question); }) {}

// Sending fails only if the supervisor has exited or hangs. The asker then reports a silent worker.
void WorkerSurvey::send(int to, const ControlMessage &message) {
    (void)(to == worker_.index() ? on_message(message) : supervisor_.send(message.type, message.body));
}

void WorkerSurvey::ask(uint64_t tag, const SurveyQuestion &question) { surveys_.ask(tag, question, worker_.now_ms()); }

std::optional<SurveyResult> WorkerSurvey::take_result(uint64_t tag) {
    return surveys_.take_result(tag, worker_.now_ms());
}

void WorkerSurvey::forget_abandoned() { surveys_.forget_abandoned(worker_.now_ms()); }

bool WorkerSurvey::on_message(const ControlMessage &message) {
    if (message.type == ControlType::survey_answer) {
        return surveys_.add_answer(message, worker_.turn_ms());
    }
    auto answer = SurveyAnswer::to_question(message);
    if (!answer) {
        return false;
    }
    unanswered_.push_back(std::move(*answer));
    return true;
}

bool WorkerSurvey::answer_questions() {
    for (bool has_listed = false; !unanswered_.empty() && !has_listed;) {
        SurveyAnswer answer = std::move(unanswered_.front());
        unanswered_.pop_front();
        // A late cancel request would hit another statement.
        if (answer.header.kind != SurveyKind::cancel_session || worker_.now_ms() <= answer.header.deadline_ms) {
            fill_answer(worker_, answer);
            has_listed = answer.has_records();
            send(answer.header.asker.worker, answer.message());
        }
    }
    return !unanswered_.empty();
}

} // namespace pgbalancer
