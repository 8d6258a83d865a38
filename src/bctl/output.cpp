#include "bctl/output.h"

#include "bctl/printable.h"

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <string_view>
#include <vector>

namespace pgbalancer::bctl {

namespace {

std::string formatted(const char *format, int digits, double value) {
    char text[64];
    snprintf(text, sizeof(text), format, digits, value);
    return text;
}

// Formats an integer in full, and a real with up to 15 significant digits. Only a very large or very small real gets an
// exponent.
std::string number_text(const Json &value) {
    if (const auto integer = value.integer()) {
        return std::to_string(*integer);
    }
    return formatted("%.*g", 15, *value.number());
}

std::string for_person(const Json &value, Kind kind) {
    const double number = *value.number();
    switch (kind) {
    case Kind::bytes: return bytes_text(number);
    case Kind::seconds: return seconds_text(number);
    case Kind::milliseconds: return formatted("%.*f ms", number < 10 ? 2 : 0, number);
    case Kind::percent: return formatted("%.*f %%", 1, number);
    default: return value.integer() ? number_text(value) : formatted("%.*f", number < 10 ? 2 : 1, number);
    }
}

} // namespace

std::string bytes_text(double bytes) {
    constexpr const char *units[] = {"B", "kB", "MB", "GB", "TB", "PB"};
    size_t unit = 0;
    while (std::fabs(bytes) >= 1024 && unit + 1 < std::size(units)) {
        bytes /= 1024;
        unit++;
    }
    return formatted("%.*f ", unit > 0 && bytes < 10 ? 1 : 0, bytes) + units[unit];
}

std::string seconds_text(double seconds) {
    if (!(seconds >= 60 && seconds < 1e15)) { // this form of the test also catches NaN
        return formatted("%.*f s", seconds < 10 && seconds != std::floor(seconds) ? 1 : 0, seconds);
    }
    constexpr struct {
        const char *name;
        int64_t seconds;
    } units[] = {{"d", 86400}, {"h", 3600}, {"min", 60}, {"s", 1}};
    auto rest = static_cast<int64_t>(seconds);
    size_t unit = 0;
    while (rest < units[unit].seconds) {
        unit++;
    }
    std::string text = std::to_string(rest / units[unit].seconds) + " " + units[unit].name;
    rest %= units[unit].seconds;
    if (unit + 1 < std::size(units) && rest >= units[unit + 1].seconds) {
        text += " " + std::to_string(rest / units[unit + 1].seconds) + " " + units[unit + 1].name;
    }
    return text;
}

std::optional<std::string> value_text(const Json &value, Kind kind, Reader reader) {
    const bool has_nothing = kind == Kind::any && reader == Reader::person && value.is_array() && value.size() == 0;
    if (value.is_null() || value.string() == "" || has_nothing) {
        return "-";
    }
    if (kind == Kind::any) {
        return printable(value.string() ? std::string(*value.string()) : value.dump(JsonStyle::spaced));
    }
    if (kind == Kind::text || kind == Kind::state) {
        const auto text = value.string();
        return text ? std::optional(printable(*text)) : std::nullopt;
    }
    if (kind == Kind::yes_no) {
        const auto boolean = value.boolean();
        const bool person = reader == Reader::person;
        return boolean ? std::optional<std::string>(*boolean ? (person ? "yes" : "true") : (person ? "no" : "false"))
                       : std::nullopt;
    }
    if (!value.number()) {
        return std::nullopt;
    }
    return reader == Reader::person ? for_person(value, kind) : number_text(value);
}

namespace {

constexpr std::string_view kGood = "\x1b[32m";
constexpr std::string_view kWarning = "\x1b[33m";
constexpr std::string_view kBad = "\x1b[31m";
constexpr std::string_view kFaint = "\x1b[2m";
constexpr std::string_view kPlain = "\x1b[0m";

std::string_view colour_of_state(std::string_view state) {
    constexpr std::string_view good[] = {"up", "ok", "succeeded", "LEADER", "active"};
    constexpr std::string_view bad[] = {"down", "quarantined", "failed"};
    if (std::ranges::find(good, state) != std::end(good)) {
        return kGood;
    }
    return std::ranges::find(bad, state) != std::end(bad) ? kBad : kWarning;
}

Failure not_understood(const std::string &what) {
    return {.code = ExitCode::not_understood, .message = "unexpected response from the REST API: " + what};
}

using Cells = std::vector<std::string>;

Attempt<Cells> read_cells(const Json &object, std::span<const Field> fields, Reader reader) {
    if (!object.is_object()) {
        return not_understood("an object is missing");
    }
    Cells cells;
    for (const Field &field : fields) {
        auto text = value_text(object.at(field.path), field.kind, reader);
        if (!text) {
            return not_understood("\"" + std::string(field.path) + "\" has the wrong type");
        }
        cells.push_back(std::move(*text));
    }
    return cells;
}

bool is_number(Kind kind) { return kind >= Kind::number && kind <= Kind::percent; }

void append_cell(std::string &line, const std::string &cell, const Field &field, size_t width, Look look) {
    const std::string padding(width - std::min(width, columns(cell)), ' ');
    if (is_number(field.kind)) {
        line += padding;
    }
    if (look.colour && field.kind == Kind::state && cell != "-") {
        line.append(colour_of_state(cell)).append(cell).append(kPlain);
    } else {
        line += cell;
    }
    if (!is_number(field.kind)) {
        line += padding;
    }
}

void end_line(std::string &text) {
    text.erase(text.find_last_not_of(' ') + 1);
    text += '\n';
}

std::string tabbed(const std::vector<Cells> &rows) {
    std::string text;
    for (const Cells &cells : rows) {
        for (size_t i = 0; i < cells.size(); i++) {
            text += (i > 0 ? "\t" : "") + cells[i];
        }
        text += '\n';
    }
    return text;
}

std::string aligned(const std::vector<Cells> &rows, std::span<const Field> fields, Look look) {
    std::vector<size_t> widths;
    for (size_t i = 0; i < fields.size(); i++) {
        size_t width = columns(fields[i].title);
        for (const Cells &cells : rows) {
            width = std::max(width, columns(cells[i]));
        }
        widths.push_back(width);
    }
    std::string text = look.colour ? std::string(kFaint) : "";
    const auto append_line = [&](const auto &cell, Look how) {
        for (size_t i = 0; i < fields.size(); i++) {
            text += i > 0 ? "  " : "";
            append_cell(text, cell(i), fields[i], widths[i], how);
        }
        end_line(text);
    };
    append_line([&](size_t i) { return std::string(fields[i].title); }, {});
    text += look.colour ? kPlain : "";
    for (const Cells &cells : rows) {
        append_line([&](size_t i) { return cells[i]; }, look);
    }
    return text;
}

} // namespace

Attempt<std::string> rows_text(const Json &rows, std::span<const Field> fields, Look look) {
    if (!rows.is_array()) {
        return not_understood("a list is missing");
    }
    std::vector<Cells> table;
    for (size_t i = 0; i < rows.size(); i++) {
        auto cells = read_cells(rows.element(i), fields, look.reader);
        if (!cells) {
            return cells.error();
        }
        table.push_back(std::move(*cells));
    }
    return look.reader == Reader::program ? tabbed(table) : aligned(table, fields, look);
}

Attempt<std::string> line_text(const Json &row, std::span<const Field> fields, Look look) {
    const auto cells = read_cells(row, fields, look.reader);
    if (!cells) {
        return cells.error();
    }
    std::string text;
    for (const std::string &cell : *cells) {
        text.append(text.empty() ? "" : look.reader == Reader::program ? "\t" : "  ").append(cell);
    }
    return text + "\n";
}

Attempt<std::string> record_text(const Json &record, std::span<const Field> fields, Look look) {
    const auto cells = read_cells(record, fields, look.reader);
    if (!cells) {
        return cells.error();
    }
    size_t width = 0;
    for (const Field &field : fields) {
        width = std::max(width, columns(field.title));
    }
    std::string text;
    for (size_t i = 0; i < fields.size(); i++) {
        if (look.reader == Reader::program) {
            text.append(fields[i].path).append("\t").append((*cells)[i]).append("\n");
            continue;
        }
        text.append(fields[i].title).append(width - columns(fields[i].title) + 2, ' ');
        append_cell(text, (*cells)[i], fields[i], 0, look);
        end_line(text);
    }
    return text;
}

} // namespace pgbalancer::bctl
