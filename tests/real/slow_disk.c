/* Preloaded into a program, it slows down its steps, and holds it in the middle of a save, so that a test can
 * kill it there. The test controls it with files in the directory $SLOW_DISK:
 *
 *   pace   milliseconds for each line of progress
 *   hold   a pattern of paths; a process writes half of its next block to such a file, and then hangs
 *   held   created by that process, with the path
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static int open_control(const char *name, int flags) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", getenv("SLOW_DISK"), name);
    return open(path, flags | O_CLOEXEC, 0644);
}

static int read_control(const char *name, char text[PATH_MAX]) {
    int file = open_control(name, O_RDONLY);
    if (file < 0) return 0;
    ssize_t length = read(file, text, PATH_MAX - 1);
    close(file);
    text[length > 0 ? length : 0] = 0;
    return length > 0;
}

static void pace(void) {
    char text[PATH_MAX];
    if (read_control("pace", text)) usleep(1000 * atoi(text));
}

static void hold_if_asked(int file, const void *bytes, size_t count) {
    char pattern[PATH_MAX], link[64], path[PATH_MAX] = {0};
    if (count < 2 || !read_control("hold", pattern)) return;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) < 0 || fnmatch(pattern, path, 0) != 0) return;
    syscall(SYS_write, file, bytes, count / 2);
    syscall(SYS_write, open_control("held", O_WRONLY | O_CREAT), path, strlen(path));
    for (;;) pause();
}

ssize_t write(int file, const void *bytes, size_t count) {
    if (file == STDOUT_FILENO && count > 5 && memcmp(bytes, "step ", 5) == 0) pace();
    hold_if_asked(file, bytes, count);
    return syscall(SYS_write, file, bytes, count);
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    for (int part = 0; part < count; part++) hold_if_asked(file, parts[part].iov_base, parts[part].iov_len);
    return syscall(SYS_writev, file, parts, count);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    hold_if_asked(file, bytes, count);
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) { return pwrite64(file, bytes, count, offset); }

size_t fwrite(const void *bytes, size_t size, size_t count, FILE *stream) {
    static size_t (*next)(const void *, size_t, size_t, FILE *);
    if (!next) next = dlsym(RTLD_NEXT, "fwrite");
    hold_if_asked(fileno(stream), bytes, size * count);
    return next(bytes, size, count, stream);
}

/* GROMACS flushes each line of progress. */
int fflush(FILE *stream) {
    int result = ((int (*)(FILE *))dlsym(RTLD_NEXT, "fflush"))(stream);
    if (stream == stderr && strcmp(program_invocation_short_name, "gmx") == 0) pace();
    return result;
}
