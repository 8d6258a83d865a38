// optional_functions.h: the functions and views that pgbalancer can do without, and finding out which a server refuses.
//
// A provider may refuse any of them, with any error. pgbalancer needs only pg_is_in_recovery(). Its other queries are
// written for a server that refuses nothing, and without_functions() puts NULLs in place of the refused calls.
#pragma once

#include "pgclient/connection.h"
#include "pgclient/node_connection.h"
#include "shm/node_layout.h"

#include <chrono>
#include <functional>
#include <string>
#include <string_view>

namespace pgbalancer {

// An SQL expression for the server's id (NodeObservation::server).
inline constexpr std::string_view kServerId =
    "(1000000 OPERATOR(pg_catalog.*) "
    "pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()))::pg_catalog.int8";

// Returns `query` without the refused functions. Calls must be written with the schema, and a view needs an alias.
std::string without_functions(std::string query, FunctionSet refused);

// Returns a remark that names the refused functions and what is lost without them. Empty if none is refused.
std::string refusal_remark(FunctionSet refused);

// Tries every function. Blocks, so it is only for command-line tools. Some functions can be tried only on a primary.
FunctionSet find_refused_functions(const BlockingConnection &connection);

// The functions that one server refuses to one user, for a NodeConnection's successive logins.
class RefusedFunctions {
  public:
    FunctionSet set() const { return set_; }
    // Returns true if the refused functions should be tried again, because a right may have been granted. The interval
    // grows from ten seconds to an hour, since the server logs each error.
    bool search_is_due() const;
    void search_soon() { due_ = {}; }

    // Tries every function over the idle `connection`, and calls `on_done`. If the connection is lost, its failure
    // callback is called instead, or `on_done` finds it closed.
    void search(NodeConnection &connection, NodeConnection::Deadline deadline, std::function<void()> on_done);

  private:
    void try_function(NodeConnection &connection, NodeConnection::Deadline deadline, size_t index, FunctionSet found);

    FunctionSet set_ = 0;
    FunctionSet failed_before_ = 0; // what failed in the last search, with any error
    FunctionSet failed_now_ = 0;
    std::chrono::nanoseconds due_{0};
    std::chrono::nanoseconds interval_{0};
    std::function<void()> on_done_;
};

} // namespace pgbalancer
