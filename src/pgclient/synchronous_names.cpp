#include "pgclient/synchronous_names.h"

#include "common/number_text.h"
#include "common/words.h"

#include <algorithm>

namespace pgbalancer {

bool SynchronousNames::lists(std::string_view application_name) const {
    return std::ranges::any_of(
        names, [&](const std::string &name) { return name == "*" || same_word(name, application_name); });
}

bool SynchronousNames::is_met_by(std::span<const std::string> standbys) const {
    const auto is_listed = [this](const std::string &standby) { return lists(standby); };
    return static_cast<uint32_t>(std::ranges::count_if(standbys, is_listed)) >= needed;
}

SynchronousNames parse_synchronous_names(std::string_view value) {
    constexpr std::string_view kWordEnds = " \t\n\r\f\v,()\"";
    SynchronousNames parsed;
    uint32_t needed = 1;
    while (!value.empty()) {
        if (value.front() == '"') {
            std::string &name = parsed.names.emplace_back();
            for (bool first = true; value.starts_with('"'); first = false) { // "" inside the quotes is one quote
                value.remove_prefix(1);
                name += (first ? "" : "\"") + std::string(take_until(value, '"'));
            }
        } else if (const size_t size = std::min(value.find_first_of(kWordEnds), value.size()); size > 0) {
            parsed.names.emplace_back(value.substr(0, size));
            value.remove_prefix(size);
        } else {
            if (value.front() == '(' && !parsed.names.empty()) { // the words before "(" were FIRST or ANY and the count
                needed = std::max(number_or_zero<uint32_t>(parsed.names.back()), 1U);
                parsed.names.clear();
            }
            value.remove_prefix(1);
        }
    }
    parsed.needed = parsed.names.empty() ? 0 : needed;
    return parsed;
}

} // namespace pgbalancer
