// parameter_row.h: helpers for writing the rows of the parameter table.
#pragma once

#include "config/parameter.h"

#include <chrono>
#include <span>
#include <type_traits>
#include <utility>

namespace pgbalancer::parameters {

using namespace std::chrono_literals;
using enum Section;

inline constexpr std::chrono::milliseconds kLongest = 720h; // fits libevent's and poll's timeouts on every platform

constexpr int value_of(auto enumerator) { return static_cast<int>(enumerator); }

template <auto Member> constexpr ChoiceType choice(std::span<const Word> words) {
    return {.words = words,
            .get = [](const ConstPart &part) { return static_cast<int>(Field(Member).in(part)); },
            .set =
                [](const Part &part, int value) {
                    auto &field = Field(Member).in(part);
                    field = static_cast<std::remove_reference_t<decltype(field)>>(value);
                }};
}

constexpr DurationType seconds(Field<std::chrono::milliseconds> field, std::chrono::milliseconds min,
                               std::chrono::milliseconds max) {
    return {.field = field, .unit = DurationUnit::seconds, .min = min, .max = max};
}

constexpr DurationType milliseconds(std::chrono::milliseconds Config::*field, std::chrono::milliseconds min,
                                    std::chrono::milliseconds max) {
    return {.field = field, .unit = DurationUnit::milliseconds, .min = min, .max = max};
}

inline constexpr Change kReload{.reloadable = true, .guarded = false};
inline constexpr Change kRestart{.reloadable = false, .guarded = false};
// For parameters that name a program, a file or a server, hold a credential, or control who may log in and how.
inline constexpr Change kGuardedReload{.reloadable = true, .guarded = true};
inline constexpr Change kGuardedRestart{.reloadable = false, .guarded = true};

} // namespace pgbalancer::parameters
