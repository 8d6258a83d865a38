// control_channel.h: one end of the socketpair between the supervisor and a child.
//
// Carries the messages of control_message.h. Both ends are non-blocking: the owner of an end registers fd() for reading
// in its event loop, and calls receive() until no message is left. Owns the descriptor. Used by the supervisor and by
// every child.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"
#include "ipc/control_message.h"

#include <cstddef>
#include <cstring>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

namespace pgbalancer {

struct ControlMessage {
    ControlType type{};
    std::vector<std::byte> body;
    UniqueFd fd; // set if the message type carries a descriptor

    // Returns the body as the struct `Body`, or nullopt if the body's length is not exactly the size of that struct.
    template <class Body> std::optional<Body> body_as() const {
        static_assert(std::is_trivially_copyable_v<Body>);
        if (body.size() != sizeof(Body)) {
            return std::nullopt;
        }
        Body value;
        memcpy(&value, body.data(), sizeof value);
        return value;
    }
    // Calls `use` with the body. Returns false, without the call, if the body is not a `Body`.
    template <class Body, class Use> bool with_body(Use use) const {
        const auto value = body_as<Body>();
        if (value) {
            use(*value);
        }
        return value.has_value();
    }
};

class ControlChannel {
  public:
    // Larger bodies are neither sent nor accepted. Long texts are passed in a sealed memfd.
    static constexpr size_t kMaxBodyBytes = 65536;

    struct Pair {
        UniqueFd supervisor_end;
        UniqueFd child_end;
    };
    static Result<Pair> make_pair();

    explicit ControlChannel(UniqueFd fd) : fd_(std::move(fd)) {}
    int fd() const { return fd_.get(); }

    // Sends one message, whole or not at all. Returns false if the peer's queue is full, or if the peer is gone, which
    // receive() then reports too. `fd` is duplicated into the message; the caller still owns it.
    [[nodiscard]] bool send(ControlType type, std::span<const std::byte> body = {}, int fd = -1);
    template <class Body> [[nodiscard]] bool send_body(ControlType type, const Body &body) {
        static_assert(std::is_trivially_copyable_v<Body> && sizeof(Body) <= kMaxBodyBytes);
        return send(type, std::as_bytes(std::span(&body, 1)));
    }

    // Returns the next message, or nullopt if none is waiting. Fails at end of file (the peer is gone) or on a
    // malformed message; the channel is unusable after that.
    Result<std::optional<ControlMessage>> receive();

  private:
    UniqueFd fd_;
};

// Copies a text, such as the configuration, into a sealed memfd that no process can change or shrink.
Result<UniqueFd> seal_text(std::string_view text);
// Reads a memfd if it has at least the seals of seal_text(). Does not move the file position, which receivers share.
Result<std::string> read_sealed_text(const UniqueFd &fd);

} // namespace pgbalancer
