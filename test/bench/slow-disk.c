/* Makes every sync take DELAY_MS longer. slow-disk.ts compiles it. */
#define _GNU_SOURCE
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
