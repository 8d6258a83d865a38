#include "common/pattern.h"

#include <algorithm>
#include <optional>
#include <regex.h>

namespace pgbalancer {

struct Pattern::Compiled {
    regex_t regex;
};

void Pattern::Free::operator()(Compiled *compiled) const {
    regfree(&compiled->regex);
    delete compiled;
}

namespace {

std::optional<std::string> compile_into(regex_t &regex, const std::string &expression, int flags) {
    const int error = regcomp(&regex, expression.c_str(), flags);
    if (error == 0) {
        return std::nullopt;
    }
    char text[128];
    regerror(error, &regex, text, sizeof text);
    return text;
}

} // namespace

Result<Pattern> Pattern::compile(const std::string &expression, Case how) {
    const int flags = REG_EXTENDED | REG_NOSUB | (how == Case::ignored ? REG_ICASE : 0);
    // Compile the expression alone first, so that an unbalanced parenthesis cannot pair with those added below.
    regex_t alone;
    if (const auto complaint = compile_into(alone, expression, flags)) {
        return Error{*complaint};
    }
    regfree(&alone);
    auto compiled = std::make_unique<Compiled>();
    if (const auto complaint = compile_into(compiled->regex, "^(" + expression + ")$", flags)) {
        return Error{*complaint};
    }
    return Pattern(std::unique_ptr<Compiled, Free>(compiled.release()));
}

bool Pattern::matches(std::string_view text) const {
    regmatch_t range{.rm_so = 0, .rm_eo = static_cast<regoff_t>(text.size())};
    const char *const start = text.data() == nullptr ? "" : text.data();
    return regexec(&compiled_->regex, start, 1, &range, REG_STARTEND) == 0;
}

PatternList::PatternList(const std::vector<std::string> &expressions, Pattern::Case how) {
    for (const std::string &expression : expressions) {
        if (auto pattern = Pattern::compile(expression, how)) {
            patterns_.push_back(std::move(*pattern));
        }
    }
}

bool PatternList::matches(std::string_view text) const {
    return std::ranges::any_of(patterns_, [text](const Pattern &pattern) { return pattern.matches(text); });
}

} // namespace pgbalancer
