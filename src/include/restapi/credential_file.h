// credential_file.h: reads and changes the files of API users and keys. Works in any process, and touches the disk.
//
// The REST API process changes the files itself. With the watchdog it asks the supervisor, which shares the change
// (main/requests/shared_credentials.h).
#pragma once

#include "common/files.h"
#include "common/json.h"
#include "common/result.h"
#include "config/config.h"

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

enum class CredentialKind : uint8_t { user, key };
inline constexpr CredentialKind kCredentialKinds[] = {CredentialKind::user, CredentialKind::key};

// Returns "user" or "key". Stored formats have these words.
constexpr const char *kind_name(CredentialKind kind) { return kind == CredentialKind::user ? "user" : "key"; }
// Returns an empty path if the file is not configured.
inline const std::string &credential_path(const Config &config, CredentialKind kind) {
    return kind == CredentialKind::user ? config.rest_api_users_file : config.rest_api_keys_file;
}

// By name. An *entry* is the rest of a line: "role:verifier" or "role:hash".
using CredentialEntries = std::map<std::string, std::string>;

// Returns true if the REST API can load a file that has this line.
bool is_usable_credential(CredentialKind kind, const std::string &name, const std::string &entry);

// A *serial* orders the changes that several pgbalancers share. A comment in the file has the last one applied to it.
inline constexpr int64_t kMaxCredentialSerial = int64_t{1} << 62;

struct CredentialFile {
    bool exists = false;
    int64_t serial = 0;      // 0 = the file has no such comment
    int64_t modified_us = 0; // wall clock
    CredentialEntries entries = {};
    std::string text = {};
};

// A missing file is no error. Error messages never quote a secret.
Result<CredentialFile> read_credential_file(const std::string &path);
// Returns the write that gives the file these entries and this serial. All other lines of `before` are kept.
FileWrite changed_credential_file(CredentialKind kind, const std::string &path, const CredentialFile &before,
                                  const CredentialEntries &entries, int64_t serial);

struct CredentialChange {
    CredentialKind kind = CredentialKind::user;
    std::string name = {};
    std::string entry = {}; // empty = remove the user or key
    int64_t based_on = 0;   // the serial of the file against which the request was checked

    CredentialEntries applied_to(CredentialEntries entries) const;
    // Releases exchange this form.
    Json to_json() const;
    static std::optional<CredentialChange> from_json(const Json &object);
};

} // namespace pgbalancer
