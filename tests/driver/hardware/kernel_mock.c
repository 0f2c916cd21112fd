/* Lets NVIDIA's real libnvidia-ml.so.1 (535, 550) run without a GPU: a mock of the kernel module with four GPUs.
 *
 * Preload it as a shared library, and name an empty folder in KERNEL_MOCK. /proc/PID/fd then shows which GPUs a process
 * holds.
 * Requests that are not listed succeed and change nothing, so only start-up, handles and event sets are meaningful.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define GPUS 4
#define ID(gpu) (((gpu) + 1) << 8)

static const char *text_of(const char *path) {
  if (!strcmp(path, "/sys/module/nvidia/initstate")) return "live\n";
  if (!strcmp(path, "/proc/modules")) return "nvidia 1 0 - Live 0x0\n";
  if (!strcmp(path, "/proc/driver/nvidia/params")) return "ModifyDeviceFiles: 0\nDeviceFileMode: 438\n";
  return NULL;
}

FILE *fopen(const char *path, const char *mode) {
  FILE *(*next)(const char *, const char *) = dlsym(RTLD_NEXT, "fopen");
  const char *text = text_of(path);
  return text ? fmemopen((void *)text, strlen(text), "r") : next(path, mode);
}
FILE *fopen64(const char *, const char *) __attribute__((alias("fopen")));

int access(const char *path, int mode) { return text_of(path) ? 0 : syscall(SYS_faccessat, AT_FDCWD, path, mode); }

int __xstat(int version, const char *path, struct stat *status) {
  int minor = 255;
  if (strcmp(path, "/dev/nvidiactl") && sscanf(path, "/dev/nvidia%d", &minor) != 1) return stat(path, status);
  *status = (struct stat){.st_mode = S_IFCHR | 0666, .st_rdev = 195 << 8 | minor};
  return 0;
}
int __xstat64(int, const char *, struct stat *) __attribute__((alias("__xstat")));

int open(const char *path, int flags, ...) {
  va_list rest;
  va_start(rest, flags);
  int mode = va_arg(rest, int);
  va_end(rest);
  char pipe[4096];
  if (!strncmp(path, "/dev/nvidia", 11) && path[11] != '-') { /* an empty pipe reports no events */
    snprintf(pipe, sizeof pipe, "%s/%s", getenv("KERNEL_MOCK"), path + 5);
    mkfifo(path = pipe, 0600);
  }
  return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
int open64(const char *, int, ...) __attribute__((alias("open")));

static void control(uint32_t object, uint32_t command, uint32_t *words, uint32_t size) {
  switch (command) {
  case 0x201: case 0x214: /* attached and probed GPUs */
    memset(words, 255, size);
    for (int gpu = 0; gpu < GPUS; gpu++) words[gpu] = ID(gpu);
    break;
  case 0x202: case 0x205: words[2] = (words[0] >> 8) - 1; break; /* device number */
  case 0x21b: words[1] = 0, words[2] = words[0] >> 8; break;     /* PCI address */
  case 0x20801701: words[0] = 0x170; break;                      /* Ampere */
  case 0x2080014a:                                               /* UUID, as bytes or as text */
    if (words[1] & 2) memset(words + 3, object, words[2] = 16);
    else words[2] = 1 + sprintf((char *)(words + 3), "GPU-%08x-0000-0000-0000-000000000000", object);
  }
}

int ioctl(int file, unsigned long request, uint32_t *words) {
  if ((request >> 8 & 255) != 'F') return syscall(SYS_ioctl, file, request, words);
  int size = request >> 16 & 0x3fff;
  switch (request & 255) {
  case 0xd2: words[1] = 1; break;                         /* the versions match */
  case 0x2b: if (!words[2]) words[2] = 0xc1d00001; break; /* a new client */
  case 0x2a: words[7] = 0, control(words[1], words[2], *(uint32_t **)(words + 4), words[6]); break;
  case 0xc8: /* the table of 32 cards */
    memset(words, 0, size);
    for (int gpu = 0; gpu < GPUS; gpu++) {
      uint32_t *card = words + gpu * (size / 32 / 4);
      card[0] = 1, card[2] = gpu + 1, card[3] = 0x20b210de, card[4] = ID(gpu), card[14] = gpu;
    }
  }
  return 0;
}
