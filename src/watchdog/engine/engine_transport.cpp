#include "watchdog/engine/engine_transport.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// C-Raft uses one stream per peer and direction. The others may be dead connections that are not yet detected.
constexpr long kMostStreamsOfPeer = 4;

EngineTransport *transport_of(raft_uv_transport *transport) { return static_cast<EngineTransport *>(transport->impl); }

} // namespace

EngineTransport::EngineTransport(uv_loop_t *loop, Call call) : loop_(loop), call_(std::move(call)) {
    transport_.version = 1;
    transport_.impl = this;
    transport_.init = [](raft_uv_transport *transport, raft_id, const char *address) noexcept {
        transport_of(transport)->address_ = address;
        return 0;
    };
    transport_.listen = [](raft_uv_transport *transport, raft_uv_accept_cb accept) noexcept {
        transport_of(transport)->accept_ = accept;
        return 0;
    };
    transport_.connect = [](raft_uv_transport *transport, raft_uv_connect *request, raft_id id, const char *address,
                            raft_uv_connect_cb done) noexcept {
        request->cb = done;
        return transport_of(transport)->connect(request, id, address);
    };
    transport_.close = [](raft_uv_transport *transport, raft_uv_transport_close_cb done) noexcept {
        EngineTransport *self = transport_of(transport);
        self->accept_ = nullptr;
        self->address_.clear();
        self->close_ = done;
        self->closing_.arm<&EngineTransport::on_closed>(self->loop_, std::chrono::milliseconds(0), self);
    };
}

int EngineTransport::connect(raft_uv_connect *request, raft_id id, const char *address) {
    const auto member = MemberAddress::from_text(address);
    if (!member || member->id() != id) {
        snprintf(transport_.errmsg, sizeof transport_.errmsg, "invalid member address: %s", address);
        return RAFT_NOCONNECTION;
    }
    Hello hello{.purpose = Hello::Purpose::engine, .from_address = address_, .to_address = address};
    const int peer = member->number;
    std::unique_ptr<PeerCall> call = call_(peer, std::move(hello), [this, request, peer](PeerCall::Outcome outcome) {
        on_called(request, peer, std::move(outcome));
    });
    if (!call) {
        snprintf(transport_.errmsg, sizeof transport_.errmsg, "peer %d is not configured", peer);
        return RAFT_NOCONNECTION;
    }
    requests_.push_back({request, std::move(call)});
    return 0;
}

void EngineTransport::on_called(raft_uv_connect *request, int peer, PeerCall::Outcome outcome) {
    requests_.remove_if([request](const Request &other) { return other.request == request; });
    uv_stream_t *stream = outcome.link ? add_stream(peer, false, std::move(outcome.link), outcome.early) : nullptr;
    request->cb(request, stream, stream != nullptr ? 0 : RAFT_NOCONNECTION);
}

std::string EngineTransport::judge(const Hello &hello) const {
    if (accept_ == nullptr) {
        return "the called peer's consensus engine is not running";
    }
    return hello.to_address == address_
               ? ""
               : "the called peer's consensus engine is member " + address_ + ", not " + hello.to_address;
}

void EngineTransport::on_visitor(PeerDoor::Visitor visitor) {
    std::string welcome;
    append_frame(welcome, Welcome{}.text());
    visitor.link->write(welcome);
    const Hello &hello = visitor.hello;
    uv_stream_t *stream = add_stream(hello.from, true, std::move(visitor.link), visitor.early);
    if (stream != nullptr) {
        const auto member = MemberAddress::from_text(hello.from_address);
        accept_(&transport_, member->id(), hello.from_address.c_str(), stream);
    }
}

uv_stream_t *EngineTransport::add_stream(int peer, bool called, TlsLinkPtr link, std::string_view early) {
    const auto same = [peer, called](const Stream &stream) { return stream.peer == peer && stream.called == called; };
    if (std::ranges::count_if(streams_, same) >= kMostStreamsOfPeer) {
        streams_.erase(std::ranges::find_if(streams_, same));
    }
    const auto place = streams_.insert(streams_.end(), Stream{peer, called, nullptr});
    place->stream = std::make_unique<EngineStream>(std::move(link), early, [this, place] { streams_.erase(place); });
    uv_stream_t *engine_end = place->stream->take_engine_end();
    if (engine_end == nullptr) {
        streams_.erase(place);
    }
    return engine_end;
}

void EngineTransport::close_unless(const std::function<bool(int peer, const TlsSession &session)> &fits) {
    std::erase_if(streams_, [&](const Stream &stream) { return !fits(stream.peer, stream.stream->session()); });
}

void EngineTransport::end_calls(int status) {
    std::list<Request> requests = std::move(requests_);
    requests_.clear();
    for (Request &waiting : requests) {
        waiting.call.reset();
        waiting.request->cb(waiting.request, nullptr, status);
    }
}

void EngineTransport::on_closed() {
    end_calls(RAFT_CANCELED);
    close_(&transport_);
}

} // namespace pgbalancer
