#include "cli/init_report.h"

namespace pgbalancer {

void InitReport::print(std::FILE *out) const {
    for (const auto &[what, how] : done_) {
        fprintf(out, "%-10s %s\n", what, how.c_str());
    }
    if (port_ != 0) {
        fprintf(out,
                "\nConnect as you do to PostgreSQL, with the same users and passwords:\n\n"
                "    psql -h localhost -p %u -U USER DATABASE\n",
                port_);
    }
    if (!left_.empty()) {
        fprintf(out, "\nStill to do:\n");
    }
    for (const std::string &what : left_) {
        fprintf(out, "  - %s\n", what.c_str());
    }
}

} // namespace pgbalancer
