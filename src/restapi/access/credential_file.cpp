#include "restapi/credential_file.h"

#include "common/files.h"
#include "common/text.h"
#include "restapi/access/credentials.h"

#include <algorithm>
#include <cerrno>
#include <sys/stat.h>

namespace pgbalancer {

namespace {

// A stored format. Earlier releases take the line for a comment.
constexpr std::string_view kSerialComment = "# last change shared by the watchdog: ";

int64_t serial_in(std::string_view text) {
    while (!text.empty()) {
        if (const std::string_view row = take_until(text, '\n'); row.starts_with(kSerialComment)) {
            const auto serial = number_or_zero<int64_t>(trimmed(row.substr(kSerialComment.size())));
            return serial > 0 && serial < kMaxCredentialSerial ? serial : 0;
        }
    }
    return 0;
}

// A changed entry keeps its place. New entries and the serial go to the end.
std::string edited_text(const CredentialFile &before, CredentialEntries entries, int64_t serial) {
    std::string text = before.exists ? "" : "# name:role:secret, written by pgbalancer\n";
    for (std::string_view rest = before.text; !rest.empty();) {
        const std::string_view row = take_until(rest, '\n');
        const std::string_view line = without_outer_blanks(row);
        const auto old = before.entries.find(std::string(line.substr(0, line.find(':'))));
        if (old == before.entries.end()) {
            text += row.starts_with(kSerialComment) ? "" : std::string(row) + "\n";
        } else if (const auto now = entries.extract(old->first)) {
            text += (now.mapped() == old->second ? std::string(row) : now.key() + ":" + now.mapped()) + "\n";
        }
    }
    for (const auto &[name, entry] : entries) {
        text += fmt::format("{}:{}\n", name, entry);
    }
    return serial == 0 ? text : fmt::format("{}{}{}\n", text, kSerialComment, serial);
}

} // namespace

bool is_usable_credential(CredentialKind kind, const std::string &name, const std::string &entry) {
    if (!is_credential_name(name) || entry.contains('\n')) {
        return false;
    }
    const auto parsed = parse_credentials(name + ":" + entry, {});
    return parsed && (kind == CredentialKind::key || login_verifier(parsed->front()));
}

Result<CredentialFile> read_credential_file(const std::string &path) {
    struct stat status{};
    if (stat(path.c_str(), &status) != 0 && errno == ENOENT) {
        return CredentialFile{};
    }
    const auto read = read_edited_file(path, kMaxCredentialFileBytes);
    const auto parsed = read ? parse_credentials(read->text.view(), path)
                             : make_error("cannot read \"{}\": {}", path, read.error().message);
    if (!parsed) {
        return parsed.error();
    }
    CredentialFile file{.exists = true,
                        .serial = serial_in(read->text.view()),
                        .modified_us = status.st_mtim.tv_sec * int64_t{1'000'000} + status.st_mtim.tv_nsec / 1000,
                        .text = std::string(read->text.view())};
    for (const Credential &credential : *parsed) {
        file.entries[credential.name] = credential_entry(credential.access, credential.secret);
    }
    return file;
}

// The users' file keeps its owner and permissions. Only this account may read the keys' file.
FileWrite changed_credential_file(CredentialKind kind, const std::string &path, const CredentialFile &before,
                                  const CredentialEntries &entries, int64_t serial) {
    return {.path = path, .text = edited_text(before, entries, serial), .is_edited = kind == CredentialKind::user};
}

CredentialEntries CredentialChange::applied_to(CredentialEntries entries) const {
    if (entry.empty()) {
        entries.erase(name);
    } else {
        entries[name] = entry;
    }
    return entries;
}

Json CredentialChange::to_json() const {
    return Json::object({{"kind", kind_name(kind)}, {"name", name}, {"entry", entry}, {"based_on", based_on}});
}

std::optional<CredentialChange> CredentialChange::from_json(const Json &object) {
    const auto *kind = std::ranges::find_if(
        kCredentialKinds, [&](CredentialKind each) { return object.member("kind").string() == kind_name(each); });
    if (kind == std::end(kCredentialKinds) || !object.member("entry").string()) {
        return std::nullopt;
    }
    CredentialChange change{.kind = *kind,
                            .name = std::string(object.member("name").string().value_or("")),
                            .entry = std::string(*object.member("entry").string()),
                            .based_on = object.member("based_on").integer().value_or(0)};
    const bool is_valid =
        change.entry.empty() ? is_credential_name(change.name) : is_usable_credential(*kind, change.name, change.entry);
    return is_valid && change.based_on < kMaxCredentialSerial ? std::optional(std::move(change)) : std::nullopt;
}

} // namespace pgbalancer
