// json.h: owning wrappers around jansson, and safe access to a response of any shape.
//
// A JsonView borrows a value of a document, and is empty if the value is missing. Accessors return nullopt if the value
// has another type, so an unexpected response causes at most an error message.
#pragma once

#include "bctl/failure.h"

#include <cstdint>
#include <jansson.h>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer::bctl {

class JsonView {
  public:
    JsonView() = default;
    explicit JsonView(const json_t *value) : value_(value) {}

    bool is_absent() const { return value_ == nullptr || json_is_null(value_); }
    bool is_array() const { return json_is_array(value_); }
    bool is_object() const { return json_is_object(value_); }

    JsonView member(const char *name) const { return JsonView(json_object_get(value_, name)); }
    // Follows a dotted path through nested objects, such as "connections.active".
    JsonView at(std::string_view path) const;
    size_t size() const { return json_array_size(value_); }
    JsonView element(size_t index) const { return JsonView(json_array_get(value_, index)); }

    std::optional<std::string_view> text() const;
    std::optional<int64_t> integer() const;
    std::optional<double> number() const; // also accepts integers
    std::optional<bool> boolean() const;

    // Returns the value as JSON text; on one line if `indent` is 0.
    std::string dump(size_t indent) const;

    const json_t *raw() const { return value_; }

  private:
    const json_t *value_ = nullptr;
};

class JsonDocument {
  public:
    // Takes ownership of the reference.
    explicit JsonDocument(json_t *value) : value_(value) {}

    // Parses a JSON object or array. Anything else fails with not_understood.
    static Attempt<JsonDocument> parse(std::string_view text);

    JsonView root() const { return JsonView(value_.get()); }

  private:
    struct Release {
        void operator()(json_t *value) const { json_decref(value); }
    };
    std::unique_ptr<json_t, Release> value_;
};

} // namespace pgbalancer::bctl
