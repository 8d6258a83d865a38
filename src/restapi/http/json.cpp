#include "restapi/http/json.h"

#include "common/c_handle.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>

namespace pgbalancer {

namespace {

constexpr std::string_view kReplacement = "\xef\xbf\xbd"; // U+FFFD

// Returns the length of the UTF-8 sequence at the start of `text` (RFC 3629), or 0 if it is invalid.
size_t sequence_length(std::string_view text) {
    const auto byte = [text](size_t i) { return i < text.size() ? static_cast<unsigned char>(text[i]) : 0U; };
    const unsigned first = byte(0);
    if (first < 0x80) {
        return 1;
    }
    const size_t length = first >= 0xc2 && first <= 0xdf   ? 2
                          : (first & 0xf0) == 0xe0         ? 3
                          : first >= 0xf0 && first <= 0xf4 ? 4
                                                           : 0;
    for (size_t i = 1; i < length; i++) {
        if ((byte(i) & 0xc0) != 0x80) {
            return 0;
        }
    }
    const bool overlong = (first == 0xe0 && byte(1) < 0xa0) || (first == 0xf0 && byte(1) < 0x90);
    const bool surrogate = first == 0xed && byte(1) >= 0xa0;
    const bool too_large = first == 0xf4 && byte(1) >= 0x90;
    return overlong || surrogate || too_large ? 0 : length;
}

// Returns the length of the prefix of `text` that needs no JSON escaping. Stops at `most` bytes, but completes the last
// character.
size_t plain_length(std::string_view text, size_t most) {
    size_t length = 0;
    while (length < std::min(most, text.size())) {
        const auto byte = static_cast<unsigned char>(text[length]);
        const bool plain = byte >= 0x20 && byte < 0x80 && byte != '"' && byte != '\\';
        const size_t more = plain ? 1 : byte >= 0x80 ? sequence_length(text.substr(length)) : 0;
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
    if (const size_t place = kNamed.find(c); place != std::string_view::npos) {
        out += '\\';
        out += kNames[place];
    } else if (static_cast<unsigned char>(c) < 0x20) {
        out += c < 0x10 ? "\\u000" : "\\u001";
        out += "0123456789ABCDEF"[c & 15];
    } else {
        out += kReplacement;
    }
}

} // namespace

std::string valid_utf8(std::string_view text) {
    std::string out;
    out.reserve(text.size());
    while (!text.empty()) {
        const size_t length = sequence_length(text);
        out += length > 0 ? text.substr(0, length) : kReplacement;
        text.remove_prefix(length > 0 ? length : 1);
    }
    return out;
}

size_t append_json_text(std::string &out, std::string_view text, size_t most) {
    const size_t end = out.size() + most;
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

// Aborts on null. Given valid UTF-8 and finite numbers, jansson returns null only when it is out of memory.
Json::Json(json_t *owned) : value_(owned) {
    if (owned == nullptr) {
        abort();
    }
}

Json::Json(std::string_view text) {
    json_t *made = json_stringn(text.data(), text.size());
    if (made == nullptr) {
        const std::string valid = valid_utf8(text);
        made = json_stringn(valid.data(), valid.size());
    }
    *this = Json(made);
}

Json::Json(double value) : Json(std::isfinite(value) ? json_real(value) : json_null()) {}

Json Json::object(std::initializer_list<std::pair<const char *, Json>> members) {
    Json made(json_object());
    for (const auto &[name, value] : members) {
        made.set(name, value);
    }
    return made;
}

Result<Json> Json::parse(std::string_view text) {
    json_error_t error;
    json_t *read = json_loadb(text.data(), text.size(), JSON_REJECT_DUPLICATES, &error);
    if (read == nullptr) {
        return Error{"the body is not JSON: line " + std::to_string(error.line) + ", column " +
                     std::to_string(error.column) + ": " + valid_utf8(error.text)};
    }
    return Json(read);
}

Json &Json::set(const char *name, Json value) {
    json_object_set_new_nocheck(value_.get(), name, value.value_.release());
    return *this;
}

Json &Json::remove(const char *name) {
    json_object_del(value_.get(), name);
    return *this;
}

Json &Json::add(Json value) {
    json_array_append_new(value_.get(), value.value_.release());
    return *this;
}

Json &Json::merge(const Json &other) {
    json_object_update(value_.get(), other.value_.get());
    return *this;
}

std::vector<const char *> Json::names() const {
    std::vector<const char *> names;
    const char *name = nullptr;
    json_t *value = nullptr;
    json_object_foreach(value_.get(), name, value) { names.push_back(name); }
    return names;
}

std::string Json::text() const {
    // With 15 digits, decimal fractions such as 0.1 print without binary rounding errors.
    const CHandle<char, free> text(json_dumps(value_.get(), JSON_COMPACT | JSON_ENCODE_ANY | JSON_REAL_PRECISION(15)));
    if (!text) {
        abort();
    }
    return text.get();
}

} // namespace pgbalancer
