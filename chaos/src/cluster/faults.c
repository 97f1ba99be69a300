/* Clock and disk faults for one process, for tests. Loaded with LD_PRELOAD.
 *
 * HOLDFAST_CHAOS_FAULTS names a file with four 64-bit numbers in native byte order, which is mapped into memory:
 *   0  offset of the wall clock in nanoseconds, signed
 *   1  additional time of each sync in microseconds
 *   2  largest free space that the file system reports, in bytes, plus one; 0: no limit
 *   3  not 0: writes below HOLDFAST_CHAOS_DATA fail with ENOSPC, after half of the first one was written
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static volatile const int64_t *faults;
static const char *data;

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_fdatasync)(int);
static int (*real_fsync)(int);
static int (*real_statvfs)(const char *, struct statvfs *);
static ssize_t (*real_write)(int, const void *, size_t);
static ssize_t (*real_pwrite)(int, const void *, size_t, off_t);

#define REAL(name) ((__typeof__(real_##name))find((void **)&real_##name, #name))

static void *find(void **function, const char *name)
{
    if (!*function)
        *function = dlsym(RTLD_NEXT, name);
    return *function;
}

__attribute__((constructor)) static void map_faults(void)
{
    const char *path = getenv("HOLDFAST_CHAOS_FAULTS");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0)
        return;
    void *map = mmap(NULL, 4 * sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
    close(file);
    data = getenv("HOLDFAST_CHAOS_DATA");
    if (map != MAP_FAILED)
        faults = map;
}

static int64_t slot(int index)
{
    return faults ? faults[index] : 0;
}

static struct timespec shifted(const struct timespec *moment, int64_t offset)
{
    int64_t nanos = (int64_t)moment->tv_sec * 1000000000 + moment->tv_nsec + offset;
    return (struct timespec){ nanos / 1000000000, nanos % 1000000000 };
}

int clock_gettime(clockid_t clock, struct timespec *out)
{
    int result = REAL(clock_gettime)(clock, out);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        *out = shifted(out, slot(0));
    return result;
}

/* The kernel compares a deadline with the true clock. Behind that clock, the timer of RocksDB would never wait, and take a whole core.
 * All condition variables of a node use the wall clock. */
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex, const struct timespec *restrict deadline)
{
    struct timespec true_deadline = shifted(deadline, -slot(0));
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &true_deadline);
}

int gettimeofday(struct timeval *restrict out, void *restrict zone)
{
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    out->tv_sec = now.tv_sec;
    out->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *out)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out)
        *out = now.tv_sec;
    return now.tv_sec;
}

static void delay_sync(void)
{
    /* In steps, so that a sync which hangs ends with the fault. */
    for (int64_t waited = 0, left; (left = slot(1) - waited) > 0; waited += 100000) {
        struct timespec wait = { 0, (left < 100000 ? left : 100000) * 1000 };
        nanosleep(&wait, NULL);
    }
}

int fdatasync(int file)
{
    delay_sync();
    return REAL(fdatasync)(file);
}

int fsync(int file)
{
    delay_sync();
    return REAL(fsync)(file);
}

int statvfs(const char *restrict path, struct statvfs *restrict out)
{
    int result = REAL(statvfs)(path, out);
    int64_t most = slot(2);
    if (result == 0 && most > 0 && out->f_frsize > 0) {
        fsblkcnt_t blocks = (fsblkcnt_t)(most - 1) / out->f_frsize;
        if (out->f_bavail > blocks)
            out->f_bavail = blocks;
        if (out->f_bfree > blocks)
            out->f_bfree = blocks;
    }
    return result;
}

int statvfs64(const char *restrict path, struct statvfs64 *restrict out)
{
    return statvfs(path, (struct statvfs *)out);
}

/* Whether a write to this file must fail. */
static int must_fail(int file)
{
    char link[64], path[4096];
    if (slot(3) == 0 || !data)
        return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path - 1);
    return length > 0 && strncmp(path, data, strlen(data)) == 0;
}

/* Bytes that a failing write may still write: half of the first one, nothing of the others. */
static size_t writable_part(size_t bytes)
{
    static int torn;
    if (torn || bytes < 2)
        return 0;
    torn = 1;
    return bytes / 2;
}

ssize_t write(int file, const void *bytes, size_t length)
{
    if (must_fail(file) && (length = writable_part(length)) == 0) {
        errno = ENOSPC;
        return -1;
    }
    return REAL(write)(file, bytes, length);
}

ssize_t pwrite(int file, const void *bytes, size_t length, off_t where)
{
    if (must_fail(file) && (length = writable_part(length)) == 0) {
        errno = ENOSPC;
        return -1;
    }
    return REAL(pwrite)(file, bytes, length, where);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off_t where)
{
    return pwrite(file, bytes, length, where);
}
