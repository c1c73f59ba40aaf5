/* Makes CLOCK_MONOTONIC miss the seconds in the file $MISSED, as it misses a suspension. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile uint8_t *missed;

__attribute__((constructor)) static void map_file(void) {
  missed = mmap(NULL, 1, PROT_READ, MAP_SHARED, open(getenv("MISSED"), O_RDONLY), 0);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  if (missed && clock == CLOCK_MONOTONIC) time->tv_sec -= *missed;
  return result;
}
