/* Makes every sync take DELAY_MS longer. slow-disk.ts compiles it. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {
  usleep(DELAY_MS * 1000);
  return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
  usleep(DELAY_MS * 1000);
  return syscall(SYS_fdatasync, file);
}

/* Fencepost opens its log with O_DSYNC, so each write to it includes a sync. */
ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
  if (fcntl(file, F_GETFL) & O_DSYNC) usleep(DELAY_MS * 1000);
  return syscall(SYS_pwrite64, file, bytes, count, offset);
}
