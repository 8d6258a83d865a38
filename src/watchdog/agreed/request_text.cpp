#include "watchdog/agreed/request_text.h"

#include <algorithm>
#include <cstring>
#include <iterator>
#include <type_traits>

namespace pgbalancer {

namespace {

template <class Choice> struct Name {
    Choice choice;
    std::string_view name;
};

constexpr Name<RequestKind> kKinds[] = {
    {RequestKind::attach, "attach"},
    {RequestKind::detach, "detach"},
    {RequestKind::set_weight, "set_weight"},
    {RequestKind::promote, "promote"},
    {RequestKind::recover, "recover"},
    {RequestKind::pause, "pause"},
    {RequestKind::resume, "resume"},
    {RequestKind::reload, "reload"},
    {RequestKind::reopen_logs, "reopen_logs"},
    {RequestKind::stop, "stop"},
    {RequestKind::configure, "configure"},
    {RequestKind::show_nodes, "show_nodes"},
    {RequestKind::show_history, "show_history"},
    {RequestKind::show_operations, "show_operations"},
    {RequestKind::show_forecast, "show_forecast"},
    {RequestKind::reconnect, "reconnect"},
    {RequestKind::begin_maintenance, "begin_maintenance"},
    {RequestKind::end_maintenance, "end_maintenance"},
    {RequestKind::show_maintenance, "show_maintenance"},
    {RequestKind::enable, "enable"},
    {RequestKind::restart, "restart"},
    {RequestKind::unschedule, "unschedule"},
    {RequestKind::show_schedules, "show_schedules"},
    {RequestKind::transfer_lead, "transfer_lead"},
    {RequestKind::remove_peer, "remove_peer"},
};

constexpr Name<AnswerCode> kCodes[] = {
    {AnswerCode::done, "done"},
    {AnswerCode::begun, "begun"},
    {AnswerCode::invalid, "invalid"},
    {AnswerCode::conflict, "conflict"},
    {AnswerCode::unavailable, "unavailable"},
    {AnswerCode::incomplete, "incomplete"},
    {AnswerCode::unknown, "unknown"},
};

template <class Names, class Choice> std::string_view name_in(const Names &names, Choice choice) {
    const auto found = std::ranges::find(names, choice, &Name<Choice>::choice);
    return found == std::end(names) ? std::string_view() : found->name;
}

template <class Choice, size_t N>
std::optional<Choice> choice_in(const Name<Choice> (&names)[N], std::string_view name) {
    const auto found = std::ranges::find(names, name, &Name<Choice>::name);
    return found == std::end(names) ? std::nullopt : std::optional(found->choice);
}

// One list of fields serves both writing and reading, so that neither can miss a field.
template <class Each> void for_each_request_field(Each each, auto &request) {
    each("force", request.force);
    each("mode", request.mode);
    each("node", request.node);
    each("seconds", request.seconds);
    each("weight", request.weight);
    each("at", request.at_us);
    each("leader", request.leader);
    each("if_pending", request.conditions.pending);
    each("if_role", request.conditions.role);
    each("if_older_than", request.conditions.older_than);
    each("schedule", request.schedule);
    each("patient", request.patient);
}

// An enum value that this release does not know is read as the last known value.
constexpr ShutDownMode last_known(ShutDownMode) { return ShutDownMode::immediate; }
constexpr NodeRole last_known(NodeRole) { return NodeRole::standby; }

} // namespace

void put_request(PeerMessageWriter &writer, const RequestBody &request) {
    writer.put("request", name_in(kKinds, request.kind));
    const auto put_field = [&writer]<class T>(const char *name, T value) {
        if constexpr (std::is_enum_v<T> || std::is_same_v<T, bool>) {
            writer.put(name, static_cast<int>(value));
        } else {
            writer.put(name, value);
        }
    };
    for_each_request_field(put_field, request);
}

std::optional<RequestBody> request_of(const PeerMessageReader &message) {
    const std::optional<RequestKind> kind = choice_in(kKinds, message.text("request"));
    if (!kind) {
        return std::nullopt;
    }
    RequestBody request{};
    request.kind = *kind;
    request.node = request.leader = -1; // a number that the message lacks keeps its value
    const auto read_field = [&message]<class T>(const char *name, T &value) {
        if constexpr (std::is_enum_v<T>) {
            value = std::min(static_cast<T>(message.number<uint8_t>(name)), last_known(value));
        } else if constexpr (std::is_same_v<T, bool>) {
            value = message.number<int>(name) == 1;
        } else {
            value = message.number<T>(name, value);
        }
    };
    for_each_request_field(read_field, request);
    return request;
}

void put_answer(PeerMessageWriter &writer, const AnswerBody &answer) {
    writer.put("code", name_in(kCodes, answer.code))
        .put("operation", answer.operation)
        .put("former_weight", answer.former_weight)
        .put("message", std::string_view(answer.message, strnlen(answer.message, sizeof answer.message)))
        .put("schedule", answer.schedule);
}

AnswerBody answer_of(const PeerMessageReader &message) {
    AnswerBody answer{};
    answer.code = choice_in(kCodes, message.text("code")).value_or(AnswerCode::unavailable);
    answer.operation = message.number<uint64_t>("operation");
    answer.former_weight = message.number<double>("former_weight");
    set_message(answer, message.text("message"));
    answer.schedule = message.number<uint64_t>("schedule");
    return answer;
}

void set_message(AnswerBody &answer, std::string_view text) {
    memset(answer.message, 0, sizeof answer.message);
    text.copy(answer.message, sizeof answer.message - 1);
}

} // namespace pgbalancer
