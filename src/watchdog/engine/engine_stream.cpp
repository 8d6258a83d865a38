#include "watchdog/engine/engine_stream.h"

#include "common/unique_fd.h"
#include "watchdog/engine/raft_headers.h"

#include <sys/socket.h>

namespace pgbalancer {

namespace {

constexpr size_t kMostEngineWaitingBytes = 262144; // in each direction

struct EngineWrite {
    uv_write_t request{};
    std::string bytes;
};

} // namespace

EngineStream::EngineStream(TlsLinkPtr link, std::string_view early, std::function<void()> on_end)
    : link_(std::move(link)), on_end_(std::move(on_end)) {
    link_->set_owner(*this);
    int ends[2] = {-1, -1};
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) != 0) {
        return;
    }
    UniqueFd ours(ends[0]);
    UniqueFd engines(ends[1]);
    auto pipe = std::make_unique<uv_pipe_t>();
    uv_pipe_init(link_->loop(), pipe.get(), 0);
    pipe_.reset(pipe.release());
    pipe_->data = this;
    auto *engine_end = static_cast<uv_pipe_t *>(raft_malloc(sizeof(uv_pipe_t)));
    if (engine_end == nullptr) {
        return;
    }
    uv_pipe_init(link_->loop(), engine_end, 0);
    engine_end_ = reinterpret_cast<uv_stream_t *>(engine_end);
    if (uv_pipe_open(pipe_.get(), ours.get()) == 0) {
        ours.release();
    }
    if (uv_pipe_open(engine_end, engines.get()) == 0) {
        engines.release();
    }
    to_engine(early);
    read_engine();
}

EngineStream::~EngineStream() {
    if (engine_end_ != nullptr) { // take_engine_end() was never called
        uv_close(reinterpret_cast<uv_handle_t *>(engine_end_), [](uv_handle_t *closed) { raft_free(closed); });
    }
}

uv_stream_t *EngineStream::take_engine_end() { return std::exchange(engine_end_, nullptr); }

void EngineStream::on_bytes(std::string_view text) { to_engine(text); }

void EngineStream::to_engine(std::string_view text) {
    if (text.empty()) {
        return;
    }
    auto write = std::make_unique<EngineWrite>();
    write->bytes = text;
    write->request.data = write.get();
    const uv_buf_t buffer = uv_buf_init(write->bytes.data(), static_cast<unsigned>(write->bytes.size()));
    auto *stream = reinterpret_cast<uv_stream_t *>(pipe_.get());
    if (uv_write(&write->request, stream, &buffer, 1, [](uv_write_t *request, int status) noexcept {
            const std::unique_ptr<EngineWrite> done(static_cast<EngineWrite *>(request->data));
            auto *self = static_cast<EngineStream *>(request->handle->data);
            if (self != nullptr && status == 0 && self->link_paused_ && request->handle->write_queue_size == 0) {
                self->link_paused_ = false;
                self->link_->resume();
            }
        }) == 0) {
        (void)write.release(); // the callback frees the request
    }
    if (stream->write_queue_size > kMostEngineWaitingBytes && !link_paused_) {
        link_paused_ = true;
        link_->pause();
    }
}

void EngineStream::read_engine() {
    uv_read_start(
        reinterpret_cast<uv_stream_t *>(pipe_.get()),
        [](uv_handle_t *, size_t size, uv_buf_t *room) noexcept {
            *room = uv_buf_init(static_cast<char *>(malloc(size)), static_cast<unsigned>(size));
        },
        [](uv_stream_t *stream, ssize_t size, const uv_buf_t *bytes) noexcept {
            if (auto *self = static_cast<EngineStream *>(stream->data); self != nullptr) {
                self->on_engine_read(size, bytes->base);
            }
            free(bytes->base);
        });
}

void EngineStream::on_engine_read(ssize_t size, const char *bytes) {
    if (size < 0) {
        end(); // the engine has closed its end
        return;
    }
    link_->write({bytes, static_cast<size_t>(size)});
    if (link_->waiting_bytes() > kMostEngineWaitingBytes) {
        uv_read_stop(reinterpret_cast<uv_stream_t *>(pipe_.get()));
    }
}

void EngineStream::on_room() { read_engine(); }

void EngineStream::on_end(const Error &) { end(); }

void EngineStream::end() {
    pipe_.reset(); // the engine then reads end-of-file
    const std::function<void()> on_end = std::move(on_end_);
    on_end();
}

} // namespace pgbalancer
