#include "child/server/unannounced.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "common/bell.h"

#include <utility>

namespace pgbalancer {

void Unannounced::start() {
    if (bell_ >= 0) {
        event_.arm<&Unannounced::on_bell>(pools_.worker().loop(), bell_, EV_READ, this);
    }
}

void Unannounced::hold(const ServerConnection &server) { held_.push_back(server.slot()); }

void Unannounced::on_bell(short) {
    answer_bell(bell_);
    go_on();
}

void Unannounced::go_on() {
    for (const int slot : std::exchange(held_, {})) {
        if (ServerConnection *server = pools_.at(slot)) {
            server->go_on(); // harmless if another connection has taken the slot by now
        }
    }
}

} // namespace pgbalancer
