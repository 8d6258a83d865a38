// certificate_dates.h: whether the certificate in a file is valid today. Touches the disk.
#pragma once

#include <string>

namespace pgbalancer {

// "path: the certificate has expired on …", or that it is not valid yet. Empty if the file's first certificate is
// valid, and if there is none: that is reported where the file is used.
std::string certificate_date_problem(const std::string &path);

} // namespace pgbalancer
