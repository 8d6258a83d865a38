#include "watchdog/transport/peer_call.h"

namespace pgbalancer {

PeerCall::PeerCall(uv_loop_t *loop, const PeerCredentials &credentials, PeerContact &contact, Hello hello,
                   const PeerPatience &patience, Done done)
    : loop_(loop), credentials_(credentials), contact_(contact), hello_(std::move(hello)), patience_(patience),
      done_(std::move(done)) {
    dial();
}

void PeerCall::dial() {
    timer_.disarm();
    dial_ = std::make_unique<PeerDial>(
        loop_, contact_.host, patience_,
        [this](UvHandle<uv_tcp_t> socket, const std::string &why) { on_dialled(std::move(socket), why); });
}

void PeerCall::on_dialled(UvHandle<uv_tcp_t> socket, const std::string &why) {
    dial_.reset();
    if (!socket) {
        fail(why, false);
        return;
    }
    frames_ = {};
    link_.reset(new TlsLink(std::move(socket), credentials_.call(contact_.config.id, contact_.way), *this));
    timer_.arm<&PeerCall::on_time_out>(loop_, patience_.greeting, this);
    link_->start();
}

void PeerCall::on_open() {
    if (const Status known = credentials_.check(link_->session(), contact_.config); !known) {
        fail(known.error().message, true);
        return;
    }
    std::string frame;
    append_frame(frame, hello_.text());
    link_->write(frame);
}

void PeerCall::on_bytes(std::string_view bytes) {
    frames_.add(bytes);
    std::string_view frame;
    const FrameReader::Found found = frames_.next(kMostHelloBytes, frame);
    if (found == FrameReader::Found::nothing) {
        return;
    }
    const auto welcome = found == FrameReader::Found::frame ? Welcome::from_text(frame) : std::nullopt;
    if (!welcome) {
        fail("the answer does not come from a pgbalancer", true);
    } else if (!welcome->refusal.empty()) {
        fail(std::string(kItRefuses) + welcome->refusal, true);
    } else {
        timer_.disarm();
        const Done done = std::move(done_);
        done({.link = std::move(link_), .early = frames_.take_rest(), .problem = {}});
    }
}

// A peer that does not know the key sends a TLS alert. A peer that just closes the connection may be shutting down.
void PeerCall::on_end(const Error &why) {
    if (++ways_tried_ < credentials_.ways()) {
        contact_.way = (contact_.way + 1) % credentials_.ways();
        link_.reset();
        dial();
        return;
    }
    const bool refused = why.message.find("alert") != std::string::npos; // as in OpenSSL's alert messages
    fail((refused ? credentials_.refused_text() : "the peer closed the connection during the handshake") +
             (why.message.empty() ? "" : " (" + why.message + ")"),
         refused);
}

void PeerCall::on_time_out() { fail("the handshake timed out", true); }

void PeerCall::fail(const std::string &problem, bool refused) {
    timer_.disarm();
    link_.reset();
    const Done done = std::move(done_);
    done({.link = nullptr, .early = {}, .problem = problem, .refused = refused});
}

} // namespace pgbalancer
