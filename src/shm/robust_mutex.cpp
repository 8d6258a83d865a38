#include "shm/robust_mutex.h"

#include <cerrno>
#include <cstdlib>

namespace pgbalancer {

RobustMutexShm::RobustMutexShm() {
    pthread_mutexattr_t attributes;
    if (pthread_mutexattr_init(&attributes) != 0 ||
        pthread_mutexattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED) != 0 ||
        pthread_mutexattr_setrobust(&attributes, PTHREAD_MUTEX_ROBUST) != 0 ||
        pthread_mutex_init(&mutex_, &attributes) != 0) {
        abort(); // cannot happen: Linux supports all these attributes
    }
    pthread_mutexattr_destroy(&attributes);
}

void RobustMutexShm::settle(int outcome) {
    // The previous holder was killed. Unless it is marked consistent, the mutex becomes unusable after the next unlock.
    if (outcome == EOWNERDEAD) {
        outcome = pthread_mutex_consistent(&mutex_);
    }
    if (outcome != 0) {
        abort();
    }
}

} // namespace pgbalancer
