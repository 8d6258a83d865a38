// session_options.h: the settings with which pgbalancer's own connections to a server log in. Pure.
//
// Timeouts and other defaults in a server's file, or of a role or database, are meant for applications. They must not
// fail a health check or an operation. libpq's `options` override all of them from the first statement on.
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

// Use one object for all successive connections to one server. A server refuses a login that names a setting of a newer
// PostgreSQL, so the options depend on the version seen at the last login.
class SessionOptions {
  public:
    // `server_version` as in server_version_num; 0 = not known.
    explicit SessionOptions(int server_version = 0) : server_version_(server_version) {}

    std::string text() const;
    // Leaves search_path as the server has it. Every statement must then give the schema of each name and operator.
    void keep_search_path() { keeps_search_path_ = true; }

    // Both return true if text() has changed.
    bool note_login(int server_version);
    bool note_refusal(std::string_view message);

  private:
    int server_version_;
    bool keeps_search_path_ = false;
    bool refused_ = false; // a pooler in front of the server has refused the startup options
};

} // namespace pgbalancer
