#pragma once

// Keeps what a program knows from the other users of its machine.

#include <sys/stat.h>
#include <unistd.h>

#include <cstring>
#include <string>
#include <vector>

namespace tarry {

/// Also covers the files that libraries create. A stricter umask stays. Call it before any thread
/// starts.
inline void keep_new_files_private() { ::umask(::umask(0) | S_IWGRP | S_IRWXO); }

/// A shell creates the file of `> FILE` for everybody to read. Call it before the first output.
inline void keep_output_private() {
  struct stat file {};
  if (::fstat(STDOUT_FILENO, &file) == 0 && S_ISREG(file.st_mode))
    ::fchmod(STDOUT_FILENO, file.st_mode & (S_IRWXU | S_IRWXG));
}

/// Overwrites an argument of main(), or its end, so that the process list no longer shows it.
inline void hide_argument(char* text) { std::memset(text, '*', std::strlen(text)); }

/// Returns the arguments of main(), and hides all but the program's name. A tool may get a secret
/// in a URI, a header, a JSON text or a bare word.
inline std::vector<std::string> take_arguments(int argc, char** argv) {
  std::vector<std::string> words(argv, argv + argc);
  for (int i = 1; i < argc; ++i) hide_argument(argv[i]);
  return words;
}

}  // namespace tarry
