#include "child/admin/worker_survey.h"

#include "child/session/serving_worker.h"

#include <cstring>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int64_t kSurveyTimeoutMs = 2000;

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
    if (question.kind == SurveyKind::list_sockets || (question.kind == SurveyKind::list_clients && pool != nullptr)) {
        answer.records.push_back(record_of(session));
    } else if (question.kind == SurveyKind::end_session && session.number() == question.client) {
        answer.count++;
        session.terminate("admin forced disconnect");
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

SurveyResult answer_question(ServingWorker &worker, const SurveyQuestion &question) {
    SurveyResult answer;
    const SurveyKind kind = question.kind;
    if (kind == SurveyKind::count_workers || (kind == SurveyKind::count_admitting && !worker.refuses_logins())) {
        answer.count = 1;
    }
    if (kind == SurveyKind::list_clients || kind == SurveyKind::list_sockets || kind >= SurveyKind::end_sessions) {
        worker.for_each_session([&](Session &session) {
            if (session.is_open()) {
                answer_about_client(question, session, answer);
            }
        });
    }
    for (int slot = 0; slot < worker.pools().slot_count(); slot++) {
        ServerConnection *server = worker.pools().at(slot);
        if (server != nullptr && is_asked_about(question, server->pool())) {
            answer_about_server(question, *server, answer);
        }
    }
    return answer;
}

} // namespace

// Returns 0 if the worker is not running.
uint32_t WorkerSurvey::generation_of(int worker) const {
    const WorkerShm &state = worker_.shared().worker(worker);
    return state.state == static_cast<uint32_t>(WorkerState::empty) ? 0 : state.generation.load();
}

bool WorkerSurvey::send(int worker, const Message &message, int fd) {
    return worker_.send_to_worker(worker, ControlType::console, std::as_bytes(std::span(&message, 1)), fd);
}

void WorkerSurvey::ask(uint64_t tag, const SurveyQuestion &question) {
    OpenSurvey &survey = open_[tag];
    survey.deadline_ms = worker_.now_ms() + kSurveyTimeoutMs;
    for (int other = 0; other < worker_.shared().worker_count(); other++) {
        const Message message{.tag = tag,
                              .asker = worker_.index(),
                              .answerer = other,
                              .asker_generation = generation_of(worker_.index()),
                              .answerer_generation = generation_of(other),
                              .question = question};
        if (other == worker_.index()) {
            questions_.push_back(message);
        } else if (message.answerer_generation == 0) {
            continue;
        } else if (!send(other, message)) {
            survey.result.silent_workers.push_back(other);
            continue;
        }
        survey.awaited[other] = message.answerer_generation;
    }
}

std::optional<SurveyResult> WorkerSurvey::take_result(uint64_t tag) {
    OpenSurvey &survey = open_[tag];
    std::erase_if(survey.awaited, [this](const auto &entry) { return generation_of(entry.first) != entry.second; });
    if (!survey.awaited.empty() && worker_.now_ms() < survey.deadline_ms) {
        return std::nullopt;
    }
    for (const auto &[worker, generation] : survey.awaited) {
        survey.result.silent_workers.push_back(worker);
    }
    return std::move(open_.extract(tag).mapped().result);
}

void WorkerSurvey::forget_abandoned() {
    std::erase_if(open_, [this](const auto &entry) { return worker_.now_ms() > entry.second.deadline_ms + 60000; });
}

void WorkerSurvey::on_message(const ControlMessage &message) {
    const auto body = message.body_as<Message>();
    if (!body ||
        (body->is_answer ? body->asker_generation : body->answerer_generation) != generation_of(worker_.index())) {
        return;
    }
    if (!body->is_answer) {
        questions_.push_back(*body);
    } else if (!message.fd) {
        add_answer(*body, {});
    } else if (const auto bytes = read_sealed_text(message.fd)) {
        std::vector<ConnectionRecord> records(bytes->size() / sizeof(ConnectionRecord));
        memcpy(static_cast<void *>(records.data()), bytes->data(), records.size() * sizeof(ConnectionRecord));
        add_answer(*body, records);
    }
}

void WorkerSurvey::add_answer(const Message &answer, const std::vector<ConnectionRecord> &records) {
    const auto found = open_.find(answer.tag);
    if (found != open_.end() && found->second.awaited.erase(answer.answerer) > 0) {
        SurveyResult &result = found->second.result;
        result.count += answer.count;
        result.records.insert(result.records.end(), records.begin(), records.end());
    }
}

// If an answer cannot be sent, the asking worker reports this worker as silent.
void WorkerSurvey::answer_questions() {
    for (Message &message : std::exchange(questions_, {})) {
        const SurveyResult answer = answer_question(worker_, message.question);
        message.is_answer = true;
        message.count = answer.count;
        if (message.asker == worker_.index()) {
            add_answer(message, answer.records);
        } else if (answer.records.empty()) {
            (void)send(message.asker, message);
        } else if (const auto fd = seal_text({reinterpret_cast<const char *>(answer.records.data()),
                                              answer.records.size() * sizeof(ConnectionRecord)})) {
            (void)send(message.asker, message, fd->get());
        }
    }
}

} // namespace pgbalancer
