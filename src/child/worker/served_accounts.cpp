#include "child/worker/served_accounts.h"

#include "child/session/serving_worker.h"

#include <algorithm>
#include <cstring>
#include <functional>
#include <utility>
#include <variant>

namespace pgbalancer {

namespace {

constexpr int64_t kAskAgainMs = 5000;

size_t digest_of_secret(const Secret &secret) {
    const auto *verifier = std::get_if<ScramVerifier>(&secret);
    return verifier != nullptr ? std::hash<std::string_view>{}(verifier->stored_key.view())
                               : std::hash<std::string_view>{}(format_secret(secret).view());
}

void take_secret(ServingWorker &worker, const std::string &database, const std::string &user, const AccountBody &body) {
    auto secret = parse_secret({body.secret, strnlen(body.secret, sizeof body.secret)});
    if (body.secret[0] == '\0' || !secret) {
        return;
    }
    const auto *verifier = std::get_if<ScramVerifier>(&*secret);
    if (verifier != nullptr && body.has_client_key) {
        Key key;
        std::ranges::copy(body.client_key, key.bytes.begin());
        worker.keys().remember_client_key(*verifier, key);
    }
    // auth_query returns only hashes, so a plain password is one that a client has proven at login.
    if (std::holds_alternative<PlainSecret>(*secret)) {
        worker.proven().learn(database, user, std::move(*secret));
    } else if (worker.auth_query().is_on() && worker.passwords().find(user) == nullptr) {
        worker.auth_query().learn(database, user, std::move(*secret));
    }
}

} // namespace

void ServedAccounts::look(int worker) {
    there_ = worker;
    served_.clear();
    SharedState &shared = worker_.shared();
    for (int slot = 0; slot < static_cast<int>(shared.sizes().max_pool); slot++) {
        ConnectionInfo info;
        ConnectionLease lease;
        if (shared.connection(worker, slot).read(info, lease) && info.node == worker_.pools().primary() &&
            (lease.state == ConnectionState::idle || lease.state == ConnectionState::active)) {
            served_.push_back({std::string(info.database.view()), std::string(info.user.view())});
        }
    }
    std::erase_if(asked_, [this](const Question &q) { return worker_.now_ms() - q.asked_ms >= kAskAgainMs; });
}

bool ServedAccounts::can_serve(const Session &session, ControlChannel &inbox) {
    const Account account{session.pool()->database(), session.pool()->user()};
    if (std::ranges::find(served_, account) != served_.end()) {
        return true;
    }
    const bool asked =
        std::ranges::any_of(asked_, [&](const Question &q) { return q.worker == there_ && q.account == account; });
    if (!asked && send(account, false, inbox)) {
        asked_.push_back({there_, account, worker_.now_ms()});
    }
    return false;
}

void ServedAccounts::share_secret(Pool &pool, std::vector<ControlChannel> &inboxes) {
    const Secret *secret = inboxes.empty() ? nullptr : worker_.secret_of(pool.database(), pool.user());
    if (secret == nullptr) {
        return;
    }
    const auto *verifier = std::get_if<ScramVerifier>(secret);
    const bool known_to_all = verifier == nullptr && worker_.passwords().find(pool.user()) != nullptr;
    if (known_to_all || !pool.note_secret(digest_of_secret(*secret))) {
        return;
    }
    if (verifier != nullptr && worker_.keys().client_key(*verifier) == nullptr) {
        (void)pool.note_secret(0); // no client key is known yet; a later login may provide it
        return;
    }
    for (size_t other = 0; other < inboxes.size(); other++) {
        if (static_cast<int>(other) != worker_.index()) {
            // If a worker's inbox is full, that worker misses the secret, but keeps the connections that it has.
            (void)send({pool.database(), pool.user()}, true, inboxes[other]);
        }
    }
}

bool ServedAccounts::send(const Account &account, bool only_secret, ControlChannel &inbox) {
    AccountBody body{};
    body.only_secret = only_secret;
    if (account.database.size() >= sizeof body.database || account.user.size() >= sizeof body.user) {
        return false;
    }
    account.database.copy(body.database, account.database.size());
    account.user.copy(body.user, account.user.size());
    const Secret *secret = worker_.secret_of(account.database, account.user);
    const auto *verifier = secret == nullptr ? nullptr : std::get_if<ScramVerifier>(secret);
    // Send a SCRAM verifier even if it is from pool_passwd, because the receiver may not have reloaded the file yet.
    if (verifier != nullptr || (secret != nullptr && worker_.passwords().find(account.user) == nullptr)) {
        const SecretText text = format_secret(*secret);
        if (text.view().size() >= sizeof body.secret) {
            return false;
        }
        text.view().copy(body.secret, text.view().size());
    }
    const Key *key = verifier == nullptr ? nullptr : worker_.keys().client_key(*verifier);
    if (key != nullptr) {
        body.has_client_key = true;
        std::ranges::copy(key->bytes, body.client_key);
    }
    const bool sent = inbox.send_body(ControlType::open_connection, body);
    wipe(&body, sizeof body);
    return sent;
}

void open_connection(ServingWorker &worker, const ControlMessage &message) {
    auto body = message.body_as<AccountBody>();
    if (!body) {
        return;
    }
    const std::string database(body->database, strnlen(body->database, sizeof body->database));
    const std::string user(body->user, strnlen(body->user, sizeof body->user));
    const bool only_secret = body->only_secret;
    if (!only_secret || worker.pools().has_pool_of(user)) {
        take_secret(worker, database, user, *body);
    }
    wipe(&*body, sizeof *body);
    if (!only_secret) {
        worker.pools().open_ahead(database, user);
    }
}

} // namespace pgbalancer
