// newer_libc.c: the functions of glibc 2.38 that libpg_query 18 and libstdc++ call. Debian 12 has glibc 2.36.
// scripts/fetch-grammar and scripts/fetch-compiler add them to these libraries.
// Compile as C11: under C23, strtoul() is another name for __isoc23_strtoul().
#include <stdlib.h>
#include <string.h>

#define FALLBACK __attribute__((weak, visibility("hidden")))

FALLBACK size_t strlcpy(char *to, const char *from, size_t size) {
    const size_t length = strlen(from);
    if (size > 0) {
        const size_t copied = length < size ? length : size - 1;
        memcpy(to, from, copied);
        to[copied] = '\0';
    }
    return length;
}

// C23's function also accepts the prefix 0b in base 0 or 2. Neither library is given such numbers.
FALLBACK unsigned long __isoc23_strtoul(const char *text, char **end, int base) { return strtoul(text, end, base); }
