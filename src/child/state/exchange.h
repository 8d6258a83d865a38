// exchange.h: the state of a query that pgbalancer itself runs on a leased connection, and what is held back meanwhile.
//
// One query runs at a time, and the client's next message waits for the answer. Pure: the session sends the queries.
#pragma once

#include "child/state/probe.h"

#include <cstdint>
#include <string_view>
#include <utility>

namespace pgbalancer {

class Exchange {
  public:
    // The query's purpose. It is `none` for applying the session's settings, and for an ordinary probe.
    enum class Aim : uint8_t {
        none,
        restore, // set the client's startup values again, or discard sequence values
        numbers, // get the session's sequence values from another server connection
        part,    // the session leaves its server connection unless the probe finds something
    };
    void set_aim(Aim aim) { aim_ = aim; }
    bool aims_at(Aim aim) const { return aim_ == aim; }
    bool reach(Aim aim) { return aim_ == aim && std::exchange(aim_, Aim::none) == aim; }

    // -- The status of a ReadyForQuery that the client gets after the exchange. 0 if none is held back.
    void hold(char status) { held_ready_ = status; }
    char held_ready() const { return held_ready_; }
    char release() { return std::exchange(held_ready_, '\0'); }

    // -- The probe.
    void begin_probe(ProbedSettings settings) {
        probe_ = settings == ProbedSettings::digest ? Probe::digest : Probe::all;
    }
    ProbedSettings settings() const { return probe_ == Probe::digest ? ProbedSettings::digest : ProbedSettings::all; }
    Patience patience() const { return probe_ == Probe::patient ? Patience::ours : Patience::clients; }
    // Called when the probe has failed. Returns false if sending it again is of no use.
    [[nodiscard]] bool ask_again(std::string_view sqlstate);

    // -- A cancel request that arrives during the exchange is meant for the client's statement, which is not sent yet.
    void postpone_cancel() { cancel_due_ = true; }
    bool take_cancel() { return std::exchange(cancel_due_, false); }

  private:
    enum class Probe : uint8_t { digest, all, patient };

    char held_ready_ = 0;
    Aim aim_ = Aim::none;
    Probe probe_ = Probe::all;
    bool cancel_due_ = false;
};

inline bool Exchange::ask_again(std::string_view sqlstate) {
    if (probe_ == Probe::digest) {
        probe_ = Probe::all;
        return true;
    }
    // The probe was hit by a late cancel request for the client's statement, or by the client's statement_timeout.
    const bool cancelled = sqlstate == "57014" && probe_ == Probe::all;
    probe_ = cancelled ? Probe::patient : Probe::all;
    return cancelled;
}

} // namespace pgbalancer
