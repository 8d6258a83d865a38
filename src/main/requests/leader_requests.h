// leader_requests.h: forwards operators' requests to the leading pgbalancer, and carries out forwarded requests on the
// leader. They travel through the watchdog processes, which send the answer instead if there is no leader or the leader
// is lost. Supervisor only.
#pragma once

#include "main/requests/request_handler.h"

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

class LeaderRequests {
  public:
    // Sends a message to the watchdog process, with the sealed memfd `text` or -1. Returns false if it cannot be sent.
    using Tell = std::function<bool(ControlType type, std::span<const std::byte> body, int text)>;

    // The references must outlive this object. `leads` returns whether this instance is the leader.
    LeaderRequests(EventLoop &loop, const NodeTable &nodes, RequestHandler &requests, std::function<bool()> leads,
                   Tell tell);
    ~LeaderRequests();

    // ---- Requests made here, for the leader ----
    void ask(const RequestBody &request, const UniqueFd &text, Requester &from);
    // `how` describes a node number that differs from the leader's. Unless it is empty, requests naming a node fail.
    void note_misnumbered(std::string how) { misnumbered_ = std::move(how); }
    // Passes the leader's answer to the requester. Returns false if the message is malformed.
    bool take_answer(const ControlMessage &message);
    void forget(const Requester &gone);
    void on_watchdog_gone();

    // ---- Requests forwarded to this instance ----
    // A request that arrives just before this instance learns that it is the leader waits briefly for that.
    bool take_question(ControlMessage message);
    // Frees the forwarded requests that have been answered. Call it periodically.
    void tidy();

  private:
    class Peer;
    struct Question {
        uint64_t ticket;
        Requester *who;
        uint64_t tag;
    };
    struct Early {
        PeerRequestBody question;
        UniqueFd text;
        std::chrono::nanoseconds deadline;
    };

    void look_at_early();
    void carry_out(const PeerRequestBody &question, const UniqueFd &text);

    EventLoop &loop_;
    const NodeTable &nodes_;
    RequestHandler &requests_;
    std::function<bool()> leads_;
    Tell tell_;
    std::vector<Question> questions_;
    std::vector<std::unique_ptr<Peer>> peers_; // each waits for one answer
    std::vector<Early> early_;
    TimerEvent early_timer_;
    uint64_t last_ticket_ = 0;
    std::string misnumbered_;
};

} // namespace pgbalancer
