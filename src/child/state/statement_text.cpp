#include "child/state/statement_text.h"

#include "child/protocol/wire.h"
#include "child/state/parameter_set.h"
#include "common/json.h"
#include "common/text.h"
#include "sql/classifier.h"

#include <algorithm>
#include <fmt/core.h>
#include <optional>

namespace pgbalancer {

namespace {

// Returns parameter `number` of a Bind, or nullopt if it is NULL or has not arrived.
std::optional<std::string_view> bound_value(std::string_view bound, size_t number) {
    FieldReader fields(bound);
    (void)fields.bytes(size_t{2} * fields.u16()); // a text is the same in both formats
    const size_t count = fields.u16();
    std::optional<std::string_view> value;
    for (size_t i = 0; i < std::min(number, count) && fields.ok(); i++) {
        const uint32_t length = fields.u32();
        value = length == UINT32_MAX ? std::nullopt : std::optional(fields.bytes(length));
    }
    return number <= count && fields.ok() ? value : std::nullopt;
}

// Whether a text, varchar or char(n) parameter with these bytes has this value as text.
bool is_plain_value(std::string_view value) {
    constexpr size_t kLongest = 1024;
    return value.size() <= kLongest && !value.ends_with(' ') && !value.contains('\0');
}

std::optional<std::string_view> value_of(const ConstantArgument &argument, std::string_view bound) {
    return argument.parameter != 0 ? bound_value(bound, argument.parameter) : argument.literal;
}

bool is_setting_name(std::string_view name) {
    constexpr size_t kLongest = 256;
    return name.size() <= kLongest && !name.contains('\0') && is_utf8(name);
}

// Adds a call for each of SetConfigArguments::pairs, or one without a name if they cannot be read.
void add_json_calls(std::string_view text, std::vector<SetConfigCall> &calls) {
    constexpr size_t kLongest = 32768;
    text.remove_prefix(text.starts_with('\1') ? 1 : 0); // the version byte of binary jsonb
    const auto pairs = Json::parse(text.substr(0, kLongest));
    if (!pairs) {
        calls.emplace_back();
        return;
    }
    const auto add = [&calls](std::string_view name) {
        calls.push_back({.name = lower_case(is_setting_name(name) ? name : ""), .has_value = false});
    };
    for (const Json &pair : pairs->elements()) {
        add(pair.element(0).string().value_or(""));
    }
    for (const char *name : pairs->names()) {
        add(name);
    }
}

SetConfigCall bound_call(const SetConfigArguments &arguments, std::string_view bound) {
    const std::optional<std::string_view> name = value_of(arguments.name, bound);
    if (!name || !is_setting_name(*name)) {
        return {};
    }
    const std::optional<std::string_view> value = value_of(arguments.value, bound);
    SetConfigCall call{.name = lower_case(*name), .has_value = value.has_value()};
    if (arguments.is_whole_text && value && is_plain_value(*value) && std::ranges::all_of(*name, is_ascii) &&
        name->contains('.')) {
        call.statement = setting_statement(call.name, *value);
    }
    return call;
}

} // namespace

bool is_transaction_command(StatementKind kind) {
    return kind == StatementKind::begin || kind == StatementKind::commit || kind == StatementKind::rollback;
}

std::optional<std::vector<std::string>> custom_settings_in_arguments(std::string_view text, std::string_view bound) {
    std::vector<std::string> names;
    if (!add_settings_in_literals(text, names)) {
        return std::nullopt;
    }
    sort_unique(names);
    constexpr size_t kMaxParameters = 16;
    for (size_t number = 1; number <= kMaxParameters; number++) {
        add_setting_in_argument(bound_value(bound, number).value_or(""), names);
    }
    return names;
}

std::vector<SetConfigCall> set_config_calls(std::string_view text, std::string_view bound) {
    std::vector<SetConfigCall> calls;
    for (size_t at = 0; const auto arguments = next_set_config(text, at);) {
        if (arguments->pairs) {
            add_json_calls(value_of(*arguments->pairs, bound).value_or(""), calls);
        } else {
            calls.push_back(bound_call(*arguments, bound));
        }
    }
    return calls;
}

bool calls_set_config_for_others(std::string_view text) {
    for (size_t at = 0; const auto arguments = next_set_config(text, at);) {
        if (!arguments->name.literal.value_or("").contains('.')) {
            return true;
        }
    }
    return false;
}

std::optional<std::string> key_of_local_settings(std::string_view text, std::string_view bound) {
    std::string key = std::string(text) + '\0';
    size_t number = 0;
    for (size_t at = 0; const auto arguments = next_set_config(text, at); number++) {
        const std::optional<std::string_view> name = value_of(arguments->name, bound);
        if (arguments->pairs || !name) {
            return std::nullopt;
        }
        if (affects_parsing(lower_case(*name))) {
            const std::optional<std::string_view> value = value_of(arguments->value, bound);
            if (!value) {
                return std::nullopt;
            }
            key += fmt::format("{} {} {} {}", number, *name, value->size(), *value);
        }
    }
    return key;
}

bool is_simple_set(const Classification &what, uint32_t effects, std::string_view text, bool has_role) {
    constexpr size_t kLongest = 1024; // a longer statement is not stored
    // A probe is needed to set a role, or to change another setting while a role is set. See probe_query().
    const bool plain = what.kind == StatementKind::set     ? !has_role && (effects & kSetsRole) == 0
                       : what.kind == StatementKind::reset ? !has_role || what.name == "role"
                                                           : false;
    return plain && !what.name.empty() && text.size() <= kLongest && (effects & kPinSetting) == 0 &&
           is_replayable_set(what, text);
}

namespace {

// Settings with this prefix describe the transaction, which on a standby is read-only and at most repeatable read.
constexpr std::string_view kOfTransaction = "transaction_";

bool is_same(std::string_view name, const ParameterSet *settings, bool any_custom) {
    return is_same_on_all_nodes(name) || (any_custom && name.contains('.')) ||
           (settings != nullptr && !name.starts_with(kOfTransaction) && settings->find(name) != nullptr);
}

} // namespace

bool shows_the_same_everywhere(const Classification &what, std::string_view text, const ParameterSet *settings,
                               bool any_custom) {
    if (what.kind == StatementKind::show) {
        return is_same(what.name, settings, any_custom);
    }
    bool found = false;
    while (const std::optional<std::string> name = take_shown_setting(text)) {
        if (!is_same(*name, settings, any_custom)) {
            return false;
        }
        found = true;
    }
    return found;
}

bool shows_no_transaction_state(const Classification &what) {
    return what.kind == StatementKind::show && what.name != "all" && !what.name.starts_with(kOfTransaction);
}

} // namespace pgbalancer
