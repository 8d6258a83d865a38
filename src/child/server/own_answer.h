// own_answer.h: collects a server's answer to one of pgbalancer's own queries.
#pragma once

#include "child/protocol/expectation.h"
#include "child/protocol/wire.h"
#include "child/state/probe.h"
#include "common/result.h"

#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

struct Database;

// Appends the columns of a DataRow, with kNextColumn behind each.
void append_columns(std::string_view body, std::string &text);

class OwnAnswer {
  public:
    // Called when a query is sent. The previous answer must have been taken.
    void begin(Purpose purpose);
    // Adds the body of a DataRow. Rows of catalog facts are stored directly in `known`.
    void add_row(Purpose purpose, std::string_view body, Database &known);
    // Records that the query failed. `body` is the body of the ErrorResponse.
    void note_error(const ServerReport &report, std::string_view body);

    // Called at the end of the answer. Returns true if the query failed or its answer is malformed.
    bool take_failed() { return std::exchange(failed_, false); }
    const Error &error() const { return error_; }
    std::string take_report() { return std::exchange(report_, {}); } // body of the ErrorResponse
    std::string take_value() { return std::exchange(value_, {}); }   // numbers, ticket, check: as from append_columns()
    ProbeResult take_probe() { return std::move(probe_); }

  private:
    bool failed_ = false;
    Error error_;
    std::string report_;
    std::string value_;
    ProbeResult probe_;
};

} // namespace pgbalancer
