#include "child/login/auth_pattern.h"

#include <re2/re2.h>
#include <re2/stringpiece.h>
#include <utility>

namespace pgbalancer {

namespace {

bool is_letter_or_digit(char c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9'); }

// Translates PostgreSQL's regular expression syntax to RE2's, from left to right.
class SyntaxTranslator {
  public:
    explicit SyntaxTranslator(std::string_view expression) : rest_(expression) {}

    Result<std::string> translate() {
        if (rest_.starts_with("***")) {
            return refuse("***");
        }
        if (rest_.starts_with("(?i)")) {
            take(4);
        }
        while (!rest_.empty() && bad_.empty()) {
            if (rest_.front() == '\\') {
                take_escape(false);
            } else if (rest_.front() == '[') {
                take_brackets();
            } else if (rest_.starts_with("(?") && !rest_.starts_with("(?:")) {
                bad_ = rest_.substr(0, 3);
            } else {
                take(1);
            }
        }
        return bad_.empty() ? Result<std::string>(std::move(out_)) : refuse(bad_);
    }

  private:
    static Error refuse(std::string_view what) {
        return {.message = "\"" + std::string(what) + "\" is not supported here"};
    }

    void take(size_t bytes) {
        out_ += rest_.substr(0, bytes);
        rest_.remove_prefix(bytes);
    }

    void take_escape(bool in_brackets) {
        const std::string_view escape = rest_.substr(0, 2);
        const char c = escape.size() == 2 ? escape[1] : '\0';
        constexpr std::string_view kSame = "afnrtvdsw";
        constexpr std::string_view kSameOutside = "DSWA";
        constexpr std::pair<char, std::string_view> kOtherwise[] = {
            {'y', "\\b"}, {'Y', "\\B"}, {'Z', "\\z"}, {'B', "\\\\"}};
        if (escape.size() == 2 && (!is_letter_or_digit(c) || kSame.find(c) != std::string_view::npos ||
                                   (!in_brackets && kSameOutside.find(c) != std::string_view::npos))) {
            take(2);
            return;
        }
        for (const auto &[theirs, ours] : kOtherwise) {
            if (c == theirs && !in_brackets) {
                out_ += ours;
                rest_.remove_prefix(2);
                return;
            }
        }
        bad_ = escape;
    }

    void take_brackets() {
        take(rest_.starts_with("[^") ? 2 : 1);
        if (rest_.starts_with(']')) {
            take(1);
        }
        while (!rest_.empty() && rest_.front() != ']' && bad_.empty()) {
            if (rest_.front() == '\\') {
                take_escape(true);
            } else if (rest_.starts_with("[:")) {
                const size_t end = rest_.find(":]");
                take(end == std::string_view::npos ? rest_.size() : end + 2);
            } else if (rest_.starts_with("[.") || rest_.starts_with("[=")) {
                bad_ = rest_.substr(0, 2);
            } else {
                take(1);
            }
        }
        if (bad_.empty() && !rest_.empty()) {
            take(1);
        }
    }

    std::string_view rest_;
    std::string_view bad_;
    std::string out_;
};

// True if the expression has a non-greedy quantifier. Without one, the longest match wins, as POSIX requires.
bool has_reluctant_quantifier(std::string_view expression) {
    for (const std::string_view quantifier : {"*?", "+?", "??", "}?"}) {
        if (expression.find(quantifier) != std::string_view::npos) {
            return true;
        }
    }
    return false;
}

} // namespace

Result<std::string> to_re2_syntax(std::string_view expression) { return SyntaxTranslator(expression).translate(); }

AuthPattern::AuthPattern(std::unique_ptr<re2::RE2> regex) : regex_(std::move(regex)) {}
AuthPattern::AuthPattern(AuthPattern &&) noexcept = default;
AuthPattern &AuthPattern::operator=(AuthPattern &&) noexcept = default;
AuthPattern::~AuthPattern() = default;

Result<AuthPattern> AuthPattern::compile(std::string_view expression) {
    const auto translated = to_re2_syntax(expression);
    if (!translated) {
        return translated.error();
    }
    re2::RE2::Options options;
    options.set_encoding(re2::RE2::Options::EncodingLatin1);
    options.set_dot_nl(true);
    options.set_log_errors(false);
    options.set_longest_match(!has_reluctant_quantifier(expression));
    auto regex = std::make_unique<re2::RE2>(*translated, options);
    if (!regex->ok()) {
        return Error{regex->error()};
    }
    return AuthPattern(std::move(regex));
}

bool AuthPattern::matches(std::string_view name) const {
    return regex_->Match({name.data(), name.size()}, 0, name.size(), re2::RE2::UNANCHORED, nullptr, 0);
}

std::optional<std::string> AuthPattern::first_group(std::string_view name) const {
    if (regex_->NumberOfCapturingGroups() < 1) {
        return std::nullopt;
    }
    re2::StringPiece groups[2];
    if (!regex_->Match({name.data(), name.size()}, 0, name.size(), re2::RE2::UNANCHORED, groups, 2) ||
        groups[1].data() == nullptr) {
        return std::nullopt;
    }
    return std::string(groups[1].data(), groups[1].size());
}

} // namespace pgbalancer
