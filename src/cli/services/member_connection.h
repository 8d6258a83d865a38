// member_connection.h: a connection to the member service (wd_service_port). It carries whole messages in both
// directions; common/peer_messages.h has their usual format.
//
// TLS 1.3 with a pre-shared key authenticates both sides. The key comes from wd_authkey if the caller is a member, and
// from a token if the caller is a joining machine. These keys differ from each other, and from the watchdog's.
//
// Every function blocks. A machine that has vanished is noticed within kMemberSilenceLimit, also while no message is
// expected. Errors are messages for the user, and contain no secret.
#pragma once

#include "cli/services/join_tokens.h"
#include "common/network.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

inline constexpr size_t kMaxMemberMessageBytes = 4 << 20;
inline constexpr std::chrono::seconds kMemberSilenceLimit{10};

struct MemberCaller {
    enum class Kind : uint8_t { member, joining };

    Kind kind = Kind::member;
    int from = -1;             // the number that a member claims; every member has the key for every number
    int to = -1;               // the member that it wants
    std::string token_id = {}; // of a joining machine
};

class MemberConnection {
  public:
    // Both functions fail within two seconds if the machine does not answer. `member` is the N of a hostnameN.
    static Result<MemberConnection> connect_as_member(const Config &config, int member);
    static Result<MemberConnection> connect_with_token(const std::string &host, uint16_t port, const JoinToken &token);
    // Answers a caller on a connected socket. The caller has two seconds to prove that it has a key or a valid token.
    static Result<MemberConnection> accept(UniqueFd socket, const Config &config);

    MemberConnection(MemberConnection &&) noexcept;
    MemberConnection &operator=(MemberConnection &&) noexcept;
    ~MemberConnection();

    // Fails if the message is longer than kMaxMemberMessageBytes, or if the other side does not read it in time.
    Status send(std::string_view message, std::chrono::milliseconds timeout = std::chrono::seconds(30));
    // Waits for the next message; with nullopt, for as long as the connection lasts. The end of the connection is an
    // error. So is a longer message than `max_bytes`, after which the connection is useless.
    Result<std::string> receive(std::optional<std::chrono::milliseconds> timeout,
                                size_t max_bytes = kMaxMemberMessageBytes);

    // For poll(2) only. The socket may be unreadable although receive() has a message.
    int socket() const;
    const MemberCaller &caller() const;
    PeerAddress local_address() const;
    PeerAddress remote_address() const;

  private:
    struct Link;
    explicit MemberConnection(std::unique_ptr<Link> link);

    std::unique_ptr<Link> link_;
};

} // namespace pgbalancer
