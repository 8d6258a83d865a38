// sql_parameters.h: the `params` of POST /api/sql, as the text that the server gets for them.
//
// jansson reads a number into a double or a 64-bit integer, which hold fewer digits than PostgreSQL's numeric. So the
// numbers are taken out of the body before it is parsed, and passed on as the client wrote them. Pure.
#pragma once

#include "restapi/http/json.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class SqlParameters {
  public:
    // `body` must outlive this object.
    explicit SqlParameters(std::string_view body);

    // The body with the index of each number in its place. It is JSON exactly if the original is.
    std::string take_indexed_body() { return std::move(indexed_); }
    // `value`: a part of the indexed body. Nothing: SQL's null.
    std::optional<std::string> text_of(const json_t *value) const;

  private:
    std::string_view number_at(const json_t *index) const;
    void append_json(std::string &out, const json_t *value) const;

    std::string indexed_;
    std::vector<std::string_view> numbers_;
};

} // namespace pgbalancer
