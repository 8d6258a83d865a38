// worker_survey.h: a question to all workers, and their answers. Runs in a worker, and never blocks.
//
// Only a connection's own worker can describe or end it. So the asking worker sends the question to each inbox, and
// adds up the answers. A worker answers between two turns of its loop, after it has applied all changes in shared
// memory. An answer therefore proves that every change made before the question is in force in that worker.
#pragma once

#include "child/admin/connection_record.h"
#include "ipc/control_channel.h"

#include <cstdint>
#include <map>
#include <optional>
#include <vector>

namespace pgbalancer {

class ServingWorker;

struct SurveyQuestion {
    enum class Kind : uint8_t {
        nothing, // the answer only shows that the changes are in force
        list_clients,
        list_servers,
        list_sockets, // both, and also the clients that have not authenticated yet
        count_open,   // the server connections that PAUSE waits for
        count_busy,   // those that run a statement or a transaction
        count_stale,  // those that are to be replaced
        count_workers,
        count_admitting, // the workers that still let clients log in
        end_sessions,    // of paused databases
        end_session,     // counts the sessions that had the number `client`
    };
    Kind kind = Kind::nothing;
    uint64_t database = 0; // SharedState::name_key() of the name that clients use; 0 = all
    uint32_t client = 0;
};

struct SurveyResult {
    uint64_t count = 0;
    std::vector<ConnectionRecord> records;
    std::vector<int> silent_workers; // those that did not answer in time; a worker that has exited is not among them
};

class WorkerSurvey {
  public:
    explicit WorkerSurvey(ServingWorker &worker) : worker_(worker) {}

    // `tag` must be new for each question. Call take_result() until it returns the result, which takes at most two
    // seconds.
    void ask(uint64_t tag, const SurveyQuestion &question);
    std::optional<SurveyResult> take_result(uint64_t tag);
    void forget_abandoned(); // drops the results that were never taken; call periodically

    void on_message(const ControlMessage &message); // ControlType::console, from the inbox
    void answer_questions();                        // call between two turns of the loop

  private:
    // The body of ControlType::console. The records of an answer come in a sealed memfd.
    struct Message {
        bool is_answer = false;
        uint64_t tag = 0;
        int asker = 0;
        int answerer = 0;
        // An inbox outlives its worker, so a replacement can find messages that were meant for its predecessor.
        uint32_t asker_generation = 0;
        uint32_t answerer_generation = 0;
        SurveyQuestion question;
        uint64_t count = 0;
    };
    struct OpenSurvey {
        SurveyResult result;
        std::map<int, uint32_t> awaited; // the generation of each worker that has not answered yet
        int64_t deadline_ms = 0;
    };
    uint32_t generation_of(int worker) const;
    bool send(int worker, const Message &message, int fd = -1);
    void add_answer(const Message &answer, const std::vector<ConnectionRecord> &records);

    ServingWorker &worker_;
    std::vector<Message> questions_; // for this worker to answer
    std::map<uint64_t, OpenSurvey> open_;
};

} // namespace pgbalancer
