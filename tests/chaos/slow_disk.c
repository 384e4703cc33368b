/* Preloaded into a host's processes, this makes a disk in memory as slow as the file $SLOW_DISK says. See slow_disk.py. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum operation { WRITE, READ, SYNC, OPERATIONS };
static const int64_t SECOND = 1000000000, CREDIT = 10000000, SHORTEST_SLEEP = 2000000;
static const volatile int64_t *rates;
static int is_single_user;

__attribute__((constructor)) static void map_rates(int count, char **arguments) {
    const char *path = getenv("SLOW_DISK");
    int file = path ? open(path, O_RDONLY) : -1;
    if (file < 0) return;
    void *mapped = mmap(NULL, OPERATIONS * sizeof *rates, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) rates = mapped;
    close(file);
    is_single_user = count > 1 && !strcmp(arguments[1], "--single");
}

/* A process that woke late makes up for that, within CREDIT, so the rate also holds on a busy machine. */
static void wait_for_turn(enum operation operation) {
    static __thread int64_t due;
    int64_t rate = rates ? rates[operation] : 0;
    if (!rate) return;
    struct timespec clock;
    clock_gettime(CLOCK_MONOTONIC, &clock);
    int64_t now = clock.tv_sec * SECOND + clock.tv_nsec;
    if (due < now - CREDIT) due = now - CREDIT;
    due += SECOND / rate;
    if (due < now + SHORTEST_SLEEP) return;
    struct timespec until = {due / SECOND, due % SECOND};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR) {}
}

static int has_title(const char *title) { return strstr(program_invocation_name, title) != NULL; }
static int replays(void) { return is_single_user || has_title(": startup"); }

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
    if (replays() || has_title(": checkpointer")) wait_for_turn(WRITE);
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}

ssize_t pread(int file, void *bytes, size_t count, off_t offset) {
    if (replays()) wait_for_turn(READ);
    return syscall(SYS_pread64, file, bytes, count, offset);
}

int fsync(int file) {
    wait_for_turn(SYNC);
    return syscall(SYS_fsync, file);
}
