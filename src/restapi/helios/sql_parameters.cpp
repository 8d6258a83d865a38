#include "restapi/helios/sql_parameters.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>

namespace pgbalancer {

namespace {

constexpr std::string_view kDigits = "0123456789";

bool skip_one_of(std::string_view &text, std::string_view characters) {
    const bool found = !text.empty() && characters.find(text.front()) != std::string_view::npos;
    text.remove_prefix(found ? 1 : 0);
    return found;
}

bool skip_digits(std::string_view &text) {
    const size_t count = std::min(text.find_first_not_of(kDigits), text.size());
    text.remove_prefix(count);
    return count > 0;
}

// RFC 8259, section 6.
bool is_json_number(std::string_view text) {
    skip_one_of(text, "-");
    if (!(skip_one_of(text, "0") || skip_digits(text)) || (skip_one_of(text, ".") && !skip_digits(text))) {
        return false;
    }
    if (skip_one_of(text, "eE")) {
        skip_one_of(text, "+-");
        return skip_digits(text) && text.empty();
    }
    return text.empty();
}

// Returns the length of the string or number at the start of `text`, or 1 for any other byte.
size_t token_length(std::string_view text) {
    if (text.front() == '"') {
        size_t end = 1;
        while (end < text.size() && text[end] != '"') {
            end += text[end] == '\\' ? 2U : 1U;
        }
        return std::min(end + 1, text.size());
    }
    return std::clamp<size_t>(text.find_first_not_of("0123456789+-.eE"), 1, text.size());
}

// Rewrites 7.0 or 1.0E7 as an integer. Programs write doubles that way, but the server's integer types refuse both.
std::string whole_if_exact(std::string_view number) {
    if (number.ends_with(".0")) {
        return std::string(number.substr(0, number.size() - 2));
    }
    constexpr double kLargestExact = 1e15;
    double value = 0;
    const bool exact = number.find_first_of("eE") <= std::numeric_limits<double>::digits10 &&
                       std::from_chars(number.data(), number.data() + number.size(), value).ec == std::errc() &&
                       std::abs(value) <= kLargestExact && value == std::floor(value);
    return exact ? std::to_string(static_cast<int64_t>(value)) : std::string(number);
}

} // namespace

SqlParameters::SqlParameters(std::string_view body) {
    indexed_.reserve(body.size());
    while (!body.empty()) {
        const std::string_view token = body.substr(0, token_length(body));
        body.remove_prefix(token.size());
        if (is_json_number(token)) {
            indexed_ += std::to_string(numbers_.size());
            numbers_.push_back(token);
        } else {
            indexed_ += token;
        }
    }
}

std::optional<std::string> SqlParameters::text_of(const Json &value) const {
    if (value.is_null()) {
        return std::nullopt;
    }
    if (const auto string = value.string()) {
        return std::string(*string);
    }
    if (value.integer()) {
        return whole_if_exact(number_at(value));
    }
    std::string text;
    append_json(text, value);
    return text;
}

std::string_view SqlParameters::number_at(const Json &index) const {
    return numbers_[static_cast<size_t>(index.integer().value_or(0))];
}

// NOLINTNEXTLINE(misc-no-recursion): jansson limits the depth
void SqlParameters::append_json(std::string &out, const Json &value) const {
    if (value.integer()) {
        out += number_at(value);
    } else if (value.is_array()) {
        out += '[';
        for (size_t i = 0; i < value.size(); i++) {
            out += i == 0 ? "" : ",";
            append_json(out, value.element(i));
        }
        out += ']';
    } else if (value.is_object()) {
        out += '{';
        const char *separator = "";
        for (const char *name : value.names()) {
            out.append(std::exchange(separator, ",")).append(Json(name).dump()).append(":");
            append_json(out, value.member(name));
        }
        out += '}';
    } else {
        out += value.dump();
    }
}

} // namespace pgbalancer
