// Parses pgbouncer.ini: sections, lines of `name = value` to the line's end, and comments that begin with ; or #.
#include "cli/migration/pgbouncer.h"

#include "common/typed_text.h"
#include "common/words.h"

#include <filesystem>

namespace pgbalancer {

namespace {

// Takes an optionally quoted text from `rest`; a doubled quote is literal. Returns nullopt if the closing quote is
// missing.
std::optional<std::string> take_text(std::string_view &rest, char quote, std::string_view ends) {
    if (!rest.starts_with(quote)) {
        const std::string_view plain = rest.substr(0, rest.find_first_of(ends));
        rest.remove_prefix(plain.size());
        return std::string(plain);
    }
    rest.remove_prefix(1);
    std::string text;
    while (rest.find(quote) != std::string_view::npos) {
        text += take_until(rest, quote);
        if (!rest.starts_with(quote)) {
            return text;
        }
        text += quote;
        rest.remove_prefix(1);
    }
    return std::nullopt;
}

class PgbouncerReader {
  public:
    explicit PgbouncerReader(Draft &out) : out_(out) {}

    void read(std::string_view text, const std::string &path, int depth) {
        for (int number = 1; !text.empty(); number++) {
            const std::string line = with_plain_spaces(take_until(text, '\n'), '\'');
            read_line(trimmed(line), path, path + ":" + std::to_string(number), depth);
        }
    }

    PgbouncerFile take() { return std::move(file_); }

  private:
    void read_line(std::string_view line, const std::string &path, const std::string &place, int depth) {
        constexpr std::string_view kInclude = "%include";
        if (line.empty() || line.starts_with(';') || line.starts_with('#')) {
            return;
        }
        if (line.starts_with('[')) {
            section_ = lower_case(line.substr(1, line.find(']') - 1));
        } else if (line.starts_with(kInclude)) {
            include(std::string(trimmed(line.substr(kInclude.size()))), path, place, depth);
        } else if (section_ == "databases") {
            read_entry(line, place, file_.databases);
        } else if (section_ == "users") {
            read_entry(line, place, file_.users);
        } else if (section_ == "pgbouncer") {
            read_setting(line, place);
        } else if (section_ != "peers") { // [peers] is not needed: workers forward cancel requests themselves
            out_.remark(RemarkKind::refused, place,
                        section_.empty() ? "this line is outside any section"
                                         : "pgbouncer has no section [" + printable(section_) + "]");
        }
    }

    void include(const std::string &name, const std::string &path, const std::string &place, int depth) {
        const std::string other = (std::filesystem::path(path).parent_path() / name).string();
        const auto text = depth < kDeepestInclude ? read_beside(other) : std::nullopt;
        if (text) {
            read(text->view(), other, depth + 1);
        } else {
            out_.refuse("include", place + ": %include", "\"" + other + "\" cannot be read");
        }
    }

    void read_setting(std::string_view line, const std::string &place) {
        const std::string_view name = trimmed(take_until(line, '='));
        file_.general.add({.name = std::string(name), .value = std::string(trimmed(line)), .place = place});
    }

    // Parses a line of the form: name = key=value key='a value' ...
    void read_entry(std::string_view line, const std::string &place, std::vector<PgbouncerEntry> &entries) {
        const auto name = take_text(line, '"', " \t=");
        line = trimmed(line);
        if (!name || !line.starts_with('=')) {
            out_.remark(RemarkKind::refused, place, "expected name = settings");
            return;
        }
        PgbouncerEntry entry{.name = *name, .place = place, .settings = {}};
        for (line = trimmed(line.substr(1)); !line.empty(); line = trimmed(line)) {
            const std::string_view key = trimmed(take_until(line, '='));
            line = trimmed(line);
            auto value = take_text(line, '\'', " \t");
            if (!value) {
                out_.remark(RemarkKind::refused, place, "the value of " + printable(key) + " has no closing quote");
                return;
            }
            entry.settings.add({.name = std::string(key), .value = std::move(*value), .place = place});
        }
        entries.push_back(std::move(entry));
    }

    Draft &out_;
    PgbouncerFile file_;
    std::string section_;
};

} // namespace

PgbouncerFile read_pgbouncer(Draft &out, std::string_view text, const std::string &path) {
    PgbouncerReader reader(out);
    reader.read(text, path, 0);
    return reader.take();
}

} // namespace pgbalancer
