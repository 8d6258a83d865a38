#include "cli/migration/translation.h"

#include "common/edited_file.h"
#include "common/words.h"
#include "config/config_loader.h"

#include <algorithm>
#include <filesystem>

namespace pgbalancer {

namespace {

bool fits(std::string_view pattern, std::string_view name) {
    return pattern.ends_with('*') ? lower_case(name).starts_with(pattern.substr(0, pattern.size() - 1))
                                  : same_word(pattern, name);
}

// Returns pgbalancer's name for a parameter, keeping the number at the end of the original name.
std::string name_here(const ForeignParameter &row, std::string_view name) {
    const std::string_view digits = name.substr(std::min(row.name.size(), name.size()));
    return std::string(row.here) + std::string(digits);
}

void translate_foreign(Translation &translation, const ForeignParameter &row, const ForeignSetting &setting) {
    Draft &out = translation.out;
    const std::string reason(row.reason);
    switch (row.fate) {
    case Fate::translated:
        if (row.here.empty()) {
            out.remark(RemarkKind::dropped, setting.name, reason);
        } else {
            out.rename(name_here(row, setting.name), setting.value, setting);
        }
        break;
    case Fate::obsolete: out.remark(RemarkKind::dropped, setting.name, reason); break;
    case Fate::missing: out.remark(RemarkKind::lost, setting.shown(), reason); break;
    case Fate::refused: out.refuse(setting, reason); break;
    }
}

bool may_write(const Translation &translation, const std::string &directory) {
    return !translation.request.may_write || translation.request.may_write(directory);
}

std::string reason_against(const Translation &translation, const std::string &directory) {
    return translation.request.account + " (the account that runs pgbalancer) cannot write to \"" + directory + "\"";
}

// Whether the rules refer to other files by @ or include. Skips comments, since every sample file mentions both.
bool names_files(std::string_view rules) {
    while (!rules.empty()) {
        const std::string_view line = take_until(rules, '\n');
        const std::string_view said = line.substr(0, line.find('#'));
        if (said.find('@') != std::string_view::npos || said.find("include") != std::string_view::npos) {
            return true;
        }
    }
    return false;
}

} // namespace

std::string Translation::absolute(std::string_view path) const {
    return path.empty() || path.starts_with('/')
               ? std::string(path)
               : (std::filesystem::path(directory) / path).lexically_normal().string();
}

std::string Translation::share_of(int connections) const {
    return std::to_string(std::clamp((connections + workers - 1) / workers, 1, 10000));
}

void translate(Translation &translation, std::span<const Treatment> treatments) {
    for (const Treatment &one : treatments) {
        if (one.treat != nullptr) {
            one.treat(translation);
        }
    }
    for (const ForeignSetting &setting : translation.in.list()) {
        const bool is_treated =
            std::ranges::any_of(treatments, [&](const Treatment &one) { return fits(one.name, setting.name); });
        if (!is_treated) {
            translate_plainly(translation, setting);
        }
    }
}

void translate_plainly(Translation &translation, const ForeignSetting &setting) {
    const ForeignParameter *row = find_foreign_parameter(setting.name, translation.program);
    if (row != nullptr) {
        const bool is_harmless = row->harmless && same_value(setting.value, *row->harmless);
        if (!is_harmless) {
            translate_foreign(translation, *row, setting);
        }
    } else if (configuration_line(setting.name, std::nullopt)) { // pgbalancer has a parameter of this name
        translation.out.copy(setting);
    } else {
        translation.out.remark(RemarkKind::dropped, setting.name,
                               "this is not a known parameter of " + std::string(name_of(translation.program)));
    }
}

void use_log_file(Translation &translation, const std::string &path, const ForeignSetting *setting) {
    const std::string directory = std::filesystem::path(path).parent_path();
    if (!may_write(translation, directory)) {
        translation.out.remark(
            RemarkKind::changed, setting == nullptr ? "the log in \"" + directory + "\"" : setting->shown(),
            reason_against(translation, directory) +
                ": the log goes to the journal instead, or to pgbalancer.log in work_dir without systemd");
        return;
    }
    translation.out.set("log_destination", "file", "the old configuration logged to a file", setting);
    translation.out.set("log_file", path, "in the directory of the old log; rotate it with logrotate and SIGUSR1",
                        setting);
}

void use_socket_directories(Translation &translation, const ForeignSetting &setting) {
    std::string usable;
    std::string reasons;
    for (std::string_view rest = setting.value; !rest.empty();) {
        const std::string directory(trimmed(take_until(rest, ',')));
        if (may_write(translation, directory)) {
            usable += (usable.empty() ? "" : ", ") + directory;
        } else {
            reasons += reason_against(translation, directory) + "; ";
        }
    }
    if (reasons.empty()) {
        translation.out.rename("unix_socket_directories", setting.value, setting);
    } else if (usable.empty()) {
        translation.out.remark(RemarkKind::changed, setting.shown(),
                               reasons +
                                   "the socket is in /tmp instead: connect with psql -h /tmp or psql -h localhost");
    } else {
        translation.out.set("unix_socket_directories", usable, reasons + "the other directories are kept", &setting);
    }
}

bool use_client_rules(Translation &translation, const std::string &path, const ForeignSetting *setting) {
    const auto rules = read_beside(path);
    if (!rules) {
        return false;
    }
    const std::string_view text = rules->view();
    if (translation.request.directory.empty() || names_files(text)) {
        translation.out.set("pool_hba_file", path, "pgbalancer reads the original file, not a copy", setting);
    } else {
        translation.pool_hba = std::string(text);
        translation.out.set("pool_hba_file", "pool_hba.conf", "a copy of the original file", setting);
    }
    return true;
}

std::optional<SecretText> read_beside(const std::string &path) {
    constexpr size_t kMostBytes = 64 * 1024 * 1024;
    auto file = read_edited_file(path, kMostBytes);
    return file ? std::optional(std::move(file->text)) : std::nullopt;
}

} // namespace pgbalancer
