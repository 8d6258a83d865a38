// robust_mutex.h: a mutex in shared memory, for data that several processes write and cannot write in one atomic step.
//
// If a process is killed while it holds the mutex, the next process still gets it. So the guarded data must be
// consistent after every single store; nothing repairs it. The mutex is held for less than a microsecond, without a
// system call or an allocation. An ordinary transaction does not need it, and the supervisor takes it only for an
// operator's request to reconnect. Lock it with boost::interprocess::scoped_lock.
#pragma once

#include <pthread.h>

namespace pgbalancer {

class RobustMutexShm {
  public:
    // Construct the mutex in the segment before the first fork. It needs no destructor: it disappears with the segment.
    RobustMutexShm();
    RobustMutexShm(const RobustMutexShm &) = delete;
    RobustMutexShm &operator=(const RobustMutexShm &) = delete;

    void lock() { settle(pthread_mutex_lock(&mutex_)); }
    void unlock() { pthread_mutex_unlock(&mutex_); }

  private:
    void settle(int outcome);

    pthread_mutex_t mutex_;
};

} // namespace pgbalancer
