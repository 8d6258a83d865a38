// sql_parameters.h: converts the `params` of POST /api/sql to the text values that the server receives.
//
// jansson reads a number into a double or a 64-bit integer, which hold fewer digits than PostgreSQL's numeric. So the
// numbers are taken out of the body before it is parsed, and passed on as the client wrote them. Pure.
#pragma once

#include "common/json.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class SqlParameters {
  public:
    // `body` must outlive this object.
    explicit SqlParameters(std::string_view body);

    // Returns the body with each number replaced by its index. The result is valid JSON exactly if the original is.
    std::string take_indexed_body() { return std::move(indexed_); }
    // Returns the text for `value`, which is a part of the parsed indexed body. nullopt stands for SQL NULL.
    std::optional<std::string> text_of(const Json &value) const;

  private:
    std::string_view number_at(const Json &index) const;
    void append_json(std::string &out, const Json &value) const;

    std::string indexed_;
    std::vector<std::string_view> numbers_;
};

} // namespace pgbalancer
