#include "child/pool/lock_questions.h"

#include "child/pool/pool.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

uint64_t LockQuestions::ask(Pool &pool, std::string sql, OwnReceiver receiver) {
    const uint64_t number = ++last_number_;
    questions_.push_back({.number = number, .pool = &pool, .sql = std::move(sql), .receiver = std::move(receiver)});
    find_connection(pool);
    return number;
}

void LockQuestions::find_connection(Pool &pool) {
    Subpool &subpool = pool.subpool(pools_.primary());
    if (pools_.is_held(subpool) || first_unsent(pool) == questions_.end()) {
        return;
    }
    if (!subpool.idle.empty()) {
        pools_.give_back(subpool.take_last_idle()); // runs any inspection that is due, then send()
    } else if (subpool.opening == 0) {
        pools_.open_spare(subpool, pool.limits());
    }
}

std::vector<LockQuestions::Question>::iterator LockQuestions::first_unsent(const Pool &pool) {
    return std::ranges::find_if(questions_, [&pool](const Question &one) { return one.pool == &pool && !one.is_sent; });
}

void LockQuestions::withdraw(uint64_t number) {
    std::erase_if(questions_, [number](const Question &question) { return question.number == number; });
}

bool LockQuestions::send(ServerConnection &server) {
    const auto question = first_unsent(server.pool());
    if (question == questions_.end() || !pools_.is_on_primary(server)) {
        return false;
    }
    if (!pools_.save_sequences(server)) { // otherwise give_back() calls this again when the values are saved
        question->is_sent = true;
        server.submit({.sql = question->sql}, [this, &server, number = question->number](OwnAnswer &answer) {
            on_answer(server, number, answer);
        });
    }
    return true;
}

void LockQuestions::on_answer(ServerConnection &server, uint64_t number, OwnAnswer &answer) {
    if (!answer.is_lost) {
        server.end_inspection();
        pools_.give_back(server);
    }
    if (const auto question = std::ranges::find(questions_, number, &Question::number); question != questions_.end()) {
        const OwnReceiver receiver = std::move(question->receiver);
        questions_.erase(question);
        receiver(answer);
    }
}

} // namespace pgbalancer
