// Handlers of the Patroni face for switchover and failover, either at once (the response has the outcome) or scheduled.
// Statuses and texts are Patroni's.
#include "restapi/patroni/patroni_handlers.h"

#include "common/clock.h"
#include "restapi/core/api.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/patroni_schedules.h"
#include "restapi/patroni/patroni_text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

struct Wish {
    bool failover = false; // requested as a failover; it becomes a switchover if a leader is named
    std::optional<std::string> leader;
    std::optional<std::string> candidate;
    std::optional<std::string> scheduled_at;

    std::string_view action() const { return failover ? "failover" : "switchover"; }
    std::string title() const { return failover ? "Failover" : "Switchover"; }
    std::string past_tense() const { return failover ? "failed over" : "switched over"; }
};

// Returns the message for a 400 response if the request itself is invalid, or an empty string.
std::string fault_of(const Wish &wish, bool paused) {
    if (wish.failover && !wish.candidate) {
        return "Failover could be performed only to a specific candidate";
    }
    if (!wish.failover && !wish.leader) {
        return "Switchover could be performed only from a specific leader";
    }
    if (wish.scheduled_at && wish.failover) {
        return "Failover can't be scheduled";
    }
    if (wish.scheduled_at && paused) {
        return "Can't schedule switchover in the paused state";
    }
    if (paused && !wish.candidate) {
        return "Switchover is possible only to a specific candidate in a paused state";
    }
    return wish.leader && wish.leader == wish.candidate ? "Switchover target and source are the same" : "";
}

int index_of(const std::vector<ClusterMember> &members, const std::optional<std::string> &name) {
    const auto found = name ? std::ranges::find(members, *name, &ClusterMember::name) : members.end();
    return found == members.end() ? -1 : found->index;
}

// Returns why the current cluster does not allow the request, or an empty string.
std::string obstacle_of(const Wish &wish, const std::vector<ClusterMember> &members) {
    const auto leader = std::ranges::find_if(members, &ClusterMember::leads);
    if (wish.leader && (leader == members.end() || leader->name != *wish.leader)) {
        return "leader name does not match";
    }
    if (wish.candidate && index_of(members, wish.candidate) < 0) {
        return "candidate does not exists"; // Patroni's exact text
    }
    if (members.size() == 1) {
        return std::string(wish.action()) + " is not possible: cluster does not have members except leader";
    }
    return {};
}

HttpResponse outcome_of(const Api &api, const Wish &wish, const Operation &operation) {
    if (operation.state != OperationState::succeeded) {
        return text_response(503, wish.title() + " failed: " + std::string(operation.message.view()));
    }
    const std::vector<ClusterMember> members = read_members(api);
    const auto now = std::ranges::find(members, operation.node, &ClusterMember::index);
    const std::string name = now == members.end() ? std::string() : now->name;
    return text_response(200, "Successfully " + wish.past_tense() + " to \"" + name + "\"");
}

Reply promote(Api &api, ApiCall &call, const Wish &wish, int64_t at_us) {
    const std::vector<ClusterMember> members = read_members(api);
    if (const std::string obstacle = obstacle_of(wish, members); !obstacle.empty()) {
        return text_response(412, obstacle);
    }
    RequestBody request = request_for(RequestKind::promote, index_of(members, wish.candidate));
    request.leader = index_of(members, wish.leader);
    request.at_us = at_us;
    return api.requests().ask_anyhow(
        call, request, api.config().rest_api_timeout, [&api, wish](ApiCall &asked, const AnswerBody &answer) -> Reply {
            switch (answer.code) {
            case AnswerCode::begun:
                api.requests().follow(asked, answer.operation, kLongestOperation,
                                      [&api, wish](const Operation &done) { return outcome_of(api, wish, done); });
                return std::nullopt;
            case AnswerCode::done: return text_response(202, own_words(wish.title() + " scheduled", answer));
            case AnswerCode::invalid: return text_response(422, text_of(answer));
            case AnswerCode::conflict:
                return text_response(412, std::string(wish.action()) + " is not possible: " + text_of(answer));
            default: return text_response(503, text_of(answer));
            }
        });
}

Reply change_leader(Api &api, ApiCall &call, bool failover) {
    const auto object = read_object(call.request, BodyNeed::required);
    if (!object) {
        return object.error();
    }
    BodyReader body(*object);
    Wish wish{.failover = failover,
              .leader = body.text("leader"),
              .candidate = body.text("candidate"),
              .scheduled_at = body.text("scheduled_at")};
    if (!wish.candidate) {
        wish.candidate = body.text("member");
    }
    if (!body.problem().empty()) {
        return text_response(400, body.problem());
    }
    call.detail = "leader " + wish.leader.value_or("-") + ", candidate " + wish.candidate.value_or("-") +
                  (wish.scheduled_at ? ", at " + *wish.scheduled_at : std::string());
    if (const std::string fault = fault_of(wish, api.shared().in_maintenance()); !fault.empty()) {
        return text_response(400, fault);
    }
    ScheduledTime time;
    if (wish.scheduled_at) {
        time = read_schedule(*wish.scheduled_at, wish.action(), wall_now_us());
        if (time.status != 0) {
            return text_response(time.status, time.problem);
        }
    }
    wish.failover = failover && !wish.leader;
    return promote(api, call, wish, time.at_us);
}

} // namespace

Reply post_patroni_switchover(Api &api, ApiCall &call) { return change_leader(api, call, false); }

Reply post_patroni_failover(Api &api, ApiCall &call) { return change_leader(api, call, true); }

Reply delete_patroni_switchover(Api &api, ApiCall &call) {
    return delete_schedule(api, call, scheduled_switchover(api.shared()), "scheduled switchover deleted",
                           "no switchover is scheduled");
}

} // namespace pgbalancer
