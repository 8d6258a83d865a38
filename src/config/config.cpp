#include "config/config.h"

#include "common/text.h"
#include "config/value_text.h"

#include <algorithm>
#include <charconv>
#include <limits>

namespace pgbalancer {

namespace {

constexpr std::string_view kFlags[] = {NodeTags::kNoFailover, NodeTags::kNoLoadBalance, NodeTags::kNoSync,
                                       NodeTags::kCloneFrom};
constexpr size_t kLongestName = 63;

bool is_tag_name(std::string_view text) {
    return !text.empty() && text.size() <= kLongestName && std::ranges::all_of(text, [](char c) {
        return (lower(c) >= 'a' && lower(c) <= 'z') || (c >= '0' && c <= '9') || c == '_' || c == '-' || c == '.';
    });
}

std::variant<bool, double, std::string> typed(std::string_view text) {
    if (equals_ignoring_case(text, "true") || equals_ignoring_case(text, "false")) {
        return equals_ignoring_case(text, "true");
    }
    double number = 0;
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
    // A value is a number only if it prints back unchanged, so 15.10 and 007 stay texts.
    const bool digits = error == std::errc{} && text.find_first_not_of("-.0123456789") == std::string_view::npos;
    return digits && decimal_text(number) == text ? std::variant<bool, double, std::string>(number) : std::string(text);
}

} // namespace

std::string NodeTag::value_text() const {
    if (const auto *flag = std::get_if<bool>(&value)) {
        return *flag ? "true" : "false";
    }
    const auto *number = std::get_if<double>(&value);
    return number != nullptr ? decimal_text(*number) : std::get<std::string>(value);
}

Result<NodeTags, std::string> NodeTags::parse(std::string_view text) {
    const auto items = parse_list(text);
    if (!items) {
        return std::string("is not a list of tags, each written as name or name=value");
    }
    NodeTags tags;
    for (const std::string_view item : *items) {
        // YAML mappings arrive with a colon as the separator.
        const size_t separator = std::min(item.find_first_of("=:"), item.size());
        NodeTag tag{.name = std::string(trimmed(item.substr(0, separator))), .value = true};
        if (separator < item.size()) {
            tag.value = typed(trimmed(item.substr(separator + 1)));
        }
        if (const auto added = tags.add(std::move(tag)); !added) {
            return added.error();
        }
    }
    return tags;
}

Result<Ok, std::string> NodeTags::add(NodeTag tag) {
    if (!is_tag_name(tag.name)) {
        return fmt::format("has a tag name with characters other than letters, digits, '_', '-' and '.': \"{}\"",
                           printable(tag.name));
    }
    const auto *const flag =
        std::ranges::find_if(kFlags, [&tag](auto known) { return equals_ignoring_case(known, tag.name); });
    if (flag != std::end(kFlags)) {
        tag.name = *flag;
        if (!std::holds_alternative<bool>(tag.value)) {
            return fmt::format("has a value for {} that is neither true nor false", tag.name);
        }
    }
    if (std::ranges::contains(list_, tag.name, &NodeTag::name)) {
        return fmt::format("names \"{}\" twice", tag.name);
    }
    list_.push_back(std::move(tag));
    return Ok{};
}

std::string NodeTags::text() const {
    std::vector<std::string> items;
    items.reserve(list_.size());
    for (const NodeTag &tag : list_) {
        items.push_back(tag.value == NodeTag{.name = {}, .value = true}.value ? tag.name
                                                                              : tag.name + "=" + tag.value_text());
    }
    return list_text(items);
}

// A value that is no number counts as the default, because any tag may have any value.
int NodeTags::failover_priority() const {
    constexpr double kLimit = std::numeric_limits<int>::max();
    const auto tag = std::ranges::find_if(
        list_, [](const NodeTag &each) { return equals_ignoring_case(each.name, "failover_priority"); });
    const double *number = tag == list_.end() ? nullptr : std::get_if<double>(&tag->value);
    return number == nullptr ? 1 : static_cast<int>(std::clamp(*number, -kLimit, kLimit));
}

bool NodeTags::is_true(std::string_view name) const {
    return std::ranges::contains(list_, NodeTag{.name = std::string(name), .value = true});
}

bool is_tracked_setting(std::string_view name, std::span<const std::string> extra) {
    static constexpr std::string_view kAlways[] = {"application_name", "client_encoding", "DateStyle",
                                                   "standard_conforming_strings", "TimeZone"};
    const auto matches = [name](std::string_view one) { return equals_ignoring_case(one, name); };
    return std::ranges::any_of(kAlways, matches) || std::ranges::any_of(extra, matches);
}

} // namespace pgbalancer
