/*
 * Blocks the positioned writes of one process, which include those of InnoDB's log, while the file DISKSTALL_FILE exists.
 * Loaded with LD_PRELOAD.
 */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
  const char *path = getenv("DISKSTALL_FILE");
  while (access(path, F_OK) == 0) usleep(1000);
  return syscall(SYS_pwrite64, file, bytes, count, offset);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
  return pwrite(file, bytes, count, offset);
}
