// json.h: a JSON value, for reading and writing. Json wraps jansson, which no other file includes.
//
// A Json is a counted reference: copies share the value, and a change through one copy shows in all.
//
// Reading is safe on a document of any shape. A member or element that does not exist is a "missing" Json, which can be
// read further, and an accessor returns nullopt if the value has another type.
//
// Some text comes from servers and clients. Bytes that are not valid UTF-8 are replaced with U+FFFD, never dropped.
#pragma once

#include "common/node_number.h"
#include "common/result.h"

#include <concepts>
#include <cstdint>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

struct json_t;

namespace pgbalancer {

template <class T>
concept WholeNumber = std::integral<T> && !std::same_as<T, bool>;

struct JsonError {
    int line = 0;
    int column = 0;
    std::string message; // may quote the input, so it may be invalid UTF-8
};

// What Json::parse() does if an object has two members of the same name.
enum class DuplicateKeys : uint8_t { reject, last_wins };

// The first three styles print reals with 15 digits, so that 0.1 shows no binary rounding error. The last two are
// stored formats, which must not change. They print all 17 digits.
enum class JsonStyle : uint8_t {
    compact,    // {"a":1,"b":2}
    spaced,     // {"a": 1, "b": 2}
    indented,   // a line for each value, indented by two blanks
    canonical,  // compact with sorted keys, so that equal values give equal texts
    state_file, // a line for each value, indented by one blank
};

class Json {
  public:
    // NOLINTBEGIN: the constructors are implicit, so that code that builds a document reads like JSON
    Json(); // null
    Json(std::string_view text);
    Json(const char *text) : Json(std::string_view(text)) {}
    Json(const std::string &text) : Json(std::string_view(text)) {}
    Json(double value); // NaN and infinity become null
    template <std::same_as<bool> Bool> Json(Bool value) : Json(from_bool(value)) {}
    template <WholeNumber Number> Json(Number value) : Json(from_integer(static_cast<int64_t>(value))) {}
    Json(NodeNumber number) : Json(to_integer(number)) {}
    template <class T> Json(const std::optional<T> &value) : Json(value ? Json(*value) : Json()) {}
    // NOLINTEND
    Json(const Json &other);
    Json(Json &&other) noexcept : value_(std::exchange(other.value_, nullptr)) {}
    Json &operator=(Json other) noexcept {
        std::swap(value_, other.value_);
        return *this;
    }
    ~Json();

    static Json object(std::initializer_list<std::pair<const char *, Json>> members = {});
    static Json array();
    // Parses an object or an array. Any other value is an error, and so is a string that contains \u0000.
    static Result<Json, JsonError> parse(std::string_view text, DuplicateKeys duplicates = DuplicateKeys::reject);

    // ---- Writing. A name must be valid UTF-8. A missing value is skipped. ----

    Json &set(const char *name, Json value);
    Json &remove(const char *name);
    Json &add(Json value); // appends to an array
    // Adds the members of another object, replacing members of the same name.
    Json &merge(const Json &other);

    // Returns the value as JSON text. A missing value gives "null".
    std::string dump(JsonStyle style = JsonStyle::compact) const;

    // ---- Reading ----

    bool is_missing() const { return value_ == nullptr; }
    bool is_null() const; // also true if the value is missing
    bool is_array() const;
    bool is_object() const;

    Json member(const char *name) const;
    // Follows a dotted path through nested objects, such as "connections.active".
    Json at(std::string_view path) const;
    // Returns the names of an object's members. The pointers are valid until the object is changed.
    std::vector<const char *> names() const;

    size_t size() const; // number of elements; 0 if the value is not an array
    Json element(size_t index) const;
    std::vector<Json> elements() const;

    std::optional<std::string_view> string() const; // valid as long as the document that holds the string
    std::optional<int64_t> integer() const;
    std::optional<double> number() const; // also accepts integers
    std::optional<bool> boolean() const;

  private:
    explicit Json(json_t *owned) : value_(owned) {}
    static Json from_bool(bool value);
    static Json from_integer(int64_t value);

    json_t *value_; // nullptr = missing
};

// Returns the text with each byte that is not valid UTF-8 replaced by U+FFFD.
std::string valid_utf8(std::string_view text);
inline bool is_valid_utf8(std::string_view text) { return valid_utf8(text) == text; }

// Appends the beginning of `text` to `out`, escaped for a JSON string, without quotes. Stops after about `max_bytes`
// of output, and appends nothing if `max_bytes` is 0. Returns the number of bytes of `text` consumed.
size_t append_json_text(std::string &out, std::string_view text, size_t max_bytes);

} // namespace pgbalancer
