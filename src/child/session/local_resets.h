// local_resets.h: answering the statements with which an application's pool resets a session, such as DISCARD ALL.
//
// A session without a server connection has no cursors, channels, locks or temporary objects: these would pin it. Its
// settings, prepared statements and sequence values are the worker's to change. So no server is needed, if the session
// is outside a transaction and the whole Query or batch consists of such statements (ResetCommand).
#pragma once

#include <cstddef>
#include <optional>
#include <string_view>

namespace pgbalancer {

class Session;

// Every such statement has the effect kMayUnpin, so the callers test that first.
// Returns false if a server must run the Query.
bool answer_reset_query(Session &session, std::string_view text);
// `data` begins with a Parse or Bind. Returns the bytes consumed, 0 to wait for more, or nullopt if a server must run
// the batch.
std::optional<size_t> answer_reset_batch(Session &session, std::string_view data);

} // namespace pgbalancer
