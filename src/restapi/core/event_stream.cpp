#include "restapi/core/event_stream.h"

#include "restapi/core/event_json.h"
#include "shm/names.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kEventLook = 100ms;
constexpr int kEventLooksPerBeat = 150;    // a comment every 15 s keeps proxies from closing the connection
constexpr int kEventLooksPerQuestion = 10; // polls between checks of a listener's credentials
constexpr size_t kMostListeners = 100;

} // namespace

bool EventStream::add(const ApiCall &call, uint64_t last_seen) {
    if (listeners_.size() >= std::min(kMostListeners, server_.most_streams())) {
        return false;
    }
    listeners_.push_back({.call = call, .last_seen = std::min(last_seen, shared_.last_event())});
    if (!timer_.pending()) {
        timer_.arm<&EventStream::look>(loop_, kEventLook, this, true);
    }
    return true;
}

void EventStream::look() {
    const bool beat = ++looks_ % kEventLooksPerBeat == 0;
    std::erase_if(listeners_, [&](Listener &listener) { return !tell(listener, beat); });
    if (listeners_.empty()) {
        timer_.disarm();
    }
}

// Sends new events to a listener. Returns false if it has disconnected or is no longer authorized.
bool EventStream::tell(Listener &listener, bool beat) {
    const HttpTicket ticket = listener.call.ticket;
    if (looks_ % kEventLooksPerQuestion == 0 && !owner_.may_go_on(listener.call)) {
        server_.end_stream(ticket);
        return false;
    }
    const uint64_t last = shared_.last_event();
    std::string text = beat ? ":\n\n" : "";
    if (listener.last_seen < last) {
        // A client that was away for long gets only the events that are still in the history.
        shared_.for_each_event([&](const Event &event) {
            if (event.number > listener.last_seen && event.number <= last) {
                text += "id: " + std::to_string(event.number) + "\nevent: " + std::string(name_of(event.type)) +
                        "\ndata: " + event_json(shared_, event).dump() + "\n\n";
            }
        });
    }
    listener.last_seen = last;
    return text.empty() ? server_.is_waiting(ticket) : server_.stream(ticket, text);
}

} // namespace pgbalancer
