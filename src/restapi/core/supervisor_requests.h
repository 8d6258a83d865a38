// supervisor_requests.h: API calls that wait for the supervisor, which makes all changes. A call waits for the answer
// to its request, for a long operation to end, for the workers' answers to a survey, or for new events. Nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "ipc/control_channel.h"
#include "ipc/survey.h"
#include "restapi/core/route.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstring>
#include <functional>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

class SupervisorRequests {
  public:
    // Turns the supervisor's answer into a response. Returns nullopt if the call continues to wait.
    using OnAnswer = std::function<Reply(ApiCall &call, const AnswerBody &answer)>;
    using OnEnd = std::function<HttpResponse(const Operation &operation)>;
    using OnSurvey = std::function<Reply(ApiCall &call, const SurveyResult &result)>;

    // All arguments must outlive this object.
    SupervisorRequests(EventLoop &loop, ControlChannel &control, ApiServer &api);

    // Sends `request` and takes ownership of `call`. Returns an error response only if the request cannot be sent.
    // `text` is a sealed memfd, or -1. `on_success` gets only successes: a refusal becomes an error in the format of
    // the call's API. The answer must come within rest_api_timeout; a pause has its own waiting time on top of that.
    Reply send(ApiCall &call, RequestBody request, OnAnswer on_success, int text = -1);
    // Like send(), but `handler` also receives refusals.
    Reply send_unchecked(ApiCall &call, RequestBody request, OnAnswer handler, int text = -1);
    // Returns the text that came with the answer in a sealed memfd. Valid only while that answer's handler runs.
    const std::string &answer_text() const { return answer_text_; }
    // Handles an answer of the supervisor or of a worker. Returns false for any other or a malformed message.
    [[nodiscard]] bool on_answer(const ControlMessage &message);

    // Takes ownership of `call`, and answers it when the operation ends or `timeout` has passed. Returns nullopt.
    Reply wait_for_operation(ApiCall &call, uint64_t operation, std::chrono::seconds timeout, OnEnd on_end);
    // Takes ownership of `call`, and calls `handler` with the result of the survey. Returns
    // an error response only if no worker is running.
    Reply ask_workers(ApiCall &call, const SurveyQuestion &question, OnSurvey handler);

  private:
    struct PendingRequest {
        ApiCall call;
        OnAnswer handler;
        std::chrono::nanoseconds deadline;
    };
    struct PendingOperation {
        ApiCall call;
        uint64_t operation;
        OnEnd on_end;
        std::chrono::nanoseconds deadline;
    };
    struct PendingSurvey {
        ApiCall call;
        OnSurvey handler;
    };

    bool is_supervisor_stuck() const;
    void finish_surveys();
    void poll();
    void schedule_poll();
    bool finish_if_late(const PendingRequest &pending, std::chrono::nanoseconds now);
    bool finish_if_ended(const PendingOperation &pending, std::chrono::nanoseconds now);

    EventLoop &loop_;
    ControlChannel &control_;
    ApiServer &api_;
    uint64_t last_tag_ = 0;
    std::string answer_text_;
    std::unordered_map<uint64_t, PendingRequest> requests_; // by RequestBody::tag
    std::vector<PendingOperation> operations_;
    Surveys surveys_;
    std::chrono::nanoseconds may_queue_until_{0};
    std::map<uint64_t, PendingSurvey> surveyed_; // by SurveyHeader::tag
    TimerEvent timer_;
};

inline RequestBody request_for(RequestKind kind, int node = -1, bool force = false) {
    RequestBody request{};
    request.kind = kind;
    request.node = node;
    request.force = force;
    return request;
}

inline std::string message_of(const AnswerBody &answer) {
    return {answer.message, strnlen(answer.message, sizeof answer.message)};
}

inline bool is_success(const AnswerBody &answer) {
    return answer.code == AnswerCode::done || answer.code == AnswerCode::begun || answer.code == AnswerCode::incomplete;
}

// Streams events to the clients of GET events (server-sent events, HTML standard, section 9.2). Polls the history in
// shared memory several times per second while any client listens.
class EventStream {
  public:
    // All arguments must outlive the EventStream.
    EventStream(EventLoop &loop, ApiServer &api) : loop_(loop), api_(api) {}

    // Subscribes a client to the events after `last_seen`, just before the response head is sent. Returns false if
    // there are too many listeners.
    [[nodiscard]] bool add(const ApiCall &call, uint64_t last_seen);

  private:
    struct Listener {
        ApiCall call;
        uint64_t last_seen;
    };

    void poll();
    bool send_events(Listener &listener, bool keepalive);

    EventLoop &loop_;
    ApiServer &api_;
    std::vector<Listener> listeners_;
    TimerEvent timer_;
    int polls_ = 0;
};

} // namespace pgbalancer
