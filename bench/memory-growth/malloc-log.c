/* A preloaded library that appends the bytes in use from glibc's malloc to $MEMORY_LOG.malloc, every ten seconds. */
#include <limits.h>
#include <malloc.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void *log_forever(void *file) {
  for (;;) {
    struct mallinfo2 info = mallinfo2();
    fprintf(file, "%zu\n", info.uordblks + info.hblkhd);
    fflush(file);
    sleep(10);
  }
  return NULL;
}

__attribute__((constructor)) static void start(void) {
  char path[PATH_MAX];
  pthread_t thread;
  snprintf(path, sizeof path, "%s.malloc", getenv("MEMORY_LOG"));
  /* Child processes must not write to the same file. */
  unsetenv("LD_PRELOAD");
  pthread_create(&thread, NULL, log_forever, fopen(path, "ae"));
}
