#include "common/json.h"

#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <jansson.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kReplacement = "\xef\xbf\xbd"; // U+FFFD

// Like utf8_character_size(), but also returns 0 for the sequences that RFC 3629 forbids, as jansson does.
size_t strict_character_size(std::string_view text) {
    const size_t size = utf8_character_size(text);
    if (size < 3) {
        return size;
    }
    const auto first = static_cast<unsigned char>(text[0]);
    const auto second = static_cast<unsigned char>(text[1]);
    const bool overlong = (first == 0xe0 && second < 0xa0) || (first == 0xf0 && second < 0x90);
    const bool surrogate = first == 0xed && second >= 0xa0;
    const bool too_large = first == 0xf4 && second >= 0x90;
    return overlong || surrogate || too_large ? 0 : size;
}

// Returns the length of the prefix of `text` that needs no JSON escaping. Stops at `max_bytes`, but completes the last
// character.
size_t plain_length(std::string_view text, size_t max_bytes) {
    size_t length = 0;
    while (length < std::min(max_bytes, text.size())) {
        const auto byte = static_cast<unsigned char>(text[length]);
        const bool plain = byte >= 0x20 && byte < 0x80 && byte != '"' && byte != '\\';
        const size_t more = plain ? 1 : byte >= 0x80 ? strict_character_size(text.substr(length)) : 0;
        if (more == 0) {
            break;
        }
        length += more;
    }
    return length;
}

void append_escaped(std::string &out, char c) {
    constexpr std::string_view kNamed = "\"\\\b\f\n\r\t";
    constexpr std::string_view kNames = "\"\\bfnrt";
    if (const size_t index = kNamed.find(c); index != std::string_view::npos) {
        out += '\\';
        out += kNames[index];
    } else if (static_cast<unsigned char>(c) < 0x20) {
        out += c < 0x10 ? "\\u000" : "\\u001";
        out += "0123456789ABCDEF"[c & 15];
    } else {
        out += kReplacement;
    }
}

// Aborts on null. Given valid UTF-8 and finite numbers, jansson returns null only when it is out of memory.
template <class T> T *allocated(T *pointer) {
    if (pointer == nullptr) {
        abort();
    }
    return pointer;
}

size_t dump_flags(JsonStyle style) {
    switch (style) {
    case JsonStyle::compact: return JSON_REAL_PRECISION(15) | JSON_COMPACT;
    case JsonStyle::spaced: return JSON_REAL_PRECISION(15);
    case JsonStyle::indented: return JSON_REAL_PRECISION(15) | JSON_INDENT(2);
    case JsonStyle::canonical: return JSON_COMPACT | JSON_SORT_KEYS;
    case JsonStyle::state_file: return JSON_INDENT(1);
    }
    return 0;
}

} // namespace

std::string valid_utf8(std::string_view text) {
    std::string out;
    out.reserve(text.size());
    while (!text.empty()) {
        const size_t length = strict_character_size(text);
        out += length > 0 ? text.substr(0, length) : kReplacement;
        text.remove_prefix(length > 0 ? length : 1);
    }
    return out;
}

size_t append_json_text(std::string &out, std::string_view text, size_t max_bytes) {
    const size_t end = out.size() + max_bytes;
    size_t done = 0;
    while (done < text.size() && out.size() < end) {
        const std::string_view rest = text.substr(done);
        if (const size_t plain = plain_length(rest, end - out.size()); plain > 0) {
            out += rest.substr(0, plain);
            done += plain;
        } else {
            append_escaped(out, rest.front());
            done++;
        }
    }
    return done;
}

Json::Json() : value_(json_null()) {}
Json::Json(double value) : value_(std::isfinite(value) ? allocated(json_real(value)) : json_null()) {}
Json::Json(const Json &other) : value_(json_incref(other.value_)) {}
Json::~Json() { json_decref(value_); }

Json::Json(std::string_view text) : value_(json_stringn(text.data(), text.size())) {
    if (value_ == nullptr) {
        const std::string valid = valid_utf8(text);
        value_ = allocated(json_stringn(valid.data(), valid.size()));
    }
}

Json Json::from_bool(bool value) { return Json(json_boolean(value)); }
Json Json::from_integer(int64_t value) { return Json(allocated(json_integer(value))); }
Json Json::array() { return Json(allocated(json_array())); }

Json Json::object(std::initializer_list<std::pair<const char *, Json>> members) {
    Json made(allocated(json_object()));
    for (const auto &[name, value] : members) {
        made.set(name, value);
    }
    return made;
}

Result<Json, JsonError> Json::parse(std::string_view text, DuplicateKeys duplicates) {
    json_error_t error;
    const size_t flags = duplicates == DuplicateKeys::reject ? JSON_REJECT_DUPLICATES : 0;
    json_t *parsed = json_loadb(text.data(), text.size(), flags, &error);
    if (parsed == nullptr) {
        return JsonError{.line = error.line, .column = error.column, .message = error.text};
    }
    return Json(parsed);
}

Json &Json::set(const char *name, Json value) {
    json_object_set_new_nocheck(value_, name, std::exchange(value.value_, nullptr));
    return *this;
}

Json &Json::remove(const char *name) {
    json_object_del(value_, name);
    return *this;
}

Json &Json::add(Json value) {
    json_array_append_new(value_, std::exchange(value.value_, nullptr));
    return *this;
}

Json &Json::merge(const Json &other) {
    json_object_update(value_, other.value_);
    return *this;
}

std::string Json::dump(JsonStyle style) const {
    const json_t *value = is_missing() ? json_null() : value_;
    return CHandle<char, free>(allocated(json_dumps(value, JSON_ENCODE_ANY | dump_flags(style)))).get();
}

bool Json::is_null() const { return is_missing() || json_is_null(value_); }
bool Json::is_array() const { return json_is_array(value_); }
bool Json::is_object() const { return json_is_object(value_); }

Json Json::member(const char *name) const { return Json(json_incref(json_object_get(value_, name))); }

Json Json::at(std::string_view path) const {
    Json found = *this;
    while (!path.empty()) {
        found = found.member(std::string(take_until(path, '.')).c_str());
    }
    return found;
}

std::vector<const char *> Json::names() const {
    std::vector<const char *> names;
    const char *name = nullptr;
    json_t *value = nullptr;
    json_object_foreach(value_, name, value) { names.push_back(name); }
    return names;
}

size_t Json::size() const { return json_array_size(value_); }
Json Json::element(size_t index) const { return Json(json_incref(json_array_get(value_, index))); }

std::vector<Json> Json::elements() const {
    std::vector<Json> elements;
    elements.reserve(size());
    for (size_t i = 0; i < size(); i++) {
        elements.push_back(element(i));
    }
    return elements;
}

std::optional<std::string_view> Json::string() const {
    if (!json_is_string(value_)) {
        return std::nullopt;
    }
    return std::string_view(json_string_value(value_), json_string_length(value_));
}

std::optional<int64_t> Json::integer() const {
    return json_is_integer(value_) ? std::optional<int64_t>(json_integer_value(value_)) : std::nullopt;
}

std::optional<double> Json::number() const {
    return json_is_number(value_) ? std::optional(json_number_value(value_)) : std::nullopt;
}

std::optional<bool> Json::boolean() const {
    return json_is_boolean(value_) ? std::optional<bool>(json_is_true(value_)) : std::nullopt;
}

} // namespace pgbalancer
