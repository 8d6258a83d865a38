// asked_password.h: requests a password that password_command prints, for a login to a server.
//
// One process runs the command and caches its output (main/process/password_desk.h). Any other process asks it through
// a socket in work_dir. AskedPassword does not block: its caller waits until fd() is readable.
#pragma once

#include "common/auth_crypto.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// The login for which password_command is asked to print a password.
struct PasswordQuestion {
    std::string user;
    std::string host;
    uint16_t port = 0;
    std::string database;
    uint64_t refused = 0; // IssuedPassword::number of a password that the server has refused; 0 if none

    // Encodes the request as a packet for the socket.
    std::string text() const;
    static std::optional<PasswordQuestion> parse(std::string_view text);
};

struct IssuedPassword {
    SecretText password;
    uint64_t number = 0; // differs for each run of password_command

    SecretText text() const;
};
// Encodes a reply packet that says why there is no password. parse_issued_password() decodes both kinds of reply.
SecretText refusal_text(std::string_view why);
std::optional<Result<IssuedPassword>> parse_issued_password(std::string_view text);

std::string password_socket(const std::string &work_dir);
// Returns true if this server user's password comes from password_command. For pgbalancer's own users, `configured` is
// the password from the configuration, which takes precedence.
bool asks_password_command(const Config &config, std::string_view user, std::string_view configured = {});

class AskedPassword {
  public:
    void ask(const std::string &socket, const PasswordQuestion &question);
    // The descriptor to watch until read() returns an answer. Each call of read() may change it. -1 means: read() now.
    int fd() const { return fd_.get(); }
    // Returns the password or an error. Returns nullopt if the reply has not arrived yet.
    std::optional<Result<IssuedPassword>> read();

  private:
    void send();

    std::string socket_;
    std::string question_;
    UniqueFd fd_;
    std::string problem_;
    int attempts_ = 0;
};

// Requests the password and blocks for at most `patience`. Only for processes that may block.
Result<IssuedPassword> await_password(const std::string &socket, const PasswordQuestion &question,
                                      std::chrono::milliseconds patience);

} // namespace pgbalancer
