// Calling a host: by any of its addresses, and by those it had when its name cannot be looked up.
#include "unit/watchdog/peers.h"
#include "watchdog/peer_connection.h"

#include <cstring>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// No resolver asks anybody about it.
constexpr char kNoName[] = "no..name";

sockaddr_storage loopback(uint16_t port) {
    sockaddr_storage address{};
    auto &ipv4 = reinterpret_cast<sockaddr_in &>(address);
    ipv4.sin_family = AF_INET;
    ipv4.sin_port = htons(port);
    ipv4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    return address;
}

// The port that was reached, or why none was.
std::string dial(PeerHost host) {
    Loop loop;
    std::string outcome;
    PeerDial dial(&loop.loop, host, {}, [&](const UvHandle<uv_tcp_t> &socket, const std::string &why) {
        sockaddr_in address{};
        int size = sizeof address;
        if (socket) {
            uv_tcp_getpeername(socket.get(), reinterpret_cast<sockaddr *>(&address), &size);
        }
        outcome = socket ? std::to_string(ntohs(address.sin_port)) : why;
    });
    loop.until([&] { return !outcome.empty(); });
    return outcome;
}

TEST(any_address_will_do) {
    const Listener listener;
    uint16_t closed = 0;
    {
        const Listener gone;
        closed = gone.port;
    }
    const std::string port = std::to_string(listener.port);
    const std::string by_name = dial({"localhost", listener.port, {}});
    const std::string numeric = dial({"127.0.0.1", listener.port, {}});
    const std::string second = dial({kNoName, 1, {loopback(closed), loopback(listener.port)}});
    const std::string none = dial({kNoName, 1, {loopback(closed), loopback(closed)}});
    const std::string unknown = dial({kNoName, 1, {}});
    assert_string_equal(by_name.c_str(), port.c_str());
    assert_string_equal(numeric.c_str(), port.c_str());
    assert_string_equal(second.c_str(), port.c_str());
    assert_string_equal(none.c_str(), "connection refused");
    assert_non_null(strstr(unknown.c_str(), "could not resolve \"no..name\""));
}

TEST(who_is_not_interested_any_more_is_not_called) {
    Loop loop;
    const Listener listener;
    int calls = 0;
    PeerHost numeric{"127.0.0.1", listener.port, {}};
    PeerHost named{"localhost", listener.port, {}};
    for (int turns = 0; turns < 5; turns++) {
        PeerDial first(&loop.loop, numeric, {}, [&](const UvHandle<uv_tcp_t> &, const std::string &) { calls++; });
        PeerDial second(&loop.loop, named, {}, [&](const UvHandle<uv_tcp_t> &, const std::string &) { calls++; });
        for (int i = 0; i < turns && calls == 0; i++) {
            uv_run(&loop.loop, UV_RUN_NOWAIT);
        }
        calls = 0;
    }
    loop.run_for(std::chrono::milliseconds(20));
    assert_int_equal(calls, 0);
}
