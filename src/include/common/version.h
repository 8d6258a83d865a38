// version.h: which commit this program was built from. config.h has the version.
#pragma once

#include <string>

namespace pgbalancer {

// Returns an abbreviated hash, with "-dirty" if the source was changed, or "unknown".
const char *build_commit();

// Returns a text such as "5.1.0+1a2b3c4d", which tells two builds of one version apart.
std::string version_with_commit();

} // namespace pgbalancer
