// agreed_parameters.h: applies the parameter changes, made by request, that several pgbalancers have agreed on.
//
// A change stays agreed even if this instance cannot apply it, for example because a file is missing here. The change
// is tried again after the next reload. Supervisor only.
#pragma once

#include "common/result.h"

#include <functional>
#include <string>
#include <string_view>

namespace pgbalancer {

class AgreedParameters {
  public:
    // Applies `name = value` lines (config/overrides.h) and reloads the configuration. An error changes nothing.
    using Change = std::function<Status(const std::string &lines)>;
    explicit AgreedParameters(Change change) : change_(std::move(change)) {}

    // Called after each reload. `text` is the content of the overrides file, which holds the changes made by request.
    void note(std::string_view text);
    void adopt(const std::string &agreed);
    // Called when a request has applied `changes` here. Forgets earlier refused changes of the same parameters.
    void settle(const std::string &changes);
    // Retries refused changes after a reload. Call it after every turn of the event loop.
    void look();

    // Returns the overrides to propose: those in effect here, plus the agreed ones that were refused here.
    std::string agreed() const;
    // Returns why some agreed changes are not in effect here, or an empty string if all are.
    std::string refusal() const { return refused_.empty() ? std::string() : why_; }

  private:
    void take(const std::string &changes);

    Change change_;
    std::string present_; // the overrides as in the file
    std::string refused_; // lines that are agreed, but not in effect here
    std::string why_;
    bool again_ = false;
};

} // namespace pgbalancer
