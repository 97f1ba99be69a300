/* A share that hangs, as a preloaded library: while the file $SHARE_HANGS exists, each use of a path below $SHARE waits. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void wait_for_share(const char *path) {
    const char *share = getenv("SHARE");
    if (path == NULL || strncmp(path, share, strlen(share)) != 0) return;
    while (access(getenv("SHARE_HANGS"), F_OK) == 0) usleep(50000);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    wait_for_share(path);
    return ((int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open64"))(path, flags, mode);
}

int statx(int folder, const char *path, int flags, unsigned mask, void *result) {
    wait_for_share(path);
    return ((int (*)(int, const char *, int, unsigned, void *))dlsym(RTLD_NEXT, "statx"))(folder, path, flags, mask, result);
}
