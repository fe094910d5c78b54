// Shifts the wall clock of a dynamically linked program by SHIFT_S seconds, when it is loaded with LD_PRELOAD.
// libfaketime can do that too, but it leaves files in /dev/shm whenever a process is killed.
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += SHIFT_S;
    }
    return result;
}
