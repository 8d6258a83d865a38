#include "pgclient/session_options.h"

namespace pgbalancer {

std::string SessionOptions::text() const {
    if (refused_) {
        return {};
    }
    std::string options = "-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 "
                          "-c default_transaction_read_only=off -c default_transaction_isolation=read\\ committed "
                          "-c synchronous_commit=local";
    if (!keeps_search_path_) {
        options += " -c search_path=pg_catalog,pg_temp";
    }
    if (server_version_ >= 140000) {
        options += " -c idle_session_timeout=0";
    }
    if (server_version_ >= 170000) {
        options += " -c transaction_timeout=0";
    }
    return options;
}

bool SessionOptions::note_login(int server_version) {
    const std::string before = text();
    server_version_ = server_version;
    return text() != before;
}

bool SessionOptions::note_refusal(std::string_view message) {
    const std::string before = text();
    const auto mentions = [message](std::string_view words) { return message.find(words) != std::string_view::npos; };
    if (mentions("idle_session_timeout") || mentions("transaction_timeout")) {
        server_version_ = 0; // the server was replaced by an older version, which lacks these settings
    }
    refused_ = refused_ || mentions("unsupported startup parameter"); // PgBouncer's error text
    return text() != before;
}

} // namespace pgbalancer
