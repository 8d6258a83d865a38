// notification_queue.h: the notifications that a worker keeps for its clients, each stored once.
//
// Equal messages share their memory, also if they came from different server connections. No I/O.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <string_view>
#include <unordered_map>

namespace pgbalancer {

class NotificationStore {
  public:
    // The memory of all messages, and of the queues' references to them.
    size_t bytes() const { return bytes_; }

  private:
    friend class NotificationQueue;
    struct Hash {
        using is_transparent = void;
        size_t operator()(std::string_view message) const { return std::hash<std::string_view>{}(message); }
    };
    using Messages = std::unordered_map<std::string, size_t, Hash, std::equal_to<>>; // with the count of references
    using Reference = Messages::value_type *;

    Reference keep(std::string_view message);
    void release(Reference message);

    Messages messages_;
    size_t bytes_ = 0;
};

// One client's NotificationResponse messages, oldest first. A queue must not outlive its store.
class NotificationQueue {
  public:
    explicit NotificationQueue(NotificationStore &store) : store_(store) {}
    ~NotificationQueue();
    NotificationQueue(const NotificationQueue &) = delete;
    NotificationQueue &operator=(const NotificationQueue &) = delete;

    bool empty() const { return queued_.empty(); }
    size_t bytes() const { return bytes_; } // as the client will read them

    void push(std::string_view messages); // whole messages only
    // Removes and returns the oldest messages, until these have `bytes` bytes or the queue is empty.
    std::string pop(size_t bytes = SIZE_MAX);
    std::string copy() const; // all messages

  private:
    NotificationStore &store_;
    std::deque<NotificationStore::Reference> queued_;
    size_t bytes_ = 0;
};

} // namespace pgbalancer
