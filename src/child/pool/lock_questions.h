// lock_questions.h: runs the questions of waiting schema changes (../schema_change/blocker_watch.h) on connections that
// no session holds. A question comes before the waiting sessions, and stays within the pool's limits.
#pragma once

#include "child/pool/pool_state.h"

#include <optional>

namespace pgbalancer {

class LockQuestions {
  public:
    explicit LockQuestions(Pools &pools) : pools_(pools) {}

    // Runs `sql` on the pool's next free connection, and returns a number for withdraw().
    uint64_t ask(Pool &pool, std::string sql, OwnReceiver receiver);
    // Takes or opens a connection for the pool's next question. Call it again while the answer is outstanding, because
    // that connection may be closed before it runs the question.
    void find_connection(Pool &pool);
    void withdraw(uint64_t number);
    bool empty() const { return questions_.empty(); }
    // Uses a free connection that is in no idle list, if its pool has a question. Returns true if it did.
    [[gnu::cold]] bool send(ServerConnection &server);

  private:
    struct Question {
        uint64_t number;
        const Pool *pool;
        std::string sql;
        OwnReceiver receiver;
        bool is_sent = false;
    };
    std::vector<Question>::iterator first_unsent(const Pool &pool);
    void on_answer(ServerConnection &server, uint64_t number, OwnAnswer &answer);

    Pools &pools_;
    std::vector<Question> questions_;
    uint64_t last_number_ = 0;
};

} // namespace pgbalancer
