// tcp_listener.h: a listening TCP socket, close-on-exec and non-blocking. Any process.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <chrono>
#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

struct TcpListener {
    UniqueFd fd;
    std::string name; // "127.0.0.1:9999", "[::1]:9999"
};

// "*" means every address. A name may resolve to several addresses. Those of a protocol that this machine lacks are
// skipped, as long as one address works; any other failure is an error. Addresses listed in `have` are skipped too.
// `patience` is how long to block while the port is in use. With `comes_later`, the machine need not have the address
// yet.
Result<std::vector<TcpListener>> listen_tcp(uint16_t port, const std::string &address,
                                            std::chrono::milliseconds patience = {},
                                            const std::vector<std::string> &have = {}, bool comes_later = false);

Error listen_error(const std::string &name, const std::string &why);

} // namespace pgbalancer
