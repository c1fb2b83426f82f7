/*
 * Blocks the writes of one process to InnoDB's redo log while the file DISKSTALL_FILE exists. Other writes continue: a
 * page stays latched until it is written, which would stop a transaction before its commit. Loaded with LD_PRELOAD.
 */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* MariaDB's log is ib_logfile0, and MySQL's are #ib_redo and a number. */
static int is_redo_log(int file) {
  char link[32], path[4096] = {0};
  snprintf(link, sizeof link, "/proc/self/fd/%d", file);
  if (readlink(link, path, sizeof path - 1) < 0) return 0;
  return strstr(path, "/ib_logfile") != NULL || strstr(path, "/#ib_redo") != NULL;
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
  const char *path = getenv("DISKSTALL_FILE");
  while (access(path, F_OK) == 0 && is_redo_log(file)) usleep(1000);
  return syscall(SYS_pwrite64, file, bytes, count, offset);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
  return pwrite(file, bytes, count, offset);
}
