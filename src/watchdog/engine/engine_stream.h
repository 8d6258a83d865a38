// engine_stream.h: a connection between the consensus engines of two peers. The engine gets one end of a local
// socketpair, and this class relays the other end through TLS.
//
// Reading from one side pauses while much data is waiting for the other side.
#pragma once

#include "watchdog/transport/tls_link.h"

#include <functional>
#include <string_view>

namespace pgbalancer {

class EngineStream final : private TlsLink::Owner {
  public:
    // `on_end` is called once, from the loop, and may destroy the stream. `early` is data already read from `link`.
    EngineStream(TlsLinkPtr link, std::string_view early, std::function<void()> on_end);
    ~EngineStream();
    EngineStream(const EngineStream &) = delete;
    EngineStream &operator=(const EngineStream &) = delete;

    // Returns the engine's end, from raft_malloc(); the engine closes and frees it. Null if no descriptors are left.
    uv_stream_t *take_engine_end();
    const TlsSession &session() const { return link_->session(); }

  private:
    void on_open() override {}
    void on_bytes(std::string_view text) override;
    void on_room() override;
    void on_end(const Error &why) override;
    void read_engine();
    void on_engine_read(ssize_t size, const char *bytes);
    void to_engine(std::string_view text);
    void end();

    TlsLinkPtr link_;
    std::function<void()> on_end_;
    UvHandle<uv_pipe_t> pipe_;
    uv_stream_t *engine_end_ = nullptr;
    bool link_paused_ = false;
};

} // namespace pgbalancer
