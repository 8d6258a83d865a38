#include "config/written_form.h"

#include "common/typed_text.h"
#include "common/words.h"
#include "config/parameter_value.h"

namespace pgbalancer {

namespace {

// Only a text parameter accepts any value, so no other check would notice a mistake in it.
const TextType *text_type(const Parameter &parameter) { return std::get_if<TextType>(&parameter.type); }

bool takes_double_quotes(const Parameter &parameter) {
    return std::holds_alternative<ListType>(parameter.type) || std::holds_alternative<PoolModesType>(parameter.type) ||
           std::holds_alternative<ServerUsersType>(parameter.type) ||
           std::holds_alternative<TagsType>(parameter.type) || std::holds_alternative<PatternsType>(parameter.type) ||
           std::holds_alternative<RedirectsType>(parameter.type);
}

} // namespace

std::optional<FormProblem> find_form_problem(const Setting &setting, const Parameter &parameter) {
    const auto warning = [](const char *message) { return FormProblem{message, ConfigSeverity::warning}; };
    const std::string_view value = setting.value;
    if (!is_utf8(value)) {
        return warning("the value is not valid UTF-8: save the file as UTF-8");
    }
    // A password may really contain such quotes, so a secret gets only a warning.
    if (setting.bare && is_enclosed_otherwise(value) && !takes_double_quotes(parameter)) {
        return FormProblem{"only single quotes can enclose a value; other quotes count as part of the value",
                           is_secret(parameter) ? ConfigSeverity::warning : ConfigSeverity::error};
    }
    if (text_type(parameter) == nullptr) {
        return std::nullopt;
    }
    if (setting.bare && value.ends_with(';')) {
        return warning("the final semicolon counts as part of the value; lines need no semicolon");
    }
    if ((value.starts_with("${") && value.ends_with('}')) || (value.starts_with("{{") && value.ends_with("}}"))) {
        return warning("variables are not expanded: the value is used as written");
    }
    if (setting.meets_comment) {
        return warning(
            "the value ends at the #, which starts a comment: put the value in single quotes to include the rest");
    }
    // Outer spaces are reported only for a single word, not for a value such as a command.
    const bool is_one_word = trimmed(value).find(' ') == std::string_view::npos;
    if (is_one_word && without_outer_blanks(value) != value) {
        return warning("the value begins or ends with a space, which counts as part of the value");
    }
    return std::nullopt;
}

} // namespace pgbalancer
