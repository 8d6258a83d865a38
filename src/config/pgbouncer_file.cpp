// pgbouncer_file.cpp: the syntax of a pgbouncer.ini: sections, %include, lines `key = value`, and entries.
#include "config/pgbouncer_file.h"

#include "common/text.h"
#include "config/parameters.h"
#include "config/value_text.h"

#include <algorithm>
#include <cctype>
#include <filesystem>

namespace pgbalancer {

namespace {

constexpr std::string_view kOwnParameterPrefix = "pgbalancer.";

bool is_ini_name(std::string_view text) {
    return !text.empty() && std::ranges::all_of(text, [](unsigned char c) {
        return std::isalnum(c) != 0 || c >= 0x80 || c == '_' || c == '.' || c == '-' || c == '*';
    });
}

// Takes a word, or a text in single quotes, in which '' is a quote. Returns nullopt if the closing quote is missing.
std::optional<std::string> take_ini_text(std::string_view &rest, std::string_view ends) {
    if (!rest.starts_with('\'')) {
        const std::string_view word = rest.substr(0, rest.find_first_of(ends));
        rest = trimmed(rest.substr(word.size()));
        return std::string(word);
    }
    std::string text;
    while (rest.find('\'', 1) != std::string_view::npos) {
        rest.remove_prefix(1);
        text += take_until(rest, '\'');
        if (!rest.starts_with('\'')) {
            rest = trimmed(rest);
            return text;
        }
        text += '\'';
    }
    return std::nullopt;
}

// Any part of a line may be a password, so messages show only texts that have the form of a name.
class IniReader {
  public:
    IniReader(PgbouncerFile &file, const FileReader &read, ProblemList &problems)
        : file_(file), read_(read), problems_(problems) {}

    void read_file(std::string_view text, const std::string &path, int depth) {
        constexpr std::string_view kInclude = "%include";
        problems_.continue_in(line_ + 1, path, 1);
        for (int number = 1; !text.empty(); number++) {
            line_++;
            const std::string plain = without_unicode_spaces(take_until(text, '\n'), '\'');
            const std::string_view line = trimmed(plain);
            if (line.starts_with(kInclude) && line.size() > kInclude.size() && is_space(line[kInclude.size()])) {
                include(file_.absolute(trimmed(line.substr(kInclude.size()))), depth + 1);
                problems_.continue_in(line_ + 1, path, number + 1);
            } else {
                read_line(line);
            }
        }
    }

    // Reads lines of [pgbouncer] that are not from a file.
    void read_general(std::string_view text) {
        section_ = "pgbouncer";
        line_ = 0;
        while (!text.empty()) {
            read_line(trimmed(take_until(text, '\n')));
        }
        section_.clear();
    }

    bool has_main_section() const { return has_main_section_; }

  private:
    void include(const std::string &path, int depth) {
        constexpr int kDeepest = 10;
        constexpr size_t kLeastCost = 1024; // bounds the work for files that include each other many times
        if (depth > kDeepest || included_bytes_ > kMaxConfigBytes) {
            if (!std::exchange(stopped_including_, true)) {
                problems_.error(line_, "%include: the files {}",
                                depth > kDeepest ? "are nested too deeply" : "are too large");
            }
            return;
        }
        if (stopped_including_) {
            return;
        }
        const Result<std::string> text = read_(path);
        included_bytes_ += kLeastCost + (text ? text->size() : 0);
        if (text) {
            read_file(*text, path, depth);
        } else {
            problems_.error(line_, "%include \"{}\": {}", visible(path), text.error().message);
        }
    }

    void read_line(std::string_view line) {
        if (line.starts_with('[') && line.contains(']')) {
            begin_section(lower_case(take_until(line, ']').substr(1)));
            line = trimmed(line);
        }
        if (line.empty() || line.starts_with(';') || line.starts_with('#')) {
            return;
        }
        const bool is_quoted = line.starts_with('\'');
        const auto name = take_ini_text(line, " \t=");
        if (name && name->starts_with('"')) {
            problems_.error(line_, "a name cannot be in double quotes: use single quotes");
        } else if (!name || name->empty() || !line.starts_with('=') || (!is_quoted && !is_ini_name(*name))) {
            problems_.error(line_, "expected [section] or name = value; put an unusual name in single quotes");
        } else {
            read_setting(*name, trimmed(line.substr(1)));
        }
    }

    void begin_section(std::string name) {
        section_ = std::move(name);
        if (section_ == "pgbouncer") { // each such line sets all parameters back to their defaults
            has_main_section_ = true;
            std::erase_if(file_.general.by_key,
                          [](const auto &value) { return find_pgbouncer_key(value.first)->default_value.has_value(); });
        } else if (entries() == nullptr) {
            problems_.error(line_, "unknown section [{}]", printable(section_));
        }
    }

    std::vector<PgbouncerEntry> *entries() {
        return section_ == "databases" ? &file_.databases
               : section_ == "users"   ? &file_.users
               : section_ == "peers"   ? &file_.peers
                                       : nullptr;
    }

    void read_setting(const std::string &name, std::string_view value) {
        if (section_.empty()) {
            problems_.error(line_, "this line is outside any section");
        } else if (entries() != nullptr) {
            read_entry(name, value);
        } else if (section_ != "pgbouncer") {
            return;
        } else if (const PgbouncerKey *key = find_pgbouncer_key(name)) {
            file_.general.by_key.insert_or_assign(std::string(key->name), PgbouncerValue{std::string(value), line_});
        } else if (const auto own = lower_case(name).starts_with(kOwnParameterPrefix)
                                        ? find_parameter(name.substr(kOwnParameterPrefix.size()))
                                        : std::nullopt) {
            std::erase_if(file_.own_parameters, [&](const auto &earlier) { return earlier.parameter == own->name(); });
            file_.own_parameters.push_back({.variable = name, .parameter = own->name(), .value = std::string(value)});
        } else {
            problems_.error(line_, "unknown parameter \"{}\"", printable(name));
        }
    }

    // Reads `key=value key='a value'`. A later entry replaces an earlier one with the same name.
    void read_entry(const std::string &name, std::string_view rest) {
        PgbouncerEntry entry{.name = name, .line = line_, .values = {}};
        while (!rest.empty()) {
            const std::string key = take_ini_text(rest, " \t=").value_or("");
            if (!is_ini_name(key) || !rest.starts_with('=')) {
                const bool is_url = key.contains("://");
                problems_.error(line_, "\"{}\": expected key=value, as in host=db1 port=5432{}", printable(name),
                                is_url                                         ? "; a URL is not accepted"
                                : key.starts_with(';') || key.starts_with('#') ? "; a comment needs a line of its own"
                                                                               : "");
                return;
            }
            rest = trimmed(rest.substr(1));
            const bool is_typographic = begins_with_typographic_quote(rest);
            const auto value = take_ini_text(rest, " \t");
            if (!value || value->empty() || (is_typographic && key != "password")) {
                problems_.error(line_, "\"{}\": the value of {} {}", printable(name), printable(key),
                                !value           ? "has no closing quote"
                                : value->empty() ? "is empty"
                                                 : "is in typographic quotes: use plain single quotes (')");
                return;
            }
            entry.values[key == "reserve_pool" ? "reserve_pool_size" : lower_case(key)] = *value;
        }
        const auto [position, is_new] = positions_.emplace(std::pair(section_, name), entries()->size());
        (is_new ? entries()->emplace_back() : entries()->at(position->second)) = std::move(entry);
    }

    PgbouncerFile &file_;
    const FileReader &read_;
    ProblemList &problems_;
    std::string section_;
    int line_ = 0; // counts the lines of all files
    bool has_main_section_ = false;
    size_t included_bytes_ = 0;
    bool stopped_including_ = false;
    std::map<std::pair<std::string, std::string>, size_t> positions_; // of the entries, by section and name
};

} // namespace

std::string PgbouncerValues::value(std::string_view key) const {
    const auto found = by_key.find(key);
    return found != by_key.end() ? found->second.text
                                 : std::string(find_pgbouncer_key(key)->default_value.value_or(""));
}

int PgbouncerValues::line(std::string_view key) const {
    const auto found = by_key.find(key);
    return found != by_key.end() ? found->second.line : 0;
}

std::string PgbouncerFile::absolute(std::string_view path) const {
    return path.starts_with('/') ? std::string(path)
                                 : (std::filesystem::path(directory) / path).lexically_normal().string();
}

void AddedNodes::note(const ConfigVariable &variable) {
    const auto ref = find_parameter(variable.parameter);
    if (!ref) {
        return;
    }
    const std::string_view name = ref->parameter->name;
    if (name == kBackendHostname && !variable.value.empty()) {
        numbers.insert({0, ref->number});
    }
    has_health_login |= name == "health_check_user" || name == "health_check_password" || name == "password_command";
    if (name == "peers_via_database") {
        const Result<bool> on = BoolType::parse({.text = variable.value, .base_directory = {}});
        has_peers = on && *on;
    }
}

PgbouncerFile read_pgbouncer_file(const ConfigLayers &layers, const FileReader &read, ProblemList &problems) {
    PgbouncerFile file;
    file.directory = layers.directory;
    IniReader reader(file, read, problems);
    reader.read_general(layers.text_of(Layer::kept));
    reader.read_file(layers.text_of(Layer::file), problems.location_of(0).first, 0);
    if (!reader.has_main_section() && !problems.has_errors()) {
        problems.error(0, "the section [pgbouncer] is missing");
    }
    reader.read_general(layers.text_of(Layer::console));
    return file;
}

PgbouncerValues read_pgbouncer_lines(std::string_view text, ProblemList &problems) {
    PgbouncerFile file;
    IniReader(file, {}, problems).read_general(text);
    return file.general;
}

} // namespace pgbalancer
