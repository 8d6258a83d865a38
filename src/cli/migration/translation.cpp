// translation.cpp: the parts of an import that pgpool-II and pgbouncer share. import_configuration() is at the end.
#include "cli/migration/translation.h"

#include "common/files.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "config/config_reader.h"

#include <algorithm>
#include <filesystem>

namespace pgbalancer {

namespace {

std::string_view canonical_value(std::string_view value) {
    constexpr std::string_view kOn[] = {"on", "true", "yes", "1", "t", "y"};
    constexpr std::string_view kOff[] = {"off", "false", "no", "0", "f", "n"};
    const auto is = [value](std::string_view word) { return equals_ignoring_case(word, value); };
    return std::ranges::any_of(kOn, is) ? "on" : std::ranges::any_of(kOff, is) ? "off" : value;
}

bool name_matches(std::string_view pattern, std::string_view name) {
    return pattern.ends_with('*') ? lower_case(name).starts_with(pattern.substr(0, pattern.size() - 1))
                                  : equals_ignoring_case(pattern, name);
}

// Returns pgbalancer's name for a parameter, keeping the number at the end of the original name.
std::string converted_name(const ForeignParameter &row, std::string_view name) {
    const std::string_view digits = name.substr(std::min(row.name.size(), name.size()));
    return std::string(row.local_name) + std::string(digits);
}

void translate_foreign(Translation &translation, const ForeignParameter &row, const ForeignSetting &setting) {
    Draft &out = translation.out;
    const std::string reason(row.reason);
    switch (row.action) {
    case ImportAction::translated:
        if (row.local_name.empty()) {
            out.remark(RemarkKind::dropped, setting.name, reason);
        } else {
            out.rename(converted_name(row, setting.name), setting.value, setting);
        }
        break;
    case ImportAction::obsolete: out.remark(RemarkKind::dropped, setting.name, reason); break;
    case ImportAction::missing: out.remark(RemarkKind::lost, setting.describe(), reason); break;
    case ImportAction::refused: out.refuse(setting, reason); break;
    }
}

bool may_write(const Translation &translation, const std::string &directory) {
    return !translation.request.may_write || translation.request.may_write(directory);
}

std::string not_writable_text(const Translation &translation, const std::string &directory) {
    return fmt::format("{} (the account that runs pgbalancer) cannot write to \"{}\"", translation.request.account,
                       directory);
}

// Whether the rules refer to other files by @ or include. Skips comments, since every sample file mentions both.
bool refers_to_files(std::string_view rules) {
    while (!rules.empty()) {
        const std::string_view line = take_until(rules, '\n');
        const std::string_view rule = line.substr(0, line.find('#'));
        if (rule.contains('@') || rule.contains("include")) {
            return true;
        }
    }
    return false;
}

} // namespace

bool same_value(std::string_view a, std::string_view b) {
    return equals_ignoring_case(canonical_value(a), canonical_value(b));
}

bool ForeignSetting::is_on() const { return same_value(value, "on"); }

std::string ForeignSetting::describe() const {
    const std::string lower = lower_case(name);
    const bool is_secret = lower.contains("password") || lower.ends_with("authkey") || contains_password(value);
    const bool is_plain = !value.empty() && value.find_first_of(" ,'#") == std::string::npos;
    const std::string text = is_secret && !value.empty() ? "..."
                             : is_plain                  ? printable(value)
                                                         : "'" + printable(value) + "'";
    return fmt::format("{}: {} = {}", location, name, text);
}

void ForeignSettings::add(ForeignSetting setting) {
    std::erase_if(list_, [&](const ForeignSetting &known) { return equals_ignoring_case(known.name, setting.name); });
    list_.push_back(std::move(setting));
}

const ForeignSetting *ForeignSettings::find(std::string_view name) const {
    const auto found = std::ranges::find_if(
        list_, [name](const ForeignSetting &setting) { return equals_ignoring_case(setting.name, name); });
    return found == list_.end() ? nullptr : &*found;
}

const ForeignSetting *ForeignSettings::find_nonempty(std::string_view name) const {
    const ForeignSetting *setting = find(name);
    return setting != nullptr && !setting->value.empty() ? setting : nullptr;
}

std::string ForeignSettings::value(std::string_view name, std::string_view fallback) const {
    const ForeignSetting *setting = find(name);
    return setting == nullptr ? std::string(fallback) : setting->value;
}

bool ForeignSettings::is_on(std::string_view name, bool fallback) const {
    const ForeignSetting *setting = find(name);
    return setting == nullptr ? fallback : setting->is_on();
}

std::vector<int> ForeignSettings::numbers(std::string_view name) const {
    std::vector<int> numbers;
    for (const ForeignSetting &setting : list_) {
        const bool fits = setting.name.size() > name.size() &&
                          equals_ignoring_case(std::string_view(setting.name).substr(0, name.size()), name) &&
                          !setting.value.empty();
        const auto number = fits ? parse_number<int>(std::string_view(setting.name).substr(name.size())) : std::nullopt;
        if (number) {
            numbers.push_back(*number);
        }
    }
    std::ranges::sort(numbers);
    return numbers;
}

PasswordList PasswordList::parse(std::string_view text) {
    PasswordList list;
    const bool is_pgbouncer = is_userlist(text);
    while (!text.empty()) {
        const std::string_view line = trimmed(take_until(text, '\n'));
        if (is_pgbouncer) {
            if (auto entry = parse_userlist_line(line)) {
                if (!entry->user.empty()) {
                    list.add(std::move(entry->user), std::move(entry->secret));
                }
            } else if (!line.empty() && !line.starts_with(';')) {
                break;
            }
            continue;
        }
        const size_t colon = line.find(':');
        if (!line.starts_with('#') && colon != std::string_view::npos && colon > 0) {
            list.add(std::string(line.substr(0, colon)), SecretText(line.substr(colon + 1)));
        }
    }
    return list;
}

void PasswordList::add(std::string user, SecretText secret) {
    if (const auto [known, is_new] = positions_.emplace(user, users_.size()); is_new) {
        users_.push_back({.name = std::move(user), .secret = std::move(secret)});
    } else {
        users_[known->second].secret = std::move(secret);
    }
}

const SecretText *PasswordList::find(std::string_view user) const {
    const auto found = positions_.find(user);
    return found == positions_.end() ? nullptr : &users_[found->second].secret;
}

std::optional<SecretText> PasswordList::password_of(std::string_view user) const {
    const SecretText *text = find(user);
    const auto secret = text == nullptr ? std::nullopt : std::optional(parse_secret(text->view()));
    if (!secret || !*secret || !std::holds_alternative<PlainSecret>(**secret)) {
        return std::nullopt;
    }
    return std::get<PlainSecret>(**secret).password;
}

std::string PasswordList::first_with_password() const {
    const auto found =
        std::ranges::find_if(users_, [this](const User &user) { return password_of(user.name).has_value(); });
    return found == users_.end() ? "" : found->name;
}

std::vector<std::string> PasswordList::users_where(bool (*condition)(std::string_view secret)) const {
    std::vector<std::string> names;
    for (const User &user : users_) {
        if (condition(user.secret.view())) {
            names.push_back(user.name);
        }
    }
    return names;
}

SecretText PasswordList::text() const {
    SecretText text;
    for (const User &user : users_) {
        if (!user.secret.empty() && !is_aes_secret(user.secret.view())) {
            text.append(user.name);
            text.append(":");
            text.append(user.secret.view());
            text.append("\n");
        }
    }
    return text;
}

std::string Translation::absolute(std::string_view path) const {
    return path.empty() || path.starts_with('/')
               ? std::string(path)
               : (std::filesystem::path(directory) / path).lexically_normal().string();
}

std::string Translation::connections_per_worker(int connections) const {
    return std::to_string(std::clamp((connections + workers - 1) / workers, 1, 10000));
}

void translate(Translation &translation, std::span<const Conversion> conversions) {
    for (const Conversion &one : conversions) {
        if (one.convert != nullptr) {
            one.convert(translation);
        }
    }
    for (const ForeignSetting &setting : translation.in.list()) {
        const bool has_conversion = std::ranges::any_of(
            conversions, [&](const Conversion &one) { return name_matches(one.name, setting.name); });
        if (!has_conversion) {
            translate_by_table(translation, setting);
        }
    }
}

void translate_by_table(Translation &translation, const ForeignSetting &setting) {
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
                               fmt::format("this is not a known parameter of {}", name_of(translation.program)));
    }
}

void use_log_file(Translation &translation, const std::string &path, const ForeignSetting *setting) {
    const std::string directory = std::filesystem::path(path).parent_path();
    if (!may_write(translation, directory)) {
        translation.out.remark(
            RemarkKind::changed, setting == nullptr ? fmt::format("the log in \"{}\"", directory) : setting->describe(),
            not_writable_text(translation, directory) +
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
            reasons += not_writable_text(translation, directory) + "; ";
        }
    }
    if (reasons.empty()) {
        translation.out.rename("unix_socket_directories", setting.value, setting);
    } else if (usable.empty()) {
        translation.out.remark(RemarkKind::changed, setting.describe(),
                               reasons +
                                   "the socket is in /tmp instead: connect with psql -h /tmp or psql -h localhost");
    } else {
        translation.out.set("unix_socket_directories", usable, fmt::format("{}the other directories are kept", reasons),
                            &setting);
    }
}

bool use_client_rules(Translation &translation, const std::string &path, const ForeignSetting *setting) {
    const auto rules = read_source_file(path);
    if (!rules) {
        return false;
    }
    const std::string_view text = rules->view();
    if (translation.request.directory.empty() || refers_to_files(text)) {
        translation.out.set("pool_hba_file", path, "pgbalancer reads the original file, not a copy", setting);
    } else {
        translation.pool_hba = std::string(text);
        translation.out.set("pool_hba_file", "pool_hba.conf", "a copy of the original file", setting);
    }
    return true;
}

bool has_rule_with(std::string_view rules, std::initializer_list<std::string_view> methods) {
    while (!rules.empty()) {
        std::string line(take_until(rules, '\n'));
        std::ranges::replace_if(line, is_space, ' ');
        for (std::string_view words = std::string_view(line).substr(0, line.find('#')); !words.empty();) {
            if (std::ranges::contains(methods, take_until(words, ' '))) {
                return true;
            }
        }
    }
    return false;
}

std::optional<SecretText> read_source_file(const std::string &path) {
    constexpr size_t kMaxBytes = 64 * 1024 * 1024;
    auto file = read_edited_file(path, kMaxBytes);
    return file ? std::optional(std::move(file->text)) : std::nullopt;
}

Result<ImportedConfiguration> import_configuration(const ImportRequest &request) {
    const auto file = read_edited_file(request.path, kMaxConfigBytes);
    if (!file) {
        return make_error("{}: {}", request.path, file.error().message);
    }
    const std::string_view text = file->text.view();
    if (is_userlist(text)) {
        return make_error("{}: this is a password file: import the pgbouncer.ini that refers to it", request.path);
    }
    std::error_code error;
    const auto absolute = std::filesystem::absolute(request.path, error);
    const std::filesystem::path source = error ? std::filesystem::path(request.path) : absolute.lexically_normal();
    const ConfigLoad defaults = load_config_text("backend_hostname0 = localhost\n", "/pgbalancer.conf");
    Translation translation{.request = request,
                            .program = is_pgbouncer_text(text) || request.path.ends_with(".ini")
                                           ? ForeignProgram::pgbouncer
                                           : ForeignProgram::pgpool,
                            .directory = source.parent_path(),
                            .workers = defaults.config ? defaults.config->num_init_children : 1,
                            .in = {},
                            .out = Draft(request.accepted)};
    if (translation.program == ForeignProgram::pgbouncer) {
        translate_pgbouncer(translation, text);
    } else if (!translate_pgpool(translation, text)) {
        return make_error("{}: the file contains no settings", request.path);
    }
    const std::string path =
        request.directory.empty() ? translation.absolute("pgbalancer.conf") : request.directory + "/pgbalancer.conf";
    ImportedConfiguration result;
    // A refusal may leave no lines at all, which would cause more errors.
    const bool is_unread = translation.out.is_refused() && translation.out.lines().empty();
    result.text = is_unread ? "" : write_configuration(translation.out, path, source, translation.own_number);
    result.pool_passwd = std::move(translation.pool_passwd);
    result.pool_hba = std::move(translation.pool_hba);
    result.remarks = translation.out.remarks();
    result.has_secrets = std::ranges::any_of(translation.out.lines(), [](const DraftLine &line) {
        return !line.value.empty() &&
               (line.name.contains("password") || line.name == "wd_authkey" || contains_password(line.value));
    });
    result.refused = translation.out.is_refused();
    return result;
}

} // namespace pgbalancer
