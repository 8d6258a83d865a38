// outline.h: a short text that stands for a long one in all analysis, so that no text stalls a worker. Pure.
//
// Long texts are mostly data. An *outline* has the text's statements without comments, without the values of long
// literals, and without the rows, branches and statements that only repeat earlier ones. It is made in one pass, in
// steps of a few milliseconds, with less than 512 KiB. An outline is only ever read: a server gets the client's text.
#pragma once

#include "sql/fingerprint.h"

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

namespace pgbalancer {

// A longer text is *long*, and is analyzed by its outline.
inline constexpr size_t kLongestRead = 64 * 1024;

struct Outline {
    enum class Covers : uint8_t {
        grammar, // the outline has the Classification of the text
        words,   // repeated statements are missing, so the outline must not be parsed
        // The text is *unread*: it is too varied, lexically doubtful, or too much for one step. The outline has its
        // beginning, and then one literal with the settings and the sequence functions that the rest mentions.
        beginning,
    };

    std::string text; // at most kLongestRead bytes
    size_t whole_bytes = 0;
    Covers covers = Covers::grammar;
    bool keeps_state = false; // the unread part may leave state that no probe finds
};

// Makes the outline of one text while that text arrives.
class OutlineMaker {
  public:
    explicit OutlineMaker(LexRules rules);
    ~OutlineMaker();

    LexRules rules() const { return rules_; }
    size_t arrived_bytes() const { return arrived_bytes_; } // at the last step
    // Takes one step. `arrived` begins with the text of the previous call, but may be at another address.
    void read(std::string_view arrived);
    // Takes the last step. Call this once.
    [[nodiscard]] Outline finish(std::string_view whole);

  private:
    struct State;
    void step(std::string_view arrived, bool is_whole);

    LexRules rules_;
    size_t arrived_bytes_ = 0;
    std::unique_ptr<State> state_;
};

} // namespace pgbalancer
