// unique_fd.h: sole owners of a file descriptor, and of an object of a C library. Any process.
#pragma once

#include <memory>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

// Closes the descriptor on destruction.
class UniqueFd {
  public:
    UniqueFd() = default;
    explicit UniqueFd(int fd) : fd_(fd) {}
    UniqueFd(UniqueFd &&other) noexcept : fd_(std::exchange(other.fd_, -1)) {}
    UniqueFd &operator=(UniqueFd &&other) noexcept {
        if (this != &other) {
            reset(std::exchange(other.fd_, -1));
        }
        return *this;
    }
    UniqueFd(const UniqueFd &) = delete;
    UniqueFd &operator=(const UniqueFd &) = delete;
    ~UniqueFd() { reset(); }

    int get() const { return fd_; }
    explicit operator bool() const { return fd_ >= 0; }
    int release() { return std::exchange(fd_, -1); }
    void reset(int fd = -1) {
        if (fd_ >= 0) {
            ::close(fd_);
        }
        fd_ = fd;
    }

  private:
    int fd_ = -1;
};

// A unique_ptr for an object of a C library, freed with that library's function.
template <auto Free> struct FreeBy {
    template <class T> void operator()(T *handle) const { Free(handle); }
};
template <class T, auto Free> using CHandle = std::unique_ptr<T, FreeBy<Free>>;

} // namespace pgbalancer
