// promotion_policy.h: how the record of a promotion (Promotion in shm/node_layout.h) changes. Pure.
//
// HistoryKeeper changes the record, and only by next_promotion(). Each arrow is an event, and most can be skipped:
//
//     none -> chosen -> promised -> promoted -> accepted -> none
//
// A promise holds writes, and excludes other promotions, while there may be two primaries. It outlasts the operation
// and the leader. Several pgbalancers agree on the promise before the standby gets the request. A single pgbalancer
// only saves its choice by then, and makes the promise if the old primary returns.
#pragma once

#include "shm/node_layout.h"

#include <cstdint>

namespace pgbalancer {

// ---- Transitions ----

struct PromotionEvent {
    enum Kind : uint8_t {
        chosen,    // an operation asks for permission to promote `about.node`; `about` has all details
        promised,  // all pgbalancers hold writes for the promotion of `about.node` by `about.operation`
        promoted,  // an operation reports that `about.node` runs as the primary
        accepted,  // `about.node` is made the primary, without waiting for a health check
        in_use,    // `about.node` is the primary; see the flags below
        overtaken, // the accepted history has gone a way that no earlier successor can continue
        kept,      // see PromiseStep::kept
        suspended, // see PromiseStep::suspend
        given_up,  // the request is withdrawn or canceled, or its standby is lost
        agreed_on, // `about` is the record that the pgbalancers have agreed on
    } kind;
    Promotion about = {};
    bool is_checked = false; // the accepted history includes a health check of that primary
    bool is_held = false;    // a failover or switchover holds writes
    bool is_back = false;    // that primary is the old one, and this pgbalancer answers for promotions alone
};

Promotion next_promotion(const Promotion &before, const PromotionEvent &event);

// Returns true if this change of the accepted history is the event `overtaken`.
bool overtakes_promotion(const AcceptedHistory &before, const AcceptedHistory &after);

// ---- A promise without a running operation ----

struct PromiseSituation {
    NodeNumber primary = kNoNodeNumber;
    bool is_alone = false; // there are no other pgbalancers
    bool is_lost = false;  // the promised node is down, and a majority of the pgbalancers finds it lost
    // The promised node has been the primary, but the accepted history lacks a health check of it. That history
    // recognizes the node only by the record of its promotion.
    bool was_primary = false;
};

enum class PromiseStep : uint8_t {
    none,    // there is no promise
    kept,    // the node is the primary, or was lost as the primary: end the promise
    lost,    // give the promotion up, so that another standby can be promoted
    suspend, // the old primary is lost again: end the promise, so that an ordinary failover can begin
    resume,  // begin a failover to the node
    wait,    // this configuration lacks the node, and no other may be promoted
};

// Decides what a single pgbalancer or the leader, which may be a new one, does with the promise.
PromiseStep decide_promise(const Promotion &promotion, const PromiseSituation &now);

} // namespace pgbalancer
