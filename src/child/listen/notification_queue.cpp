#include "child/listen/notification_queue.h"

#include "child/protocol/wire.h"

namespace pgbalancer {

namespace {

// What the table and the allocator add to a stored message, roughly.
constexpr size_t kStoreEntryBytes = 96;
constexpr size_t kReferenceBytes = sizeof(void *);

} // namespace

NotificationStore::Reference NotificationStore::keep(std::string_view message) {
    auto kept = messages_.find(message);
    if (kept == messages_.end()) {
        kept = messages_.emplace(message, 0).first;
        bytes_ += message.size() + kStoreEntryBytes;
    }
    kept->second++;
    bytes_ += kReferenceBytes;
    return &*kept;
}

void NotificationStore::release(Reference message) {
    bytes_ -= kReferenceBytes;
    if (--message->second != 0) {
        return;
    }
    bytes_ -= message->first.size() + kStoreEntryBytes;
    messages_.erase(messages_.find(message->first));
    if (messages_.empty()) {
        messages_ = Messages(); // frees the buckets of a burst
    }
}

NotificationQueue::~NotificationQueue() {
    for (const NotificationStore::Reference message : queued_) {
        store_.release(message);
    }
}

void NotificationQueue::push(std::string_view messages) {
    bytes_ += messages.size();
    while (!messages.empty()) {
        const size_t size = read_header(messages.data()).total();
        queued_.push_back(store_.keep(messages.substr(0, size)));
        messages.remove_prefix(size);
    }
}

std::string NotificationQueue::pop(size_t bytes) {
    std::string messages;
    for (; !queued_.empty() && messages.size() < bytes; queued_.pop_front()) {
        messages += queued_.front()->first;
        store_.release(queued_.front());
    }
    bytes_ -= messages.size();
    return messages;
}

std::string NotificationQueue::copy() const {
    std::string messages;
    for (const NotificationStore::Reference message : queued_) {
        messages += message->first;
    }
    return messages;
}

} // namespace pgbalancer
