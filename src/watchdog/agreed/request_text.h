// request_text.h: encodes operators' requests to the leader, and the leader's answers, as peer messages. Pure.
//
// Another release may have other requests and fields, so request kinds and fields are sent by name (peer_message.h).
#pragma once

#include "ipc/control_message.h"
#include "watchdog/agreed/peer_message.h"

#include <optional>

namespace pgbalancer {

void put_request(PeerMessageWriter &writer, const RequestBody &request);
// Returns nullopt if this release does not know the kind of request.
std::optional<RequestBody> request_of(const PeerMessageReader &message);

void put_answer(PeerMessageWriter &writer, const AnswerBody &answer);
AnswerBody answer_of(const PeerMessageReader &message);

void set_message(AnswerBody &answer, std::string_view text);

} // namespace pgbalancer
