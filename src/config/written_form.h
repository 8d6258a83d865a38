// written_form.h: detects values that are probably not written as their author meant them. Pure.
#pragma once

#include "config/config_loader.h"
#include "config/parameter.h"
#include "config/setting.h"

#include <optional>
#include <string>

namespace pgbalancer {

struct FormProblem {
    std::string message; // does not contain the value
    ConfigSeverity severity;
};

// Returns nullopt if the value does not look like a mistake.
std::optional<FormProblem> find_form_problem(const Setting &setting, const Parameter &parameter);

} // namespace pgbalancer
