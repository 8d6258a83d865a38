// json.h: a value type around jansson, for building responses and reading request bodies in the REST API process.
//
// Some text comes from servers and clients. Bytes that are not valid UTF-8 are replaced with U+FFFD, never dropped.
#pragma once

#include "common/result.h"

#include <concepts>
#include <cstdint>
#include <initializer_list>
#include <jansson.h>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

template <class T>
concept WholeNumber = std::integral<T> && !std::same_as<T, bool>;

class Json {
  public:
    Json() : Json(json_null()) {}
    Json(std::string_view text);                                    // NOLINT: implicit, so that answers read like JSON
    Json(const char *text) : Json(std::string_view(text)) {}        // NOLINT
    Json(const std::string &text) : Json(std::string_view(text)) {} // NOLINT
    Json(double value);                                             // NOLINT; NaN and infinity become null
    template <std::same_as<bool> Bool> Json(Bool value) : Json(json_boolean(value)) {}                       // NOLINT
    template <WholeNumber Number> Json(Number value) : Json(json_integer(static_cast<json_int_t>(value))) {} // NOLINT
    template <class T> Json(const std::optional<T> &value) : Json(value ? Json(*value) : Json()) {}          // NOLINT

    static Json object(std::initializer_list<std::pair<const char *, Json>> members = {});
    static Json array() { return Json(json_array()); }
    // Parses a JSON object or array. An error message gives the line and column.
    static Result<Json> parse(std::string_view text);

    // Wraps a value that is owned elsewhere, and adds a reference to it.
    static Json share(const json_t *value) { return Json(json_incref(const_cast<json_t *>(value))); }

    Json &set(const char *name, Json value);
    Json &remove(const char *name);
    Json &add(Json value); // appends to an array
    // Adds the members of another object, replacing members of the same name.
    Json &merge(const Json &other);

    // Returns the names of an object's members. The pointers are valid until the object is changed.
    std::vector<const char *> names() const;

    std::string text() const;
    const json_t *raw() const { return value_.get(); }

  private:
    explicit Json(json_t *owned);

    struct Release {
        void operator()(json_t *value) const { json_decref(value); }
    };
    std::unique_ptr<json_t, Release> value_;

  public:
    Json(const Json &other) : value_(json_incref(other.value_.get())) {}
    Json(Json &&other) noexcept = default;
    Json &operator=(Json other) noexcept {
        value_.swap(other.value_);
        return *this;
    }
};

// Returns the text with each byte that is not valid UTF-8 replaced by U+FFFD.
std::string valid_utf8(std::string_view text);

// Appends the beginning of `text` to `out`, escaped for a JSON string, without quotes. Stops after about `most` bytes
// of output, and appends nothing if `most` is 0. Returns the number of bytes of `text` consumed.
size_t append_json_text(std::string &out, std::string_view text, size_t most);

} // namespace pgbalancer
