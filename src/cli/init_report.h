// init_report.h: the report that `pgbalancer init` prints at the end.
#pragma once

#include <cstdint>
#include <cstdio>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

class InitReport {
  public:
    void did(const char *what, std::string how) { done_.emplace_back(what, std::move(how)); }
    void left(std::string what) { left_.push_back(std::move(what)); }
    void serves(uint16_t port) { port_ = port; }

    void print(std::FILE *out) const;

  private:
    std::vector<std::pair<const char *, std::string>> done_;
    std::vector<std::string> left_; // what the operator still has to decide or fix
    uint16_t port_ = 0;             // 0 = pgbalancer has not been started
};

} // namespace pgbalancer
