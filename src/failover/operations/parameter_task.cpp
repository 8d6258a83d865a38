#include "failover/parameter_task.h"

#include "common/json.h"
#include "common/log.h"
#include "common/text.h"
#include "failover/operations/parameter_servers.h"

#include <algorithm>
#include <fmt/format.h>
#include <set>

namespace pgbalancer {

namespace {

using ParameterNames = std::set<std::string>;

// ---- The listing ----

struct ParameterState {
    std::string_view word = "ok";
    std::string detail = {};
};

ParameterState state_of_stored(const ParameterServer &server, const std::string &name, const ServerValue &stored) {
    const ParameterOnServer setting = server.setting(name);
    const EntryDecision decision = server.decide(name, stored);
    if (!server.obstacle.empty() || server.errors.contains(name)) {
        return {"differs", server.obstacle.empty() ? server.errors.at(name) : server.obstacle};
    }
    if (!is_same_entry(name, decision.entry, setting.entry)) {
        return {"differs", "the change has not been written yet"};
    }
    if (stored && setting.is_from_command_line() && setting.value != *stored) {
        return {"differs", "the server's command line overrides the value"};
    }
    if (stored && setting.is_unapplied && !setting.pending) {
        return {"differs", "PostgreSQL rejects the name or the value; see the server's log"};
    }
    if (decision.reason == EntryDecision::Reason::held) {
        return {"held", fmt::format("a standby needs {} until the primary runs with less{}", setting.needed,
                                    setting.waits_for_restart() ? "; it gets that value with a restart" : "")};
    }
    return {"ok", stored && setting.source.empty() ? std::string(kValueNotChecked) : ""};
}

ParameterState state_on_server(const ParameterServers &servers, const ParameterServer &server, const std::string &name,
                               const ServerParameters &stored) {
    if (!server.absence.empty()) {
        return {"unknown", server.absence};
    }
    const ParameterOnServer setting = server.setting(name);
    const auto wanted = stored.find(name);
    if (wanted != stored.end()) {
        if (ParameterState state = state_of_stored(server, name, wanted->second);
            state.word != "ok" || !state.detail.empty()) {
            return state;
        }
    }
    if (server.has_files ? setting.waits_for_restart() : setting.pending) {
        return {"pending_restart", server.has_files ? fmt::format("'{}' after a restart", setting.in_files()) : ""};
    }
    const ParameterServer *first = servers.reference();
    const bool is_compared = (wanted == stored.end() || !wanted->second) && why_not_settable(name, {}).empty();
    return is_compared && first->setting(name).value != setting.value ? ParameterState{"differs"} : ParameterState{};
}

// Returns the names that are stored, wait for a restart, or are configured and differ between the servers.
ParameterNames notable_parameters(const ParameterServers &servers, const ServerParameters &stored) {
    ParameterNames configured;
    for (const ParameterServer &server : servers.all()) {
        for (const auto &[name, setting] : server.settings) {
            if (setting.entry || setting.other_entry || setting.is_from_files() || setting.is_from_command_line()) {
                configured.insert(name);
            }
        }
    }
    std::erase_if(configured, [&](const std::string &name) {
        return std::ranges::none_of(servers.all(), [&](const ParameterServer &server) {
            return server.absence.empty() && state_on_server(servers, server, name, stored).word != "ok";
        });
    });
    for (const auto &[name, value] : stored) {
        configured.insert(name);
    }
    return configured;
}

Json parameter_rows(const RunningOperation &op, const ParameterServers &servers, const ParameterNames &names,
                    const ServerParameters &stored) {
    Json rows = Json::array();
    for (const std::string &name : names) {
        const auto wanted = stored.find(name);
        for (const ParameterServer &server : servers.all()) {
            const ParameterState state = state_on_server(servers, server, name, stored);
            const bool has_value = server.absence.empty() && server.settings.contains(name);
            rows.add(Json::object({{"name", name},
                                   {"stored", wanted == stored.end() ? Json() : Json(wanted->second)},
                                   {"node_id", op.backend(server.node).id},
                                   {"value", has_value ? Json(server.setting(name).value) : Json()},
                                   {"state", state.word},
                                   {"detail", state.detail.empty() ? Json() : Json(state.detail)}}));
        }
    }
    return rows;
}

// ---- The tasks ----

class ParameterWork {
  public:
    ParameterWork(RunningOperation &op, const ParameterTask &task)
        : op_(op), task_(task), stored_(server_parameters(op.config)) {}

    ParameterRound run() {
        if (!task_.request) {
            ParameterServers servers(op_);
            return apply(servers);
        }
        const auto request = Json::parse(task_.text);
        if (!request) {
            answer(AnswerCode::invalid, "the request is not valid JSON");
        } else if (task_.request->kind == RequestKind::change_parameters) {
            return change(request->member("values"), request->member("all_or_nothing").boolean() != false);
        } else if (task_.request->node >= 0) {
            reload(task_.request->node);
        } else {
            list(lower_case(request->member("name").string().value_or("")));
        }
        return ParameterRound::settled;
    }

  private:
    void answer(AnswerCode code, std::string_view message, const Json &rows = Json::array()) {
        op_.reporter.answer(code, message, Json::object({{"refused", refused_}, {"parameters", rows}}).dump());
    }

    void reload(int node) {
        const Status done = reload_and_await(op_, node);
        answer(done ? AnswerCode::done : AnswerCode::unavailable,
               done ? op_.name(node) + " has read its configuration files" : done.error().message);
    }

    void list(const std::string &name) {
        const ParameterServers servers(op_);
        const auto has_name = [&](const ParameterServer &server) { return server.settings.contains(name); };
        if (!name.empty() && !stored_.contains(name) && servers.reference() != nullptr &&
            std::ranges::none_of(servers.all(), has_name)) {
            answer(AnswerCode::unknown, fmt::format("unrecognized configuration parameter \"{}\"", printable(name)));
            return;
        }
        const ParameterNames names = name.empty() ? notable_parameters(servers, stored_) : ParameterNames{name};
        answer(AnswerCode::done, "", parameter_rows(op_, servers, names, stored_));
    }

    // Returns the values that PostgreSQL accepts, and notes the others in refused_.
    ServerParameters accepted(ParameterServers &servers, const Json &values, bool all_or_nothing) {
        ServerParameters good;
        ServerParameters coming = stored_;
        for (const char *name : values.names()) {
            coming[name] = values.member(name).string();
        }
        for (const char *name : values.names()) {
            const ServerValue value(values.member(name).string());
            std::string why = why_not_settable(name, value);
            // A stored name can always be reset, even if a new version of PostgreSQL no longer knows it.
            if (why.empty() && (value || !stored_.contains(name))) {
                const Status tried = op_.reporter.must_stop() ? Error{kStoppedEarly} : servers.try_value(name, value);
                why = tried ? "" : tried.error().message;
            }
            if (why.empty()) {
                const Status usable = servers.check_value(name, coming);
                why = usable ? "" : usable.error().message;
            }
            if (why.empty()) {
                good[name] = value;
                continue;
            }
            refused_.set(name, why);
            if (all_or_nothing || !servers.left_entry().empty()) {
                return {};
            }
        }
        return good;
    }

    ParameterRound change(const Json &values, bool all_or_nothing) {
        ParameterServers servers(op_);
        if (const std::string obstacle = servers.obstacle(); !obstacle.empty()) {
            for (const char *name : values.names()) {
                if (const std::string why = servers.why_unknown(name); !why.empty()) {
                    refused_.set(name, why);
                }
            }
            answer(refused_.names().empty() ? AnswerCode::conflict : AnswerCode::invalid, obstacle);
            return ParameterRound::unfinished;
        }
        const ServerParameters good = accepted(servers, values, all_or_nothing);
        if (!servers.left_entry().empty()) {
            answer(AnswerCode::unavailable, servers.left_entry());
            return ParameterRound::unfinished;
        }
        ServerParameters next = stored_;
        ParameterNames names;
        for (const auto &[name, value] : good) {
            next[name] = value;
            names.insert(name);
        }
        const Result<std::string> remark =
            store(next, fmt::format("PostgreSQL's parameters ({})", fmt::join(names, ", ")));
        if (!remark || good.empty()) {
            answer(remark ? AnswerCode::done : AnswerCode::unavailable, remark ? "" : remark.error().message);
            return ParameterRound::unfinished;
        }
        const ParameterRound result = apply(servers);
        answer(AnswerCode::done, *remark, parameter_rows(op_, servers, names, next));
        return result;
    }

    // Succeeds also if another pgbalancer lacks the change, and then returns a remark about that.
    Result<std::string> store(const ServerParameters &next, std::string_view description) {
        if (next == stored_) {
            return std::string();
        }
        const AnswerBody said = store_server_parameters(op_, next, description);
        const std::string message(said.message);
        const bool is_stored_here = said.code == AnswerCode::unavailable && op_.leads() && !op_.reporter.must_stop();
        if (said.code != AnswerCode::done && !is_stored_here) {
            return Error{message};
        }
        stored_ = next;
        return said.code == AnswerCode::done ? "" : message;
    }

    ParameterRound apply(ParameterServers &servers) {
        servers.apply(stored_, task_.previous.value_or(ParameterRound::failed) == ParameterRound::failed);
        ParameterRound result = ParameterRound::settled;
        ServerParameters left;
        for (const auto &[name, value] : stored_) {
            bool is_everywhere = true;
            for (const ParameterServer &server : servers.all()) {
                const bool has_it = server.is_usable() && is_same_entry(name, value, server.setting(name).entry) &&
                                    server.decide(name, value).entry == value;
                is_everywhere = is_everywhere && has_it;
                result = has_it || result == ParameterRound::failed ? result : report_gap(server, name);
            }
            if (value || !is_everywhere) {
                left[name] = value;
            }
        }
        const bool may_store = !op_.reporter.must_stop() && op_.leads();
        return may_store && store(left, "PostgreSQL's parameters (reset on every server)") ? result
                                                                                           : ParameterRound::failed;
    }

    ParameterRound report_gap(const ParameterServer &server, const std::string &name) const {
        if (!server.absence.empty()) { // a server that has answered at first may have been lost before its reload
            return server.cluster.empty() ? ParameterRound::unfinished : ParameterRound::failed;
        }
        const std::string why = server.errors.contains(name) ? server.errors.at(name) : server.obstacle;
        if (why.empty()) {
            return ParameterRound::unfinished;
        }
        log_at(task_.previous == ParameterRound::failed ? LogLevel::debug : LogLevel::warning,
               "{}: could not change {}: {}", op_.name(server.node), name, why);
        return ParameterRound::failed;
    }

    RunningOperation &op_;
    const ParameterTask &task_;
    ServerParameters stored_;
    Json refused_ = Json::object();
};

} // namespace

ParameterRound run_parameter_task(OperationContext context, const ParameterTask &task) {
    const auto surroundings = real_surroundings(context);
    RunningOperation op(context, *surroundings);
    return ParameterWork(op, task).run();
}

} // namespace pgbalancer
