// supervisor_requests.h: API calls that wait for the supervisor, which makes all changes, or for a long operation to
// end. Runs in the REST API process; nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"
#include "restapi/core/route.h"
#include "restapi/http/http_server.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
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

// PART
// streams events to the clients of GET events (server-sent events, HTML standard, section 9.2).
//
// Polls the history in shared memory several times per second while any client listens. Runs in the REST API process.

class EventStream {
  public:
    class Owner {
      public:
        // Whether the caller is still authorized. Checked repeatedly, because tokens expire and keys are revoked.
        virtual bool may_go_on(ApiCall &call) = 0;

      protected:
        ~Owner() = default;
    };

    // All arguments must outlive the EventStream.
    EventStream(EventLoop &loop, const SharedState &shared, HttpServer &server, Owner &owner)
        : loop_(loop), shared_(shared), server_(server), owner_(owner) {}

    // Subscribes a client to the events after `last_seen`, just before the response head is sent. Returns false if
    // there are too many listeners.
    [[nodiscard]] bool add(const ApiCall &call, uint64_t last_seen);

  private:
    struct Listener {
        ApiCall call;
        uint64_t last_seen;
    };

    void look();
    bool tell(Listener &listener, bool beat);

    EventLoop &loop_;
    const SharedState &shared_;
    HttpServer &server_;
    Owner &owner_;
    std::vector<Listener> listeners_;
    TimerEvent timer_;
    int looks_ = 0;
};

} // namespace pgbalancer
