// refused_batch.h: works out whether a batch that pgbalancer refused to send would have left a transaction open. Pure.
//
// If so, the client's later messages were meant for that transaction, so the session treats it as a failed transaction.
#pragma once

#include "sql/classification.h"

#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class RefusedBatch {
  public:
    enum class Does : uint8_t { nothing, opens, ends };
    static Does does(const Classification &what) {
        return what.opens_transaction ? Does::opens : what.ends_transaction ? Does::ends : Does::nothing;
    }

    void parse(std::string_view name, Does what) { set(parsed_, name, what); }
    void bind(std::string_view portal, Does what) { set(bound_, portal, what); }
    void execute(std::string_view portal) {
        if (const Does *what = find(bound_, portal); what != nullptr && *what != Does::nothing) {
            open_ = *what == Does::opens;
        }
    }
    // Returns the effect recorded by parse(). Returns null if the statement is from an earlier batch, or if it is a
    // named statement that neither opens nor ends a transaction.
    const Does *parsed(std::string_view name) const { return find(parsed_, name); }
    bool leaves_open() const { return open_; }

  private:
    using Named = std::vector<std::pair<std::string, Does>>;

    // A linear search is enough, because a batch nearly always uses only one or two names.
    static const Does *find(const Named &all, std::string_view name) {
        for (const auto &[known, what] : all) {
            if (known == name) {
                return &what;
            }
        }
        return nullptr;
    }
    static void set(Named &all, std::string_view name, Does what) {
        for (auto &[known, before] : all) {
            if (known == name) {
                before = what;
                return;
            }
        }
        if (what != Does::nothing || name.empty()) { // a new unnamed statement replaces the previous one
            all.emplace_back(name, what);
        }
    }

    Named parsed_;
    Named bound_;
    bool open_ = false;
};

} // namespace pgbalancer
