// opening.h: the state that a server connection needs only until it has logged in.
#pragma once

#include "child/protocol/tls_opening.h"
#include "child/server/login_to_server.h"
#include "child/server/resolver.h"
#include "common/event_loop.h"
#include "pgclient/asked_password.h"

#include <memory>
#include <string>
#include <utility>

namespace pgbalancer {

struct Opening {
    // `user`, `secret` and `keys` are passed to LoginToServer.
    Opening(const std::string &user, const Secret *secret, KeyCache &keys, std::string packet = {})
        : startup_packet(std::move(packet)), login(user, secret, keys) {}

    // -- The password, if it comes from password_command.
    std::string host; // the node's host name, if it has one
    AskedPassword password;
    IssuedPassword issued;
    bool renewed = false; // the server has already refused one password in this login
    IoEvent asking;       // armed while the connection waits for the password

    ResolverTicket resolving;
    std::string startup_packet;
    LoginToServer login;

    // -- Encryption.
    TlsConnectorRef connector; // null if the configured TLS files cannot be used
    bool encrypts = false;
    bool second = false;                    // this is the second attempt, with `encrypts` reversed
    std::string refusal;                    // ErrorResponse body with which the server refused an earlier attempt
    std::unique_ptr<TlsOpening> encryption; // set during the TLS negotiation
};

} // namespace pgbalancer
