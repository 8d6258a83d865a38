// sent_ahead.h: statements of pgbalancer's that go to the server in front of a session's first message.
//
// They cost no round trip: the session does not wait for their replies, and these are not among the OwedReplies. They
// arrive first, and the connection takes them out of the stream (server_own_replies.cpp). There are two kinds, in this
// order:
//   - The question for the sequence value that the previous session has drawn. It is a batch with its own Sync, so its
//     failure does not concern the session.
//   - The session's settings, between BEGIN and COMMIT and without a Sync. If one fails, the server skips the session's
//     statement, which therefore never runs with wrong settings.
#pragma once

#include "child/server/drawn_here.h"

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

struct NumbersAhead {
    SequenceUser owner;
    std::string sources;
    std::vector<uint32_t> sequences;
    std::string answer = {}; // each column ends with kNextColumn
    bool failed = false;
    bool nothing_drawn = false; // the query failed because no value had been drawn
};

struct SentAhead {
    std::unique_ptr<NumbersAhead> numbers; // set until that query's ReadyForQuery arrives
    uint32_t settings = 0;                 // number of statements of the settings batch that have not completed

    bool any() const { return numbers != nullptr || settings != 0; }
};

} // namespace pgbalancer
