// batch_reader.h: looks ahead at the messages of an extended-protocol batch, before any of them is handled.
//
// Pure: reads a view of the client's input that starts at a message boundary, and consumes nothing. A batch ends with
// Sync. At most kMaxBytes are examined, because a read that may be retried must be kept whole (read_guard.h).
#pragma once

#include "child/protocol/wire.h"

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

class BatchReader {
  public:
    static constexpr size_t kMaxBytes = 65536;

    enum class Step : uint8_t {
        message,    // type() and body() describe the next message
        incomplete, // the next message has not fully arrived
        unfit,      // the batch exceeds kMaxBytes, or the message is not valid from a client
    };

    explicit BatchReader(std::string_view data) : data_(data) {}

    Step next();
    char type() const { return type_; }
    std::string_view body() const { return body_; }
    // The number of bytes from the start of the batch to the end of the current message.
    size_t bytes() const { return pos_; }

  private:
    std::string_view data_;
    std::string_view body_;
    size_t pos_ = 0;
    char type_ = 0;
};

} // namespace pgbalancer
