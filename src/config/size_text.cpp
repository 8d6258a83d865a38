#include "config/size_text.h"

#include "common/words.h"

#include <algorithm>
#include <charconv>

namespace pgbalancer {

std::optional<uint64_t> parse_bytes(std::string_view text) {
    constexpr std::string_view kSizeUnits[] = {"B", "kB", "MB", "GB", "TB"};
    uint64_t value = 0;
    const char *end_of_text = text.data() + text.size();
    const auto [end, error] = std::from_chars(text.data(), end_of_text, value);
    const char *end_of_number = end;
    double part = 0; // the fraction; parsed separately so that the integer part stays exact
    if (error != std::errc::invalid_argument && text.substr(static_cast<size_t>(end - text.data())).starts_with('.')) {
        end_of_number = std::from_chars(end, end_of_text, part, std::chars_format::fixed).ptr;
    }
    const std::string_view unit = trimmed({end_of_number, static_cast<size_t>(end_of_text - end_of_number)});
    const auto *const found = std::ranges::find_if(kSizeUnits, [&](auto u) { return same_word(u, unit); });
    if (error == std::errc::invalid_argument || (found == std::end(kSizeUnits) && !unit.empty())) {
        return std::nullopt;
    }
    const auto shift = unit.empty() ? 0 : 10 * (found - std::begin(kSizeUnits));
    if (error == std::errc::result_out_of_range || value > UINT64_MAX >> shift) {
        return UINT64_MAX;
    }
    const uint64_t unit_bytes = uint64_t{1} << shift;
    return (value << shift) + std::min(static_cast<uint64_t>(part * static_cast<double>(unit_bytes)), unit_bytes - 1);
}

} // namespace pgbalancer
