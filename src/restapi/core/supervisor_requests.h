// supervisor_requests.h: API calls that wait for the supervisor, which makes all changes, or for a long operation to
// end. Runs in the REST API process; nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"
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
        // Delivers the response to a call that was waiting.
        virtual void on_reply(const ApiCall &call, HttpResponse response) = 0;

      protected:
        ~Owner() = default;
    };
    // Turns the supervisor's answer into a response. Returns nullopt if the call continues to wait.
    using Then = std::function<Reply(ApiCall &call, const AnswerBody &answer)>;
    using Outcome = std::function<HttpResponse(const Operation &operation)>;

    // All arguments must outlive this object.
    SupervisorRequests(EventLoop &loop, const SharedState &shared, ControlChannel &control, Owner &owner)
        : loop_(loop), shared_(shared), control_(control), owner_(owner) {}

    // Sends `request` and takes ownership of `call`. Returns an error response only if the request cannot be sent.
    // `text` is a sealed memfd, or -1. `then` gets only successes; refusal_response() formats refusals.
    Reply ask(ApiCall &call, RequestBody request, std::chrono::milliseconds patience, Then then, int text = -1);
    // Like ask(), but `then` also receives refusals.
    Reply ask_anyhow(ApiCall &call, RequestBody request, std::chrono::milliseconds patience, Then then, int text = -1);
    // Handles an answer of the supervisor. Returns false if the message is malformed.
    [[nodiscard]] bool on_answer(const ControlMessage &message);

    // Takes ownership of `call`, and answers it when the operation ends or `patience` runs out.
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

// Returns a face's own success text, plus the supervisor's warning if the change could not be stored.
inline std::string own_words(std::string words, const AnswerBody &answer) {
    return answer.not_stored ? std::move(words) + ": " + text_of(answer) : std::move(words);
}

inline bool is_good(const AnswerBody &answer) {
    return answer.code == AnswerCode::done || answer.code == AnswerCode::begun || answer.code == AnswerCode::incomplete;
}

// Converts a refusal of the supervisor into the face's error response.
HttpResponse refusal_response(const Face &face, const AnswerBody &answer);

} // namespace pgbalancer
