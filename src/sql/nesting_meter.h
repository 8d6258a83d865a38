// nesting_meter.h: bounds the depth of a text's parse tree from its tokens, before any code recurses over the text.
//
// The meter takes the tokens in order. At each level of parentheses, brackets and CASE it counts what can deepen the
// tree: operators (including words such as LIKE) since the last comma, AND or clause; joins since the last comma; set
// operations since the last semicolon. The bound is the largest sum over the open levels. Pure.
#pragma once

#include <cstddef>
#include <string_view>
#include <vector>

namespace pgbalancer {

class NestingMeter {
  public:
    void word(std::string_view word);
    void operation(std::string_view operation);
    // Call this for quoted names and literals.
    void operand() { after_point_ = false; }

    size_t bound() const { return bound_; }

  private:
    static constexpr size_t kLevelCost = 4; // cost of one level of parentheses, which at worst is a sub-select

    struct Level {
        size_t operators = 0;
        size_t joins = 0;
        size_t set_operations = 0;
        bool is_case = false;
    };
    Level &top() { return levels_.back(); }
    void open(bool is_case);
    void close(bool is_case);
    void add(size_t Level::*counter);

    std::vector<Level> levels_{1};
    size_t outer_ = 0; // total cost of all open levels except the innermost
    size_t bound_ = 0;
    bool after_point_ = false; // the last token was a dot, so the next word is a name even if it is a key word
};

} // namespace pgbalancer
