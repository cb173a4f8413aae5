/* A PCRE2 that refuses every expression, as a newer version may refuse some: LD_PRELOAD into the
 * daemon. */
#include <stddef.h>

void* pcre2_compile_8(const char* text, size_t size, unsigned flags, int* error, size_t* offset,
                      void* context) {
  *error = 114; /* missing closing parenthesis */
  *offset = 0;
  return NULL;
}
