// problem_list.h: collects the problems of one configuration file. The list is bounded, so that a garbage file does not
// fill memory or the terminal.
#pragma once

#include "config/config_loader.h"

#include <string>
#include <vector>

namespace pgbalancer {

class ProblemList {
  public:
    explicit ProblemList(std::string file) : file_(std::move(file)) {}

    void error(int line, std::string message) { add(line, std::move(message), ConfigSeverity::error); }
    void warning(int line, std::string message) { add(line, std::move(message), ConfigSeverity::warning); }
    // Adds an error that explains the other problems, and is listed first.
    void headline(std::string message);

    bool has_errors() const { return has_errors_; }
    // Returns the headline, then the problems by line, then those about the whole file. Leaves the list empty.
    std::vector<ConfigProblem> take();

  private:
    void add(int line, std::string message, ConfigSeverity severity);

    std::string file_;
    std::vector<ConfigProblem> headline_; // one at most
    std::vector<ConfigProblem> problems_;
    size_t dropped_ = 0;
    bool has_errors_ = false;
};

} // namespace pgbalancer
