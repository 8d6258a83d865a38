// config_status.cpp: lists a configuration as names and values, for display.
#include "config/config_loader.h"

#include "config/parameter_lookup.h"
#include "config/parameter_value.h"

namespace pgbalancer {

namespace {

Secrets secrets_for(Viewer viewer) {
    return viewer == Viewer::administrator ? Secrets::commands_plain : Secrets::masked;
}

} // namespace

std::optional<std::string> parameter_value(const Config &config, std::string_view name, Viewer viewer) {
    const auto ref = find_parameter(name);
    if (!ref) {
        return std::nullopt;
    }
    const auto part = find_part(config, *ref);
    return part ? std::optional(parameter_text(*ref->parameter, *part, secrets_for(viewer))) : std::nullopt;
}

bool is_guarded(std::string_view name) {
    const auto ref = find_parameter(name);
    return ref && ref->parameter->change.guarded;
}

std::vector<ParameterStatus> describe_parameters(const Config &config, Viewer viewer) {
    std::vector<ParameterStatus> statuses;
    for (const ParameterRef &ref : parameters_of({&config})) {
        statuses.push_back({.name = ref.name(),
                            .value = parameter_text(*ref.parameter, *find_part(config, ref), secrets_for(viewer)),
                            .default_value = std::string(ref.parameter->default_text),
                            .help = ref.parameter->help,
                            .reloadable = ref.parameter->change.reloadable,
                            .guarded = ref.parameter->change.guarded,
                            .keeps_backslashes = keeps_backslashes(*ref.parameter)});
    }
    return statuses;
}

} // namespace pgbalancer
