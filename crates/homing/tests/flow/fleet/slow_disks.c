/* Preloaded into daemons: every sync waits while the file $TEST_DISK_BLOCKED exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {
    while (access(getenv("TEST_DISK_BLOCKED"), F_OK) == 0) usleep(10000);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) { return fsync(file); }
