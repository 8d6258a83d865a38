#include "common/version.h"

#include "config.h"

namespace pgbalancer {

// Only the programs get the real commit, from a generated file. Otherwise each commit would change the library, and
// all tests would be linked again.
[[gnu::weak]] const char *build_commit() { return "unknown"; }

std::string version_with_commit() { return std::string(PGBALANCER_VERSION "+") + build_commit(); }

} // namespace pgbalancer
