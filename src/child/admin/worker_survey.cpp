#include "child/admin/worker_survey.h"

#include "child/admin/connection_record.h"
#include "child/session/serving_worker.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// One turn's share of a long answer takes about a millisecond.
constexpr size_t kRecordsPerTurn = 250;
constexpr size_t kActionsPerTurn = 25;

using SurveyKind = SurveyQuestion::Kind;

bool is_asked_about(const SurveyQuestion &question, const Pool &pool) {
    return question.database == 0 || question.database == SharedState::name_key(pool.name());
}

// A late question must not end the sessions that have come after RESUME.
bool is_still_paused(ServingWorker &worker, const Pool &pool) {
    return (worker.shared().database_flags(pool.name()) & kDatabasePaused) != 0;
}

void answer_about_client(const SurveyQuestion &question, Session &session, SurveyResult &answer) {
    const Pool *pool = session.pool();
    if (question.kind == SurveyKind::list_sockets ||
        (question.kind == SurveyKind::list_clients && (pool != nullptr || login_awaits_node(session)))) {
        answer.records.push_back(record_of(session));
    } else if (std::binary_search(question.clients.begin(), question.clients.begin() + question.client_count,
                                  session.number())) {
        answer.count++;
        answer.records.push_back(record_of(session));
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

void answer_about_server(const SurveyQuestion &question, ServerConnection &server, SurveyResult &answer) {
    switch (question.kind) {
    case SurveyKind::list_servers:
    case SurveyKind::list_sockets: answer.records.push_back(record_of(server)); break;
    case SurveyKind::count_open: answer.count += is_pinned_and_idle(server) ? 0 : 1; break;
    case SurveyKind::count_busy: answer.count += server.busy() ? 1 : 0; break;
    case SurveyKind::count_stale: answer.count += server.close_needed() ? 1 : 0; break;
    default: break;
    }
}

// Answers about the sessions from index `next` on, and advances it. Returns false if the part is full before the end.
bool answer_about_clients(ServingWorker &worker, const SurveyQuestion &question, uint32_t &next, SurveyResult &answer) {
    const SurveyKind kind = question.kind;
    if (kind != SurveyKind::list_clients && kind != SurveyKind::list_sockets && kind < SurveyKind::end_sessions) {
        return true;
    }
    const size_t most = kind >= SurveyKind::end_sessions ? kActionsPerTurn : kRecordsPerTurn;
    for (; next < worker.session_slots() && answer.records.size() < most; next++) {
        if (Session *session = worker.session(next); session != nullptr && session->is_open()) {
            answer_about_client(question, *session, answer);
        }
    }
    return next >= worker.session_slots();
}

void answer_about_worker(ServingWorker &worker, const SurveyQuestion &question, SurveyResult &answer) {
    const SurveyKind kind = question.kind;
    if (kind == SurveyKind::count_workers || (kind == SurveyKind::count_admitting && !worker.refuses_logins())) {
        answer.count = 1;
    }
    for (int slot = 0; slot < worker.pools().slot_count(); slot++) {
        ServerConnection *server = worker.pools().at(slot);
        if (server != nullptr && is_asked_about(question, server->pool())) {
            answer_about_server(question, *server, answer);
        }
    }
}

} // namespace

WorkerSurvey::WorkerSurvey(ServingWorker &worker, ControlChannel &supervisor)
    : worker_(worker), supervisor_(supervisor), surveys_(worker.shared()) {}

bool WorkerSurvey::send(int to, const SurveyMessage &message, int fd) {
    const auto body = std::as_bytes(std::span(&message, 1));
    return to == SurveyMessage::kRestApi ? supervisor_.send(ControlType::console, body, fd)
                                         : worker_.send_to_worker(to, ControlType::console, body, fd);
}

void WorkerSurvey::ask(uint64_t tag, const SurveyQuestion &question) {
    const SurveyMessage own{.tag = tag,
                            .asker = worker_.index(),
                            .asker_generation = running_generation(worker_.shared(), worker_.index()),
                            .question = question};
    surveys_.ask(own, worker_.now_ms(), [this](const SurveyMessage &message) {
        if (message.answerer != worker_.index()) {
            return send(message.answerer, message);
        }
        questions_.push_back({message});
        return true;
    });
}

std::optional<SurveyResult> WorkerSurvey::take_result(uint64_t tag) {
    return surveys_.take_result(tag, worker_.now_ms());
}

void WorkerSurvey::forget_abandoned() { surveys_.forget_abandoned(worker_.now_ms()); }

void WorkerSurvey::on_message(const ControlMessage &message) {
    const auto body = message.body_as<SurveyMessage>();
    if (!body || (body->is_answer ? body->asker_generation : body->answerer_generation) !=
                     running_generation(worker_.shared(), worker_.index())) {
        return;
    }
    if (body->is_answer) {
        surveys_.add_answer(*body, message.fd);
    } else {
        questions_.push_back({*body});
    }
}

// If an answer cannot be sent, the asker reports this worker as silent.
bool WorkerSurvey::send_answer(const SurveyMessage &answer, std::vector<ListedConnection> records) {
    if (answer.asker == worker_.index()) {
        surveys_.add_answer(answer, std::move(records));
        return true;
    }
    const auto fd = records.empty() ? Result<UniqueFd>(UniqueFd()) : seal_records(records);
    return fd && send(answer.asker, answer, fd->get());
}

bool WorkerSurvey::answer_questions() {
    for (bool has_listed = false; !questions_.empty() && !has_listed;) {
        SurveyMessage &message = questions_.front().message;
        const SurveyKind kind = message.question.kind;
        // Drop a late question: a late cancel request would hit another statement. Sessions are still ended.
        if (worker_.now_ms() > message.deadline_ms && kind != SurveyKind::end_sessions &&
            kind != SurveyKind::end_session) {
            questions_.pop_front();
            continue;
        }
        SurveyResult part;
        message.is_complete = answer_about_clients(worker_, message.question, questions_.front().next_session, part);
        if (message.is_complete) {
            answer_about_worker(worker_, message.question, part);
        }
        message.is_answer = true;
        message.count = part.count;
        message.records += part.records.size();
        has_listed = !part.records.empty();
        if (!send_answer(message, std::move(part.records)) || message.is_complete) {
            questions_.pop_front();
        }
    }
    return !questions_.empty();
}

} // namespace pgbalancer
