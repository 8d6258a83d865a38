#include "bctl/fields.h"

#include "bctl/printable.h"

#include <algorithm>
#include <string_view>
#include <vector>

namespace pgbalancer::bctl {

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
