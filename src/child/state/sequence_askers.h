// sequence_askers.h: the applications that a worker has seen calling currval() or lastval(). Their sessions keep the
// server connection on which they used a sequence, until another session needs it.
//
// Sessions with the same startup settings count as one application. Pure; runs in a worker.
#pragma once

#include "child/state/parameter_set.h"

#include <cstddef>
#include <vector>

namespace pgbalancer {

class SequenceAskers {
  public:
    bool has_asked(const ParameterSetRef &startup) const;
    bool any() const { return !asked_.empty(); }
    // Whether so many applications have asked that every application is assumed to ask.
    bool all_ask() const { return asked_.size() == kMost; }
    void note_question(const ParameterSetRef &startup);

  private:
    static constexpr size_t kMost = 32;
    std::vector<ParameterSetRef> asked_;
};

} // namespace pgbalancer
