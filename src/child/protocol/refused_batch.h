// refused_batch.h: whether a batch that no server has seen would have left a transaction open. Pure.
//
// What the client has sent behind it is meant for that transaction, which then counts as a failed one.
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
    // Null: it was prepared before.
    const Does *parsed(std::string_view name) const { return find(parsed_, name); }
    bool leaves_open() const { return open_; }

  private:
    using Named = std::vector<std::pair<std::string, Does>>;

    // Nearly all have the same name, or two.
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
