/* Preloaded into agents and servers, this makes them wait for table pages that the kernel has not cached, as on a cloud
 * volume. A read takes 1 ms, and 8 microseconds more for each kB (125 MB/s). Several clients do not slow each other down,
 * and the kernel's own readahead is free, so a cold server does better here than on such a volume. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static void delay_if_table(int fd, long microseconds) {
    char link[32], path[1024] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/base/")) usleep(microseconds);
}

/* A cached page costs one system call, as it does without this library. */
ssize_t preadv(int fd, const struct iovec *parts, int count, off_t offset) {
    ssize_t size = 0;
    for (int part = 0; part < count; part++) size += parts[part].iov_len;
    if (preadv2(fd, parts, count, offset, RWF_NOWAIT) == size) return size;
    delay_if_table(fd, 1000 + size / 125);
    return preadv2(fd, parts, count, offset, 0);
}

ssize_t pread(int fd, void *buffer, size_t size, off_t offset) {
    return preadv(fd, &(struct iovec){buffer, size}, 1, offset);
}

/* The agent has several of these under way, so only the throughput limits them. */
int posix_fadvise64(int fd, off64_t offset, off64_t size, int advice) {
    unsigned char cached = 1;
    void *page = mmap(NULL, 1, PROT_READ, MAP_SHARED, fd, offset);
    if (page != MAP_FAILED) {
        mincore(page, 1, &cached);
        munmap(page, 1);
    }
    if (!(cached & 1)) delay_if_table(fd, size / 125);
    return syscall(SYS_fadvise64, fd, offset, size, advice);
}
