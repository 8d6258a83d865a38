// configuration_line.cpp: builds the configuration line for a changed parameter.
#include "config/config_loader.h"

#include "common/words.h"
#include "config/conf_reader.h"
#include "config/parameter_lookup.h"
#include "config/parameter_value.h"

namespace pgbalancer {

Result<std::string> configuration_line(std::string_view name, const std::optional<std::string> &value) {
    const auto ref = find_parameter(name);
    if (!ref) {
        return Error{unknown_parameter_message(name)};
    }
    if (!value) {
        return ref->name() + "\n";
    }
    if (has_control_character(*value)) {
        return Error{ref->name() + ": the value has a control character"};
    }
    const Backslashes backslashes = keeps_backslashes(*ref->parameter) ? Backslashes::keep : Backslashes::escape;
    return ref->name() + " = " + conf_quoted(*value, backslashes) + "\n";
}

} // namespace pgbalancer
