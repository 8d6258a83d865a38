#include "watchdog/transport/tls_link.h"

#include "common/auth_address.h"

#include <array>

namespace pgbalancer {

namespace {

constexpr size_t kEncryptAtOnceBytes = 65536;
constexpr size_t kRecordBytes = 16384;
constexpr size_t kStrangerReadBytes = 4096;
constexpr uint64_t kMostHandshakeBytes = 40960; // with certificates; a few hundred without

struct LinkWrite {
    uv_write_t request{};
    std::string bytes;
};

// A reset counts as a normal close, because closing a connection with unread data resets it.
Error network_error(int status) {
    const bool closed = status == UV_EOF || status == UV_ECONNRESET || status == UV_EPIPE;
    return Error{closed ? "" : uv_strerror(status)};
}

std::string other_address(uv_tcp_t *socket) {
    sockaddr_storage address{};
    int size = sizeof address;
    if (uv_tcp_getpeername(socket, reinterpret_cast<sockaddr *>(&address), &size) != 0) {
        return "?";
    }
    const auto read = PeerAddress::from_sockaddr(reinterpret_cast<sockaddr *>(&address), static_cast<socklen_t>(size));
    return read ? read->text() : "?";
}

} // namespace

TlsLink::TlsLink(UvHandle<uv_tcp_t> socket, TlsSession session, Owner &owner)
    : loop_(socket->loop), socket_(std::move(socket)), session_(std::move(session)), owner_(&owner),
      address_(other_address(socket_.get())), heard_at_ms_(uv_now(loop_)) {
    socket_->data = this;
}

void TlsLink::start() { resume(); } // on the calling side, this sends the first handshake message

void TlsLink::pause() {
    paused_ = true;
    if (socket_) {
        uv_read_stop(reinterpret_cast<uv_stream_t *>(socket_.get()));
    }
}

void TlsLink::resume() {
    paused_ = false;
    if (!socket_) {
        return;
    }
    uv_read_start(
        reinterpret_cast<uv_stream_t *>(socket_.get()),
        [](uv_handle_t *handle, size_t size, uv_buf_t *room) noexcept {
            const auto *link = static_cast<TlsLink *>(handle->data);
            size = link != nullptr && link->open_ ? size : kStrangerReadBytes;
            *room = uv_buf_init(static_cast<char *>(malloc(size)), static_cast<unsigned>(size));
        },
        [](uv_stream_t *stream, ssize_t size, const uv_buf_t *bytes) noexcept {
            if (auto *link = static_cast<TlsLink *>(stream->data); link != nullptr) {
                link->on_read(size, bytes->base);
            }
            free(bytes->base);
        });
    deliver(); // data that was already received when the link was paused
}

void TlsLink::on_read(ssize_t size, const char *bytes) {
    if (size < 0) {
        end(network_error(static_cast<int>(size)));
        return;
    }
    received_ += static_cast<uint64_t>(size);
    heard_at_ms_ = uv_now(loop_);
    if (!open_ && received_ > kMostHandshakeBytes) {
        end(Error{"the handshake is too long"});
        return;
    }
    session_.receive({bytes, static_cast<size_t>(size)});
    deliver();
}

void TlsLink::deliver() {
    std::array<char, kRecordBytes> text;
    while (socket_ && !paused_ && !finishing_) {
        const Result<size_t> got = session_.read(text);
        if (!open_ && session_.is_open()) {
            open_ = true;
            owner_->on_open();
            if (!socket_ || finishing_) {
                break;
            }
        }
        if (!got) {
            flush(); // sends the TLS alert with the reason
            end(got.error());
            return;
        }
        if (*got == 0) {
            break;
        }
        owner_->on_bytes({text.data(), *got});
    }
    flush();
}

void TlsLink::write(std::string_view text) {
    if (sent_ > text_.size() / 2) {
        text_.erase(0, sent_);
        sent_ = 0;
    }
    text_ += text;
    flush();
}

void TlsLink::flush() {
    if (!socket_ || writing_) {
        return;
    }
    if (open_ && waiting_bytes() > 0) {
        const std::string_view piece = std::string_view(text_).substr(sent_, kEncryptAtOnceBytes);
        if (!session_.write(piece)) {
            return; // the next read reports the error
        }
        sent_ += piece.size();
    }
    auto write = std::make_unique<LinkWrite>();
    write->bytes = session_.take_outgoing();
    if (write->bytes.empty()) {
        return;
    }
    const uv_buf_t buffer = uv_buf_init(write->bytes.data(), static_cast<unsigned>(write->bytes.size()));
    write->request.data = write.get();
    writing_ = uv_write(&write->request, reinterpret_cast<uv_stream_t *>(socket_.get()), &buffer, 1,
                        [](uv_write_t *request, int status) noexcept {
                            const std::unique_ptr<LinkWrite> done(static_cast<LinkWrite *>(request->data));
                            if (auto *link = static_cast<TlsLink *>(request->handle->data); link != nullptr) {
                                link->on_written(status);
                            }
                        }) == 0;
    if (writing_) {
        (void)write.release(); // the callback frees the request
    }
}

void TlsLink::on_written(int status) {
    writing_ = false;
    if (status < 0) {
        end(network_error(status));
        return;
    }
    flush();
    if (!writing_ && finishing_) {
        retire();
    } else if (!writing_) {
        owner_->on_room();
    }
}

void TlsLink::finish() {
    finishing_ = true;
    pause();
    flush();
    if (!writing_) {
        retire();
    }
}

void TlsLink::retire() { socket_.reset(); }

void TlsLink::end(const Error &why) {
    if (socket_) {
        retire();
        if (!finishing_) {
            owner_->on_end(why);
        }
    }
}

} // namespace pgbalancer
