// certificate_dates.h: whether the certificate in a file is valid today. Touches the disk.
#pragma once

#include <string>

namespace pgbalancer {

// Returns a message if the file's first certificate has expired or is not valid yet. Returns an empty string if it is
// valid, or if the file has no certificate; the code that uses the file reports that.
std::string certificate_date_problem(const std::string &path);

} // namespace pgbalancer
