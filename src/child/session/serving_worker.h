// serving_worker.h: a worker as its sessions know it: its server connections and the other sessions.
//
// Whose a cancel request is, is found out here, too.
#pragma once

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/session/session.h"
#include "child/session/tls_turns.h"
#include "common/log.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// More than a client is on its way from one worker to another.
inline constexpr std::chrono::milliseconds kHandoverTime{5};

class ServingWorker : public Worker {
  public:
    Pools &pools() { return pools_; }
    TlsTurns &tls_turns() { return tls_turns_; }

    // What other processes have published before now counts from here on: call it when a client's message has come.
    void catch_up() {
        if (shared().changes() != changes_) {
            take_up_changes();
        }
    }

    // -- At the door (admission.cpp).
    void add_client(UniqueFd fd, const PeerAddress &address);
    // The error if no further client may log in from this address now.
    std::optional<ClientError> too_many_from(const PeerAddress &address);
    // One more gets in only if somebody who is logging in goes, of whichever worker.
    bool is_full();
    // Somebody who takes his time to log in has to go. `counted`: one who has a place of max_client_conn. False: there
    // is none.
    bool relieve_door(bool counted);

    // One that another worker hands over. False: `state` is none of a session, or there is no room.
    [[nodiscard]] bool take_over(UniqueFd fd, std::string_view state);
    void session_closed(Session &session);
    Session *session(uint32_t index) { return index < sessions_.size() ? sessions_[index].get() : nullptr; }
    uint32_t session_slots() const { return static_cast<uint32_t>(sessions_.size()); }
    // One may close others, and new ones may come.
    template <class Visit> void for_each_session(Visit visit) {
        for (uint32_t i = 0; i < sessions_.size(); i++) {
            if (sessions_[i] != nullptr) {
                visit(*sessions_[i]);
            }
        }
    }
    size_t session_count() const { return session_count_; }
    uint64_t next_session_identity() { return ++last_identity_; }
    // Sessions are to go as they come to the end of their transactions.
    bool draining() const { return draining_; }

    // Clients are to go to another worker (handover.h): who has just come to the end of a transaction offers itself.
    struct Offer {
        uint32_t index;
        uint64_t identity;
    };
    bool wants_offers() const { return wants_offers_; }
    void want_offers(bool wanted) { wants_offers_ = wanted; }
    void offer(const Session &session) { offered_.push_back({session.index(), session.identity()}); }
    std::vector<Offer> take_offers() { return std::exchange(offered_, {}); }
    // Who is about to be encrypted, here or by another worker: Session::begin_tls() if it is here.
    void offer_for_tls(const Session &session) { tls_offers_.push_back({session.index(), session.identity()}); }
    std::vector<Offer> take_tls_offers() { return std::exchange(tls_offers_, {}); }
    void take_tls_client(UniqueFd fd, const TlsClientBody &about);
    // Who has just connected, to another worker.
    void take_client(UniqueFd fd);

    // A client has logged in to this pool. If its password is new, the other workers need it for their open sessions.
    virtual void share_secret(Pool &pool) = 0;

    // -- Cancel requests (cancel_routing.cpp).
    // Takes the request to the session with this key. Session::on_cancel_done() of the sender follows, perhaps at once.
    void route_cancel(const Session &sender, uint64_t key, bool terminates = false);
    void on_cancel_done(const CancelSender &sender) override;
    // Ends the sessions of a database in all workers, after this turn of the loop.
    void terminate_clients(std::string_view database);

    void on_write_lease() override;
    void on_fetched(uint32_t session, uint64_t identity, const FetchedSecret &answer) override;
    void on_looked_up(uint32_t session, uint64_t identity, const std::string *host_name) override;
    void on_checked(uint32_t session, uint64_t identity, const LoginAnswer &answer) override;

  protected:
    explicit ServingWorker(WorkerContext context);
    ~ServingWorker();

    void start_serving();
    void look_at_nodes(); // all of them, whether they have changed or not
    void drain_from_now() { draining_ = true; }
    void on_cancel_message(const CancelBody &body);
    void tick_cancels();
    void forget_closed_sessions() { graveyard_.clear(); }

  private:
    void take_up_changes();
    std::optional<uint32_t> find_place();
    void end_a_stranger();
    std::unique_ptr<Login> make_login(const PeerAddress &address, bool has_asked_for_tls);
    bool is_door_full();
    bool has_room_at_door();
    void note_refusal(const char *limit, const PeerAddress &address);
    bool pass_cancel(CancelBody request);
    struct LateCancel {
        CancelBody request;
        bool by_client = false; // and not passed on by somebody who had found its session here
    };
    struct AwaitedCancel {
        CancelSender sender;
        int64_t until_ms;
    };
    void cancel_again(const LateCancel &cancel);
    void on_late_cancels();
    bool send_to_peers(const CancelBody &request);

    uint64_t changes_ = 0;  // as last seen; with a lease to look at never what is there now
    uint64_t taken_up_ = 0; // likewise, but right
    std::vector<LateCancel> late_cancels_;
    std::vector<AwaitedCancel> awaited_cancels_;
    int distant_cancels_ = 0; // sent on since the last tick
    TimerEvent late_cancels_event_;
    Pools pools_;
    TlsTurns tls_turns_;
    std::vector<std::unique_ptr<Session>> sessions_;
    std::vector<uint32_t> free_sessions_;
    std::vector<std::unique_ptr<Session>> graveyard_;
    size_t session_count_ = 0;
    size_t next_to_leave_ = 0; // from the door
    LogThrottle refusals_{60'000};
    uint64_t last_identity_ = 0;
    std::vector<Offer> offered_;
    std::vector<Offer> tls_offers_;
    bool wants_offers_ = false;
    bool draining_ = false;
};

// The error of a client that exceeds max_client_conn.
ClientError too_many_clients();

} // namespace pgbalancer
