/* Makes every disk report the same free space, whatever is written to it. Load it into the broker
 * with LD_PRELOAD.
 *   SPACE_SHIM_FREE_BYTES  the free space
 *   SPACE_SHIM_FILE        instead, a file whose size is the free space, so that a test can change it
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int statvfs(const char* path, struct statvfs* disk) {
  if (REAL(statvfs)(path, disk) != 0) return -1;
  const char* file = getenv("SPACE_SHIM_FILE");
  struct stat status;
  if (file && stat(file, &status) != 0) return -1;
  const unsigned long long bytes =
      file ? status.st_size : strtoull(getenv("SPACE_SHIM_FREE_BYTES"), NULL, 10);
  disk->f_bavail = bytes / disk->f_frsize;
  return 0;
}
