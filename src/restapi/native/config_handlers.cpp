// Handlers for GET and PATCH config.
#include "restapi/native/handlers.h"

#include "config/config_loader.h"
#include "ipc/control_channel.h"
#include "restapi/core/api.h"
#include "restapi/core/body_fields.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"

#include <algorithm>
#include <cstring>

namespace pgbalancer {

namespace {

// Converts a JSON value to the text of a configuration value. JSON null becomes nullopt.
Result<std::optional<std::string>> text_of(const char *name, const Json &value) {
    if (value.is_null()) {
        return std::optional<std::string>();
    }
    if (value.string()) {
        return std::optional(std::string(*value.string()));
    }
    if (value.boolean()) {
        return std::optional<std::string>(value.boolean() == true ? "on" : "off");
    }
    if (value.number()) {
        return std::optional(value.dump());
    }
    return Error{std::string(name) + " must be a string, a number, true, false or null"};
}

struct Changes {
    std::string lines; // configuration lines for the supervisor
    std::vector<std::string> names;
};

Result<Changes> read_changes(const Json &object) {
    Changes changes;
    for (const char *name : object.names()) {
        const auto value = text_of(name, object.member(name));
        const auto line = value ? configuration_line(name, *value) : Result<std::string>(value.error());
        if (!line) {
            return line.error();
        }
        changes.lines += *line;
        changes.names.emplace_back(name);
    }
    if (changes.names.empty()) {
        return Error{"the request names no parameter to change"};
    }
    return changes;
}

std::string joined(const std::vector<std::string> &names) {
    std::string text;
    for (const std::string &name : names) {
        text += (text.empty() ? "" : ", ") + name;
    }
    return text;
}

// Returns `config` with the nodes' current weights, which operators may have changed, in place of the configured ones.
Config with_weights_in_force(const SharedState &shared, Config config) {
    for (BackendConfig &backend : config.backends) {
        NodeSnapshot node;
        const int index = index_of_node(shared, backend.id);
        if (!backend.removed && index >= 0 && shared.read_node(index, node)) {
            backend.weight = node.weight;
        }
    }
    return config;
}

} // namespace

// Lists the values in force, in configuration file notation; describe_parameters() masks secrets. Also shows a value
// that waits for a restart (pending_value), or a configured weight that an operator overrode (configured_value).
Reply get_config(Api &api, ApiCall &call) {
    const Viewer viewer = api.is_administrator(call) ? Viewer::administrator : Viewer::anybody;
    Json parameters = Json::array();
    const ConfigLoad &file = api.config_file();
    const std::vector<std::string> pending = changes_needing_restart(api.config(), *file.config);
    const std::vector<ParameterStatus> statuses =
        describe_parameters(with_weights_in_force(api.shared(), api.config()), viewer);
    for (const ParameterStatus &status : statuses) {
        const std::optional<std::string> configured = parameter_value(api.config(), status.name, viewer);
        const bool overruled = configured && *configured != status.value;
        const bool waits = std::ranges::find(pending, status.name) != pending.end();
        const auto source = file.sources.find(status.name);
        Json parameter = Json::object({{"name", status.name},
                                       {"value", status.value},
                                       {"default", status.default_value},
                                       {"source", overruled                      ? "API"
                                                  : source == file.sources.end() ? "default"
                                                                                 : source->second},
                                       {"reloadable", status.reloadable},
                                       {"guarded", status.guarded},
                                       {"pending_restart", waits},
                                       {"description", status.help}});
        if (waits) {
            parameter.set("pending_value", parameter_value(*file.config, status.name, viewer));
        }
        if (overruled) {
            parameter.set("configured_value", configured);
        }
        parameters.add(std::move(parameter));
    }
    return json_response(Json::object({{"parameters", std::move(parameters)}, {"total", statuses.size()}}));
}

// The supervisor validates all changes together, stores them, and answers when every process has applied them.
Reply patch_config(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    if (auto problem = body.syntax_problem()) {
        return problem;
    }
    const auto changes = read_changes(body.object());
    if (!changes) {
        return error_response(400, "invalid_value", changes.error().message);
    }
    const auto guarded = std::ranges::find_if(changes->names, is_guarded);
    if (call.caller.name.empty() && guarded != changes->names.end()) {
        return error_response(403, "login_needed",
                              *guarded + " can be changed only in the configuration file or by a logged-in "
                                         "administrator (rest_api_auth = on); nothing was changed");
    }
    const auto sealed = seal_text(changes->lines);
    if (!sealed) {
        return error_response(503, "unavailable", sealed.error().message);
    }
    call.detail = joined(changes->names);
    return api.requests().ask(
        call, request_for(RequestKind::configure), api.config().rest_api_timeout,
        [&api, names = changes->names](ApiCall &, const AnswerBody &answer) -> Reply {
            const std::vector<std::string> pending = changes_needing_restart(api.config(), *api.config_file().config);
            Json waiting = Json::array();
            for (const std::string &name : names) {
                if (std::ranges::find(pending, name) != pending.end()) {
                    waiting.add(name);
                }
            }
            const std::string_view message(answer.message, strnlen(answer.message, sizeof answer.message));
            return json_response(
                Json::object({{"status", "success"}, {"message", message}, {"pending_restart", std::move(waiting)}}));
        },
        sealed->get());
}

} // namespace pgbalancer
