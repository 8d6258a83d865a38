// supervisor_requests.h: calls that wait: for the supervisor, which alone changes anything, and for operations that
// take long. REST API process; nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "main/control_channel.h"
#include "restapi/core/api_call.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstring>
#include <functional>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

class SupervisorRequests {
  public:
    class Owner {
      public:
        // A call that was passed on has its answer.
        virtual void on_reply(const ApiCall &call, HttpResponse response) = 0;

      protected:
        ~Owner() = default;
    };
    // What the supervisor's answer means for the call; nothing if it goes on waiting.
    using Then = std::function<Reply(ApiCall &call, const AnswerBody &answer)>;
    using Outcome = std::function<HttpResponse(const Operation &operation)>;

    // All must outlive it.
    SupervisorRequests(EventLoop &loop, const SharedState &shared, ControlChannel &control, Owner &owner)
        : loop_(loop), shared_(shared), control_(control), owner_(owner) {}

    // Takes the call over, unless the supervisor cannot be asked: then the reply says so. `text`: a sealed memfd, or
    // -1. A refusal is worded as refusal_response() has it.
    Reply ask(ApiCall &call, RequestBody request, std::chrono::milliseconds patience, Then then, int text = -1);
    // Here refusals, too, are for `then` to word.
    Reply ask_anyhow(ApiCall &call, RequestBody request, std::chrono::milliseconds patience, Then then, int text = -1);
    // The supervisor has answered. False: that makes no sense.
    [[nodiscard]] bool on_answer(const ControlMessage &message);

    // Takes the call over until the operation has ended.
    void follow(ApiCall &call, uint64_t operation, std::chrono::seconds patience, Outcome outcome);

  private:
    struct Asked {
        ApiCall call;
        Then then;
        std::chrono::nanoseconds deadline;
    };
    struct Followed {
        ApiCall call;
        uint64_t operation;
        Outcome outcome;
        std::chrono::nanoseconds deadline;
    };

    void look();
    void look_soon();
    void end_late_ones(std::chrono::nanoseconds now);
    bool has_ended(Followed &followed, std::chrono::nanoseconds now);

    EventLoop &loop_;
    const SharedState &shared_;
    ControlChannel &control_;
    Owner &owner_;
    uint64_t last_tag_ = 0;
    std::unordered_map<uint64_t, Asked> asked_;
    std::vector<Followed> followed_;
    TimerEvent timer_;
};

inline RequestBody request_for(RequestKind kind, int node = -1, bool force = false, uint32_t seconds = 0) {
    RequestBody request{};
    request.kind = kind;
    request.node = node;
    request.force = force;
    request.seconds = seconds;
    return request;
}

inline std::string text_of(const AnswerBody &answer) {
    return {answer.message, strnlen(answer.message, sizeof answer.message)};
}

// For a face that answers a success in words of its own.
inline std::string own_words(std::string words, const AnswerBody &answer) {
    return answer.not_stored ? std::move(words) + ": " + text_of(answer) : std::move(words);
}

inline bool is_good(const AnswerBody &answer) {
    return answer.code == AnswerCode::done || answer.code == AnswerCode::begun || answer.code == AnswerCode::incomplete;
}

// An answer that is no success, as the caller gets it.
HttpResponse refusal_response(const Face &face, const AnswerBody &answer);

} // namespace pgbalancer
