// own_answer.h: what a server has answered to pgbalancer itself, as far as it has come.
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
    // A question is sent; what was answered to the one before has been taken.
    void begin(Purpose purpose);
    // Body of a DataRow. Facts go where they belong at once.
    void add_row(Purpose purpose, std::string_view body, Database &known);
    // `body`: of the ErrorResponse.
    void note_error(const ServerReport &report, std::string_view body);

    // At its end. The question has failed, or its answer makes no sense.
    bool take_failed() { return std::exchange(failed_, false); }
    const Error &error() const { return error_; }
    std::string take_report() { return std::exchange(report_, {}); } // body of the ErrorResponse
    std::string take_value() { return std::exchange(value_, {}); } // columns end with kNextColumn where there are many
    ProbeResult take_probe() { return std::move(probe_); }

  private:
    bool failed_ = false;
    Error error_;
    std::string report_;
    std::string value_;
    ProbeResult probe_;
};

} // namespace pgbalancer
