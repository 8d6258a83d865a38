#include "config/config_text.h"

#include "common/number_text.h"
#include "common/words.h"
#include "config/config.h"

#include <algorithm>
#include <charconv>

namespace pgbalancer {

namespace {

constexpr char kBorder = '\0';

} // namespace

std::string ConfigText::joined() const {
    std::string text = file + kBorder + overrides + kBorder + members + kBorder;
    for (const int number : places) {
        text += std::to_string(number) + " ";
    }
    text +=
        kBorder + (own_number < 0 ? std::string() : std::to_string(own_number)) + kBorder + variables + kBorder + keys;
    // Omit empty parts at the end.
    while (!text.empty() && text.back() == kBorder) {
        text.pop_back();
    }
    return text;
}

ConfigText ConfigText::split(std::string_view text) {
    ConfigText parts;
    parts.file = take_until(text, kBorder);
    parts.overrides = take_until(text, kBorder);
    parts.members = take_until(text, kBorder);
    const std::string_view places = take_until(text, kBorder);
    parts.own_number = parse_number<int>(take_until(text, kBorder)).value_or(-1);
    parts.variables = take_until(text, kBorder);
    parts.keys = text;
    int number = 0;
    for (const char *at = places.data(), *end = at + places.size(); at != end;) {
        const auto read = std::from_chars(at, end, number);
        if (read.ec != std::errc()) {
            break;
        }
        parts.places.push_back(number);
        at = std::min(read.ptr + 1, end);
    }
    return parts;
}

std::vector<int> places_of(const Config &config) {
    std::vector<int> numbers;
    for (const BackendConfig &backend : config.backends) {
        numbers.push_back(backend.removed ? -1 : backend.id);
    }
    return numbers;
}

} // namespace pgbalancer
