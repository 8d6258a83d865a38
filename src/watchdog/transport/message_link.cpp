#include "watchdog/transport/message_link.h"

namespace pgbalancer {

MessageLink::MessageLink(int peer, uint64_t process, TlsLinkPtr link, size_t most_bytes, Owner &owner)
    : loop_(link->loop()), peer_(peer), process_(process), link_(std::move(link)), most_bytes_(most_bytes),
      owner_(owner) {
    link_->set_owner(*this);
}

bool MessageLink::send(std::string_view message) {
    if (!link_ || message.size() > most_bytes_ || link_->waiting_bytes() > most_bytes_) {
        return false;
    }
    std::string frame;
    frame.reserve(message.size() + 4);
    append_frame(frame, message);
    link_->write(frame);
    return true;
}

void MessageLink::on_bytes(std::string_view text) {
    frames_.add(text);
    std::string_view frame;
    while (link_) { // the owner may close the link at any message
        const FrameReader::Found found = frames_.next(most_bytes_, frame);
        if (found == FrameReader::Found::too_long) {
            link_.reset();
            owner_.on_broken(*this, "the peer sent a message that is too long");
        }
        if (found != FrameReader::Found::frame) {
            return;
        }
        owner_.on_frame(*this, frame);
    }
}

} // namespace pgbalancer
