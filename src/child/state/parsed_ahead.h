// parsed_ahead.h: the statements that earlier Parse messages of a batch define, collected while the batch is scanned.
//
// The names point into the batch, which is scanned before any of its messages is handled (batch_reader.h).
// Single-threaded, no I/O.
#pragma once

#include "child/state/prepared_statement.h"

#include <array>
#include <cstddef>
#include <string_view>
#include <utility>

namespace pgbalancer {

class ParsedAhead {
  public:
    // Adds or replaces a statement. Returns false if there is no room for another name.
    bool define(std::string_view name, PreparedStatementRef statement) {
        for (size_t i = 0; i < count_; i++) {
            if (names_[i] == name) {
                statements_[i] = std::move(statement);
                return true;
            }
        }
        if (count_ == names_.size()) {
            return false;
        }
        names_[count_] = name;
        statements_[count_++] = std::move(statement);
        return true;
    }
    const PreparedStatementRef *find(std::string_view name) const {
        for (size_t i = 0; i < count_; i++) {
            if (names_[i] == name) {
                return &statements_[i];
            }
        }
        return nullptr;
    }
    const PreparedStatementRef *last() const { return count_ == 0 ? nullptr : &statements_[count_ - 1]; }

  private:
    std::array<std::string_view, 4> names_;
    std::array<PreparedStatementRef, 4> statements_;
    size_t count_ = 0;
};

} // namespace pgbalancer
