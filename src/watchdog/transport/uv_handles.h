// uv_handles.h: owning pointers for libuv's handles.
//
// libuv uses a handle's memory for a while after the handle is closed. So each handle has its own allocation, which is
// freed in the close callback. The handle's `data` becomes null when the owner releases it, and a callback that finds
// null must not call the owner. Requests likewise have their own allocation, which their callback frees.
#pragma once

#include <chrono>
#include <cstdlib>
#include <memory>
#include <uv.h>

namespace pgbalancer {

template <class T> struct CloseUv {
    void operator()(T *handle) const {
        handle->data = nullptr;
        uv_close(reinterpret_cast<uv_handle_t *>(handle),
                 [](uv_handle_t *closed) { delete reinterpret_cast<T *>(closed); });
    }
};
// Owns an initialised handle. Until initialisation, use a plain unique_ptr.
template <class T> using UvHandle = std::unique_ptr<T, CloseUv<T>>;

// Deleter for an object that may be calling its owner right now. retire() stops the object's callbacks at once, and the
// object is deleted at the end of the loop's turn.
template <class T> struct RetireInLoop {
    void operator()(T *object) const {
        auto end_of_turn = std::make_unique<uv_timer_t>();
        if (uv_timer_init(object->loop(), end_of_turn.get()) != 0) {
            abort();
        }
        object->retire();
        end_of_turn->data = object;
        uv_close(reinterpret_cast<uv_handle_t *>(end_of_turn.release()), [](uv_handle_t *closed) {
            delete static_cast<T *>(closed->data);
            delete reinterpret_cast<uv_timer_t *>(closed);
        });
    }
};
template <class T> using RetiredPtr = std::unique_ptr<T, RetireInLoop<T>>;

// Calls owner->*Method() after an interval, once or (repeating) until disarmed. Needs the loop's thread.
class UvTimer {
  public:
    template <auto Method, class Owner>
    void arm(uv_loop_t *loop, std::chrono::milliseconds after, Owner *owner, bool repeat = false) {
        if (!timer_) {
            auto timer = std::make_unique<uv_timer_t>();
            if (uv_timer_init(loop, timer.get()) != 0) {
                abort();
            }
            timer_.reset(timer.release());
        }
        timer_->data = owner;
        const auto ms = static_cast<uint64_t>(after.count());
        uv_timer_start(
            timer_.get(),
            [](uv_timer_t *timer) noexcept {
                if (timer->data != nullptr) {
                    (static_cast<Owner *>(timer->data)->*Method)();
                }
            },
            ms, repeat ? ms : 0);
    }
    void disarm() { timer_.reset(); }
    bool armed() const { return timer_ != nullptr && uv_is_active(reinterpret_cast<uv_handle_t *>(timer_.get())) != 0; }

  private:
    UvHandle<uv_timer_t> timer_;
};

} // namespace pgbalancer
