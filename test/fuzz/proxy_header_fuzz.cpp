// What a proxy sends first: nothing is read outside of it, it does not matter where it is cut nor what follows, and
// what is taken means the same when it is written down again.
#include "child/protocol/proxy_protocol.h"

#include <cstdlib>
#include <string>
#include <vector>

namespace {

using namespace pgbalancer;

void require(bool holds) {
    if (!holds) {
        abort();
    }
}

Result<ProxyHeader> read(std::string_view bytes) {
    const std::vector<char> exact(bytes.begin(), bytes.end()); // nothing readable around it
    return read_proxy_header({exact.data(), exact.size()});
}

std::string written(const PeerSocket &client) {
    const bool six = client.address.family == PeerAddress::Family::ipv6;
    const std::string address = client.address.text();
    const std::string port = std::to_string(client.port);
    return (six ? "PROXY TCP6 " : "PROXY TCP4 ") + address + " " + address + " " + port + " " + port + "\r\n";
}

} // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const std::string_view input(reinterpret_cast<const char *>(data), size);
    if (input.empty()) {
        return 0;
    }
    const auto header = read(input);
    if (!header) {
        require(header.error().sqlstate == "08P01" && !header.error().message.empty());
        require(!read(std::string(input) + "more"));
        return 0;
    }
    if (header->size == 0) {
        require(size < kMaxProxyHeaderBytes);
        return 0;
    }
    require(header->size <= size && header->size <= kMaxProxyHeaderBytes);
    const auto alone = read(input.substr(0, header->size));
    require(alone && alone->size == header->size && alone->client == header->client);
    for (const size_t cut : {size_t{1}, header->size / 2, header->size - 1}) {
        const auto part = read(input.substr(0, cut));
        require(part && part->size == 0);
    }
    if (header->client) {
        const auto again = read(written(*header->client));
        require(again && again->client == header->client);
    }
    return 0;
}
