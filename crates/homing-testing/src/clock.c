/* Preloaded into daemons to move their clocks; see clock.rs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static int (*real_clock_gettime)(clockid_t, struct timespec *);
/* Milliseconds to add to the wall clock and to the time since boot. */
static const volatile int64_t *offsets;

__attribute__((constructor)) static void start(void) {
    int file = open(getenv("TEST_CLOCK_FILE"), O_RDONLY | O_CLOEXEC);
    offsets = mmap(NULL, 2 * sizeof *offsets, PROT_READ, MAP_SHARED, file, 0);
    if (offsets == MAP_FAILED) abort();
    close(file);
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!real_clock_gettime) start();
    int result = real_clock_gettime(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_BOOTTIME)) {
        int64_t ms = offsets[clock == CLOCK_BOOTTIME];
        int64_t ns = time->tv_nsec + ms % 1000 * 1000000;
        time->tv_sec += ms / 1000 + ns / 1000000000;
        time->tv_nsec = ns % 1000000000;
    }
    return result;
}
