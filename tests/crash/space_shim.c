/* Makes every disk report the same free space, whatever is written to it. Load it into the broker
 * with LD_PRELOAD.
 *   SPACE_SHIM_FREE_BYTES  the free space
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/statvfs.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int statvfs(const char* path, struct statvfs* disk) {
  if (REAL(statvfs)(path, disk) != 0) return -1;
  disk->f_bavail = strtoull(getenv("SPACE_SHIM_FREE_BYTES"), NULL, 10) / disk->f_frsize;
  return 0;
}
