#include "cli/migration/foreign_settings.h"

#include "common/number_text.h"
#include "common/words.h"

#include <algorithm>

namespace pgbalancer {

namespace {

std::string_view plain_value(std::string_view value) {
    constexpr std::string_view kOn[] = {"on", "true", "yes", "1", "t", "y"};
    constexpr std::string_view kOff[] = {"off", "false", "no", "0", "f", "n"};
    const auto is = [value](std::string_view word) { return same_word(word, value); };
    return std::ranges::any_of(kOn, is) ? "on" : std::ranges::any_of(kOff, is) ? "off" : value;
}

} // namespace

bool same_value(std::string_view a, std::string_view b) { return same_word(plain_value(a), plain_value(b)); }

bool ForeignSetting::is_on() const { return same_value(value, "on"); }

std::string ForeignSetting::shown() const {
    const std::string lower = lower_case(name);
    const bool is_secret = lower.find("password") != std::string::npos || lower.ends_with("authkey");
    const bool is_plain = !value.empty() && value.find_first_of(" ,'#") == std::string::npos;
    const std::string text = is_secret && !value.empty() ? "..."
                             : is_plain                  ? printable(value)
                                                         : "'" + printable(value) + "'";
    return place + ": " + name + " = " + text;
}

void ForeignSettings::add(ForeignSetting setting) {
    std::erase_if(list_, [&](const ForeignSetting &known) { return same_word(known.name, setting.name); });
    list_.push_back(std::move(setting));
}

const ForeignSetting *ForeignSettings::find(std::string_view name) const {
    const auto found =
        std::ranges::find_if(list_, [name](const ForeignSetting &setting) { return same_word(setting.name, name); });
    return found == list_.end() ? nullptr : &*found;
}

std::string ForeignSettings::value(std::string_view name, std::string_view fallback) const {
    const ForeignSetting *setting = find(name);
    return setting == nullptr ? std::string(fallback) : setting->value;
}

bool ForeignSettings::is_on(std::string_view name, bool fallback) const {
    const ForeignSetting *setting = find(name);
    return setting == nullptr ? fallback : setting->is_on();
}

std::vector<int> ForeignSettings::numbers(std::string_view name) const {
    std::vector<int> numbers;
    for (const ForeignSetting &setting : list_) {
        const bool fits = setting.name.size() > name.size() &&
                          same_word(std::string_view(setting.name).substr(0, name.size()), name) &&
                          !setting.value.empty();
        const auto number = fits ? parse_number<int>(std::string_view(setting.name).substr(name.size())) : std::nullopt;
        if (number) {
            numbers.push_back(*number);
        }
    }
    std::ranges::sort(numbers);
    return numbers;
}

} // namespace pgbalancer
