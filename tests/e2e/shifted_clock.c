/* Preloaded, this puts a program's wall clock ahead by as many hours as the file $SHIFTED_CLOCK has bytes. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const char *path = "";

__attribute__((constructor)) static void read_environment(void) {
    if (getenv("SHIFTED_CLOCK"))
        path = strdup(getenv("SHIFTED_CLOCK"));
}

static time_t shift(void) {
    struct stat file;
    int callers_errno = errno;
    time_t hours = stat(path, &file) == 0 ? file.st_size : 0;
    errno = callers_errno;
    return hours * 3600;
}

int clock_gettime(clockid_t clock, struct timespec *value) {
    if (syscall(SYS_clock_gettime, clock, value) != 0)
        return -1;
    value->tv_sec += clock == CLOCK_REALTIME ? shift() : 0;
    return 0;
}

/* A Python that was built for an old C library waits until a time of the wall clock, and the kernel knows of no shift. */
int sem_timedwait(sem_t *semaphore, const struct timespec *until) {
    int (*real)(sem_t *, const struct timespec *) = dlsym(RTLD_NEXT, "sem_timedwait");
    struct timespec unshifted = {until->tv_sec - shift(), until->tv_nsec};
    return real(semaphore, &unshifted);
}

int gettimeofday(struct timeval *value, void *zone) {
    if (syscall(SYS_gettimeofday, value, zone) != 0)
        return -1;
    value->tv_sec += shift();
    return 0;
}

time_t time(time_t *copy) {
    struct timeval value;
    gettimeofday(&value, NULL);
    if (copy)
        *copy = value.tv_sec;
    return value.tv_sec;
}
