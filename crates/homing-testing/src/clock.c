/* Preloaded into daemons to move their clocks; see clock.rs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);
enum { WALL, SINCE_BOOT, AWAKE, CLOCKS };
/* Milliseconds to add to each of these. */
static const volatile int64_t *offsets;

[[gnu::constructor]] static void start() {
    int file = open(getenv("TEST_CLOCK_FILE"), O_RDONLY | O_CLOEXEC);
    offsets = mmap(nullptr, CLOCKS * sizeof *offsets, PROT_READ, MAP_SHARED, file, 0);
    if (offsets == MAP_FAILED) abort();
    close(file);
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

static void add(struct timespec *time, int64_t ms) {
    /* Borrowing a second keeps this positive. */
    int64_t ns = time->tv_nsec + (ms % 1000 + 1000) * 1000000;
    time->tv_sec += ms / 1000 - 1 + ns / 1000000000;
    time->tv_nsec = ns % 1000000000;
}

/* Rust gives the kernel its deadlines on the monotonic clock, so they are moved back. */
long syscall(long number, ...) {
    if (!real_syscall) start();
    long args[6];
    va_list list;
    va_start(list);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && (int)args[1] == FUTEX_WAIT_BITSET_PRIVATE && args[3]) {
        deadline = *(struct timespec *)args[3];
        add(&deadline, -offsets[AWAKE]);
        if (deadline.tv_sec < 0) deadline.tv_sec = 0;
        args[3] = (long)&deadline;
    }
    return real_syscall(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!real_clock_gettime) start();
    int result = real_clock_gettime(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) add(time, offsets[WALL]);
    if (result == 0 && clock == CLOCK_BOOTTIME) add(time, offsets[SINCE_BOOT]);
    if (result == 0 && clock == CLOCK_MONOTONIC) add(time, offsets[AWAKE]);
    return result;
}
