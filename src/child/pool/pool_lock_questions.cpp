// pool_lock_questions.cpp: running the questions of waiting schema changes (../session/blocker_watch.h) on connections
// that no session holds. A question comes before the waiting sessions, and stays within the pool's limits.
#include "child/pool/pool.h"
#include "child/session/serving_worker.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

uint64_t Pools::ask_about_locks(Pool &pool, std::string sql) {
    const uint64_t number = ++last_lock_question_;
    lock_questions_.push_back({.number = number, .pool = &pool, .sql = std::move(sql)});
    Subpool &subpool = pool.subpool(primary_);
    if (is_held(subpool)) {
        return number;
    }
    if (!subpool.idle.empty()) {
        ServerConnection &server = *subpool.idle.back();
        subpool.idle.pop_back();
        give_back(server); // runs any inspection that is due, then send_lock_question()
    } else if (subpool.opening == 0) {
        open_spare(subpool, pool.limits());
    }
    return number;
}

void Pools::withdraw_lock_question(uint64_t number) {
    std::erase_if(lock_questions_, [number](const LockQuestion &question) { return question.number == number; });
}

// Uses a free connection that is in no idle list, if its pool has a question. Returns true if it did.
bool Pools::send_lock_question(ServerConnection &server) {
    const auto question = std::ranges::find_if(lock_questions_, [&server](const LockQuestion &each) {
        return each.pool == &server.pool() && !each.connection;
    });
    if (question == lock_questions_.end() || !is_on_primary(server)) {
        return false;
    }
    if (!save_sequences(server, nullptr)) { // otherwise give_back() calls this again when the values are saved
        question->connection = server.number();
        run_query(server, question->sql, Purpose::locks);
    }
    return true;
}

void Pools::on_lock_answer(ServerConnection &server, const std::string *answer) {
    const auto question = std::ranges::find(lock_questions_, std::optional(server.number()), &LockQuestion::connection);
    const uint64_t number = question != lock_questions_.end() ? question->number : 0;
    withdraw_lock_question(number);
    server.end_inspection();
    give_back(server);
    if (number != 0) {
        static_cast<ServingWorker &>(worker_).schema_changes().on_lock_answer(number, answer);
    }
}

} // namespace pgbalancer
