// yaml_reader.h: reads a configuration in YAML.
//
// The document is one mapping of parameter names to values. A list may be written as a sequence, and a list of
// name:mode as a mapping. A sequence of mappings under `backends` is short for backend_*N: each mapping is a node, and
// N is its `id` or else its position, from 0. `peers` works likewise for the parameters of pgbalancer N. Anchors,
// aliases and further documents are refused. Reading stops at the first syntax error, or at nesting deeper than any
// parameter needs. Pure.
#pragma once

#include "config/problem_list.h"
#include "config/setting.h"

#include <string_view>

namespace pgbalancer {

Settings read_yaml(std::string_view text, ProblemList &problems);

} // namespace pgbalancer
