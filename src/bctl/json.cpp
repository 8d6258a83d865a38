#include "bctl/json.h"

#include <cstdlib>

namespace pgbalancer::bctl {

namespace {

// With 15 digits, a double prints without binary rounding errors: 35.16 stays 35.16.
constexpr size_t kRealDigits = 15;

} // namespace

JsonView JsonView::at(std::string_view path) const {
    const size_t dot = path.find('.');
    const JsonView next = member(std::string(path.substr(0, dot)).c_str());
    return dot == std::string_view::npos ? next : next.at(path.substr(dot + 1));
}

std::optional<std::string_view> JsonView::text() const {
    if (!json_is_string(value_)) {
        return std::nullopt;
    }
    return std::string_view(json_string_value(value_), json_string_length(value_));
}

std::optional<int64_t> JsonView::integer() const {
    return json_is_integer(value_) ? std::optional<int64_t>(json_integer_value(value_)) : std::nullopt;
}

std::optional<double> JsonView::number() const {
    return json_is_number(value_) ? std::optional(json_number_value(value_)) : std::nullopt;
}

std::optional<bool> JsonView::boolean() const {
    return json_is_boolean(value_) ? std::optional<bool>(json_is_true(value_)) : std::nullopt;
}

std::string JsonView::dump(size_t indent) const {
    const std::unique_ptr<char, decltype(&free)> text(
        json_dumps(value_, JSON_ENCODE_ANY | JSON_INDENT(indent) | JSON_REAL_PRECISION(kRealDigits)), &free);
    return text ? text.get() : "null";
}

Attempt<JsonDocument> JsonDocument::parse(std::string_view text) {
    json_error_t error;
    JsonDocument document(json_loadb(text.data(), text.size(), 0, &error));
    if (document.root().raw() == nullptr) {
        return Failure{.code = ExitCode::not_understood,
                       .message = "the response is not JSON: " + std::string(error.text)};
    }
    return document;
}

} // namespace pgbalancer::bctl
