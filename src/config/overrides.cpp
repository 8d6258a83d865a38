#include "config/overrides.h"

#include "common/words.h"

#include <algorithm>
#include <map>

namespace pgbalancer {

namespace {

constexpr std::string_view kHeader =
    "# Written by pgbalancer: parameters changed by request. Do not edit while it runs.\n";

// Calls take(name, line, has_value) for every line that is neither empty nor a comment.
template <class Take> void for_each_line(std::string_view text, Take take) {
    while (!text.empty()) {
        const std::string_view line = trimmed(take_until(text, '\n'));
        const size_t end_of_name = std::min(line.find_first_of(" \t='"), line.size());
        const std::string name = lower_case(line.substr(0, end_of_name));
        if (name.empty() ? line.empty() : name.starts_with('#')) {
            continue;
        }
        take(name, line, end_of_name < line.size());
    }
}

void apply(std::string_view text, std::map<std::string, std::string> &lines) {
    for_each_line(text, [&lines](const std::string &name, std::string_view line, bool has_value) {
        if (has_value) {
            lines.insert_or_assign(name, line);
        } else {
            lines.erase(name);
        }
    });
}

} // namespace

std::string merge_overrides(std::string_view present, std::string_view changes) {
    std::map<std::string, std::string> lines;
    apply(present, lines);
    apply(changes, lines);
    std::string text(kHeader);
    for (const auto &[name, line] : lines) {
        text += line + "\n";
    }
    return text;
}

std::string changes_between(std::string_view present, std::string_view wanted) {
    std::map<std::string, std::string> before;
    std::map<std::string, std::string> after;
    apply(present, before);
    apply(wanted, after);
    std::string changes;
    for (const auto &[name, line] : after) {
        const auto found = before.find(name);
        changes += found != before.end() && found->second == line ? "" : line + "\n";
    }
    for (const auto &[name, line] : before) {
        changes += after.contains(name) ? "" : name + "\n";
    }
    return changes;
}

bool is_changed(std::string_view changes, std::string_view name) {
    bool found = false;
    for_each_line(changes, [&](const std::string &changed, std::string_view, bool) { found |= changed == name; });
    return found;
}

} // namespace pgbalancer
