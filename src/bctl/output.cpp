#include "bctl/output.h"

#include "common/text_table.h"

#include <algorithm>
#include <fmt/format.h>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer::bctl {

namespace {

constexpr const char *kGreen = "\x1b[32m";
constexpr const char *kYellow = "\x1b[33m";
constexpr const char *kRed = "\x1b[31m";
constexpr const char *kFaint = "\x1b[2m";
constexpr const char *kPlain = "\x1b[0m";

// Formats an integer in full, and a real with up to 15 significant digits. Only a very large or very small real gets an
// exponent.
std::string number_text(const Json &value) {
    return value.integer() ? std::to_string(*value.integer()) : fmt::format("{:.15g}", *value.number());
}

std::string for_person(const Json &value, Kind kind) {
    const double number = *value.number();
    switch (kind) {
    case Kind::bytes: return bytes_text(number);
    case Kind::seconds: return seconds_text(number);
    case Kind::milliseconds: return fmt::format("{:.{}f} ms", number, number < 10 ? 2 : 0);
    case Kind::percent: return fmt::format("{:.1f} %", number);
    default: return value.integer() ? number_text(value) : fmt::format("{:.{}f}", number, number < 10 ? 2 : 1);
    }
}

std::string coloured_state(const std::string &state) {
    constexpr std::string_view kGoodStates[] = {"up", "ok", "succeeded", "LEADER", "active"};
    constexpr std::string_view kBadStates[] = {"down", "quarantined", "failed"};
    const char *colour = std::ranges::count(kGoodStates, state) > 0  ? kGreen
                         : std::ranges::count(kBadStates, state) > 0 ? kRed
                                                                     : kYellow;
    return colour + state + kPlain;
}

CommandResult<TableRow> read_cells(const Json &object, std::span<const Field> fields, OutputStyle style) {
    if (!object.is_object()) {
        return unexpected_response("an object is missing");
    }
    TableRow cells;
    for (const Field &field : fields) {
        const auto text = value_text(object.at(field.path), field.kind, style.audience);
        if (!text) {
            return unexpected_response(fmt::format("\"{}\" has the wrong type", field.path));
        }
        cells.push_back(style.colour && field.kind == Kind::state && *text != "-" ? coloured_state(*text) : *text);
    }
    return cells;
}

} // namespace

std::optional<std::string> value_text(const Json &value, Kind kind, Audience audience) {
    const bool is_any = kind == Kind::any || kind == Kind::lines;
    const bool has_nothing = is_any && audience == Audience::person && value.is_array() && value.size() == 0;
    if (value.is_null() || value.string() == "" || has_nothing) {
        return "-";
    }
    if (is_any) {
        return terminal_safe(value.string() ? std::string(*value.string()) : value.dump(JsonStyle::spaced));
    }
    if (kind == Kind::text || kind == Kind::state) {
        const auto text = value.string();
        return text ? std::optional(terminal_safe(*text)) : std::nullopt;
    }
    if (kind == Kind::yes_no) {
        const auto boolean = value.boolean();
        const bool person = audience == Audience::person;
        return boolean ? std::optional<std::string>(*boolean ? (person ? "yes" : "true") : (person ? "no" : "false"))
                       : std::nullopt;
    }
    if (!value.number()) {
        return std::nullopt;
    }
    return audience == Audience::person ? for_person(value, kind) : number_text(value);
}

CommandResult<std::vector<std::string>> row_texts(const Json &rows, std::span<const Field> fields, OutputStyle style) {
    if (!rows.is_array()) {
        return unexpected_response("a list is missing");
    }
    std::vector<TableRow> table(1); // begins with the heading
    std::vector<bool> right_aligned;
    for (const Field &field : fields) {
        table.front().emplace_back(field.title);
        right_aligned.push_back(field.kind >= Kind::number && field.kind <= Kind::percent);
    }
    std::vector<std::string> tabbed;
    for (const Json &row : rows.elements()) {
        auto cells = read_cells(row, fields, style);
        if (!cells) {
            return cells.error();
        }
        tabbed.push_back(fmt::format("{}\n", fmt::join(*cells, "\t")));
        table.push_back(std::move(*cells));
    }
    if (style.audience == Audience::program) {
        return tabbed;
    }
    std::vector<std::string> texts = fitted_rows(table, right_aligned, style.width);
    if (style.colour) {
        texts.front() = kFaint + texts.front() + kPlain;
    }
    return texts;
}

CommandResult<std::string> rows_text(const Json &rows, std::span<const Field> fields, OutputStyle style) {
    const auto texts = row_texts(rows, fields, style);
    return texts ? CommandResult<std::string>(fmt::format("{}", fmt::join(*texts, ""))) : texts.error();
}

CommandResult<std::string> line_text(const Json &row, std::span<const Field> fields, OutputStyle style) {
    const auto cells = read_cells(row, fields, {.audience = style.audience});
    if (!cells) {
        return cells.error();
    }
    return style.audience == Audience::program ? fmt::format("{}\n", fmt::join(*cells, "\t"))
                                               : folded(fmt::format("{}\n", fmt::join(*cells, "  ")), style.width, 4);
}

CommandResult<std::string> record_text(const Json &record, std::span<const Field> fields, OutputStyle style) {
    const auto cells = read_cells(record, fields, style);
    if (!cells) {
        return cells.error();
    }
    std::vector<TableRow> table;
    std::string tabbed;
    size_t indent = 0; // where the values begin
    for (size_t i = 0; i < fields.size(); i++) {
        indent = std::max(indent, std::string_view(fields[i].title).size() + 2);
        const Json value = record.at(fields[i].path);
        if (fields[i].kind == Kind::lines && value.is_array() && value.size() != 0) {
            const char *title = fields[i].title;
            for (const Json &line : value.elements()) {
                table.push_back({std::exchange(title, ""), value_text(line, Kind::any, style.audience).value_or("")});
            }
        } else {
            table.push_back({fields[i].title, (*cells)[i]});
        }
        tabbed += fmt::format("{}\t{}\n", fields[i].path, (*cells)[i]);
    }
    return style.audience == Audience::program ? tabbed : folded(text_table(table), style.width, indent);
}

} // namespace pgbalancer::bctl
