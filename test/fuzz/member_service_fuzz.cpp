// Fuzzes everything that the member service and its callers read from the network after TLS: frames, the names of keys,
// requests, answers and the messages of a join. watchdog_peers_fuzz.cpp has the handshake, which is the same code.
//
// The input is read as one message, and also as a stream of frames.
#include "cli/services/join_tokens.h"
#include "cli/services/member_request.h"
#include "cli/site/join_messages.h"
#include "common/keyed_tls.h"
#include "common/peer_messages.h"

#include <cstdlib>

namespace {

using namespace pgbalancer;

void require(bool holds) {
    if (!holds) {
        abort();
    }
}

template <class Read, class Write> void require_round_trip(std::string_view text, Read read, Write write) {
    const auto first = read(text);
    if (!first) {
        require(!first.error().message.empty());
        return;
    }
    const auto again = read(write(*first));
    require(again && *again == *first);
}

void read_member_request(std::string_view text) {
    const PeerMessageReader message(text);
    (void)message.number<int>("only_plan", 1);
    require_round_trip(message.enclosed(), parse_server_request, server_request_text);
    if (const auto request = parse_server_request(message.enclosed())) {
        for (const auto &[name, value] : request->values) {
            require(name.starts_with("PG") && value.find_first_of(std::string_view("\n\r\0", 3)) == std::string::npos);
        }
    }
}

void read_message(std::string_view text) {
    read_member_request(text);
    require_round_trip(text, parse_server_answer, server_answer_text);

    const auto write_join = [](const auto &message) { return join_message(message); };
    require_round_trip(text, read_join_request, write_join);
    require_round_trip(text, read_site_description, write_join);
    require_round_trip(text, read_site_admission, write_join);

    if (const auto name = PeerKeyName::from_text(text, "pgbalancer-member/1")) {
        require(name->from >= 0 && name->to >= 0 && !PeerKeyName::from_text(text));
    }
    if (const auto token = JoinToken::from_text(text)) {
        require(token->text() == trimmed(text));
    }
}

} // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const std::string_view text(reinterpret_cast<const char *>(data), size);
    read_message(text);
    FrameReader frames;
    frames.add(text);
    for (std::string_view frame; frames.next(kMaxMemberRequestBytes, frame) == FrameReader::Found::frame;) {
        read_message(frame);
    }
    return 0;
}
