// same_file.h: what a file of rules or maps includes, for fuzz targets.
#pragma once

#include "child/login/hba_file.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer::test {

// A file that is included holds the text once more, and nothing the third time: else most of the time goes by with
// that.
class SameFile final : public AuthFiles {
  public:
    explicit SameFile(std::string_view text) : text_(text) {}
    Text read(const std::string &) override { return {.text = std::string(reads_++ < 2 ? text_ : ""), .error = {}}; }
    Result<std::vector<std::string>> list(const std::string &) override { return std::vector<std::string>{"a.conf"}; }

  private:
    std::string_view text_;
    int reads_ = 0;
};

} // namespace pgbalancer::test
