// server_link.h: a connection of `pgbalancer init` to a server, for running queries. Blocks.
#pragma once

#include "common/result.h"
#include "pgclient/connection.h"
#include "pgclient/conninfo.h"

#include <string>
#include <vector>

namespace pgbalancer {

using AnswerRows = std::vector<std::vector<std::string>>; // SQL NULL becomes an empty string

class ServerLink {
  public:
    ServerLink() = default;
    ServerLink(LibpqConnection connection, ServerAddress address)
        : connection_(std::move(connection)), address_(std::move(address)) {}

    // Runs one statement and returns its rows.
    Result<AnswerRows> ask(const std::string &statement, const std::vector<std::string> &values = {}) const;
    // Runs several statements as one transaction.
    Status run(const std::string &script) const;

    explicit operator bool() const { return connection_ != nullptr; }
    const ServerAddress &address() const { return address_; } // as reached from this machine
    std::string database() const { return PQdb(connection_.get()); }
    std::string user() const { return PQuser(connection_.get()); }

  private:
    LibpqConnection connection_;
    ServerAddress address_;
};

} // namespace pgbalancer
