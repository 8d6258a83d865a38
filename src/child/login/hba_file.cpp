#include "child/login/hba_file.h"

#include "common/files.h"
#include "common/text.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <sys/stat.h>
#include <utility>

namespace pgbalancer {

std::optional<SecretText> read_auth_file(const std::string &path, unsigned &mode, FileProblems &problems) {
    auto file = read_edited_file(path, kMaxAuthFileBytes);
    if (!file) {
        problems.errors.push_back(fmt::format("{}: {}", path, file.error().message));
        return std::nullopt;
    }
    // Ignore group read permission if root owns the file: root may have granted access through a group on purpose.
    mode = file->owner == 0 ? file->mode & ~static_cast<mode_t>(S_IRGRP) : file->mode;
    return std::move(file->text);
}

namespace {

bool blank(char c) { return c == ' ' || c == '\t' || c == '\r'; }

enum class TokenEnd : uint8_t { blank, comma, unterminated_quote };

// Reads one token from `rest` and returns what ended it. `rest` must not begin with a blank, a comma or '#'.
TokenEnd take_token(std::string_view &rest, HbaToken &token) {
    bool quoting = false;
    while (!rest.empty() && (quoting || !blank(rest.front()))) {
        const char c = rest.front();
        if (c == '#' && !quoting) {
            return TokenEnd::blank;
        }
        rest.remove_prefix(1);
        if (c == ',' && !quoting) {
            return TokenEnd::comma;
        }
        if (c != '"') {
            token.text += c;
        } else if (quoting && rest.starts_with('"')) {
            token.text += '"';
            rest.remove_prefix(1);
        } else {
            token.quoted = token.quoted || token.text.empty();
            quoting = !quoting;
        }
    }
    return quoting ? TokenEnd::unterminated_quote : TokenEnd::blank;
}

// Removes and returns the next line, joined with its continuation lines. `lines` receives the number of lines removed.
std::string take_hba_line(std::string_view &text, int &lines) {
    std::string out;
    lines = 0;
    for (bool more = true; more && !text.empty();) {
        std::string_view line = take_until(text, '\n');
        while (line.ends_with('\r')) {
            line.remove_suffix(1);
        }
        more = line.ends_with('\\');
        if (more) {
            line.remove_suffix(1);
        }
        out += line;
        lines++;
    }
    return out;
}

} // namespace

HbaFields split_hba_line(std::string_view line) {
    HbaFields out;
    bool same_field = false;
    for (;;) {
        // Commas without anything before them are skipped, as PostgreSQL does.
        while (!line.empty() && (blank(line.front()) || line.front() == ',')) {
            line.remove_prefix(1);
        }
        if (line.empty() || line.front() == '#') {
            return out;
        }
        HbaToken token;
        const TokenEnd end = take_token(line, token);
        out.unterminated = end == TokenEnd::unterminated_quote;
        if (!same_field) {
            out.fields.emplace_back();
        }
        out.fields.back().push_back(std::move(token));
        same_field = end == TokenEnd::comma;
    }
}

namespace {

constexpr int kMaxIncludeDepth = 10;
// Limits the total number of includes. Files that include each other repeatedly multiply even within ten levels.
constexpr int kMaxIncludes = 1000;

class RecordReader {
  public:
    explicit RecordReader(AuthFiles &files) : files_(files) {}

    void read(std::string_view text, const std::string &name, std::vector<AuthRecord> &out) {
        int next = 1;
        while (!text.empty()) {
            AuthRecord record{.file = name, .line = next, .text = {}, .fields = {}};
            int lines = 0;
            record.text = take_hba_line(text, lines);
            next += lines;
            if (record.text.contains('\0')) {
                fail(std::move(record), "this line contains a zero byte; save the file as UTF-8", out);
                return; // the rest of the file is not UTF-8 either
            }
            take(std::move(record), out);
        }
    }

  private:
    static void fail(AuthRecord at, std::string what, std::vector<AuthRecord> &out) {
        at.error = std::move(what);
        out.push_back(std::move(at));
    }

    void take(AuthRecord record, std::vector<AuthRecord> &out) {
        HbaFields split = split_hba_line(with_plain_spaces(record.text, '"'));
        if (split.fields.empty()) {
            return;
        }
        const auto has_wrong_quotes = [](const HbaField &field) {
            return std::ranges::any_of(field, [](const HbaToken &token) {
                return !token.quoted && begins_with_typographic_quote(token.text);
            });
        };
        if (std::ranges::any_of(split.fields, has_wrong_quotes)) {
            fail(std::move(record), "this line contains typographic quotes; use \" instead", out);
            return;
        }
        record.unterminated = split.unterminated;
        bool good = true;
        for (HbaField &field : split.fields) {
            record.fields.push_back(with_files(std::move(field), record, good, out));
        }
        if (good && !take_include(record, out)) {
            out.push_back(std::move(record));
        }
    }

    // Returns the field with each @FILE replaced by that file's tokens. On an error, clears `good` and adds to `out`.
    HbaField with_files(HbaField field, const AuthRecord &at, bool &good, std::vector<AuthRecord> &out) {
        if (std::ranges::none_of(field, names_file)) {
            return field;
        }
        HbaField whole;
        for (HbaToken &token : field) {
            if (!names_file(token)) {
                whole.push_back(std::move(token));
                continue;
            }
            std::vector<AuthRecord> records;
            include(token.text.substr(1), at, false, records);
            for (AuthRecord &record : records) {
                if (!record.error.empty()) {
                    good = false;
                    out.push_back(std::move(record));
                    continue;
                }
                for (HbaField &inner : record.fields) {
                    std::ranges::move(inner, std::back_inserter(whole));
                }
            }
        }
        return whole;
    }

    static bool names_file(const HbaToken &token) {
        return !token.quoted && token.text.size() > 1 && token.text.starts_with('@');
    }

    // Processes an include directive. Returns false if the record is not one.
    bool take_include(const AuthRecord &record, std::vector<AuthRecord> &out) {
        if (record.fields.size() != 2 || record.fields[0].empty() || record.fields[1].empty()) {
            return false;
        }
        const std::string &what = record.fields[0].front().text;
        const std::string &path = record.fields[1].front().text;
        if (what == "include" || what == "include_if_exists") {
            include(path, record, what != "include", out);
            return true;
        }
        if (what == "include_dir") {
            include_directory(path, record, out);
            return true;
        }
        return false;
    }

    static std::string beside(const std::string &path, const AuthRecord &at) {
        return (std::filesystem::path(at.file).parent_path() / path).lexically_normal().string();
    }

    void include(const std::string &named, const AuthRecord &at, bool may_be_missing, std::vector<AuthRecord> &out) {
        const std::string path = beside(named, at);
        if (depth_ == kMaxIncludeDepth) {
            fail(at, fmt::format("could not open file \"{}\": maximum nesting depth exceeded", path), out);
            return;
        }
        if (++includes_ > kMaxIncludes) {
            if (includes_ == kMaxIncludes + 1) {
                fail(at, fmt::format("more than {} files are included", kMaxIncludes), out);
            }
            return;
        }
        const AuthFiles::Text file = files_.read(path);
        if (file.missing && may_be_missing) {
            return;
        }
        if (!file.error.empty()) {
            fail(at, fmt::format("could not open file \"{}\": {}", path, file.error), out);
            return;
        }
        depth_++;
        read(file.text, path, out);
        depth_--;
    }

    void include_directory(const std::string &named, const AuthRecord &at, std::vector<AuthRecord> &out) {
        const std::string path = beside(named, at);
        auto names = files_.list(path);
        if (!names) {
            fail(at, fmt::format("could not open directory \"{}\": {}", path, names.error().message), out);
            return;
        }
        std::ranges::sort(*names);
        for (const std::string &name : *names) {
            if (name.size() > 5 && name.ends_with(".conf") && !name.starts_with('.')) {
                include((std::filesystem::path(path) / name).string(), at, false, out);
            }
        }
    }

    AuthFiles &files_;
    int depth_ = 0;
    int includes_ = 0;
};

} // namespace

AuthFiles::Text AuthFilesOnDisk::read(const std::string &path) {
    struct stat status{};
    if (stat(path.c_str(), &status) != 0) {
        return {.text = {}, .error = strerror(errno), .missing = errno == ENOENT};
    }
    auto file = read_edited_file(path, kMaxAuthFileBytes);
    if (!file) {
        return {.text = {}, .error = file.error().message};
    }
    return {.text = std::string(file->text.view()), .error = {}};
}

Result<std::vector<std::string>> AuthFilesOnDisk::list(const std::string &directory) {
    std::vector<std::string> names;
    std::error_code error;
    for (std::filesystem::directory_iterator at(directory, error), end; !error && at != end; at.increment(error)) {
        std::error_code unknown;
        if (!at->is_directory(unknown)) {
            names.push_back(at->path().filename().string());
        }
    }
    if (error) {
        return Error{error.message()};
    }
    return names;
}

void check_encoding(const AuthRecord &record, FileProblems &problems) {
    const auto has = [&record](auto &&doubtful) {
        return std::ranges::any_of(record.fields, [&](const HbaField &field) {
            return std::ranges::any_of(field, doubtful, &HbaToken::text);
        });
    };
    if (has([](const std::string &text) { return !is_utf8(text); })) {
        problems.warnings.push_back(
            fmt::format("{}: this line is not valid UTF-8; save the file as UTF-8", record.location()));
    } else if (has([](const std::string &text) { return with_plain_spaces(text, '\0') != text; })) {
        problems.warnings.push_back(
            record.location() +
            ": a quoted value contains a special Unicode space, such as a no-break space; use a plain space");
    }
}

std::vector<AuthRecord> read_auth_records(std::string_view text, const std::string &name, AuthFiles &files) {
    std::vector<AuthRecord> records;
    RecordReader(files).read(text, name, records);
    return records;
}

} // namespace pgbalancer
