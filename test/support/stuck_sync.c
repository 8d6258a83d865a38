// For LD_PRELOAD: fsync() does not return while the file that STUCK_SYNC names exists, as on a disk that hangs.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int fd) {
    const char *mark = getenv("STUCK_SYNC");
    while (mark != NULL && access(mark, F_OK) == 0) {
        usleep(10000);
    }
    return (int)syscall(SYS_fsync, fd);
}
