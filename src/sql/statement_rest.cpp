#include "sql/statement_rest.h"

#include "sql/token_scanner.h"

#include <utility>

namespace pgbalancer {

namespace {

// A sink for scan_tokens() that finds the end of the n-th statement. Empty statements get no reply and do not count.
class StatementCounter {
  public:
    explicit StatementCounter(size_t wanted) : left_(wanted) {}

    void word(const char *, size_t) { token(); }
    void quoted_word(const char *, size_t) { token(); }
    void literal(LiteralKind) { token(); }
    void operation(const char *text, size_t) {
        if (*text != ';') {
            token();
        } else if (std::exchange(within_, false) && left_ > 0 && --left_ == 0) {
            behind_ = text + 1;
        }
    }
    // Returns the position after the wanted statements, or null if no other statement follows.
    const char *rest() const { return more_ ? behind_ : nullptr; }

  private:
    void token() {
        within_ = true;
        more_ = left_ == 0;
    }

    size_t left_;
    const char *behind_ = nullptr;
    bool within_ = false;
    bool more_ = false;
};

// A sink for scan_tokens() that splits the text after every semicolon.
struct StatementSplitter {
    std::string_view left;
    std::vector<std::string_view> statements;

    void word(const char *, size_t) {}
    void quoted_word(const char *, size_t) {}
    void literal(LiteralKind) {}
    void operation(const char *text, size_t) {
        if (*text == ';') {
            const auto size = static_cast<size_t>(text + 1 - left.data());
            statements.push_back(left.substr(0, size));
            left.remove_prefix(size);
        }
    }
};

} // namespace

std::vector<std::string_view> split_statements(std::string_view sql, LexRules rules) {
    StatementSplitter splitter{.left = sql, .statements = {}};
    if (!scan_tokens(sql, rules, splitter)) {
        return {};
    }
    splitter.statements.push_back(splitter.left);
    return std::move(splitter.statements);
}

std::string statement_rest(std::string_view sql, size_t answered, LexRules rules, bool utf8) {
    StatementCounter counter(answered);
    const char *const rest = scan_tokens(sql, rules, counter) ? counter.rest() : nullptr;
    if (rest == nullptr) {
        return {};
    }
    const std::string_view before = sql.substr(0, static_cast<size_t>(rest - sql.data()));
    size_t characters = before.size();
    for (const char c : before) {
        characters -= static_cast<size_t>(utf8 && (static_cast<unsigned char>(c) & 0xc0) == 0x80);
    }
    return std::string(characters, ' ').append(sql.substr(before.size()));
}

} // namespace pgbalancer
