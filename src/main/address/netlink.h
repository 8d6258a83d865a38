// netlink.h: sends requests to the kernel (netlink(7)). The kernel answers within the call, so nothing here waits.
#pragma once

#include <cstddef>
#include <libmnl/libmnl.h>
#include <memory>

namespace pgbalancer {

class Netlink {
  public:
    explicit Netlink(int protocol); // for example NETLINK_ROUTE

    // Sends a request and passes every message of the answer to `take`. Returns 0 on success, otherwise an errno value.
    int ask(const nlmsghdr *question, mnl_cb_t take, void *taker);
    // Sends a batch of consecutive messages and ignores their results.
    void tell(const void *messages, size_t size);

  private:
    struct Close {
        void operator()(mnl_socket *socket) const { mnl_socket_close(socket); }
    };
    std::unique_ptr<mnl_socket, Close> socket_; // null if it could not be opened; error_ has the errno
    int error_ = 0;
};

} // namespace pgbalancer
