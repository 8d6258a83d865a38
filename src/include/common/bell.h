// bell.h: a "bell" is an eventfd with which one process wakes the event loop of another. It is created before both are
// forked. The work to do is described in shared memory. No call blocks; ringing a bell of -1 does nothing.
#pragma once

#include "common/unique_fd.h"

#include <cstdint>
#include <sys/eventfd.h>
#include <unistd.h>

namespace pgbalancer {

inline UniqueFd make_bell() { return UniqueFd(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)); }

inline void ring(int bell) {
    const uint64_t once = 1;
    (void)!::write(bell, &once, sizeof once);
}
// The woken process calls this to reset the bell. Until then the bell stays readable.
inline void answer_bell(int bell) {
    uint64_t times = 0;
    (void)!::read(bell, &times, sizeof times);
}

} // namespace pgbalancer
