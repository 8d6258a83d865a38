// Preloaded, it makes liburing behave as on Linux 5.1 to 5.5: a ring can be made, but it cannot be asked what it
// knows, and sending and receiving fail with EINVAL.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <liburing.h>

struct io_uring_probe *io_uring_get_probe_ring(struct io_uring *ring) {
    (void)ring;
    return NULL;
}

int io_uring_submit_and_wait(struct io_uring *ring, unsigned count) {
    for (unsigned i = ring->sq.sqe_head; i != ring->sq.sqe_tail; i++) {
        ring->sq.sqes[i & *ring->sq.kring_mask].opcode = 255; // no kernel knows it
    }
    int (*submit)(struct io_uring *, unsigned) = dlsym(RTLD_NEXT, "io_uring_submit_and_wait");
    return submit(ring, count);
}
