// node_tags.h: the tags that an administrator has set on a node. Some affect behaviour; the rest are only shown. Pure.
//
// In "nofailover, region=eu, rack=7", a name alone means true. Values that look like booleans or numbers get that type.
#pragma once

#include "common/result.h"

#include <string>
#include <string_view>
#include <variant>
#include <vector>

namespace pgbalancer {

struct NodeTag {
    std::string name;
    std::variant<bool, double, std::string> value;
    bool operator==(const NodeTag &) const = default;

    std::string value_text() const;
};

class NodeTags {
  public:
    // The error says what is wrong, phrased to follow the text in a sentence.
    static Result<NodeTags, std::string> parse(std::string_view text);
    std::string text() const; // in the form that parse() reads

    // Adds a tag. Errors have the same form as those of parse().
    Result<Ok, std::string> add(NodeTag tag);

    const std::vector<NodeTag> &list() const { return list_; }
    bool operator==(const NodeTags &) const = default;

    // The node is never promoted automatically.
    bool nofailover() const { return is_true(kNoFailover); }
    // The node gets only reads that are explicitly directed to it.
    bool noloadbalance() const { return is_true(kNoLoadBalance); }
    // The node should not be a synchronous standby.
    bool nosync() const { return is_true(kNoSync); }

    // These tags must be true or false.
    static constexpr std::string_view kNoFailover = "nofailover", kNoLoadBalance = "noloadbalance", kNoSync = "nosync",
                                      kCloneFrom = "clonefrom";

  private:
    bool is_true(std::string_view name) const;

    std::vector<NodeTag> list_;
};

} // namespace pgbalancer
